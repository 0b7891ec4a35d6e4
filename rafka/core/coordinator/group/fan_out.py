"""Splits a request that names groups of several shards into one request per shard, and merges the responses.

A shard holds the groups of one partition of __consumer_offsets. The APIs of "modern" groups (consumer, share and
streams groups) are passed on to `modern/fan_out.py`.

This module also builds the response for an unavailable shard, since every API puts the error code in a different
field.
"""

from collections.abc import Iterable
from typing import Any, TypeGuard

from rafka.core.api.delete_groups_request import DeleteGroupsRequest
from rafka.core.api.delete_groups_response import DeletableGroupResult, DeleteGroupsResponse
from rafka.core.api.describe_groups_request import DescribeGroupsRequest
from rafka.core.api.describe_groups_response import DescribedGroup, DescribeGroupsResponse
from rafka.core.api.heartbeat_request import HeartbeatRequest
from rafka.core.api.heartbeat_response import HeartbeatResponse
from rafka.core.api.join_group_request import JoinGroupRequest
from rafka.core.api.join_group_response import JoinGroupResponse
from rafka.core.api.leave_group_request import LeaveGroupRequest
from rafka.core.api.leave_group_response import LeaveGroupResponse
from rafka.core.api.list_groups_request import ListGroupsRequest
from rafka.core.api.list_groups_response import ListGroupsResponse
from rafka.core.api.offset_commit_request import OffsetCommitRequest
from rafka.core.api.offset_commit_response import (
    OffsetCommitResponse,
    OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
)
from rafka.core.api.offset_delete_request import OffsetDeleteRequest
from rafka.core.api.offset_delete_response import OffsetDeleteResponse
from rafka.core.api.offset_fetch_request import OffsetFetchRequest
from rafka.core.api.offset_fetch_response import (
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
    OffsetFetchResponsePartition,
    OffsetFetchResponseTopic,
)
from rafka.core.api.sync_group_request import SyncGroupRequest
from rafka.core.api.sync_group_response import SyncGroupResponse
from rafka.core.coordinator.group.modern import fan_out as modern
from rafka.core.coordinator.group.modern.types import is_modern
from rafka.core.coordinator.group.rebalance import join_refused, sync_refused
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.message.base import replaced

TXN_OFFSET_COMMIT = 28
MEMBERSHIP_RESPONSES = (
    HeartbeatResponse,
    JoinGroupResponse,
    LeaveGroupResponse,
    OffsetCommitResponse,
    SyncGroupResponse,
)


def is_txn_commit(message: object) -> TypeGuard[Any]:
    """Whether a request or response is of TxnOffsetCommit, whose classes are imported on first use."""
    return getattr(message, "API_KEY", -1) == TXN_OFFSET_COMMIT


def depends_on_membership(response: object) -> bool:
    """Whether a response tells a client about its membership or its generation."""
    return isinstance(response, MEMBERSHIP_RESPONSES) or is_modern(response) or is_txn_commit(response)


OneGroup = (
    JoinGroupRequest
    | SyncGroupRequest
    | HeartbeatRequest
    | LeaveGroupRequest
    | OffsetCommitRequest
    | OffsetDeleteRequest
)


def groups_of(request: object, version: int) -> list[str]:
    """Return the distinct group ids that a request names."""
    match request:
        case DescribeGroupsRequest():
            return list(dict.fromkeys(request.groups))
        case DeleteGroupsRequest():
            return list(dict.fromkeys(request.groups_names))
        case OffsetFetchRequest() if version >= 8:
            return list(dict.fromkeys(group.group_id for group in request.groups))
        case OffsetFetchRequest():
            return [request.group_id]
        case _ if is_modern(request):
            return modern.groups_of(request)
        case _:
            assert isinstance(request, OneGroup) or is_txn_commit(request), (
                f"not a request of groups: {request!r}"
            )
            return [request.group_id]


