"""Serves JoinGroup, SyncGroup, Heartbeat and LeaveGroup in a consumer group, while its members migrate (KIP-848).

A classic member's JoinGroup takes the place of the new protocol's heartbeat. It is answered at once, without
waiting for other members. The generation is the member's epoch, and no member is the leader. The error
REBALANCE_IN_PROGRESS makes a member join again whenever its assignment can move towards its target.

A member's assignment is STABLE, UNREVOKED while it has partitions to give up, or UNRELEASED while it waits for
partitions that others hold. `change` is the `GroupTransition` that writes the group's records, and `change.expect`
starts a timer that removes the member unless the named request comes in time.
"""

from rafka.core.api.heartbeat_request import HeartbeatRequest
from rafka.core.api.heartbeat_response import HeartbeatResponse
from rafka.core.api.join_group_request import JoinGroupRequest
from rafka.core.api.join_group_response import JoinGroupResponse
from rafka.core.api.leave_group_request import LeaveGroupRequest, MemberIdentity
from rafka.core.api.leave_group_response import LeaveGroupResponse, MemberResponse
from rafka.core.api.sync_group_request import SyncGroupRequest
from rafka.core.api.sync_group_response import SyncGroupResponse
from rafka.core.client_identity import ClientIdentity
from rafka.core.coordinator.group.classic import CONSUMER_PROTOCOL, Member
from rafka.core.coordinator.group.consumer.group import ConsumerGroup
from rafka.core.coordinator.group.consumer.heartbeat import check_room
from rafka.core.coordinator.group.consumer.migration import (
    classic_metadata,
    downgrade_if_classic,
    embedded_assignment,
    fence,
    owned_by,
)
from rafka.core.coordinator.group.consumer.reconciliation import STABLE, UNRELEASED, UNREVOKED
from rafka.core.coordinator.group.consumer.transition import GroupTransition
from rafka.core.coordinator.group.fan_out import unavailable
from rafka.core.coordinator.group.history import LEFT, Cause, caused_by
from rafka.core.coordinator.group.modern.group import GroupError
from rafka.core.coordinator.group.rebalance import join_refused
from rafka.core.errors import ErrorCode, RemoteProtocolError
from rafka.core.events import Requested
from rafka.core.message import Message
from rafka.core.stored.consumer_group_member_metadata_value import ClassicMemberMetadata


def answer_classic(change: GroupTransition, event: Requested, client: ClientIdentity) -> Message:
    """Return the response to a request of the classic protocol."""
    try:
        match event.body:
            case JoinGroupRequest():
                return _join(change, event.body, event.api_version, client)
            case SyncGroupRequest():
                return _sync(change, event.body, event.api_version)
            case HeartbeatRequest():
                return _heartbeat(change, event.body)
            case _:
                assert isinstance(event.body, LeaveGroupRequest)
                return _leave(change, event.body, event.api_version)
    except GroupError as error:
        return unavailable(event.body, event.api_version, error.code)


def _join(
    change: GroupTransition, request: JoinGroupRequest, version: int, client: ClientIdentity
) -> Message:
    group = change.group
    instance_id = request.group_instance_id
    member_id = request.member_id or change.store.classic.random_uuid()
    if change.config.consumer_migration_policy == "disabled" and not group.classic_count:
        raise GroupError(ErrorCode.INCONSISTENT_GROUP_PROTOCOL)
    check_room(group, member_id, instance_id, change.config.consumer_max_size)
    # `classic_protocols` counts the classic members that support each protocol. All of them must share one with the
    # joiner.
    is_common = any(
        group.classic_protocols[protocol.name] == group.classic_count for protocol in request.protocols
    )
    if request.protocol_type != CONSUMER_PROTOCOL or not is_common:
        raise GroupError(ErrorCode.INCONSISTENT_GROUP_PROTOCOL)
    if not request.member_id and instance_id is None and version >= 4:
        return join_refused(ErrorCode.MEMBER_ID_REQUIRED, member_id, version)
    if request.member_id and instance_id is not None:
        group.validate(member_id, instance_id)
    member = Member(
        member_id=member_id,
        instance_id=instance_id,
        client_id=client.client_id or "",
        client_host=f"/{client.host}",
        session_timeout_ms=request.session_timeout_ms,
        rebalance_timeout_ms=request.rebalance_timeout_ms if version else request.session_timeout_ms,
        protocols=[(protocol.name, bytes(protocol.metadata)) for protocol in request.protocols],
    )
    try:
        metadata = classic_metadata(member, group.group_id)
    except RemoteProtocolError:
        raise GroupError(ErrorCode.INCONSISTENT_GROUP_PROTOCOL) from None
    if not request.member_id and instance_id is not None and instance_id in group.instances:
        change.take_over(group.instances[instance_id], member_id)
    existing = group.members.get(member_id)
    if existing is not None:
        metadata.instance_id = existing.instance_id
        metadata.rack_id = metadata.rack_id or existing.rack_id
        metadata.server_assignor = existing.server_assignor
    change.stop_timers(member_id)
    change.subscribe(
        member_id, metadata, owned_by(member, group.group_id, change.store.image), request.reason
    )
    change.expect("sync", member_id)
    response = JoinGroupResponse(
        generation_id=group.assignment(member_id).epoch,
        protocol_type=CONSUMER_PROTOCOL,
        protocol_name=member.protocols[0][0],
        member_id=member_id,
    )
    # If this join has replaced the last member of the new protocol, the group becomes a classic one again.
    downgrade_if_classic(change, group.epoch)
    classic = change.store.classic.groups.get(group.group_id)
    if classic is not None:
        response.protocol_name = classic.protocol
    return response


