"""Decides whether a batch with the sequence numbers of a stored batch (a repeat) really is a retry of that batch.

Equal numbers do not prove it. After an abort, librdkafka gives the numbers of an unanswered batch to the next
batch, in the same epoch. Two producers may also have come to share an id. So no batch counts as a retry of one
whose transaction has ended, and in every other case the stored batch is read back and compared. Both rules need
only the log, so they hold on every leader.

Timestamps and compression are not compared: a client may encode its retry anew, and a topic may replace both.
"""

from array import array
from collections.abc import Callable
from typing import Final

from rafka.core.errors import CorruptRecord, ErrorCode
from rafka.core.log.log import Log
from rafka.core.log.producers import Duplicate
from rafka.core.machine import Outbox
from rafka.core.node.partitions import Partitions
from rafka.core.node.script_pool import ScriptPool
from rafka.core.record.batch import HEADER_BYTES, Batch, Header
from rafka.core.record.compression import Codecs
from rafka.core.record.crc32c import summed
from rafka.core.record.stream import Bounds, CpuBudget, CpuSteps, RecordStream
from rafka.core.record.validate import BatchRejection, bounds_of
from rafka.core.replication.partition import Partition
from rafka.core.script import Script, until
from rafka.core.shape import mutable
from rafka.core.types import Now

READS_AT_ONCE: Final = 8
READ_ATTEMPTS: Final = 3
"""How often the stored batch is read before the repeat is refused.

A refusal is costly: the batches behind the repeat succeed, and after five the log has forgotten its numbers.
"""
_TAKEN: Final = "another batch of this producer id and epoch has these sequence numbers"
NEEDS_NEW_EPOCH: Final = BatchRejection(ErrorCode.UNKNOWN_PRODUCER_ID, _TAKEN)
"""Clients abort and take a new epoch after this code. OUT_OF_ORDER_SEQUENCE_NUMBER would be fatal in librdkafka."""
_NOT_STORED: Final = BatchRejection(ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, _TAKEN)
_UNREADABLE: Final = BatchRejection(ErrorCode.KAFKA_STORAGE_ERROR, "the first attempt cannot be read")
_DEPOSED: Final = BatchRejection(ErrorCode.NOT_LEADER_OR_FOLLOWER, "")


def reuses_sequence(log: Log, header: Header, verdict: ErrorCode | Duplicate) -> bool:
    """Whether a transactional batch has the first sequence number of a stored batch, but cannot be its retry.

    `verdict` is the result of `Producers.check` for the batch.
    """
    if not header.is_transactional:
        return False
    if isinstance(verdict, Duplicate):
        transaction_start = (
            None if log.transactions is None else log.transactions.open.get(header.producer_id)
        )
        # A batch from before the producer's open transaction belongs to a transaction that has ended.
        return transaction_start is None or verdict.base_offset < transaction_start
    stored = log.producers.batches_of(header.producer_id, header.producer_epoch)
    return any(sequence == header.base_sequence for sequence, _, _ in stored)


class RepeatChecker:
    """Compares repeats with the log, a few at a time."""

    def __init__(self, out: Outbox, partitions: Partitions, codecs: Codecs) -> None:
        self._partitions = partitions
        self._codecs = codecs
        self._pool = ScriptPool(out, READS_AT_ONCE)

    def start(self, repeat: "PendingRepeat") -> None:
        """Read the durable batch that a repeat stands for, and give the repeat its verdict."""
        self._pool.add(self._verdict(repeat), repeat.compared)

    def is_deposed(self, repeat: "PendingRepeat") -> bool:
        """Return whether the leadership in which a repeat arrived has ended."""
        partition = repeat.partition
        is_gone = self._partitions.of_log(partition.log) is None
        return is_gone or partition.following is not None or partition.leader_epoch != repeat.leader_epoch

    def _verdict(self, repeat: "PendingRepeat") -> Script[BatchRejection | None]:
        assert repeat.sent is not None
        comparison = self._compare(repeat.partition.log, repeat.base_offset, repeat.sent)
        verdict = yield from until(lambda: self.is_deposed(repeat), comparison)
        return _DEPOSED if self.is_deposed(repeat) else verdict

    def _compare(self, log: Log, base_offset: int, sent: Batch) -> Script[BatchRejection | None]:
        """Read the stored batch, and return None if the sent batch is a retry of it, or else the rejection."""
        stored = yield from log.read_batch_at(base_offset)
        for _ in range(READ_ATTEMPTS - 1):
            if stored is ErrorCode.KAFKA_STORAGE_ERROR:
                stored = yield from log.read_batch_at(base_offset)
        if isinstance(stored, ErrorCode):
            return _UNREADABLE
        if stored is None:  # it is deleted or compacted away, so only the numbers are left
            return None
        steps = same_records((stored, Header(stored)), sent, self._codecs, bounds_of(log.config))
        if (yield from CpuBudget().run(steps, log.pause)):
            return None
        return NEEDS_NEW_EPOCH if sent[1].is_transactional else _NOT_STORED


