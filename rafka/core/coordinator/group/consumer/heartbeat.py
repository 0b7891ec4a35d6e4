"""ConsumerGroupHeartbeat, by which a member joins, stays, acknowledges its assignment and leaves (KIP-848).

This module validates the request and builds the response. A `GroupTransition` changes the group, and collects the
records to write in the `GroupUpdate`. A null field means "unchanged". Every check comes before the first record, so
a refused request changes nothing.
"""

from collections.abc import Sequence
from typing import Final

from rafka.core.api.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequest
from rafka.core.api.consumer_group_heartbeat_response import (
    Assignment,
    ConsumerGroupHeartbeatResponse,
    TopicPartitions,
)
from rafka.core.client_identity import ClientIdentity
from rafka.core.coordinator.group.classic import Group, GroupState
from rafka.core.coordinator.group.consumer.group import CONSUMER, FIRST_EPOCH, ConsumerGroup
from rafka.core.coordinator.group.consumer.migration import fence, upgrade
from rafka.core.coordinator.group.consumer.pattern_access import note_subscriber
from rafka.core.coordinator.group.consumer.reconciliation import (
    CurrentAssignment,
    by_topic,
    flattened,
)
from rafka.core.coordinator.group.consumer.topic_pattern import TopicPattern
from rafka.core.coordinator.group.consumer.transition import GroupTransition, create_group
from rafka.core.coordinator.group.history import LEFT, caused_by
from rafka.core.coordinator.group.modern.group import GroupError, check_size
from rafka.core.coordinator.group.modern.store import GroupStore
from rafka.core.coordinator.group.rebalance import GroupUpdate
from rafka.core.errors import ErrorCode
from rafka.core.metadata.configs.group_configs import group_config
from rafka.core.stored.consumer_group_member_metadata_value import ConsumerGroupMemberMetadataValue
from rafka.core.types import TopicIdPartition

JOIN: Final = 0
LEAVE: Final = -1
LEAVE_FOR_NOW: Final = -2
"""The epoch of a static member that will come back. Its partitions wait for it until its session ends."""
REBALANCE_INTERVAL_MS: Final = 500
"""The longest heartbeat interval during a rebalance, so that members learn of their new partitions soon."""


def answer_heartbeat(
    store: GroupStore,
    request: ConsumerGroupHeartbeatRequest,
    version: int,
    client: ClientIdentity,
    update: GroupUpdate,
) -> ConsumerGroupHeartbeatResponse:
    """Decide a heartbeat. Raises: GroupError."""
    _check_fields(request, version, group_config(store.image, request.group_id).consumer_assignors)
    group: ConsumerGroup | None = store.manager(CONSUMER).groups.get(request.group_id)
    member_id = request.member_id or store.classic.random_uuid()
    owned = None if request.topic_partitions is None else flattened(request.topic_partitions)
    if request.member_epoch == JOIN:
        patterns = _new_patterns(store, group, request)
        change = _admit(store, group, request, member_id, update)
    elif group is None:
        raise store.not_found(request.group_id, CONSUMER)
    else:
        change = GroupTransition(store, group, update)
        group.validate(member_id, request.instance_id)
        if request.member_epoch < 0:
            _leave(change, member_id, request.member_epoch)
            return ConsumerGroupHeartbeatResponse(member_id=member_id, member_epoch=request.member_epoch)
        _check_epoch(group.assignment(member_id), request.member_epoch, owned)
        patterns = _new_patterns(store, group, request)
    group = change.group
    group.patterns |= patterns
    before = group.assignment(member_id)
    member = _updated(group.members.get(member_id), request, client)
    if member.subscribed_topic_regex:
        note_subscriber(group, member_id, client, store.image)
    change.subscribe(member_id, member, owned)
    after = group.assignment(member_id)
    response = ConsumerGroupHeartbeatResponse(
        member_id=member_id,
        member_epoch=after.epoch,
        heartbeat_interval_ms=_interval_ms(change, member_id),
    )
    # A client sends all fields after any error, since it may have missed a response.
    is_full = request.rebalance_timeout_ms != -1 and _has_subscription(request) and owned is not None
    if is_full or (after is not before and after.assigned != before.assigned):
        rows = [
            TopicPartitions(topic_id=topic, partitions=indexes) for topic, indexes in by_topic(after.assigned)
        ]
        response.assignment = Assignment(topic_partitions=rows)
    return response


def check_room(group: ConsumerGroup | Group, member_id: str, instance_id: str | None, size_max: int) -> None:
    """Refuse a new member of a full group. Raises: GroupError."""
    if (
        len(group.members) >= size_max
        and member_id not in group.members
        and instance_id not in group.instances
    ):
        message = f"The group is full: group.consumer.max.size is {size_max}."
        raise GroupError(ErrorCode.GROUP_MAX_SIZE_REACHED, message)


def _interval_ms(change: GroupTransition, member_id: str) -> int:
    """Shorten the interval during a rebalance, and just after one, since members often join together."""
    group, interval_ms = change.group, change.config.consumer_heartbeat_interval_ms
    is_recent = 0 <= change.update.now.wall - group.target_timestamp < 2 * REBALANCE_INTERVAL_MS
    if is_recent or group.epoch > group.target_epoch or not group.is_reconciled(member_id):
        return min(interval_ms, REBALANCE_INTERVAL_MS)
    return interval_ms


