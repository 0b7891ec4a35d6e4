"""Appends audit entries to the audit topic, on its leader, as a hash chain.

Each record has the hash of the record before it, so a later change to the log can be detected. The only state is
the last record, which a new leader reads from its log. A log that is truncated after a change of leader therefore
remains one unbroken chain.
"""

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from rafka.core.errors import CorruptRecord, ErrorCode
from rafka.core.machine import Outbox, bind
from rafka.core.metadata.topics.names import AUDIT_TOPIC
from rafka.core.node.partitions import Partitions
from rafka.core.record.batch import Header
from rafka.core.record.builder import Record, build_batch, records_of
from rafka.core.replication.partition import Partition
from rafka.core.script import run
from rafka.core.security.audit.chain import AuditLink, chained, hash_of, head_of
from rafka.core.shape import mutable
from rafka.core.types import MonoNs, Now

HEAD_INTERVAL_NS: Final = 60_000_000_000
AppendCallback = Callable[[ErrorCode, Now], None]


class _LogEnd(NamedTuple):
    partition: Partition
    leader_epoch: int
    offset: int


@mutable(repr=False)
class AuditAppender:
    """Chains and appends the entries of all nodes, while this node leads the audit topic."""

    out: Outbox
    partitions: Partitions
    _last: Record | None = None
    """The last record of the log; None if the next record begins a new chain."""
    _end: _LogEnd | None = None
    """The end of the log at which `_last` is valid. If the log ends elsewhere, the last record is read again."""
    _is_loading: bool = False
    _unlogged_head: str = ""
    """The newest committed end of the chain that has yet to be written to the node's log output."""

    def append(self, entries: Sequence[bytes], writer: str, on_done: AppendCallback, now: Now) -> None:
        """Append entries, and report their commit or an error. After any error the sender retries."""
        partition = self.partitions.find(AUDIT_TOPIC, 0)
        if partition is None:
            on_done(ErrorCode.NOT_LEADER_OR_FOLLOWER, now)
            return
        if (refusal := partition.append_refusal(acks=-1, now=now) or self._load(partition)) is not None:
            on_done(refusal, now)
            return
        log, records = partition.log, []
        for offset, entry in enumerate(entries, log.log_end_offset):
            # The link to the previous record consists of that record's hash and timestamp.
            previous = ("", 0) if self._last is None else (hash_of(self._last), self._last.timestamp or 0)
            self._last = chained(
                offset, now.wall, AuditLink(*previous, writer, log.config.retention_ms), entry
            )
            records.append(self._last)
        batch = memoryview(build_batch(records, timestamp=now.wall))
        self.partitions.append(partition, [(batch, Header(batch))], now)
        self._end = _end_of(partition)
        partition.acks.wait(log.log_end_offset, _AuditAppend(self, head_of(records[-1]), on_done))

    def committed(self, head: str, now: Now) -> None:
        """Schedule logging the chain's head. A copy outside the cluster reveals if the log's end is cut off later."""
        if not self._unlogged_head:
            self.out.alarms.set(self.log_head, MonoNs(now.mono + HEAD_INTERVAL_NS))
        self._unlogged_head = head

    def log_head(self, _now: Now) -> None:
        """Log the last committed record, unless it is logged already."""
        if self._unlogged_head:
            self.out.note("info", "audit log", head=self._unlogged_head)
        self._unlogged_head = ""

    def _load(self, partition: Partition) -> ErrorCode | None:
        """Return None if the last record is known. Otherwise start to read it, and return an error for the sender."""
        log, end = partition.log, _end_of(partition)
        if end == self._end:
            return None
        if not self._is_loading and log.written_offset == end.offset and not log.is_truncating:
            if log.log_start_offset == end.offset:
                self._last = None
                return None
            self._is_loading = True
            self._end = None
            run(log.read_batch_at(end.offset - 1), self.out, bind(self._loaded, end))
        return ErrorCode.COORDINATOR_LOAD_IN_PROGRESS

    def _loaded(self, end: _LogEnd, batch: memoryview | ErrorCode | None, _now: Now) -> None:
        """Continue from the last record. After a damaged one a new chain begins, which verification reports."""
        self._is_loading = False
        if end != _end_of(end.partition) or (
            isinstance(batch, ErrorCode) and batch is not ErrorCode.CORRUPT_MESSAGE
        ):
            return
        self._end = end
        try:
            self._last = records_of(batch)[-1] if isinstance(batch, memoryview) else None
        except CorruptRecord:
            self._last = None


@mutable(repr=False)
class _AuditAppend:
    """An append that waits for its commit."""

    appender: AuditAppender
    head: str
    on_done: AppendCallback

    def committed(self, now: Now) -> None:
        self.appender.committed(self.head, now)
        self.on_done(ErrorCode.NONE, now)

    def lost(self, code: ErrorCode, now: Now) -> None:
        self.on_done(code, now)


def _end_of(partition: Partition) -> _LogEnd:
    return _LogEnd(partition, partition.leader_epoch, partition.log.log_end_offset)
