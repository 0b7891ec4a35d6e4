"""Checks a run whose disks were put back to a backup, from its disks and from what its clients were told.

    RS1   no producer id is given out twice
    RS2   a record that was acknowledged before the backup or after the restore is in the log, at its offset
    RS3   records after the restore have leader epochs that the lost history did not use

A transaction is whole or absent (TX3, TX4). Only one that was acknowledged between the two moments may be absent.
"""

from collections.abc import Iterable, Mapping
from enum import Enum

import attrs

from rafka.core.record.batch import HEADER_BYTES, Header
from rafka.core.record.builder import records_of
from rafka.sim.oracles.ledger import Violation
from rafka.sim.transactions.oracle import SimulatedTransaction, TransactionOracle
from rafka.sim.world.disk import DiskCopy


class Era(Enum):
    """The parts of a run: before the backup, between the backup and the restore (which is lost), and after."""

    BEFORE_BACKUP = 0
    LOST = 1
    AFTER_RESTORE = 2


@attrs.define
class StoredLog:
    """The contents of one replica, as read from a disk."""

    visible: dict[str, int] = attrs.field(factory=dict)
    """The offset of each value that a read_committed consumer gets."""
    open: dict[int, dict[str, int]] = attrs.field(factory=dict)
    """The values of the open transactions with their offsets, by producer id."""
    epochs: dict[int, int] = attrs.field(factory=dict)
    """The leader epoch of each batch, by base offset."""


def stored_log(files: DiskCopy, key: str) -> StoredLog:
    """Read the segments of a partition, up to a torn batch."""
    names = sorted(name for name in files if name.startswith(f"{key}/") and name.endswith(".log"))
    data = b"".join(files[name] or b"" for name in names)
    log = StoredLog()
    position = 0
    while position + HEADER_BYTES <= len(data):
        header = Header(data, position)
        if position + header.size_bytes > len(data):
            break
        records = records_of(data[position : position + header.size_bytes])
        log.epochs[header.base_offset] = header.leader_epoch
        if header.is_control:
            ended = log.open.pop(header.producer_id, {})
            # The key of an abort marker is four zero bytes.
            log.visible |= {} if records[0].key == bytes(4) else ended
        else:
            target = log.open.setdefault(header.producer_id, {}) if header.is_transactional else log.visible
            target |= {(record.value or b"").decode(): record.offset for record in records}
        position += header.size_bytes
    return log


@attrs.define(eq=False)
class RestoreOracle(TransactionOracle):
    """The acknowledgements of a run, by era. Methods raise Violation."""

    era: Era = Era.BEFORE_BACKUP
    _ids: set[int] = attrs.field(factory=set)
    _acknowledged: dict[str, tuple[str, int]] = attrs.field(factory=dict)
    """The partition and offset of each value that must be kept."""
    _kept: set[SimulatedTransaction] = attrs.field(factory=set)
    """The committed transactions that must survive the restore."""
    _lost: dict[str, tuple[int, int]] = attrs.field(factory=dict)
    """For each partition: the backup's last base offset, and the last leader epoch of the lost history."""
    _forgotten: set[int] = attrs.field(factory=set)
    """The producer ids from before a restore that keeps no transactional id."""

    def forget_transactional_ids(self) -> None:
        """From now on, no producer may get an id that any has had."""
        self._forgotten = self._ids | self._epochs.keys()
        self._ids |= self._forgotten

    def granted(self, instance: str, producer_id: int, epoch: int) -> None:
        """Check a granted producer epoch as the base class does, and that its producer id is not a forgotten one."""
        if producer_id in self._forgotten:
            raise Violation("RS1", f"producer id {producer_id} is given out again, to {instance}")
        super().granted(instance, producer_id, epoch)

    def id_granted(self, producer_id: int) -> None:
        """Check the id of a new idempotent producer."""
        if producer_id in self._ids:
            raise Violation("RS1", f"producer id {producer_id} is given out again")
        self._ids.add(producer_id)
        self.ledger.count("RS1")

    def acknowledged(self, key: str, content: str, offset: int) -> None:
        """Note the acknowledgement of an idempotent producer's record."""
        if self.era is not Era.LOST:
            self._acknowledged[content] = key, offset

    def committed(self, transaction: SimulatedTransaction, *, was_fenced: bool) -> None:
        """Check an acknowledged commit as the base class does, and note whether it must survive the restore."""
        super().committed(transaction, was_fenced=was_fenced)
        if self.era is not Era.LOST:
            self._kept.add(transaction)

    def restored(self, key: str, backups: Iterable[StoredLog], discarded: Iterable[StoredLog]) -> None:
        """Note a partition's replicas in the backup, and those on the disks that the backup replaces."""
        last_offset = max((offset for log in backups for offset in log.epochs), default=-1)
        last_epoch = max((epoch for log in discarded for epoch in log.epochs.values()), default=-1)
        self._lost[key] = last_offset, last_epoch

    def ended(self, logs: Mapping[str, StoredLog]) -> None:
        """Check the final logs, in which no transaction is open."""
        for content, (key, offset) in self._acknowledged.items():
            if logs[key].visible.get(content) != offset:
                raise Violation("RS2", f"{content} was acknowledged at {offset} of {key}, and is not there")
        self.ledger.count("RS2", len(self._acknowledged))
        for key, (last_offset, last_epoch) in self._lost.items():
            for offset, epoch in logs[key].epochs.items():
                if offset > last_offset and epoch <= last_epoch:
                    raise Violation("RS3", f"offset {offset} of {key} has leader epoch {epoch} once more")
                self.ledger.count("RS3")
        self._check_transactions(logs)

    def _check_transactions(self, logs: Mapping[str, StoredLog]) -> None:
        shown = {content for log in logs.values() for content in log.visible if content in self.records}
        whole = self._kept | {self.records[content].transaction for content in shown}
        for content, record in self.records.items():
            if content in shown:
                self._shown(record.transaction, content)
            elif record.transaction in whole and record.transaction.may_commit:
                raise Violation("TX4", f"transaction {record.transaction.number} lacks {content}")
        self.ledger.count("TX4", len(shown))
