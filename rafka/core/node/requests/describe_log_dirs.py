"""DescribeLogDirs, which reports a broker's one data directory and the replicas in it (KIP-113)."""

from rafka.core.api.describe_log_dirs_request import DescribeLogDirsRequest
from rafka.core.api.describe_log_dirs_response import (
    DescribeLogDirsPartition,
    DescribeLogDirsResponse,
    DescribeLogDirsResult,
    DescribeLogDirsTopic,
)
from rafka.core.errors import ErrorCode
from rafka.core.events import DiskEvent, Measured, Requested
from rafka.core.log.directory import measure_volume
from rafka.core.machine import Outbox, bind
from rafka.core.metadata.topics.names import INTERNAL_TOPICS
from rafka.core.node.coordinators.table import Coordinators
from rafka.core.node.disk_watchdog import DiskWatchdog
from rafka.core.node.free_space import FreeSpaceGuard
from rafka.core.node.partitions import Partitions
from rafka.core.node.quorum.raft_manager import RaftManager
from rafka.core.node.requests.partial_response import PartialResponse
from rafka.core.replication.partition import Partition
from rafka.core.script import run
from rafka.core.shape import mutable
from rafka.core.types import Now

VOLUME_SIZE_FROM = 4
"""The first version that says how large the volume is (KIP-827)."""


class VolumeQuery:
    """A measurement of the volume, and the part of the response that it fills."""

    __slots__ = ("partial", "result")

    def __init__(self, partial: PartialResponse, result: DescribeLogDirsResult) -> None:
        self.partial = partial
        self.result = result


@mutable(repr=False)
class DescribeLogDirsHandler:
    """Serves DescribeLogDirs."""

    out: Outbox
    partitions: Partitions
    coordinators: Coordinators
    quorum: RaftManager
    disk_watchdog: DiskWatchdog

    def handle(self, event: Requested, request: DescribeLogDirsRequest, now: Now) -> None:
        """Answer the request, after measuring the volume if the response has fields for its size."""
        topics: dict[str, DescribeLogDirsTopic] = {}
        for partition in self._requested_replicas(request):
            description = _describe_replica(partition, self.partitions.space, now)
            description.is_unloaded = self.coordinators.is_unloaded(partition)
            topic = topics.setdefault(partition.topic, DescribeLogDirsTopic(name=partition.topic))
            topic.partitions.append(description)
        image = self.quorum.image
        result = DescribeLogDirsResult(
            log_dir=image.data_dir,
            topics=list(topics.values()),
            is_cordoned=image.is_cordoned(image.node_id),
            hang_ms=self.disk_watchdog.hang_ms,
        )
        partial = PartialResponse(event, DescribeLogDirsResponse(results=[result]))
        if self.disk_watchdog.is_hanging:  # measuring the volume might hang too
            result.error_code = ErrorCode.KAFKA_STORAGE_ERROR
        elif event.api_version >= VOLUME_SIZE_FROM:
            partial.unfinished_parts = 1
            run(measure_volume(), self.out, bind(self._measured, VolumeQuery(partial, result)))
        partial.send_if_complete(self.out)

    def _requested_replicas(self, request: DescribeLogDirsRequest) -> list[Partition]:
        replicas = list(self.partitions)
        # The metadata log is listed only to report a loss that no other voter can make good.
        if self.quorum.partition.lost is not None and self.quorum.is_alone:
            replicas.append(self.quorum.partition)
        if request.topics is None:
            return replicas
        requested = {(topic.topic, index) for topic in request.topics for index in topic.partitions}
        return [replica for replica in replicas if (replica.topic, replica.index) in requested]

    def _measured(self, query: VolumeQuery, outcome: DiskEvent, _now: Now) -> None:
        """Take the size of the directory's volume, and answer."""
        if isinstance(outcome, Measured):
            query.result.total_bytes = outcome.total_bytes
            query.result.usable_bytes = outcome.usable_bytes
        query.partial.finish_part(self.out)


def _describe_replica(partition: Partition, space: FreeSpaceGuard, now: Now) -> DescribeLogDirsPartition:
    """Describe a replica for DescribeLogDirs.

    Besides its size and lag, Rafka reports why it refuses appends, which committed offsets it has lost, whether
    it is damaged, and how many of its bytes are only in the object store.
    """
    from rafka.core.replication.refusals import NO_SPACE, damage_of, refusal_of

    log = partition.log
    following = partition.following
    lag = 0 if following is None else max(0, following.leaders_watermark - log.log_end_offset)
    lacks_room = space.is_low and partition.topic not in INTERNAL_TOPICS
    missing_start, missing_end = (0, 0) if partition.lost is None else partition.lost.missing_from(log)
    return DescribeLogDirsPartition(
        partition_index=partition.index,
        partition_size=log.size_bytes,
        offset_lag=lag,
        refusal=NO_SPACE if lacks_room else refusal_of(partition, now),
        damage=damage_of(partition),
        missing_start=missing_start,
        missing_end=missing_end,
        store_only_bytes=log.store_only_bytes,
    )
