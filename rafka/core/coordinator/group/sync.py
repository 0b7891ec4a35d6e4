"""SyncGroup, Heartbeat and LeaveGroup for classic groups.

The handlers change the group in memory, and put their replies and records into the `GroupUpdate`. The `Rebalancer`
runs the phases and timers. A SyncGroup is "parked" in `member.syncing` until the leader's assignment has come.
Clearing `is_restored` marks that the group in memory may now differ from its stored record.

Source: Kafka's GroupMetadataManager.
"""

from rafka.core.api.heartbeat_request import HeartbeatRequest
from rafka.core.api.leave_group_request import LeaveGroupRequest, MemberIdentity
from rafka.core.api.leave_group_response import LeaveGroupResponse, MemberResponse
from rafka.core.api.sync_group_request import SyncGroupRequest
from rafka.core.coordinator.group.classic import Group, GroupState, ReplyAddress
from rafka.core.coordinator.group.history import LEFT
from rafka.core.coordinator.group.rebalance import GroupUpdate, Rebalancer, sync_refused, synced
from rafka.core.errors import ErrorCode


def on_sync(
    rebalancer: Rebalancer,
    group: Group | None,
    request: SyncGroupRequest,
    address: ReplyAddress,
    update: GroupUpdate,
) -> None:
    """Park a follower until the leader has assigned, accept the leader's assignment, or repeat a stable one."""
    if address.version >= 5 and (request.protocol_type is None or request.protocol_name is None):
        code = ErrorCode.INCONSISTENT_GROUP_PROTOCOL  # both are mandatory (KIP-559)
    elif request.group_id == "":
        code = ErrorCode.INVALID_GROUP_ID
    else:
        code = _refusal_of_sync(group, request)
    if group is None or code is not ErrorCode.NONE:
        update.replies.append(address.reply(sync_refused(code)))
        return
    group.is_restored = False
    member = group.members[request.member_id]
    member.has_synced = True
    if group.state is GroupState.STABLE:
        update.replies.append(address.reply(synced(group, member)))
        rebalancer.start_session(group, member, update)
        rebalancer.note_synced(group)
        return
    if member.syncing is not None:  # the client has retried, and only its latest request stays parked
        update.replies.append(member.syncing.reply(sync_refused(ErrorCode.UNKNOWN_MEMBER_ID)))
    member.syncing = address
    rebalancer.alarms.clear(("session", group.group_id, member.member_id))
    if member.member_id == group.leader:
        assignments = {assigned.member_id: bytes(assigned.assignment) for assigned in request.assignments}
        rebalancer.assign(group, assignments, update)


def _refusal_of_member(group: Group | None, request: SyncGroupRequest | HeartbeatRequest) -> ErrorCode:
    """Refuse a sender that is no member of the group's current generation."""
    if group is None:
        return ErrorCode.UNKNOWN_MEMBER_ID
    code = group.validate(request.member_id, request.group_instance_id)
    if code is not ErrorCode.NONE:
        return code
    if request.generation_id != group.generation:
        return ErrorCode.ILLEGAL_GENERATION
    return ErrorCode.NONE


def _refusal_of_sync(group: Group | None, request: SyncGroupRequest) -> ErrorCode:
    code = _refusal_of_member(group, request)
    if group is None or code is not ErrorCode.NONE:
        return code
    if request.protocol_type not in (None, group.protocol_type):
        return ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    if request.protocol_name not in (None, group.protocol):
        return ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    return ErrorCode.REBALANCE_IN_PROGRESS if group.state is GroupState.PREPARING else ErrorCode.NONE


def on_heartbeat(
    rebalancer: Rebalancer, group: Group | None, request: HeartbeatRequest, update: GroupUpdate
) -> ErrorCode:
    """Keep a session alive. REBALANCE_IN_PROGRESS tells the member to rejoin."""
    code = _refusal_of_member(group, request)
    if group is None or code is not ErrorCode.NONE:
        return code
    rebalancer.start_session(group, group.members[request.member_id], update)
    return ErrorCode.REBALANCE_IN_PROGRESS if group.state is GroupState.PREPARING else ErrorCode.NONE


def on_leave(
    rebalancer: Rebalancer, group: Group | None, request: LeaveGroupRequest, version: int, update: GroupUpdate
) -> LeaveGroupResponse:
    """Remove members. Up to version 2 there is one, and its error is the top-level error."""
    if group is None and version < 3:
        return LeaveGroupResponse(error_code=ErrorCode.UNKNOWN_MEMBER_ID)
    if group is not None:
        group.is_restored = False
    if group is not None and version < 3:
        return LeaveGroupResponse(
            error_code=_leave(rebalancer, group, MemberIdentity(member_id=request.member_id), update)
        )
    return LeaveGroupResponse(
        members=[
            MemberResponse(
                member_id=identity.member_id,
                group_instance_id=identity.group_instance_id,
                error_code=_leave(rebalancer, group, identity, update),
            )
            for identity in request.members
        ]
    )


def _leave(
    rebalancer: Rebalancer, group: Group | None, identity: MemberIdentity, update: GroupUpdate
) -> ErrorCode:
    if group is None:
        return ErrorCode.UNKNOWN_MEMBER_ID
    member_id, instance_id = identity.member_id, identity.group_instance_id
    if member_id == "" and instance_id is not None:
        # An administrator removes a static member by its instance id alone.
        member_id = group.instances.get(instance_id, "")
    elif member_id in group.pending:
        if instance_id is not None:
            return ErrorCode.UNKNOWN_MEMBER_ID
        rebalancer.forget_pending(group, member_id, update)
        return ErrorCode.NONE
    code = group.validate(member_id, instance_id)
    if code is ErrorCode.NONE:
        rebalancer.leave(group, member_id, LEFT, update, identity.reason)
    return code
