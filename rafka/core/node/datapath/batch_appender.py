"""Appends a validated batch to its partition, unless it is refused or is a repeat, and queues it for its commit.

If an idempotent producer repeats a batch that is already in the log, it gets the same response as the first time,
once that batch is committed and `validation/repeats.py` has compared the two.
"""

from typing import TYPE_CHECKING, Final

from rafka.core.errors import ErrorCode
from rafka.core.log.producers import Duplicate
from rafka.core.machine import CommitWaiter
from rafka.core.metadata.topics.names import INTERNAL_TOPICS
from rafka.core.node.datapath.acceptance import rejection_of
from rafka.core.node.datapath.delayed_produce import PartitionAppend
from rafka.core.node.datapath.early_batches import EarlyBatches
from rafka.core.node.free_space import NEARLY_FULL
from rafka.core.node.partitions import Partitions
from rafka.core.node.requests.leader_hints import LeaderHints
from rafka.core.record.batch import Batch, Header, stamp
from rafka.core.record.compression import Codecs
from rafka.core.record.validate import BatchRejection
from rafka.core.replication.partition import Partition
from rafka.core.shape import mutable
from rafka.core.types import Now
from rafka.speedups import hot

if TYPE_CHECKING:
    from rafka.core.node.validation.repeats import RepeatChecker

_WRONG_ACKS: Final = BatchRejection(ErrorCode.INVALID_REQUIRED_ACKS, "acks must be 0, 1 or -1")
_NO_ROOM: Final = BatchRejection(ErrorCode.KAFKA_STORAGE_ERROR, NEARLY_FULL)
_EXPIRED: Final = BatchRejection(
    ErrorCode.INVALID_TIMESTAMP,
    "the topic's retention would soon delete a record with this time, which is in ms since 1970: raise retention.ms",
)


