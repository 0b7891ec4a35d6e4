"""Lets produce requests wait while this broker takes over a diskless partition.

A diskless partition keeps its records in the object store, so its new leader must first rebuild the log from there.
That is a takeover. Waiting for it is faster than refusing. A refused client asks for metadata between its retries.
Each Metadata request waits for the produces before it on the connection, which take as long as the upload of a
bundle of batches, and it holds back the produces behind it.
"""

from collections.abc import Callable

from rafka.core.errors import ErrorCode
from rafka.core.machine import Alarm, Alarms
from rafka.core.node.broker_client import LOCAL_CONN
from rafka.core.record.batch import Header
from rafka.core.record.stream import WAIT, CpuSteps
from rafka.core.record.validate import BatchRejection
from rafka.core.replication.partition import Partition
from rafka.core.shape import field, mutable
from rafka.core.types import ConnId, MonoNs, Now

_MAY_OVERTAKE = BatchRejection(
    ErrorCode.NOT_ENOUGH_REPLICAS, "the new leader lacks the producer's earlier batches"
)
"""The earlier batches may have been refused before this broker had a log that could remember the refusal."""


@mutable(repr=False)
class Takeovers:
    """The takeovers of one broker that began within the last `wait_ns` and have not failed."""

    alarms: Alarms[Alarm]
    wait_ns: int
    wake: Callable[[], None]
    """Continues the validations that are waiting."""
    _deadlines: dict[Partition, int] = field(factory=dict)
    """The earliest comes first."""

    def begin(self, partition: Partition, now: Now) -> None:
        """Let a partition's produces wait until it leads."""
        self._deadlines.setdefault(partition, now.mono + self.wait_ns)
        self._expire(now)

    def give_up(self, partition: Partition) -> None:
        """Stop waiting for a partition's takeover, so that its produces are answered at once."""
        if self._deadlines.pop(partition, None) is not None:
            self.wake()

    def wait(
        self, partition: Partition, header: Header, conn: ConnId, timeout_ms: int, now: Now
    ) -> CpuSteps[BatchRejection | None]:
        """Wait for a takeover, unless the request could time out first.

        The broker's own writers never wait, because they share one queue.
        """
        deadline = self._deadlines.get(partition)
        if deadline is None or conn == LOCAL_CONN:
            return None
        is_patient = deadline <= now.mono + timeout_ms * 1_000_000
        while is_patient and partition.following is not None and self._deadlines.get(partition) == deadline:
            yield WAIT
        is_unknown = header.producer_id >= 0 and partition.log.producers.epoch_of(header.producer_id) < 0
        return _MAY_OVERTAKE if is_unknown and header.base_sequence > 0 else None

    def _expire(self, now: Now) -> None:
        while self._deadlines:
            partition, deadline = next(iter(self._deadlines.items()))
            if deadline > now.mono:
                self.alarms.set(self._expire, MonoNs(deadline))
                return
            self.give_up(partition)
