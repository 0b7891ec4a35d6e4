"""ShareGroupHeartbeat: members join, leave and expire, and learn their partitions.

The group epoch rises when a subscription or the assignable partitions change. The next heartbeat computes a target
assignment, and each member takes its part with its own next heartbeat: partitions are shared, so none is revoked first.
Rafka's `Worker` gets all partitions of its topics instead, so that no job waits for a busy worker beside an idle one.

`store.write` applies a record to the group at once, and adds it to the `update`, which collects the request's output.
`states` has the share coordinator create the state of a group's partitions, which takes an *operation* of some calls.

Source: KIP-932; Kafka's `GroupMetadataManager.shareGroupHeartbeat`.
"""

from hashlib import blake2b
from typing import Final

from rafka.core.api.share_group_heartbeat_request import ShareGroupHeartbeatRequest
from rafka.core.api.share_group_heartbeat_response import (
    Assignment,
    ShareGroupHeartbeatResponse,
    TopicPartitions,
)
from rafka.core.client_identity import ClientIdentity
from rafka.core.coordinator.group.history import JOINED, LEFT, RESUBSCRIBED, TOPICS_CHANGED, Cause, caused_by
from rafka.core.coordinator.group.modern.group import GroupError, check_size
from rafka.core.coordinator.group.modern.store import GroupStore
from rafka.core.coordinator.group.rebalance import GroupUpdate
from rafka.core.coordinator.group.share.assignor import assign_shares
from rafka.core.coordinator.group.share.group import FIRST_EPOCH, SHARE, ShareGroup, partition_pairs
from rafka.core.coordinator.group.share.state_partitions import StatePartitions
from rafka.core.errors import ErrorCode
from rafka.core.grouping import grouped
from rafka.core.metadata.configs.group_configs import group_config
from rafka.core.metadata.image import Image, TopicImage
from rafka.core.stored import share_group_current_member_assignment_value as current
from rafka.core.stored import share_group_target_assignment_member_value as target
from rafka.core.stored.share_group_current_member_assignment_key import ShareGroupCurrentMemberAssignmentKey
from rafka.core.stored.share_group_member_metadata_key import ShareGroupMemberMetadataKey
from rafka.core.stored.share_group_member_metadata_value import ShareGroupMemberMetadataValue
from rafka.core.stored.share_group_metadata_key import ShareGroupMetadataKey
from rafka.core.stored.share_group_metadata_value import ShareGroupMetadataValue
from rafka.core.stored.share_group_target_assignment_member_key import ShareGroupTargetAssignmentMemberKey
from rafka.core.stored.share_group_target_assignment_metadata_key import ShareGroupTargetAssignmentMetadataKey
from rafka.core.stored.share_group_target_assignment_metadata_value import (
    ShareGroupTargetAssignmentMetadataValue,
)

JOINING: Final = 0
LEAVING: Final = -1
SOON_MS: Final = 100
"""The heartbeat interval while a new assignment is imminent."""
_UNASSIGNED: Final = current.ShareGroupCurrentMemberAssignmentValue()


def heartbeat(
    states: StatePartitions, request: ShareGroupHeartbeatRequest, client: ClientIdentity, update: GroupUpdate
) -> ShareGroupHeartbeatResponse:
    """Decide a heartbeat. Raises: GroupError."""
    store, member_id = states.store, request.member_id
    _validate(request)
    group = find_group(states, request.group_id, update, may_create=request.member_epoch == JOINING)
    _admit(states, group, request)
    if request.member_epoch == LEAVING:
        remove_member(store, group, member_id, LEFT, update)
        return ShareGroupHeartbeatResponse(member_id=member_id, member_epoch=LEAVING)
    config = group_config(store.image, group.group_id)
    is_new = member_id not in group.members
    if _update_member(store, group, request, client, update):
        cause = caused_by(member_id, group.members[member_id], JOINED if is_new else RESUBSCRIBED)
        _rebalance(store, group, cause, update)
    elif _hash(store.image, group) != group.metadata_hash:
        _rebalance(store, group, Cause(TOPICS_CHANGED), update)
    # The assignor runs at most once in an assignment interval, unless no member has any partition yet.
    is_too_soon = 0 <= update.now.wall - group.assigned_at_ms < config.share_assignment_interval_ms
    if group.assignment_epoch < group.epoch and not (is_too_soon and any(group.targets.values())):
        _assign(store, group, update)
    before = group.assignments.get(member_id, _UNASSIGNED)
    after = _reconcile(store, group, member_id, update, is_worker=request.is_waiting)
    if request.is_waiting:
        # Only Rafka's workers send this: the topics that existed when they began to wait for records.
        group.known_topics[member_id] = {topic.topic_id: topic.end_offsets for topic in request.known_topics}
    states.initialize_subscribed(group, update)
    start_session(store, group, member_id, update)
    response = ShareGroupHeartbeatResponse(
        member_id=member_id,
        member_epoch=after.member_epoch,
        heartbeat_interval_ms=config.share_heartbeat_interval_ms,
    )
    if group.group_id in states.in_progress or group.assignment_epoch < group.epoch:
        response.heartbeat_interval_ms = min(SOON_MS, response.heartbeat_interval_ms)
    # A request with all fields, or with the previous epoch, may come from a client that has missed a response.
    may_lack_assignment = (
        request.subscribed_topic_names is not None or request.member_epoch != before.member_epoch
    )
    if may_lack_assignment or before.assigned_partitions != after.assigned_partitions:
        topics = [
            TopicPartitions(topic_id=topic.topic_id, partitions=topic.partitions)
            for topic in after.assigned_partitions
        ]
        response.assignment = Assignment(topic_partitions=topics)
    return response