@hot
@mutable(repr=False)
class BatchAppender:
    """Decides the result of each part of a produce. A part is the request's batch for one partition."""

    partitions: Partitions
    codecs: Codecs
    hints: LeaderHints
    early_batches: EarlyBatches
    _checker: "RepeatChecker | None" = None

    @hot
    def append(self, part: PartitionAppend, now: Now) -> None:
        """Give a validated part its result, and make it wait if that result is not final."""
        partition = part.partition
        if not -1 <= part.request.head.acks <= 1:
            part.refuse(_WRONG_ACKS)
        elif partition is None:
            part.refuse(BatchRejection(self.hints.refusal(part.topic, part.index), ""))
        elif (rejection := rejection_of(part, partition, now)) is not None:
            part.refuse(rejection)
        else:
            self._append_accepted(part, partition, now)
        part.records = part.batch = None  # the response may wait for long, and must not keep the bytes

    @hot
    def _append_accepted(self, part: PartitionAppend, partition: Partition, now: Now) -> None:
        assert part.batch is not None
        view, header = part.batch
        log = partition.log
        if log.config.stamps_time:
            header = stamp(view, now.wall)
            part.log_append_time_ms = header.max_timestamp
        part.log_start_offset = log.log_start_offset
        # The verdict is None if the batch continues its producer's sequence, and otherwise an error or a `Duplicate`.
        verdict = log.producers.check(header) if header.producer_id >= 0 else None
        if verdict is not None:
            self._out_of_sequence(part, partition, (view, header), verdict, now)
        # An unknown producer that does not begin at sequence 0 may have sent this batch ahead of its predecessor.
        elif (
            header.base_sequence > 0
            and not log.producers.knows(header.producer_id)
            and (rejection := self._rejection_if_early(part, partition, header, now)) is not None
        ):
            part.refuse(rejection)
        elif part.options is not None and part.options.expected_offset not in (None, log.log_end_offset):
            self._refuse_offset(part, partition, header, now)
        elif (
            part.options is not None
            and part.options.oldest_ms is not None
            and log.config.deletes_at_once(now.wall - part.options.oldest_ms)
        ):
            log.producers.refused(header, now.wall)
            part.refuse(_EXPIRED)
        elif not (self.partitions.space.has_room(log, len(view)) or partition.topic in INTERNAL_TOPICS):
            self._refuse_for_space(part, partition, header, now)
        else:
            part.base_offset = self.partitions.append_batch(partition, view, header, now)
            self.partitions.space.spend(log, len(view), now)
            self._await_commit(part, partition, now)

    @hot
    def share(self, part: PartitionAppend, stored: PartitionAppend, offset_delta: int, now: Now) -> None:
        """Give a part its result, if its records are in the batch that `stored` has just appended."""
        assert stored.partition is not None
        part.partition = stored.partition
        part.base_offset = stored.base_offset + offset_delta
        part.log_append_time_ms = stored.log_append_time_ms
        part.log_start_offset = stored.log_start_offset
        self._await_commit(part, stored.partition, now)

    @hot
    def _await_commit(self, part: PartitionAppend, partition: Partition, now: Now) -> None:
        log, head = partition.log, part.request.head
        self.partitions.history.appended(
            log, partition.leader_epoch, part.base_offset, part.request.conn, head.client_id, head.acks, now
        )
        if head.acks:
            part.begin_wait()
            # `lines` has the queue for each value of acks: 1 waits for the disk, and -1 for the high watermark.
            partition.lines[head.acks].wait(log.log_end_offset, part)

    def _refuse_offset(self, part: PartitionAppend, partition: Partition, header: Header, now: Now) -> None:
        partition.log.producers.refused(header, now.wall)
        part.refuse(BatchRejection(ErrorCode.OFFSET_OUT_OF_RANGE, ""))
        part.base_offset = partition.log.log_end_offset

    def _refuse_for_space(
        self, part: PartitionAppend, partition: Partition, header: Header, now: Now
    ) -> None:
        part.refuse(partition.log.producers.refuse_for_now(header, _NO_ROOM, now.wall))
        self.partitions.space.refused(partition, header.size_bytes, now)

    def _out_of_sequence(
        self,
        part: PartitionAppend,
        partition: Partition,
        batch: Batch,
        verdict: ErrorCode | Duplicate,
        now: Now,
    ) -> None:
        """Handle a batch that does not continue its producer's last one."""
        from rafka.core.node.validation.repeats import NEEDS_NEW_EPOCH, reuses_sequence

        log, header = partition.log, batch[1]
        if reuses_sequence(log, header, verdict):
            part.refuse(NEEDS_NEW_EPOCH)
        elif isinstance(verdict, Duplicate):
            part.base_offset = verdict.base_offset
            part.is_repeat = True
            if part.request.head.acks:
                self._await_original(part, partition, batch, now)
        elif verdict is not ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER:
            part.refuse(BatchRejection(verdict, ""))
        elif rejection := (
            log.producers.refuse_like_previous(header, now.wall)
            or self._rejection_if_early(part, partition, header, now)
        ):
            part.refuse(rejection)
        else:
            part.refuse(BatchRejection(verdict, ""))
            _await_proof_of_leadership(part, partition, now)

    def _rejection_if_early(
        self, part: PartitionAppend, partition: Partition, header: Header, now: Now
    ) -> BatchRejection | None:
        """Refuse a batch for now if the producer may still have to send its predecessor."""
        if not self.early_batches.may_be_early(part.request, partition, header, now):
            return None
        return partition.log.producers.refuse_if_early(header, now.wall)

    def _await_original(self, part: PartitionAppend, partition: Partition, batch: Batch, now: Now) -> None:
        """Complete a repeat once the batch at its offset is committed, and has proved to be the same."""
        from rafka.core.node.validation.repeats import PendingRepeat, RepeatChecker

        log, acks = partition.log, part.request.head.acks
        needs_only_disk = acks == 1 and partition.policy.commits_by_replication
        acknowledged_end = log.durable_offset if needs_only_disk else partition.high_watermark
        last_offset = part.base_offset + batch[1].last_offset_delta
        part.begin_wait()
        waiter: CommitWaiter = part
        # Some senders inside the node compare a repeat with the original themselves.
        if part.options is None or not part.options.compares_repeats:
            self._checker = self._checker or RepeatChecker(log.out, self.partitions, self.codecs)
            waiter = repeat = PendingRepeat(
                self._checker, partition, partition.leader_epoch, batch, part.base_offset, part.conclude
            )
            # `kept` waits only for the local disk, if the partition has followers.
            may_compare_first = last_offset < log.durable_offset or partition.kept is not partition.acks
            if last_offset >= acknowledged_end and may_compare_first and not needs_only_disk:
                repeat.compare_before_commit()
                return
        if last_offset >= acknowledged_end:
            partition.lines[acks].wait(log.log_end_offset, waiter)
        else:
            waiter.committed(now)


def _await_proof_of_leadership(part: PartitionAppend, partition: Partition, now: Now) -> None:
    """Hold OUT_OF_ORDER_SEQUENCE_NUMBER back, under acks=all, until it is certain that this broker still leads.

    A producer takes that error as proof that the batch was not written, and resends it under a new id. A deposed
    leader cannot give that proof, since the new leader may have the batch. Later fetches of the followers settle it.
    """
    leading = partition.leading
    if part.request.head.acks != -1 or leading is None or leading.proven_ns > now.mono:
        return
    part.begin_wait()
    # The part waits until `proven_ns`, the time up to which the leadership is proven, has passed the present.
    partition.doubts.wait(now.mono + 1, part)
    # A diskless partition (`stored`) gets the proof from a commit to the object store instead.
    if leading.stored is not None:
        leading.stored.doubt(now)
    partition.changed()
