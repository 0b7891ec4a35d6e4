"""TxnOffsetCommit: an OffsetCommit whose records belong to a producer's transaction.

The node verifies the transaction before the shard sees the request. Sources: KIP-447, KIP-1319; Kafka's
`OffsetMetadataManager.commitTransactionalOffset`.
"""

from typing import Final

from rafka.core.api.offset_commit_request import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from rafka.core.api.offset_commit_response import OffsetCommitResponse
from rafka.core.api.txn_offset_commit_request import TxnOffsetCommitRequest
from rafka.core.api.txn_offset_commit_response import (
    TxnOffsetCommitResponse,
    TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
)
from rafka.core.errors import ErrorCode

_OLDER_CODES: Final[dict[int, tuple[int, ErrorCode]]] = {
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS: (2, ErrorCode.COORDINATOR_NOT_AVAILABLE),
    ErrorCode.TRANSACTION_ABORTABLE: (4, ErrorCode.INVALID_TXN_STATE),
    ErrorCode.GROUP_ID_NOT_FOUND: (6, ErrorCode.ILLEGAL_GENERATION),
    ErrorCode.STALE_MEMBER_EPOCH: (6, ErrorCode.ILLEGAL_GENERATION),
}
"""For an error: the first version that has it, and its replacement in older ones."""


def as_offset_commit(request: TxnOffsetCommitRequest, version: int) -> tuple[OffsetCommitRequest, int]:
    """Return the OffsetCommit with the same content, and the version of it that names topics in the same way."""
    topics = [
        OffsetCommitRequestTopic(
            name=topic.name,
            topic_id=topic.topic_id,
            partitions=[
                OffsetCommitRequestPartition(
                    partition_index=partition.partition_index,
                    committed_offset=partition.committed_offset,
                    committed_leader_epoch=partition.committed_leader_epoch,
                    committed_metadata=partition.committed_metadata,
                )
                for partition in topic.partitions
            ],
        )
        for topic in request.topics
    ]
    plain = OffsetCommitRequest(
        group_id=request.group_id,
        generation_id_or_member_epoch=request.generation_id_or_member_epoch,
        member_id=request.member_id,
        group_instance_id=request.group_instance_id,
        topics=topics,
    )
    return plain, 10 if version >= 6 else 9


def refusal_in_transaction(request: OffsetCommitRequest, refusal: ErrorCode) -> ErrorCode:
    """Adapt the group's verdict on a plain commit. A transaction need not name a member or wait for a rebalance."""
    if not request.group_id:
        return ErrorCode.INVALID_GROUP_ID
    is_anonymous = (
        request.generation_id_or_member_epoch < 0
        and not request.member_id
        and request.group_instance_id is None
    )
    is_waived = refusal is ErrorCode.REBALANCE_IN_PROGRESS or (
        is_anonymous and refusal is ErrorCode.UNKNOWN_MEMBER_ID
    )
    return ErrorCode.NONE if is_waived else refusal


def as_txn_response(response: OffsetCommitResponse, version: int) -> TxnOffsetCommitResponse:
    """Convert the response to an OffsetCommit into the response to the TxnOffsetCommit that it stands for."""
    topics = [
        TxnOffsetCommitResponseTopic(
            name=topic.name,
            topic_id=topic.topic_id,
            partitions=[
                TxnOffsetCommitResponsePartition(
                    partition_index=partition.partition_index,
                    error_code=_code_for(partition.error_code, version),
                )
                for partition in topic.partitions
            ],
        )
        for topic in response.topics
    ]
    return TxnOffsetCommitResponse(topics=topics)


def _code_for(code: int, version: int) -> int:
    since, older = _OLDER_CODES.get(code, (0, code))
    return code if version >= since else older
