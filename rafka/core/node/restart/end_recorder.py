"""Keeps the record of durable ends (`log/durable_ends.py`) up to date, and reports logs that come back shorter.

Every INTERVAL_NS the ends of all logs, including the metadata log, are collected and saved with one write and one
sync. Nothing is written if no end has changed.

The recorded high watermarks never decide what consumers see. They only reveal that a truncation removes committed
records, or that a log has lost some, for example because its files were removed. Such a log must not count as
complete in an election.

A log's entry has the offset up to which it is `synced`, and its high watermark (`committed`). Its key is the log's
`identity`: the topic id and the partition index. A log *moves* when its offsets change. A partition's
`once_committed` is an earlier high watermark, and a partition that `needs_takeover` is diskless.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from rafka.core.effects import Unlink
from rafka.core.errors import StorageError
from rafka.core.events import Entry
from rafka.core.log.formats.log_ends import HIGH_WATERMARKS, LOG_ENDS, NO_END, DurableEnd
from rafka.core.machine import Outbox
from rafka.core.metadata.partition_image import PartitionImage
from rafka.core.node.partitions import Partitions
from rafka.core.node.quorum.raft_manager import RaftManager
from rafka.core.replication.partition import LostRecords, Partition
from rafka.core.script import Script, run
from rafka.core.shape import field, mutable
from rafka.core.sweep import Sweep
from rafka.core.types import MonoNs, Now, TopicIdPartition

INTERVAL_NS: Final = 5_000_000_000
PARTITION_NS: Final = 2_500
"""The estimated CPU time of one partition's entry."""
SHORTENED: Final = (
    "the log ends before records that it had committed: its files were removed, cut or not synced"
)


