"""The admin requests ListGroups, DescribeGroups and DeleteGroups, for the groups of one partition of
__consumer_offsets.

`groups` are the classic groups, and "modern" ones are consumer, share and streams groups. A deletion only adds
tombstones to `update.rows`, the records that the coordinator will append.

Sources: KIP-518, KIP-848, KIP-1043.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from rafka.core.api.delete_groups_request import DeleteGroupsRequest
from rafka.core.api.delete_groups_response import DeletableGroupResult, DeleteGroupsResponse
from rafka.core.api.describe_groups_request import DescribeGroupsRequest
from rafka.core.api.describe_groups_response import (
    DescribedGroup,
    DescribedGroupMember,
    DescribeGroupsResponse,
)
from rafka.core.api.list_groups_request import ListGroupsRequest
from rafka.core.api.list_groups_response import ListedGroup, ListGroupsResponse
from rafka.core.client_identity import ClientIdentity
from rafka.core.coordinator.group import notes
from rafka.core.coordinator.group.classic import Group, GroupState, Member
from rafka.core.coordinator.group.offsets import CommittedOffsets, all_tombstones
from rafka.core.coordinator.group.rebalance import GroupUpdate
from rafka.core.coordinator.group.records import group_row
from rafka.core.errors import ErrorCode

if TYPE_CHECKING:
    from rafka.core.coordinator.group.modern.group import ModernGroup
    from rafka.core.coordinator.group.modern.store import GroupStore

CLASSIC: Final = "classic"
EVERYTHING: Final = sum(1 << operation for operation in (3, 6, 8, 10, 11))
"""The bit mask of authorized operations with READ, DELETE, DESCRIBE, DESCRIBE_CONFIGS and ALTER_CONFIGS set.

The numbers are those of Kafka's `AclOperation`. The coordinator itself reports all of them for every client.
"""
REPEATED_MAX: Final = 1_000
"""Characters of a group id quoted in an error message, which has the same length limit as the id itself."""


def list_groups(
    request: ListGroupsRequest, groups: dict[str, Group], modern: Iterable["ModernGroup"]
) -> ListGroupsResponse:
    """List the groups that match the state and type filters, ignoring case. An empty filter matches all."""
    # The state NotReady of a streams group is also accepted in the spelling NOT_READY.
    states = {state.lower().replace("not_ready", "notready") for state in request.states_filter}
    types = {group_type.lower() for group_type in request.types_filter}
    rows = [
        (group.group_id, group.protocol_type or "", group.state.value, CLASSIC) for group in groups.values()
    ]
    rows += [(group.group_id, group.group_type, group.state, group.group_type) for group in modern]
    return ListGroupsResponse(
        groups=[
            ListedGroup(
                group_id=group_id, protocol_type=protocol_type, group_state=state, group_type=group_type
            )
            for group_id, protocol_type, state, group_type in rows
            if (not states or state.lower() in states) and (not types or group_type in types)
        ]
    )


def describe_groups(
    request: DescribeGroupsRequest, version: int, groups: dict[str, Group]
) -> DescribeGroupsResponse:
    """Describe each group once. An unknown group is Dead, and from version 6 on also an error."""
    described = [
        _described(group_id, groups.get(group_id), version) for group_id in dict.fromkeys(request.groups)
    ]
    if request.include_authorized_operations:
        for group in described:
            if group.error_code == ErrorCode.NONE:
                group.authorized_operations = EVERYTHING
    return DescribeGroupsResponse(groups=described)


def _described(group_id: str, group: Group | None, version: int) -> DescribedGroup:
    if group is None:
        absent = DescribedGroup(group_id=group_id, group_state=GroupState.DEAD.value)
        if version >= 6:
            absent.error_code = ErrorCode.GROUP_ID_NOT_FOUND
            absent.error_message = f"Group {group_id[:REPEATED_MAX]} not found."
        return absent
    is_stable = group.state is GroupState.STABLE
    return DescribedGroup(
        group_id=group_id,
        group_state=group.state.value,
        protocol_type=group.protocol_type or "",
        protocol_data=(group.protocol or "") if is_stable else "",
        members=[_described_member(member, group.protocol, is_stable) for member in group.members.values()],
    )


def _described_member(member: Member, protocol: str | None, is_stable: bool) -> DescribedGroupMember:
    return DescribedGroupMember(
        member_id=member.member_id,
        group_instance_id=member.instance_id,
        client_id=member.client_id,
        client_host=member.client_host,
        member_metadata=member.metadata(protocol) if is_stable else b"",
        member_assignment=member.assignment,
    )


def delete_groups(
    request: DeleteGroupsRequest,
    groups: dict[str, Group],
    store: "GroupStore | None",
    offsets: CommittedOffsets,
    client: ClientIdentity,
    update: GroupUpdate,
) -> DeleteGroupsResponse:
    """Decide to remove groups without members, with all their offsets."""
    results = []
    for group_id in dict.fromkeys(request.groups_names):
        group = groups.get(group_id)
        code = ErrorCode.NONE
        if store is not None and (modern := store.find(group_id)) is not None:
            if modern.is_empty:
                update.rows += all_tombstones(group_id, offsets)
                store.remove(modern, update)
            else:
                code = ErrorCode.NON_EMPTY_GROUP
        elif group is None:
            code = ErrorCode.GROUP_ID_NOT_FOUND
        elif group.state is not GroupState.EMPTY:
            code = ErrorCode.NON_EMPTY_GROUP
        else:
            update.rows += all_tombstones(group_id, offsets)
            update.rows.append(group_row(group_id, None))
        if code is ErrorCode.NONE:
            update.notes.append(notes.group_deleted(group_id, client))
        results.append(DeletableGroupResult(group_id=group_id, error_code=code))
    return DeleteGroupsResponse(results=results)
