"""Checks what transactional producers are told against what read_committed consumers and groups show.

    TX2   an epoch has one producer, and none commits after a later epoch was given out
    TX3   no record or offset of an aborted or open transaction is shown
    TX4   a transaction that was acknowledged or shown in part is whole, and has each record once
    TX5   a replica's open and aborted transactions, and so its last stable offset, match its batches
    TX6   a group's stable offset is that of its last committed transaction

The offline checker judges the clients' history too.
"""

from collections.abc import Mapping
from typing import Any, Final

import attrs

from rafka.core.record.batch import HEADER_BYTES, Header
from rafka.core.record.builder import records_of
from rafka.core.replication.partition import Partition
from rafka.sim.check.judge import judge
from rafka.sim.check.reader import taken
from rafka.sim.oracles.journals import written_bytes
from rafka.sim.oracles.ledger import Ledger, Violation
from rafka.sim.world.disk import SimDisk

JOURNAL: Final = "journal"
BALANCES: Final = "balances"
"""A compacted topic."""


@attrs.define(eq=False)
class SimulatedTransaction:
    """A transaction that a simulated producer has begun."""

    transactional_id: str
    number: int
    """Its index among all transactions of the run.

    If it commits an offset, it commits this number, for the group that is named like its transactional id.
    """
    may_commit: bool = False
    """Whether its producer has asked to commit it."""
    is_committed: bool = False
    """Whether its commit was acknowledged, or a consumer has seen a part of it."""
    has_offset: bool = False
    """Whether it includes an offset commit."""


@attrs.define(eq=False)
class TransactionalRecord:
    """A record that was sent in a transaction."""

    transaction: SimulatedTransaction
    partition: str
    key: int
    offset: int = -1
    """The offset at which it was acknowledged, or -1 until then."""


@attrs.define(eq=False)
class TransactionOracle:
    """The transactions of a run. Methods raise Violation."""

    ledger: Ledger
    transactions: list[SimulatedTransaction] = attrs.field(factory=list)
    records: dict[str, TransactionalRecord] = attrs.field(factory=dict)
    """All records that were sent, by their unique values."""
    history: list[dict[str, Any]] = attrs.field(factory=list)
    """The clients' operations, in the Jepsen-style format that `sim/check` reads."""
    _owners: dict[tuple[int, int], str] = attrs.field(factory=dict)
    """The client that was given each (producer id, epoch)."""
    _epochs: dict[int, int] = attrs.field(factory=dict)
    """The highest epoch that was given out for each producer id."""

    def note(self, process: int, kind: str, f: str, content: object = None) -> None:
        """Add an event to the history. As in Jepsen, `kind` is its type, such as "invoke", and `f` names the
        operation.
        """
        self.history.append({"process": process, "type": kind, "f": f, "value": content})

    def granted(self, instance: str, producer_id: int, epoch: int) -> None:
        """Check an epoch that a producer was given."""
        owner = self._owners.setdefault((producer_id, epoch), instance)
        if owner != instance:
            raise Violation(
                "TX2", f"{owner} and {instance} both have epoch {epoch} of producer {producer_id}"
            )
        self._epochs[producer_id] = max(epoch, self._epochs.get(producer_id, -1))
        self.ledger.count("TX2")

    def is_fenced(self, producer_id: int, epoch: int) -> bool:
        """Whether a later epoch was given out."""
        return epoch < self._epochs[producer_id]

    def begin(self, transactional_id: str) -> SimulatedTransaction:
        """Return a new transaction."""
        self.transactions.append(SimulatedTransaction(transactional_id, len(self.transactions)))
        return self.transactions[-1]

    def committed(self, transaction: SimulatedTransaction, *, was_fenced: bool) -> None:
        """Check an acknowledged commit. `was_fenced` says whether a later epoch existed before it was requested."""
        if was_fenced:
            raise Violation("TX2", f"a fenced producer has committed transaction {transaction.number}")
        transaction.is_committed = True
        self.ledger.count("transactions committed")

    def read(self, partition: str, found: Mapping[int, str]) -> None:
        """Check the values, by offset, that a read_committed consumer got."""
        for offset, content in found.items():
            record = self.records[content]
            self._shown(record.transaction, f"{content} at {offset} of {partition}")
            if record.offset != offset:
                raise Violation(
                    "TX4", f"{content} is at {offset} of {partition}, and was acknowledged at {record.offset}"
                )

    def read_all(self, partition: str, found: Mapping[int, str], offsets: range) -> None:
        """Check that a range of a partition has all committed records; after compaction, the last of each key."""
        committed = [
            sent
            for sent in self.records.values()
            if sent.partition == partition and sent.transaction.is_committed
        ]
        if partition.startswith(BALANCES):
            committed = list(
                {sent.key: sent for sent in sorted(committed, key=lambda sent: sent.offset)}.values()
            )
        for record in committed:
            if record.offset in offsets and record.offset not in found:
                raise Violation(
                    "TX4",
                    f"transaction {record.transaction.number} lacks offset {record.offset} of {partition}",
                )
        self.ledger.count("TX4", len(found))

    def last_offset(self, group: str) -> int:
        """Return the offset of a group's last transaction that is known to be committed."""
        transactions = (
            transaction
            for transaction in reversed(self.transactions)
            if transaction.transactional_id == group
        )
        return next(
            (
                transaction.number
                for transaction in transactions
                if transaction.is_committed and transaction.has_offset
            ),
            -1,
        )

    def fetched_offset(self, group: str, offset: int, at_least: int) -> None:
        """Check a group's stable offset."""
        if offset >= 0:
            self._shown(self.transactions[offset], f"offset {offset} of {group}")
        if offset < at_least:
            raise Violation("TX6", f"{group} has offset {offset} after the commit of {at_least}")
        self.ledger.count("TX6")

    def judge_history(self) -> None:
        """Run the offline checker."""
        for finding in judge(taken(self.history)).found if self.history else ():
            if not finding.allowed:
                raise Violation("history", f"{finding.name}: {finding.cases[0].words}")
        self.ledger.count("transactional histories")

    def _shown(self, transaction: SimulatedTransaction, what: str) -> None:
        if not transaction.may_commit:
            raise Violation("TX3", f"{what} is shown, but transaction {transaction.number} was not committed")
        transaction.is_committed = True
        self.ledger.count("TX3")


def audit_replica(partition: Partition, disk: SimDisk) -> None:
    """Compare the transactions in memory with the files of a log that is written completely and never cleaned."""
    log = partition.log
    starts: dict[int, int] = {}
    aborted = []
    for segment in log.segments:
        data, position = written_bytes(disk, log, segment.file), 0
        while data and position + HEADER_BYTES <= segment.size_bytes:
            header = Header(data, position)
            if not header.is_control:
                starts.setdefault(header.producer_id, header.base_offset)
            elif (first := starts.pop(header.producer_id, None)) is not None:
                marker = records_of(data[position : position + header.size_bytes])[0]
                if marker.key == bytes(4):  # the key of an abort marker
                    aborted.append((header.producer_id, first, header.base_offset))
            position += header.size_bytes
    tracked = log.transactions
    in_memory = ({}, []) if tracked is None else (tracked.open, tracked.aborted.overlapping(0, 1 << 62))
    if in_memory != (starts, aborted):
        raise Violation(
            "TX5", f"{log.directory}: open and aborted are {in_memory}, but its batches say {starts, aborted}"
        )