def find_group(
    states: StatePartitions, group_id: str, update: GroupUpdate, *, may_create: bool
) -> ShareGroup:
    """Return a share group. Raises: GroupError, also for the id of an empty group of another type."""
    store = states.store
    if group_id not in states.groups:
        if not may_create or group_id in store.classic.groups or store.find(group_id) is not None:
            raise store.not_found(group_id, SHARE)
        store.write(
            ShareGroupMetadataKey(group_id=group_id), ShareGroupMetadataValue(epoch=FIRST_EPOCH), update
        )
    return states.groups[group_id]


def start_session(store: GroupStore, group: ShareGroup, member_id: str, update: GroupUpdate) -> None:
    """Give a member a full session timeout."""
    store.set_timer(
        group,
        ("session", member_id),
        group_config(store.image, group.group_id).share_session_timeout_ms,
        update,
    )


def remove_member(
    store: GroupStore, group: ShareGroup, member_id: str, reason: str, update: GroupUpdate
) -> None:
    """Remove a member that has left or expired."""
    cause = caused_by(member_id, group.members[member_id], reason)
    store.log_removal(group, cause, update)
    for key in (
        ShareGroupCurrentMemberAssignmentKey,
        ShareGroupTargetAssignmentMemberKey,
        ShareGroupMemberMetadataKey,
    ):
        store.write(key(group_id=group.group_id, member_id=member_id), None, update)
    store.clear_timer(group, ("session", member_id))
    _rebalance(store, group, cause, update)


def _rebalance(store: GroupStore, group: ShareGroup, cause: Cause, update: GroupUpdate) -> None:
    store.log_rebalance(group, group.epoch + 1, cause, update)
    raise_epoch(store, group, update)


def raise_epoch(store: GroupStore, group: ShareGroup, update: GroupUpdate) -> None:
    """Begin the next group epoch."""
    value = ShareGroupMetadataValue(epoch=group.epoch + 1, metadata_hash=_hash(store.image, group))
    store.write(ShareGroupMetadataKey(group_id=group.group_id), value, update)
    if group.is_empty:
        _assign(store, group, update)


def _validate(request: ShareGroupHeartbeatRequest) -> None:
    names = request.subscribed_topic_names or []
    for field, text in (
        ("MemberId", request.member_id),
        ("GroupId", request.group_id),
        ("RackId", request.rack_id),
    ):
        if text is not None and not text.strip():
            raise GroupError(ErrorCode.INVALID_REQUEST, f"{field} is empty.")
    if request.member_epoch < LEAVING:
        raise GroupError(ErrorCode.INVALID_REQUEST, "MemberEpoch is below -1.")
    if request.member_epoch == JOINING and not names:
        raise GroupError(ErrorCode.INVALID_REQUEST, "A joining member must name its topics.")
    check_size("topic names", names)


def _admit(states: StatePartitions, group: ShareGroup, request: ShareGroupHeartbeatRequest) -> None:
    """Check a heartbeat's member id and epoch, and whether a new member may join. Raises GroupError."""
    epoch, operation = request.member_epoch, states.in_progress.get(group.group_id)
    if request.member_id in group.members:
        assignment = group.assignments.get(request.member_id, _UNASSIGNED)
        if epoch not in (JOINING, LEAVING, assignment.member_epoch, assignment.previous_member_epoch):
            raise GroupError(
                ErrorCode.FENCED_MEMBER_EPOCH,
                f"The member's epoch is {assignment.member_epoch}, not {epoch}.",
            )
    elif epoch != JOINING:
        raise GroupError(ErrorCode.UNKNOWN_MEMBER_ID, "The group has no such member.")
    elif len(group.members) >= (limit := group_config(states.store.image, group.group_id).share_max_size):
        raise GroupError(
            ErrorCode.GROUP_MAX_SIZE_REACHED, f"The group has group.share.max.size={limit} members."
        )
    # An operation with an `event` is an administrator's request, which needs the group to stay empty.
    elif operation is not None and operation.event is not None:
        raise GroupError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, "The group's offsets are being changed.")


