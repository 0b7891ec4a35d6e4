"""The fast path of Produce, which serves a `PlainProduce` with the same result as the general path (`produce.py`).

It refuses no batch. It makes one combined comparison, and leaves the request to the general path if that fails. A small
batch in an open transaction, or for a topic that stamps or recompresses it, gets the general path's checks without its
messages and steps. Plain produces with the same turn, partition and timeout wait together as a `Cohort`.
"""

from collections.abc import Callable, Sequence

from rafka.core.config.log import DECOMPRESSED_BYTES_MAX, SEGMENT_BYTES_MIN
from rafka.core.errors import ErrorCode
from rafka.core.machine import Outbox
from rafka.core.metadata.topics.names import INTERNAL_TOPICS
from rafka.core.node.partitions import Partitions
from rafka.core.node.purgatory import RECHECK_MS, Purgatory
from rafka.core.node.validation.acceptance import timed
from rafka.core.node.validation.backlog import Backlog
from rafka.core.node.validation.validator import IDS_FROM, SMALL_BYTES
from rafka.core.plain_produce import Acknowledge, PlainProduce
from rafka.core.record.batch import CRC_STARTS, HEADER_BYTES, LENGTH_OVERHEAD, MAGIC, Header, fields
from rafka.core.record.compression import ZSTD
from rafka.core.record.crc32c import summed
from rafka.core.record.validate import BatchRejection, check_header, one_batch
from rafka.core.replication.partition import Partition
from rafka.core.shape import field, mutable
from rafka.core.types import Now, Ticket


class Cohort:
    """Plain produces of one turn for one partition, with one timeout, whose batches leave in one Write.

    writes: the number of Writes that the log had issued before that one.
    """

    __slots__ = ("members", "owner", "partition", "ticket", "timeout_ms", "writes")

    def __init__(self, owner: "ProduceFastPath", first: PlainProduce, partition: Partition) -> None:
        self.owner = owner
        self.partition = partition
        self.writes = partition.log.writes
        self.members = [first]
        self.timeout_ms = first.head.timeout_ms
        self.ticket = Ticket(0)

    def committed(self, _now: Now, /) -> None:
        """See `CommitWaiter`."""
        self.owner.committed(self)

    def lost(self, code: ErrorCode, _now: Now, /) -> None:
        """See `CommitWaiter`."""
        self.owner.lost(self, code)