def _check_fields(request: ConsumerGroupHeartbeatRequest, version: int, assignors: Sequence[str]) -> None:
    epoch = request.member_epoch
    texts = {"GroupId": request.group_id, "InstanceId": request.instance_id, "RackId": request.rack_id}
    if version >= 1 or epoch != JOIN:  # from version 1 on the client makes its own id (KIP-1082)
        texts["MemberId"] = request.member_id
    for name, text in texts.items():
        if text is not None and not text.strip():
            raise GroupError(ErrorCode.INVALID_REQUEST, f"{name} can't be empty.")
    for is_invalid, message in (
        (epoch < LEAVE_FOR_NOW, "MemberEpoch is invalid."),
        (epoch == LEAVE_FOR_NOW and request.instance_id is None, "MemberEpoch -2 needs an InstanceId."),
        (epoch == JOIN and request.rebalance_timeout_ms == -1, "A join needs RebalanceTimeoutMs."),
        (epoch == JOIN and request.topic_partitions != [], "A join needs an empty list of TopicPartitions."),
        (
            epoch == JOIN and not _has_subscription(request),
            "A join needs topic names or a regular expression.",
        ),
    ):
        if is_invalid:
            raise GroupError(ErrorCode.INVALID_REQUEST, message)
    check_size("topic names", request.subscribed_topic_names or ())
    if request.server_assignor is not None and request.server_assignor not in assignors:
        message = f"The assignors are {', '.join(assignors)}, and not {request.server_assignor}."
        raise GroupError(ErrorCode.UNSUPPORTED_ASSIGNOR, message)


def _check_epoch(current: CurrentAssignment, epoch: int, owned: Sequence[TopicIdPartition] | None) -> None:
    """Accept the member's epoch, or the one before if the response with the newer one may have been lost."""
    if epoch == current.epoch:
        return
    is_previous = epoch == current.previous_epoch < current.epoch
    if not is_previous or owned is None or any(partition not in current.assigned for partition in owned):
        message = (
            f"The member's epoch is {current.epoch}, not {epoch}. It must give up its partitions and rejoin."
        )
        raise GroupError(ErrorCode.FENCED_MEMBER_EPOCH, message)


def _new_patterns(
    store: GroupStore, group: ConsumerGroup | None, request: ConsumerGroupHeartbeatRequest
) -> dict[str, TopicPattern]:
    """Compile the request's regular expression, unless the group already has it. Raises GroupError if it is
    invalid.
    """
    regex = request.subscribed_topic_regex
    if not regex or (group is not None and regex in group.regexes):
        return {}
    return {regex: TopicPattern(regex, store.image.topics, request.group_id)}


def _admit(
    store: GroupStore,
    group: ConsumerGroup | None,
    request: ConsumerGroupHeartbeatRequest,
    member_id: str,
    update: GroupUpdate,
) -> GroupTransition:
    """Find, create or upgrade the group of a joining member, and give a static one its place back."""
    size_max = group_config(store.image, request.group_id).consumer_max_size
    classic = store.classic.groups.get(request.group_id)
    if group is not None:
        check_room(group, member_id, request.instance_id, size_max)
        change = GroupTransition(store, group, update)
    elif classic is not None and classic.state is not GroupState.EMPTY:
        check_room(classic, member_id, request.instance_id, size_max)
        change = upgrade(store, classic, update)
    else:
        store.claim(request.group_id, CONSUMER, update)
        change = create_group(store, request.group_id, FIRST_EPOCH, update)
    group = change.group
    if request.instance_id is not None and (old_id := group.instances.get(request.instance_id)) is not None:
        is_classic = group.members[old_id].classic_member_metadata is not None
        if is_classic or group.assignment(old_id).epoch == LEAVE_FOR_NOW:
            change.take_over(old_id, member_id)
        elif old_id != member_id:
            # Kafka also refuses the same member id, and so fails the retry of a join whose response was lost.
            message = f"Instance id {request.instance_id} is in use by member {old_id}, which has not left."
            raise GroupError(ErrorCode.UNRELEASED_INSTANCE_ID, message)
    return change


def _leave(change: GroupTransition, member_id: str, epoch: int) -> None:
    if epoch == LEAVE:
        fence(change, {member_id: caused_by(member_id, change.group.members[member_id], LEFT)})
        return
    current = change.group.assignment(member_id)
    # A static member that will return keeps its assigned partitions, and has nothing left to revoke. Their
    # assignment epochs become 0, the epoch with which it will rejoin.
    assigned = dict.fromkeys(current.assigned, 0)
    change.write_assignment(
        member_id, CurrentAssignment(epoch, current.previous_epoch, current.state, assigned, {})
    )


def _updated(
    previous: ConsumerGroupMemberMetadataValue | None,
    request: ConsumerGroupHeartbeatRequest,
    client: ClientIdentity,
) -> ConsumerGroupMemberMetadataValue:
    """Return a member's metadata after a heartbeat, which omits the fields that have not changed."""
    if previous is None:
        previous = ConsumerGroupMemberMetadataValue(instance_id=None, rack_id=None, server_assignor=None)
    names = request.subscribed_topic_names
    regex = request.subscribed_topic_regex
    timeout_ms = request.rebalance_timeout_ms
    return ConsumerGroupMemberMetadataValue(
        instance_id=request.instance_id or previous.instance_id,
        rack_id=request.rack_id or previous.rack_id,
        client_id=client.client_id or "",
        client_host=f"/{client.host}",
        subscribed_topic_names=previous.subscribed_topic_names if names is None else sorted(set(names)),
        subscribed_topic_regex=previous.subscribed_topic_regex if regex is None else regex,
        rebalance_timeout_ms=previous.rebalance_timeout_ms if timeout_ms == -1 else timeout_ms,
        server_assignor=request.server_assignor or previous.server_assignor,
        classic_member_metadata=None,
    )


def _has_subscription(request: ConsumerGroupHeartbeatRequest) -> bool:
    return request.subscribed_topic_names is not None or request.subscribed_topic_regex is not None