def _update_member(
    store: GroupStore,
    group: ShareGroup,
    request: ShareGroupHeartbeatRequest,
    client: ClientIdentity,
    update: GroupUpdate,
) -> bool:
    """Store what has changed about a member; return whether its subscription has."""
    before = group.members.get(request.member_id) or ShareGroupMemberMetadataValue(rack_id=None)
    names = request.subscribed_topic_names
    after = ShareGroupMemberMetadataValue(
        rack_id=request.rack_id or before.rack_id,
        client_id=client.client_id or "",
        client_host=f"/{client.host}",
        subscribed_topic_names=before.subscribed_topic_names if names is None else sorted(set(names)),
    )
    if after != before:
        store.write(
            ShareGroupMemberMetadataKey(group_id=group.group_id, member_id=request.member_id), after, update
        )
    return after.subscribed_topic_names != before.subscribed_topic_names


def _assignable(image: Image, group: ShareGroup) -> list[TopicImage]:
    """Return the subscribed topics that have state at the share coordinator. Only those can be assigned."""
    topics = filter(None, map(image.topic, sorted(group.subscribed_topics())))
    return [topic for topic in topics if topic.topic_id in group.initialized]


def _hash(image: Image, group: ShareGroup) -> int:
    """Hash the assignable partitions. While a group has members, those of one topic only grow."""
    data = b"".join(
        topic.topic_id + len(group.initialized[topic.topic_id]).to_bytes(4)
        for topic in _assignable(image, group)
    )
    return int.from_bytes(blake2b(data, digest_size=8).digest(), signed=True)


def _assign(store: GroupStore, group: ShareGroup, update: GroupUpdate) -> None:
    subscriptions = {member_id: member.subscribed_topic_names for member_id, member in group.members.items()}
    topics = {
        topic.name: [(topic.topic_id, index) for index in group.initialized[topic.topic_id]]
        for topic in _assignable(store.image, group)
    }
    for member_id, partitions in assign_shares(subscriptions, topics, group.targets).items():
        if partitions != group.targets.get(member_id):
            entries = [
                target.TopicPartition(topic_id=key, partitions=indexes)
                for key, indexes in grouped(partitions).items()
            ]
            key = ShareGroupTargetAssignmentMemberKey(group_id=group.group_id, member_id=member_id)
            store.write(key, target.ShareGroupTargetAssignmentMemberValue(topic_partitions=entries), update)
    value = ShareGroupTargetAssignmentMetadataValue(
        assignment_epoch=group.epoch, assignment_timestamp=update.now.wall
    )
    store.write(ShareGroupTargetAssignmentMetadataKey(group_id=group.group_id), value, update)


def _reconcile(
    store: GroupStore, group: ShareGroup, member_id: str, update: GroupUpdate, *, is_worker: bool
) -> current.ShareGroupCurrentMemberAssignmentValue:
    """Give a member its target, without the topics that it has unsubscribed from since. A worker gets all."""
    before = group.assignments.get(member_id, _UNASSIGNED)
    if before.member_epoch == group.epoch and not is_worker:
        return before
    topics = filter(None, map(store.image.topic, group.members[member_id].subscribed_topic_names))
    wanted = {topic.topic_id for topic in topics}
    offered = sorted(group.initialized_partitions()) if is_worker else group.targets.get(member_id, [])
    partitions = [key for key in offered if key[0] in wanted]
    if before.member_epoch == group.assignment_epoch and partitions == partition_pairs(
        before.assigned_partitions
    ):
        return before
    after = current.ShareGroupCurrentMemberAssignmentValue(
        member_epoch=group.assignment_epoch,
        previous_member_epoch=before.member_epoch,
        assigned_partitions=[
            current.TopicPartitions(topic_id=key, partitions=indexes)
            for key, indexes in grouped(partitions).items()
        ],
    )
    store.write(
        ShareGroupCurrentMemberAssignmentKey(group_id=group.group_id, member_id=member_id), after, update
    )
    return after