def _sync(change: GroupTransition, request: SyncGroupRequest, version: int) -> Message:
    group = change.group
    member_id = request.member_id
    if version >= 5 and None in (request.protocol_type, request.protocol_name):
        raise GroupError(ErrorCode.INCONSISTENT_GROUP_PROTOCOL)
    classic = _validated(group, request)
    if request.protocol_type not in (None, CONSUMER_PROTOCOL):
        raise GroupError(ErrorCode.INCONSISTENT_GROUP_PROTOCOL)
    # The member may have joined before the upgrade, and been told any of its protocols.
    if request.protocol_name not in [None, *(protocol.name for protocol in classic.supported_protocols)]:
        raise GroupError(ErrorCode.INCONSISTENT_GROUP_PROTOCOL)
    current = group.assignment(member_id)
    # A newer target exists, so the member must rejoin. One that has to revoke first gets its reduced assignment.
    if current.epoch < group.target_epoch and current.state != UNREVOKED:
        change.expect("join", member_id)
        raise GroupError(ErrorCode.REBALANCE_IN_PROGRESS)
    change.store.clear_timer(group, ("sync", member_id))
    change.start_session(member_id)
    assignment = embedded_assignment(change, member_id, classic)
    return SyncGroupResponse(
        protocol_type=request.protocol_type, protocol_name=request.protocol_name, assignment=assignment
    )


def _heartbeat(change: GroupTransition, request: HeartbeatRequest) -> Message:
    group = change.group
    member_id = request.member_id
    _validated(group, request)
    change.start_session(member_id)
    if group.classic_count == len(group.members):  # no other kind of heartbeat will move the group on
        change.refresh()
        change.assign()
    current = group.assignment(member_id)
    missing = (
        partition for partition in group.targets.get(member_id, ()) if partition not in current.assigned
    )
    # A member that waits for partitions which others still hold gains nothing by joining again yet.
    is_waiting = current.state == UNRELEASED and any(partition in group.held for partition in missing)
    if current.epoch < group.target_epoch or not (current.state == STABLE or is_waiting):
        change.expect("join", member_id)
        return HeartbeatResponse(error_code=ErrorCode.REBALANCE_IN_PROGRESS)
    change.store.clear_timer(group, ("join", member_id))  # the reason to rejoin may have been rolled back
    return HeartbeatResponse()


def _leave(change: GroupTransition, request: LeaveGroupRequest, version: int) -> Message:
    """Remove members of either protocol: administrators use this request too."""
    group = change.group
    leaving: dict[str, Cause] = {}
    results = []
    for identity in request.members if version >= 3 else [MemberIdentity(member_id=request.member_id)]:
        results.append(
            MemberResponse(member_id=identity.member_id, group_instance_id=identity.group_instance_id)
        )
        member_id = identity.member_id or group.instances.get(identity.group_instance_id or "", "")
        try:
            group.validate(member_id, identity.group_instance_id)
            leaving[member_id] = caused_by(member_id, group.members[member_id], LEFT, identity.reason)
        except GroupError as error:
            results[-1].error_code = error.code
    if leaving:
        fence(change, leaving)
    return (
        LeaveGroupResponse(members=results)
        if version >= 3
        else LeaveGroupResponse(error_code=results[0].error_code)
    )


def _validated(group: ConsumerGroup, request: SyncGroupRequest | HeartbeatRequest) -> ClassicMemberMetadata:
    group.validate(request.member_id, request.group_instance_id)
    classic = group.members[request.member_id].classic_member_metadata
    if classic is None:
        raise GroupError(ErrorCode.UNKNOWN_MEMBER_ID)
    if request.generation_id != group.assignment(request.member_id).epoch:
        raise GroupError(ErrorCode.ILLEGAL_GENERATION)
    return classic
