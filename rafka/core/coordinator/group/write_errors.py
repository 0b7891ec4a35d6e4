"""Turns a group coordinator's response into an error response, after a write to __consumer_offsets has failed.

The response was built in advance, and waited for its own records or for earlier ones that it depends on. Errors in
it are replaced too: UNKNOWN_MEMBER_ID, for example, may be true only in the state that was not committed.
"""

from rafka.core.api.delete_groups_response import DeleteGroupsResponse
from rafka.core.api.heartbeat_response import HeartbeatResponse
from rafka.core.api.join_group_response import JoinGroupResponse
from rafka.core.api.leave_group_response import LeaveGroupResponse
from rafka.core.api.offset_commit_response import OffsetCommitResponse
from rafka.core.api.offset_delete_response import OffsetDeleteResponse
from rafka.core.api.sync_group_response import SyncGroupResponse
from rafka.core.coordinator.group.fan_out import is_txn_commit
from rafka.core.coordinator.group.modern import fan_out as modern
from rafka.core.coordinator.group.modern.types import is_modern
from rafka.core.coordinator.group.rebalance import sync_refused
from rafka.core.errors import ErrorCode


def refused(body: object, code: ErrorCode) -> object:
    """Replace the results in a response with `code`, in place where possible."""
    match body:
        case JoinGroupResponse():
            # The request's version is not known here, and every version can encode an empty name.
            name = None if body.protocol_name is None else ""
            return JoinGroupResponse(error_code=code, member_id=body.member_id, protocol_name=name)
        case SyncGroupResponse():
            return sync_refused(code)
        case _ if isinstance(body, OffsetCommitResponse | OffsetDeleteResponse) or is_txn_commit(body):
            for topic in body.topics:
                for partition in topic.partitions:
                    partition.error_code = code
        case HeartbeatResponse():
            body.error_code = code
        case LeaveGroupResponse():
            return LeaveGroupResponse(error_code=code)
        case DeleteGroupsResponse():
            for result in body.results:
                result.error_code = result.error_code or code
        case _ if is_modern(body):
            return modern.refused(body, code)
        case _:
            pass
    return body