def cut(request: object, names: list[str]) -> Message:
    """Return the part of a request that is about some of its groups."""
    match request:
        case DescribeGroupsRequest():
            return replaced(request, groups=names)
        case DeleteGroupsRequest():
            return DeleteGroupsRequest(groups_names=names)
        case OffsetFetchRequest():
            wanted = set(names)
            groups = [group for group in request.groups if group.group_id in wanted]
            return OffsetFetchRequest(groups=groups, require_stable=request.require_stable)
        case _ if is_modern(request):
            return modern.cut(request, names)
        case _:
            raise AssertionError(f"the request names only one group: {request!r}")


def merged(request: object, parts: Iterable[object]) -> Message:
    """Merge the responses to the parts of a request."""
    match request:
        case DescribeGroupsRequest():
            described = [
                group for part in parts if isinstance(part, DescribeGroupsResponse) for group in part.groups
            ]
            return DescribeGroupsResponse(groups=described)
        case DeleteGroupsRequest():
            results = [
                result for part in parts if isinstance(part, DeleteGroupsResponse) for result in part.results
            ]
            return DeleteGroupsResponse(results=results)
        case OffsetFetchRequest():
            fetched = [
                group for part in parts if isinstance(part, OffsetFetchResponse) for group in part.groups
            ]
            return OffsetFetchResponse(groups=fetched)
        case _ if is_modern(request):
            return modern.merged(request, parts)
        case _:
            lists = [part for part in parts if isinstance(part, ListGroupsResponse)]
            code = next((part.error_code for part in lists if part.error_code), 0)
            return ListGroupsResponse(
                groups=[group for part in lists for group in part.groups], error_code=code
            )


def unavailable(request: object, version: int, code: ErrorCode) -> Message:
    """Return the error response to a request whose shard is loading or is on another broker."""
    if is_txn_commit(request):
        from rafka.core.coordinator.group.txn_offset_commit import as_offset_commit, as_txn_response

        return as_txn_response(_commit_refused(as_offset_commit(request, version)[0], code), version)
    match request:
        case JoinGroupRequest():
            return join_refused(code, request.member_id, version)
        case SyncGroupRequest():
            return sync_refused(code)
        case HeartbeatRequest():
            # The membership may still be valid after the load, so the client is not made to rejoin.
            is_loading = code is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
            return HeartbeatResponse(error_code=ErrorCode.NONE if is_loading else code)
        case LeaveGroupRequest():
            return LeaveGroupResponse(error_code=code)
        case OffsetCommitRequest():
            return _commit_refused(request, code)
        case OffsetDeleteRequest():
            return OffsetDeleteResponse(error_code=code)
        case OffsetFetchRequest():
            return _fetch_refused(request, version, code)
        case DescribeGroupsRequest():
            described = [DescribedGroup(error_code=code, group_id=name) for name in request.groups]
            return DescribeGroupsResponse(groups=described)
        case DeleteGroupsRequest():
            results = [DeletableGroupResult(group_id=name, error_code=code) for name in request.groups_names]
            return DeleteGroupsResponse(results=results)
        case _ if is_modern(request):
            return modern.error_response(request, code)
        case _:
            assert isinstance(request, ListGroupsRequest), f"not a request of groups: {request!r}"
            return ListGroupsResponse(error_code=code)


def _commit_refused(request: OffsetCommitRequest, code: ErrorCode) -> OffsetCommitResponse:
    topics = [
        OffsetCommitResponseTopic(
            name=topic.name,
            topic_id=topic.topic_id,
            partitions=[
                OffsetCommitResponsePartition(partition_index=partition.partition_index, error_code=code)
                for partition in topic.partitions
            ],
        )
        for topic in request.topics
    ]
    return OffsetCommitResponse(topics=topics)


def _fetch_refused(request: OffsetFetchRequest, version: int, code: ErrorCode) -> OffsetFetchResponse:
    if version >= 8:
        groups = [
            OffsetFetchResponseGroup(group_id=group.group_id, error_code=code) for group in request.groups
        ]
        return OffsetFetchResponse(groups=groups)
    if version >= 2:
        return OffsetFetchResponse(error_code=code)
    topics = [
        OffsetFetchResponseTopic(
            name=topic.name,
            partitions=[
                OffsetFetchResponsePartition(partition_index=index, committed_offset=-1, error_code=code)
                for index in topic.partition_indexes
            ],
        )
        for topic in request.topics or ()
    ]
    return OffsetFetchResponse(topics=topics)
