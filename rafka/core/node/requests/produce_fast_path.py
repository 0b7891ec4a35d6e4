"""The fast path of Produce, which gives the same result as the general path (`produce.py`) with less work.

It serves a `PlainProduce`: a request with one batch for one partition, as nearly all are. It never rejects a batch.
It checks the header with one combined condition, and leaves the request to the general path if that fails. A small
batch in a transaction, or for a topic that sets its timestamps or recompresses it, gets the general path's checks
here, but no request and response messages are built for it.

The requests of one turn of the event loop that have the same partition and timeout wait together, as a `Cohort`.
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
    """A group of plain produces that wait for their commit together, with one timer.

    They arrived in the same turn, have the same partition and timeout, and their batches go to the disk in one
    write.
    """

    __slots__ = ("members", "owner", "partition", "ticket", "timeout_ms", "writes")

    def __init__(self, owner: "ProduceFastPath", first: PlainProduce, partition: Partition) -> None:
        self.owner = owner
        self.partition = partition
        self.writes = partition.log.writes
        """The number of writes that the log had issued before the one with these batches."""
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

    def try_plain(self, produce: PlainProduce, now: Now) -> bool:
        """Append a plain produce. Return False if nothing was done, so that it needs the general path."""
        return self._append(produce, now) is not None

    def try_shared(self, produces: Sequence[PlainProduce], now: Now) -> bool:
        """Like `try_plain`, for several produces whose records have been combined into the batch of the first.

        On entry, the `base_offset` of each later produce is relative to that batch.
        """
        first, queues = produces[0], self.backlog.queues
        if queues and any(produce.conn in queues for produce in produces):
            return False
        cohort = self._append(first, now)
        if cohort is None:
            return False
        for produce in produces[1:]:
            produce.base_offset += first.base_offset
            produce.log_start_offset, produce.log_append_time_ms = (
                first.log_start_offset,
                first.log_append_time_ms,
            )
            cohort.members.append(produce)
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

    def _append(self, produce: PlainProduce, now: Now) -> Cohort | None:
        """Append a produce's batch, and return the cohort in which it waits. None: nothing was done."""
        head = produce.head
        by_id = head.api_version >= IDS_FROM
        topic_partitions = (
            self.partitions.by_id(head.topic_id) if by_id else self.partitions.by_name(head.topic)
        )
        partition = None if topic_partitions is None else topic_partitions.get(head.index)
        if (
            partition is None
            or partition.topic in INTERNAL_TOPICS
            or produce.conn in self.backlog.queues
            or (head.options is not None and not head.options.allows_plain())
            or partition.append_refusal(acks=head.acks, now=now) is not None
            or not self.partitions.space.has_room(partition.log, len(produce.records))
        ):
            return None
        config = partition.log.config
        if head.transactional_id is None and config.stores_unchanged:
            return self._take(partition, produce, now)
        if config.allows_plain and len(produce.records) <= SMALL_BYTES:
            return self._take_checked(partition, produce, now)
        return None

    def _take(self, partition: Partition, produce: PlainProduce, now: Now) -> Cohort | None:
        """Append a batch unchanged, and return its cohort. Return None and do nothing if it needs the general path.

        The comparisons repeat those of `one_batch`, `check_header`, `needs_records` and `accept`, to save their
        calls.
        """
        view = produce.records
        size_bytes = len(view)
        log = partition.log
        config = log.config
        if size_bytes < HEADER_BYTES:
            return None
        (
            base_offset,
            length,
            _,
            magic,
            crc,
            attributes,
            last_offset_delta,
            base_timestamp,
            max_timestamp,
            producer_id,
            _,
            sequence,
            count,
        ) = fields(view)
        if not (
            magic == MAGIC
            and length + LENGTH_OVERHEAD == size_bytes <= config.max_message_bytes
            and (size_bytes <= SEGMENT_BYTES_MIN or size_bytes <= config.segment_bytes)
            and base_offset == 0
            and 0 <= attributes <= ZSTD  # neither LogAppendTime nor transactional, nor control
            and 0 < count == last_offset_delta + 1
            and max_timestamp - now.wall <= config.message_timestamp_after_max_ms
            and (base_timestamp == max_timestamp or (base_timestamp < max_timestamp and count > 1))
            and (not attributes or config.max_decompressed_message_bytes == DECOMPRESSED_BYTES_MAX)
            and (produce.head.is_built_here or summed(view[CRC_STARTS:], 0) == crc)
        ):
            return None
        header = None
        if producer_id >= 0:
            header = Header(view)
            if sequence < 0 or log.producers.check(header) is not None:
                return None
            if log.transactions is not None and producer_id in log.transactions.open:
                return None
        # Some topics need every record parsed. With "auto", a connection's batches are parsed from time to time.
        if config.reads_all or (
            config.record_validation == "auto"
            and now.mono >= self.backlog.validator.sampler.paused_until.get(produce.conn, 0)
        ):
            validated = self.backlog.validate_plain(
                produce.conn, partition, (view, header or Header(view)), now
            )
            if validated is None or validated[0] is not view:
                return None
        # `append_plain` declines with a negative offset, for example if the batch needs a new segment.
        offset = log.append_plain(view, last_offset_delta, max_timestamp, partition.leader_epoch, now)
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
        produce.base_offset = offset
        produce.log_start_offset = log.log_start_offset
        produce.log_append_time_ms = -1
        return self._wait(partition, produce, now, may_join=is_plain)

    def _take_checked(self, partition: Partition, produce: PlainProduce, now: Now) -> Cohort | None:
        """Like `_take`, but with the general path's checks: for a small batch in a transaction, or one that the
        topic changes.

        The conditions of `accept` are checked before validation. Validation is charged to the connection's CPU
        budget, and would be charged twice if the request went to the general path afterwards.
        """
        log, sent = partition.log, one_batch(produce.records)
        if isinstance(sent, BatchRejection) or check_header(sent[1], log.config) is not None or log.lacks_key:
            return None
        if not self._is_next(partition, sent[1], produce.head.transactional_id):
            return None
        validated = self.backlog.validate_plain(produce.conn, partition, sent, now)
        if validated is None:
            return None
        segment, batch = log.active, timed(validated, log.config, now)
        produce.base_offset = self.partitions.append(partition, [batch], now)
        produce.log_start_offset = log.log_start_offset
        produce.log_append_time_ms = batch[1].max_timestamp if batch[1].is_log_append_time else -1
        return self._wait(partition, produce, now, may_join=log.active is segment)

    def _is_next(self, partition: Partition, header: Header, transactional_id: str | None) -> bool:
        """Return whether a batch follows its producer's last one, inside its open transaction if there is one."""
        if header.producer_id >= 0 and partition.log.producers.check(header) is not None:
            return False
        if transactional_id is None:
            return not (header.is_transactional or partition.log.has_open_transaction(header.producer_id))
        return header.is_transactional and self.is_verified(transactional_id, partition, header)

    def _wait(self, partition: Partition, produce: PlainProduce, now: Now, *, may_join: bool) -> Cohort:
        """Make a produce wait for the commit of the batch that was just appended, and return its cohort.

        `may_join` says that the batch did not start a segment, so that it can share a write with the previous
        batch.
        """
        self.partitions.space.spend(partition.log, len(produce.records), now)
        cohort = self._cohorts.get(partition)
        end_offset = partition.log.log_end_offset
        head = produce.head
        waiters = partition.lines[head.acks]
        if (
            may_join
            and cohort is not None
            and cohort.timeout_ms == head.timeout_ms
            and cohort.writes == partition.log.writes
            and waiters.extend(end_offset, cohort)
        ):
            cohort.members.append(produce)
            return cohort
        cohort = self._cohorts[partition] = Cohort(self, produce, partition)
        waiters.wait(end_offset, cohort)
        self.purgatory.park(cohort, self._timed_out, now, max(cohort.timeout_ms, 0))
        self.partitions.history.follow(partition.log, partition.leader_epoch, cohort.members, now)
        return cohort

    def _timed_out(self, cohort: Cohort, now: Now) -> None:
        """Answer every request of a cohort whose timeout has passed."""
        if any(cohort.partition.awaits_only_disk(produce.head.acks) for produce in cohort.members):
            self.purgatory.park(cohort, self._timed_out, now, RECHECK_MS)
        else:
            self._fail(cohort, cohort.partition.late_refusal)

    def _fail(self, cohort: Cohort, code: ErrorCode) -> None:
        for produce in cohort.members:
            self.refuse(produce, code, cohort.partition)