@mutable(repr=False)
class ProduceFastPath:
    """Appends plain produces, and acknowledges them once they are committed."""

    out: Outbox
    partitions: Partitions
    purgatory: Purgatory
    backlog: Backlog
    refuse: Callable[[PlainProduce, ErrorCode, Partition], None]
    """Answers a produce whose batch is lost, or is not committed in time."""
    is_verified: Callable[[str, Partition, Header], bool]
    """Whether a transactional batch needs no coordinator."""
    _cohorts: dict[Partition, Cohort] = field(factory=dict)
    """The cohorts that may still grow in this turn."""

    def try_plain(self, one: PlainProduce, now: Now) -> bool:
        """Append a plain produce. False: nothing was done, and it needs the general path."""
        return self._append(one, now) is not None

    def try_shared(self, produces: Sequence[PlainProduce], now: Now) -> bool:
        """Like `try_plain`, for produces that have one batch together. base_offset: of each, within that batch."""
        first, queues = produces[0], self.backlog.queues
        if queues and any(one.conn in queues for one in produces):
            return False
        cohort = self._append(first, now)
        if cohort is None:
            return False
        for one in produces[1:]:
            one.base_offset += first.base_offset
            one.log_start_offset, one.log_append_time_ms = first.log_start_offset, first.log_append_time_ms
            cohort.members.append(one)
        return True

    def end_turn(self) -> None:
        """Close the cohorts, since later batches go into another Write."""
        if self._cohorts:
            self._cohorts.clear()
            self.partitions.history.end_turn()

    def committed(self, cohort: Cohort) -> None:
        """Acknowledge the requests of a committed cohort."""
        if self.purgatory.finish(cohort.ticket):
            self.out.effects.append(Acknowledge(cohort.members))

    def lost(self, cohort: Cohort, code: ErrorCode) -> None:
        """Fail the requests of a cohort, unless they have timed out."""
        if self.purgatory.finish(cohort.ticket):
            self._fail(cohort, code)

    def _append(self, one: PlainProduce, now: Now) -> Cohort | None:
        """Append a produce's batch, and return the cohort in which it waits. None: nothing was done."""
        head = one.head
        by_id = head.api_version >= IDS_FROM
        found = self.partitions.by_id(head.topic_id) if by_id else self.partitions.by_name(head.topic)
        partition = None if found is None else found.get(head.index)
        if (
            partition is None
            or partition.topic in INTERNAL_TOPICS
            or one.conn in self.backlog.queues
            or (head.options is not None and not head.options.allows_plain())
            or partition.append_refusal(acks=head.acks, now=now) is not None
        ):
            return None
        config = partition.log.config
        if head.transactional_id is None and config.stores_unchanged:
            return self._take(partition, one, now)
        if config.allows_plain and len(one.records) <= SMALL_BYTES:
            return self._take_checked(partition, one, now)
        return None

    def _take(self, partition: Partition, one: PlainProduce, now: Now) -> Cohort | None:
        """Append a batch as it came; None, and nothing is done, if it needs a second look.

        The comparisons repeat those of `one_batch`, `check_header`, `needs_records` and `accept`.
        """
        view = one.records
        size_bytes = len(view)
        log = partition.log
        config = log.config
        if size_bytes < HEADER_BYTES:
            return None
        base, length, _, magic, crc, attributes, delta, earliest, latest, producer, _, sequence, count = (
            fields(view)
        )
        if not (
            magic == MAGIC
            and length + LENGTH_OVERHEAD == size_bytes <= config.max_message_bytes
            and (size_bytes <= SEGMENT_BYTES_MIN or size_bytes <= config.segment_bytes)
            and base == 0
            and 0 <= attributes <= ZSTD  # neither LogAppendTime nor transactional, nor control
            and 0 < count == delta + 1
            and latest - now.wall <= config.message_timestamp_after_max_ms
            and (earliest == latest or (earliest < latest and count > 1))
            and (not attributes or config.max_decompressed_message_bytes == DECOMPRESSED_BYTES_MAX)
            and (one.head.is_built_here or summed(view[CRC_STARTS:], 0) == crc)
        ):
            return None
        header = None
        if producer >= 0:
            header = Header(view)
            if sequence < 0 or log.producers.check(header) is not None:
                return None
            if log.transactions is not None and producer in log.transactions.open:
                return None
        if config.reads_all or (
            config.record_validation == "auto"
            and now.mono >= self.backlog.validator.sampler.paused_until.get(one.conn, 0)
        ):
            validated = self.backlog.validate_plain(one.conn, partition, (view, header or Header(view)), now)
            if validated is None or validated[0] is not view:
                return None
        offset = log.append_plain(view, delta, latest, partition.leader_epoch, now)
        is_plain = offset >= 0
        if not is_plain:
            if log.lacks_key:
                return None
            offset = self.partitions.append(partition, [(view, header or Header(view))], now)
        else:
            if header is not None:
                log.producers.update(header, offset, now.wall)
            if not partition.is_dirty:
                self.partitions.mark(partition)
            if partition.watchers:
                partition.wake_watchers()
        one.base_offset = offset
        one.log_start_offset = log.log_start_offset
        one.log_append_time_ms = -1
        return self._wait(partition, one, now, may_join=is_plain)

    def _take_checked(self, partition: Partition, one: PlainProduce, now: Now) -> Cohort | None:
        """Like `_take`, by the general path's own rules: for a small batch that a transaction or a setting concerns.

        The conditions of `accept` come first here: validation charges the connection, and must not do so twice.
        """
        log, sent = partition.log, one_batch(one.records)
        if isinstance(sent, BatchRejection) or check_header(sent[1], log.config) is not None or log.lacks_key:
            return None
        if not self._is_next(partition, sent[1], one.head.transactional_id):
            return None
        validated = self.backlog.validate_plain(one.conn, partition, sent, now)
        if validated is None:
            return None
        segment, batch = log.active, timed(validated, log.config, now)
        one.base_offset = self.partitions.append(partition, [batch], now)
        one.log_start_offset = log.log_start_offset
        one.log_append_time_ms = batch[1].max_timestamp if batch[1].is_log_append_time else -1
        return self._wait(partition, one, now, may_join=log.active is segment)

    def _is_next(self, partition: Partition, header: Header, transactional_id: str | None) -> bool:
        """Return whether a batch follows its producer's last one, inside its open transaction if there is one."""
        if header.producer_id >= 0 and partition.log.producers.check(header) is not None:
            return False
        if transactional_id is None:
            return not (header.is_transactional or partition.log.has_open_transaction(header.producer_id))
        return header.is_transactional and self.is_verified(transactional_id, partition, header)

    def _wait(self, partition: Partition, one: PlainProduce, now: Now, *, may_join: bool) -> Cohort:
        """Park a produce until the last append is committed. may_join: its batch did not start a segment."""
        cohort = self._cohorts.get(partition)
        reached = partition.log.log_end_offset
        head = one.head
        line = partition.lines[head.acks]
        if (
            may_join
            and cohort is not None
            and cohort.timeout_ms == head.timeout_ms
            and cohort.writes == partition.log.writes
            and line.extend(reached, cohort)
        ):
            cohort.members.append(one)
            return cohort
        cohort = self._cohorts[partition] = Cohort(self, one, partition)
        line.wait(reached, cohort)
        self.purgatory.park(cohort, self._timed_out, now, max(cohort.timeout_ms, 0))
        self.partitions.history.follow(partition.log, partition.leader_epoch, cohort.members, now)
        return cohort

    def _timed_out(self, cohort: Cohort, now: Now) -> None:
        """Answer every request of a cohort whose timeout has passed."""
        if any(cohort.partition.awaits_only_disk(one.head.acks) for one in cohort.members):
            self.purgatory.park(cohort, self._timed_out, now, RECHECK_MS)
        else:
            self._fail(cohort, cohort.partition.late_refusal)

    def _fail(self, cohort: Cohort, code: ErrorCode) -> None:
        for one in cohort.members:
            self.refuse(one, code, cohort.partition)
