"""Makes a stable group rebalance. Each function runs in the thread of every node, and acts at the coordinator.

A classic group only has to be told. The assignor of a consumer group (KIP-848) would leave every partition where it
is, so that group first gets an epoch in which no member has any, and then one in which the assignor runs. For the
same reason a cooperative classic group first gets a generation without partitions.
"""

from collections.abc import Iterator
from functools import partial

from rafka.client.group.protocol import assignment_of
from rafka.core.api.sync_group_request import SyncGroupRequest
from rafka.core.coordinator.group.classic import GroupState
from rafka.core.coordinator.group.consumer.group import ConsumerGroup
from rafka.core.coordinator.group.consumer.transition import GroupTransition
from rafka.core.coordinator.group.history import Cause
from rafka.core.coordinator.group.modern.store import GroupStore
from rafka.core.coordinator.group.rebalance import GroupUpdate
from rafka.core.events import Requested
from rafka.core.message.base import replaced
from rafka.core.node.node import Node
from rafka.core.shape import evolve
from rafka.core.types import Now
from rafka.testing.groups.assignment import owned_by
from rafka.testing.groups.watch import COOPERATIVE, ConsumerWatch

_BY_TEST = Cause("the test asked for a rebalance")


def begin_rebalance(name: str, watch: ConsumerWatch, node: Node, now: Now) -> int:
    """Ask the members to give their partitions up. Return the epoch of a consumer group in which they do, or 0."""
    for index, shard in node.groups.shards.items():
        if (group := shard.groups.get(name)) is not None and group.state is GroupState.STABLE:
            group.is_restored = False
            if group.protocol == COOPERATIVE:
                watch.to_revoke.add(name)
            # No member has joined yet, so the update stays empty: it gets no records and no replies.
            shard.rebalancer.begin(group, _BY_TEST, GroupUpdate(now))
            node.groups.tick(index, now)
            return 0
    epoch = max((group.epoch + 1 for _, _, group in _consumer_group(name, node)), default=0)
    _begin_epoch(name, node, now, revokes=True)
    return epoch


def with_revocation(event: Requested, watch: ConsumerWatch, node: Node) -> Requested:
    """Remove the partitions from a SyncGroup request of a group in `to_revoke`, while any member still owns some.

    One empty generation may not be enough: a slow member misses it if another has already joined again.
    """
    body = event.body
    if not (isinstance(body, SyncGroupRequest) and body.assignments and body.group_id in watch.to_revoke):
        return event
    groups = filter(None, (shard.groups.get(body.group_id) for shard in node.groups.shards.values()))
    if not any(owned_by(member) for group in groups for member in group.members.values()):
        watch.to_revoke.remove(body.group_id)
        return event
    empty = [replaced(entry, assignment=assignment_of({})) for entry in body.assignments]
    return evolve(event, body=replaced(body, assignments=empty))


def is_revoking(name: str, epoch: int, node: Node, _now: Now) -> bool:
    """Whether a member of a consumer group still has partitions, and no join or leave has ended the epoch."""
    return any(
        group.epoch <= epoch and any(assignment.assigned for assignment in group.assignments.values())
        for _, _, group in _consumer_group(name, node)
    )


def assign_again(name: str, node: Node, now: Now) -> None:
    """Let the assignor of a consumer group run at the next heartbeat."""
    _begin_epoch(name, node, now, revokes=False)


def _begin_epoch(name: str, node: Node, now: Now, *, revokes: bool) -> None:
    for index, store, _ in list(_consumer_group(name, node)):
        store.schedule(partial(_write_epoch, store, name, revokes=revokes), 0, GroupUpdate(now))
        node.groups.tick(index, now)


def _write_epoch(store: GroupStore, name: str, update: GroupUpdate, *, revokes: bool) -> None:
    """Raise a consumer group's epoch. With `revokes`, also give every member an empty target assignment."""
    if isinstance(group := store.find(name), ConsumerGroup):
        change = GroupTransition(store, group, update)
        change.refresh(_BY_TEST)
        if revokes:
            for member_id in group.members:
                change.write_target(member_id, [])
            change.write_target_epoch(0)


def _consumer_group(name: str, node: Node) -> Iterator[tuple[int, GroupStore, ConsumerGroup]]:
    """Yield the group with its shard's index and store, if this node has it."""
    for index, shard in node.groups.shards.items():
        if shard.modern is not None and isinstance(group := shard.modern.find(name), ConsumerGroup):
            yield index, shard.modern, group