@mutable(repr=False)
class EndRecorder:
    """Records the durable ends of one node's logs. Call `read`, then `begin` once the logs are open, and `finish`."""

    out: Outbox
    partitions: Partitions
    quorum: RaftManager
    shortened: dict[TopicIdPartition, int] | None = None
    """The recorded high watermarks that logs did not reach at the start. Each stays until its replica is in the ISR.

    It is None on a single node, whose logs have no other replica to get the records from.
    """
    awaits_move: bool = False
    """Whether no save is scheduled, so that the next log that moves must call `schedule`."""
    _committed_before: dict[TopicIdPartition, int] = field(factory=dict)
    """The high watermarks of the previous run, from `read` until `begin`."""
    _has_old_file: bool = False
    """Whether `.high-watermarks` is still to be removed."""
    _has_begun: bool = False
    _is_writing: bool = False
    _sweep: Sweep[Partition] = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._sweep = Sweep(self.out, "log end records", self._visit, self._visited_all)

    # ---- the start ---------------------------------------------------------------------------------

    def read(self, entries: Sequence[Entry], *, is_copy: bool) -> Script[None]:
        """Read the record before any log is opened. `entries` lists the data directory. Raises StorageError.

        In a copy of a running node's directory the record may be newer than the logs, so it cannot tell damage from
        a torn write.
        """
        record = self.partitions.durable_ends
        sizes = {entry.name: entry.size for entry in entries}
        self.quorum.partition.log.durable_ends = record
        is_usable = not is_copy
        try:
            yield from record.read(entries)
        except StorageError as error:
            self.out.note("warning", "log ends not read", reason=str(error))
            is_usable = False
        self._has_old_file = HIGH_WATERMARKS in sizes
        if record.ends:
            self._committed_before = {key: end.committed for key, end in record.ends.items()}
        elif self._has_old_file:
            from rafka.core.migrations import read_high_watermarks

            self._committed_before = yield from read_high_watermarks(sizes[HIGH_WATERMARKS])
        if is_usable:
            yield from record.clear_digest()
        elif LOG_ENDS in sizes:
            yield from record.discard()

    def compare_metadata(self) -> None:
        """Report a metadata log that has lost committed records. Call this before anything is appended to it."""
        partition = self.quorum.partition
        committed = self._committed_before.pop(partition.log.identity, 0)
        if partition.log.log_end_offset < committed:
            self._report(partition, committed, last_epoch=-1)

    def begin(self, now: Now) -> None:
        """Tell the open partitions what was committed, report those that lack some of it, and start recording."""
        committed_before, self._committed_before = self._committed_before, {}
        for key, recorded in committed_before.items():
            partition = (self.partitions.by_id(key[0]) or {}).get(key[1])
            state = self._assignment(key)
            if partition is None or state is None:
                continue
            log, committed = partition.log, self._limited(partition, recorded)
            partition.once_committed = min(committed, log.log_end_offset)
            if log.log_end_offset < committed and not (log.is_offline or log.is_damaged):
                self._report(partition, committed, state.leader_epoch)
                if self.shortened is not None:
                    self.shortened[key] = committed
        self._has_begun = True
        self.schedule(now)

    def _report(self, partition: Partition, committed: int, last_epoch: int) -> None:
        end = partition.log.log_end_offset
        self.out.note(
            "error", "log shortened", log=partition.log.directory, end=end, was=committed, reason=SHORTENED
        )
        partition.lost = LostRecords(end, committed, last_epoch)

    # ---- recording ---------------------------------------------------------------------------------

    def schedule(self, now: Now) -> None:
        """Schedule the next save."""
        self.awaits_move = False
        self.out.alarms.set(self._save, MonoNs(now.mono + INTERVAL_NS))

    def finish(self, now: Now) -> Script[None]:
        """Record the final ends of the closed logs. Raises StorageError."""
        if self._has_begun:
            self._sweep.cancel()
            for partition in self._all_partitions():
                self._visit(partition, now)
            self._drop_unassigned()
            yield from self._write()

    def _save(self, now: Now) -> None:
        is_busy = self._is_writing or not self._sweep.is_idle
        # A follower's high watermark rises without a move of its log, so a cluster's nodes always look again.
        if self.shortened is not None or is_busy:
            self.schedule(now)
        else:
            self.awaits_move = True
        if not is_busy:
            self._sweep.begin(self._unsettled(self._all_partitions()), now)

    def _all_partitions(self) -> list[Partition]:
        return [self.quorum.partition, *self.partitions]

    def _unsettled(self, partitions: list[Partition]) -> list[Partition]:
        """Leave out the logs that are recorded as synced and committed up to their ends, as most idle logs are."""
        if self.shortened or self.quorum.image.mirror_configs:
            return partitions  # a shortened or rewound log records another offset than its end
        ends = self.partitions.durable_ends.ends
        unsettled = []
        for partition in partitions:
            log = partition.log
            recorded = ends.get(log.identity, NO_END)
            is_settled = recorded.synced == recorded.committed == log.log_end_offset
            if not is_settled or partition.policy.needs_takeover:
                unsettled.append(partition)
        return unsettled

    def _visit(self, partition: Partition, _now: Now) -> int:
        log, record = partition.log, self.partitions.durable_ends
        is_open = partition is self.quorum.partition or self.partitions.of_log(log) is not None
        # The offsets of an offline or truncating log may not describe its files.
        if is_open and not (log.is_offline or log.is_truncating):
            # Only `DurableEnds.lower` lowers the synced offset. A log that is being recovered shows too little.
            synced = max(record.of(log.identity).synced, log.recoverable_offset())
            record.put(log.identity, DurableEnd(synced, self._committed(partition)))
        return PARTITION_NS

    def _committed(self, partition: Partition) -> int:
        """Return the high watermark to record. A shortened log keeps its old one, for the next start to notice."""
        log = partition.log
        if partition is self.quorum.partition:
            return min(self.quorum.image.offset + 1, log.durable_offset)
        if partition.policy.needs_takeover:
            return 0  # the log is only a cache of the object store
        committed = min(max(partition.high_watermark, partition.once_committed), log.durable_offset)
        if self.shortened:
            committed = max(committed, self.shortened.get(log.identity, 0))
        return self._limited(partition, committed)

    def _visited_all(self, _now: Now) -> None:
        self._drop_unassigned()
        if self.partitions.durable_ends.is_changed:
            self._is_writing = True
            run(self._try_write(), self.out, self._written)

    def _drop_unassigned(self) -> None:
        """Drop the entries of deleted and reassigned replicas.

        The metadata decides, because a log that is being reopened is missing from the partitions for a moment.
        """
        record, by_id = self.partitions.durable_ends, self.partitions.by_id
        for key in [key for key in record.ends if key[1] not in (by_id(key[0]) or ())]:
            if key != self.quorum.partition.log.identity and self._assignment(key) is None:
                record.drop(key)

    def _write(self) -> Script[None]:
        yield from self.partitions.durable_ends.save()
        if self._has_old_file:
            self._has_old_file = False
            yield Unlink(HIGH_WATERMARKS)

    def _try_write(self) -> Script[None]:
        with suppress(StorageError):  # the logs report a failing disk
            yield from self._write()

    def _written(self, _result: None, now: Now) -> None:
        self._is_writing = False
        if self.awaits_move and self.partitions.durable_ends.is_changed:
            self.schedule(now)

    # ---- the metadata ------------------------------------------------------------------------------

    def _assignment(self, key: TopicIdPartition) -> PartitionImage | None:
        """Return a partition's metadata if this node has a replica of it."""
        image = self.quorum.image
        topic = image.topic_by_id(key[0])
        if topic is None or key[1] >= len(topic.partitions):
            return None
        state = topic.partitions[key[1]]
        return state if image.node_id in state.replicas else None

    def _limited(self, partition: Partition, offset: int) -> int:
        """Return an offset, lowered to the one to which an operator rewinds a mirrored partition on purpose."""
        image = self.quorum.image
        if not image.mirror_configs:
            return offset
        from rafka.core.metadata.mirrors.model import MirrorFact, fact

        return min((offset, *fact(image, partition.topic, partition.index, MirrorFact.REWIND)))
