"""Whether the members of a group have their partitions and read them, from what all nodes know.

A fetch carries a client id, but no group. Members of different groups may share a client id, so a partition counts as
read once as many connections fetch it as there are such members.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress

import attrs

from rafka.client.group.protocol import read_assignment, read_owned
from rafka.core.coordinator.group.classic import CONSUMER_PROTOCOL, Group, GroupState, Member
from rafka.core.coordinator.group.consumer.group import ConsumerGroup
from rafka.core.coordinator.group.share.group import ShareGroup, partition_pairs
from rafka.core.errors import RafkaError, RemoteProtocolError
from rafka.core.node.node import Node
from rafka.core.types import MonoNs, Now, TopicIdPartition
from rafka.testing.groups.watch import COOPERATIVE, ConnectionFetches, ConsumerWatch, TopicAndIndex


@attrs.frozen
class GroupSighting:
    """A group at one moment. members: client id and partitions by member id; None if it has no consumers."""

    state: str
    members: dict[str, tuple[str, list[TopicAndIndex]]] | None
    is_share: bool
    is_attended: bool
    assigned_at: MonoNs


@attrs.frozen
class NodeSighting:
    """The groups that a node coordinates, and the fetches that it serves."""

    groups: dict[str, GroupSighting]
    fetches: list[ConnectionFetches]


def sight(watch: ConsumerWatch, node: Node, _now: Now) -> NodeSighting:
    """Copy what a node knows, in its thread."""
    attended = set().union(*watch.attending.values())
    groups = {
        one.group_id: GroupSighting(
            _classic_state(one) if isinstance(one, Group) else _modern_state(one, one.state, watch),
            _members(one, node),
            isinstance(one, ShareGroup),
            one.group_id in attended,
            watch.assigned_at.get(one.group_id, MonoNs(0)),
        )
        for shard in node.groups.shards.values()
        for one in (*shard.groups.values(), *(shard.modern or ()))
    }
    fetches = [attrs.evolve(one, fetched_at=dict(one.fetched_at)) for one in watch.fetches.values()]
    return NodeSighting(groups, fetches)


def assignment_of(
    name: str, count: int, nodes: Sequence[NodeSighting]
) -> tuple[dict[str, list[TopicAndIndex]], str]:
    """Return the partitions of a group's members, and what is still missing. Raises RafkaError."""
    groups = {key: one for node in nodes for key, one in node.groups.items()}
    group = groups.get(name)
    if group is None:
        known = f"{', '.join(sorted(groups)) or 'none':.300}"
        return {}, f"there is no such group (groups: {known}); a consumer may join only once its topics exist"
    if group.members is None:
        raise RafkaError(f"group {name} is neither a consumer group nor a share group")
    assignment = {member: partitions for member, (_, partitions) in group.members.items()}
    if len(assignment) < count:
        return assignment, f"it has {len(assignment)} of {count} members"
    if group.state != "Stable":
        return assignment, f"its state is {group.state}"
    if not any(assignment.values()):
        return assignment, "no member has a partition; do its topics exist?"
    fetches = [one for node in nodes for one in node.fetches]
    unread = [f"{topic}-{index}" for topic, index in _unread(name, groups, fetches)]
    return assignment, f"it does not fetch {', '.join(unread):.300}" if unread else ""


def _unread(
    name: str, groups: dict[str, GroupSighting], fetches: list[ConnectionFetches]
) -> Iterator[TopicAndIndex]:
    group = groups[name]
    others = [one for key, one in groups.items() if key != name and one.is_attended and not one.is_share]
    rivals = [member for one in others for member in (one.members or {}).values() if not group.is_share]
    own = [one for one in fetches if one.share_group == (name if group.is_share else None)]
    for client_id, partitions in (group.members or {}).values():
        times = [one.fetched_at for one in own if one.client_id == client_id]
        for partition in partitions:
            readers = sum(one.get(partition, -1) >= group.assigned_at for one in times)
            if readers <= sum(other == client_id and partition in theirs for other, theirs in rivals):
                yield partition


def owned_by(member: Member) -> set[TopicAndIndex]:
    """Return the partitions that a cooperative member still had when it last joined."""
    with suppress(RemoteProtocolError):
        owned = read_owned(member.metadata(COOPERATIVE))
        return {(topic, index) for topic, indexes in owned.items() for index in indexes}
    return set()


def _classic_state(group: Group) -> str:
    """A cooperative group is also stable between the two rebalances that move a partition, which nobody has then."""
    if group.protocol == COOPERATIVE and group.state is GroupState.STABLE:
        with suppress(RemoteProtocolError):
            if any(owned_by(one).difference(_decoded(one.assignment)) for one in group.members.values()):
                return "Reconciling"
    return group.state.value


def _modern_state(group: object, state: str, watch: ConsumerWatch) -> str:
    """A consumer group is stable before its members know, and a former owner's last fetch could pass for theirs."""
    if isinstance(group, ConsumerGroup) and state == "Stable":
        for member_id in group.members:
            owned = watch.owned.get((group.group_id, member_id))
            if owned is not None and not owned.issuperset(group.assignment(member_id).assigned):
                return "Reconciling"
    return state


def _members(group: object, node: Node) -> dict[str, tuple[str, list[TopicAndIndex]]] | None:
    if isinstance(group, ConsumerGroup):
        return {
            key: (one.client_id, _named(list(group.assignment(key).assigned), node))
            for key, one in group.members.items()
        }
    if isinstance(group, ShareGroup):
        pairs = {key: partition_pairs(one.assigned_partitions) for key, one in group.assignments.items()}
        return {key: (one.client_id, _named(pairs.get(key, []), node)) for key, one in group.members.items()}
    if isinstance(group, Group) and (group.protocol_type == CONSUMER_PROTOCOL or not group.members):
        with suppress(RemoteProtocolError):
            return {key: (one.client_id, _decoded(one.assignment)) for key, one in group.members.items()}
    return None


def _decoded(assignment: bytes) -> list[TopicAndIndex]:
    return sorted(
        (topic, index) for topic, indexes in read_assignment(assignment).items() for index in indexes
    )


def _named(partitions: list[TopicIdPartition], node: Node) -> list[TopicAndIndex]:
    return sorted((topic.name, index) for key, index in partitions if (topic := node.image.topic_by_id(key)))
