"""A consumer group's lag: the distance from each committed offset to the end of its partition."""

from collections.abc import Collection, Sequence

from rafka.client.errors import Unanswered
from rafka.client.group.requests import find_coordinator, offset_fetch_request, read_offsets
from rafka.client.network.topology import Topology
from rafka.client.offsets import LATEST, TopicPartition, ask_leaders
from rafka.client.reports.descriptions import (
    BrokerAddress,
    GroupDescription,
    MemberDescription,
)
from rafka.client.reports.groups import SHARE, describe_any_group
from rafka.client.script import Steps, call
from rafka.core.api.metadata_response import (
    MetadataResponse,
)
from rafka.core.api.offset_fetch_response import OffsetFetchResponse
from rafka.core.shape import value


@value
class PartitionLag:
    """committed: None before the first commit; end: None for a deleted topic; member: the consumer assigned to it."""

    committed: int | None
    end: int | None
    member: MemberDescription | None
    unfinished: int | None = None
    """In a share group, where `committed` is the start offset: the broker's count of the offsets still to be done."""

    @property
    def lag(self) -> int | None:
        """The number of offsets still to be consumed, if both offsets are known."""
        if self.unfinished is not None:
            return self.unfinished
        return None if self.committed is None or self.end is None else self.end - self.committed


@value
class GroupLag:
    """partitions: all that have a committed offset or are assigned, in order."""

    group: GroupDescription
    coordinator: BrokerAddress
    partitions: dict[TopicPartition, PartitionLag]

    @property
    def total(self) -> int:
        """The sum of the lags that are known."""
        return sum(one.lag or 0 for one in self.partitions.values())


def group_lag(
    topology: Topology, metadata: MetadataResponse, group_id: str, skipped: Collection[TopicPartition] = ()
) -> Steps[GroupLag | None]:
    """Return a group's lag; None if there is no such group.

    metadata: of all topics, and already in the topology; skipped: partitions whose end offsets stay unknown.
    """
    node = yield from find_coordinator(topology, group_id)
    rack = next((one.rack for one in metadata.brokers if one.node_id == node), None)
    coordinator = BrokerAddress(node, *topology.addresses[node], rack)
    group = yield from describe_any_group(node, group_id)
    if group is None:
        return None
    unfinished: dict[TopicPartition, int] = {}
    if group.type == SHARE:
        from rafka.client.share.offsets import start_offsets

        starts = yield from start_offsets(node, group_id)
        committed = {place: start for place, (start, _) in starts.items()}
        unfinished = {place: lag for place, (_, lag) in starts.items() if lag >= 0}
    else:
        offsets = yield from call(
            offset_fetch_request(topology, group_id, None), OffsetFetchResponse, node=node
        )
        committed = {place: at.offset for place, at in read_offsets(topology, offsets, group_id).items()}
    owners = {place: member for member in group.members for place in member.partitions}
    places = sorted(committed.keys() | owners.keys())
    existing = {(topic.name, one.partition_index) for topic in metadata.topics for one in topic.partitions}
    ends = yield from _end_offsets(
        topology, [place for place in places if place in existing and place not in skipped]
    )
    lags = {
        place: PartitionLag(committed.get(place), ends.get(place), owners.get(place), unfinished.get(place))
        for place in places
    }
    return GroupLag(group, coordinator, lags)


def committed_in(
    topology: Topology, node: int, group_id: str, kind: str, places: Collection[TopicPartition]
) -> Steps[dict[TopicPartition, int]]:
    """Return a group's offsets, or a share group's start offsets, in some partitions. node: its coordinator."""
    if kind == SHARE:
        from rafka.client.share.offsets import start_offsets

        starts = yield from start_offsets(node, group_id)
        return {place: starts[place][0] for place in places if place in starts}
    response = yield from call(
        offset_fetch_request(topology, group_id, places), OffsetFetchResponse, node=node
    )
    return {place: at.offset for place, at in read_offsets(topology, response, group_id).items()}


def _end_offsets(topology: Topology, places: Sequence[TopicPartition]) -> Steps[dict[TopicPartition, int]]:
    for place in places:
        if topology.leader(*place) not in topology.addresses:
            raise Unanswered(f"{place} has no leader now")
    ends, errors = yield from ask_leaders(topology, dict.fromkeys(places, LATEST))
    if errors:
        raise errors[0]
    return {place: end.offset for place, end in ends.items()}