@mutable(repr=False)
class PendingRepeat:
    """A repeat that gets its result once the stored batch at `base_offset` is committed and compared with it."""

    checker: RepeatChecker
    partition: Partition
    leader_epoch: int
    sent: Batch | None
    """None after the comparison. Until then the node is charged for its memory."""
    base_offset: int
    on_verdict: Callable[[BatchRejection | None, Now], None]
    _is_compared_first: bool = False
    _verdict: BatchRejection | None = None

    def __attrs_post_init__(self) -> None:
        assert self.sent is not None
        self.partition.log.out.scheduler.batch_bytes += len(self.sent[0])

    def compare_before_commit(self) -> None:
        """Compare as soon as the stored batch is on disk, and then wait for its commit.

        Otherwise each retry would keep its batch for as long as a follower stalls.
        """
        self._is_compared_first = True
        log = self.partition.log
        if self.base_offset < log.durable_offset:
            self.checker.start(self)
        else:
            self.partition.kept.wait(log.log_end_offset, self)

    def committed(self, now: Now, /) -> None:
        """Continue, now that the stored batch is committed or, before the comparison, at least on disk."""
        if self.sent is None:
            self.on_verdict(self._verdict, now)
        else:
            self.checker.start(self)

    def compared(self, verdict: BatchRejection | None, now: Now) -> None:
        """Pass the verdict on, or keep it until the stored batch is committed."""
        self._drop_batch()
        partition = self.partition
        if not self._is_compared_first:
            self.on_verdict(verdict, now)
        elif self.checker.is_deposed(self):
            self.on_verdict(_DEPOSED, now)
        elif self.base_offset < partition.high_watermark:
            self.on_verdict(verdict, now)
        elif partition.log.is_offline:
            self.on_verdict(_UNREADABLE, now)
        else:
            self._verdict = verdict
            partition.acks.wait_with_the_last(partition.log.log_end_offset, self)

    def lost(self, code: ErrorCode, now: Now, /) -> None:
        """Refuse the repeat with the error by which the stored batch was lost."""
        self._drop_batch()
        self.on_verdict(BatchRejection(code, ""), now)

    def _drop_batch(self) -> None:
        if self.sent is not None:
            self.partition.log.out.scheduler.batch_bytes -= len(self.sent[0])
            self.sent = None


def same_records(stored: Batch, sent: Batch, codecs: Codecs, bounds: Bounds) -> CpuSteps[bool]:
    """Return whether a batch has the keys, values and headers of all records that are left of a stored one."""
    if stored[1].is_transactional != sent[1].is_transactional:
        return False
    if bytes(stored[0][HEADER_BYTES:]) == bytes(sent[0][HEADER_BYTES:]):
        return True
    checksums = array("I")  # of each sent record from its offset delta on, which follows the timestamp
    try:
        for data, records, cost in RecordStream(*sent, codecs, bounds):
            checksums.extend(summed(data[start:end], 0) for _, start, end, *_ in records)
            yield cost
        for data, records, cost in RecordStream(*stored, codecs, bounds):
            for _, start, end, _, delta, _, _ in records:
                if not 0 <= delta < len(checksums) or checksums[delta] != summed(data[start:end], 0):
                    return False
            yield cost
    except CorruptRecord:
        return False
    return True
