"""A consumer group's lag: the distance from each committed offset to the end of its partition."""

from collections.abc import Collection, Mapping, Sequence

from rafka.client.errors import Unanswered
from rafka.client.group.requests import find_coordinator, offset_fetch_request, read_offsets
from rafka.client.network.topology import Topology
from rafka.client.offsets import EARLIEST, LATEST, TopicPartition
from rafka.client.reports.descriptions import (
    BrokerAddress,
    GroupDescription,
    MemberDescription,
)
from rafka.client.reports.groups import SHARE, describe_any_group
from rafka.client.reports.records import offsets_at
from rafka.client.script import Steps, call
from rafka.core.api.metadata_response import (
    MetadataResponse,
)
from rafka.core.api.offset_fetch_response import OffsetFetchResponse
from rafka.core.shape import value


@value
class PartitionLag:
    """A group's progress in one partition."""

    committed: int | None
    """The committed offset, or None before the first commit."""
    end: int | None
    """The partition's end offset, or None if it is unknown, as for a deleted topic."""
    member: MemberDescription | None
    """The member to which the partition is assigned."""
    unfinished: int | None = None
    """In a share group, where `committed` is the start offset: the broker's count of the offsets still to be done."""
    start: int = 0
    """The partition's first offset."""

    @property
    def deleted(self) -> int:
        """The number of offsets that were deleted before the group consumed them. They are no part of the lag."""
        return 0 if self.committed is None else max(0, self.start - self.committed)

    @property
    def lag(self) -> int | None:
        """The number of offsets still to be consumed, if both offsets are known."""
        if self.unfinished is not None:
            return self.unfinished
        if self.committed is None or self.end is None:
            return None
        return self.end - self.committed - self.deleted


@value
class GroupLag:
    """A group's progress in all its partitions."""

    group: GroupDescription
    coordinator: BrokerAddress
    partitions: dict[TopicPartition, PartitionLag]
    """Each partition that has a committed offset or is assigned, in order."""

    @property
    def total(self) -> int:
        """The sum of the lags that are known."""
        return sum(partition.lag or 0 for partition in self.partitions.values())

    @property
    def is_complete(self) -> bool:
        """Whether `total` covers every partition that has records, or may have some."""
        return all(
            partition.lag is not None or partition.end == partition.start
            for partition in self.partitions.values()
        )

    @property
    def loss(self) -> str:
        """A sentence about the records that were deleted unread, or "" if there are none."""
        deleted = sum(partition.deleted for partition in self.partitions.values())
        if deleted == 1:
            return "1 record was deleted before the group read it"
        return f"{deleted:,} records were deleted before the group read them" if deleted else ""


def group_lag(
    topology: Topology, metadata: MetadataResponse, group_id: str, skipped: Collection[TopicPartition] = ()
) -> Steps[GroupLag | None]:
    """Return a group's lag, or None if there is no such group.

    `metadata` must have all topics, and be in the topology already. The end offsets of `skipped` stay unknown.
    """
    node = yield from find_coordinator(topology, group_id)
    rack = next((broker.rack for broker in metadata.brokers if broker.node_id == node), None)
    coordinator = BrokerAddress(node, *topology.addresses[node], rack)
    group = yield from describe_any_group(node, group_id, with_rebalances=True)
    if group is None:
        return None
    unfinished: dict[TopicPartition, int] = {}
    if group.type == SHARE:
        from rafka.client.share.offsets import start_offsets

        starts = yield from start_offsets(node, group_id)
        committed = {partition: start for partition, (start, _) in starts.items()}
        unfinished = {partition: lag for partition, (_, lag) in starts.items() if lag >= 0}
    else:
        offsets = yield from call(
            offset_fetch_request(topology, group_id, None), OffsetFetchResponse, node=node
        )
        committed = {
            partition: position.offset
            for partition, position in read_offsets(topology, offsets, group_id).items()
        }
    owners = {partition: member for member in group.members for partition in member.partitions}
    partitions = sorted(committed.keys() | owners.keys())
    existing = {
        (topic.name, partition.partition_index) for topic in metadata.topics for partition in topic.partitions
    }
    readable = [partition for partition in partitions if partition in existing and partition not in skipped]
    log_starts = yield from _offsets(topology, readable, EARLIEST)
    ends = yield from _offsets(topology, readable, LATEST)
    lags = {
        partition: PartitionLag(
            committed.get(partition),
            ends.get(partition),
            owners.get(partition),
            unfinished.get(partition),
            log_starts.get(partition, 0),
        )
        for partition in partitions
    }
    return GroupLag(group, coordinator, lags)


def committed_in(
    topology: Topology, node: int, group_id: str, kind: str, places: Collection[TopicPartition]
) -> Steps[dict[TopicPartition, int]]:
    """Return a group's offsets, or a share group's start offsets, in some partitions. `node` is its coordinator."""
    if kind == SHARE:
        from rafka.client.share.offsets import start_offsets

        starts = yield from start_offsets(node, group_id)
        return {partition: starts[partition][0] for partition in places if partition in starts}
    response = yield from call(
        offset_fetch_request(topology, group_id, places), OffsetFetchResponse, node=node
    )
    return {
        partition: position.offset
        for partition, position in read_offsets(topology, response, group_id).items()
    }


def _offsets(
    topology: Topology, places: Sequence[TopicPartition], timestamp: int
) -> Steps[Mapping[TopicPartition, int]]:
    for partition in places:
        if topology.leader(*partition) not in topology.addresses:
            raise Unanswered(f"{partition} has no leader now")
    return (yield from offsets_at(topology, places, timestamp))
