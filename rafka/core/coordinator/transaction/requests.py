"""The four requests that change a transactional id: how each is validated, decided and answered in each version.

They are InitProducerId, AddPartitionsToTxn, AddOffsetsToTxn and EndTxn; the rules themselves are in
`transitions.py`. An AddPartitionsToTxn has one transaction here, because the service splits those of brokers.

Source: Kafka's `KafkaApis`.
"""

from collections.abc import Mapping
from typing import Final

from rafka.core.api.add_offsets_to_txn_request import AddOffsetsToTxnRequest
from rafka.core.api.add_offsets_to_txn_response import AddOffsetsToTxnResponse
from rafka.core.api.add_partitions_to_txn_request import (
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnTransaction,
)
from rafka.core.api.add_partitions_to_txn_response import (
    AddPartitionsToTxnPartitionResult,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult,
    AddPartitionsToTxnTopicResult,
)
from rafka.core.api.end_txn_request import EndTxnRequest
from rafka.core.api.end_txn_response import EndTxnResponse
from rafka.core.api.init_producer_id_request import InitProducerIdRequest
from rafka.core.api.init_producer_id_response import InitProducerIdResponse
from rafka.core.coordinator.group.partitioner import OFFSETS_TOPIC, partition_for
from rafka.core.coordinator.transaction import transitions
from rafka.core.coordinator.transaction.markers import partition_leader
from rafka.core.coordinator.transaction.metadata import (
    BUMPING_VERSION,
    PREPARED,
    TransactionMetadata,
    TxnPartition,
)
from rafka.core.coordinator.transaction.transitions import NextState, TransitionContext
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.message import Message
from rafka.core.metadata.image import Image
from rafka.core.metadata.topics.names import is_internal
from rafka.core.record.marker import ProducerIdAndEpoch

NEEDS_OFFSETS_TOPIC: Final = ErrorCode.COORDINATOR_NOT_AVAILABLE
"""The result of AddOffsetsToTxn while this broker does not know __consumer_offsets.

Adding the partition would be wrong then: the topic would be taken for deleted, and its marker skipped.
"""
_BUMPING_END_TXN: Final = 5
"""The first version of EndTxn with which the end of a transaction bumps the epoch (KIP-890)."""
_ID_BYTES_MAX: Final = 32767


def is_from_broker(event: Requested) -> bool:
    """Whether a request is a partition leader's AddPartitionsToTxn."""
    return isinstance(event.body, AddPartitionsToTxnRequest) and event.api_version >= 4


def transactional_id_of(event: Requested) -> str:
    """Return the id that a request concerns."""
    body = event.body
    if isinstance(body, AddPartitionsToTxnRequest):
        return _addition(body).transactional_id
    assert isinstance(body, (EndTxnRequest, AddOffsetsToTxnRequest, InitProducerIdRequest))
    return body.transactional_id or ""


def immediate_response(
    event: Requested, state: TransactionMetadata | None, image: Image, timeout_ms_max: int
) -> Message | None:
    """Answer a request that is invalid, or that only verifies partitions; None for any other."""
    body = event.body
    if isinstance(body, AddPartitionsToTxnRequest):
        addition = _addition(body)
        if errors := _partition_errors(event, addition, image):
            return _added(event, addition, ErrorCode.OPERATION_NOT_ATTEMPTED, errors)
        if addition.verify_only and addition.transactional_id:
            return _verified(event, addition, state)
    elif isinstance(body, InitProducerIdRequest) and (error := _init_error(body, timeout_ms_max)):
        return response_to(event, error)
    if state is None and not transactional_id_of(event):
        return response_to(event, ErrorCode.INVALID_REQUEST)
    return None


def next_state(
    event: Requested, state: TransactionMetadata | None, image: Image, context: TransitionContext
) -> NextState:
    """Apply the rule of a valid request."""
    body = event.body
    if isinstance(body, InitProducerIdRequest):
        current_producer = (
            None if body.producer_id == -1 else ProducerIdAndEpoch(body.producer_id, body.producer_epoch)
        )
        return transitions.init_producer(state, current_producer, body.transaction_timeout_ms, context)
    if state is None:
        return ErrorCode.INVALID_PRODUCER_ID_MAPPING
    if isinstance(body, AddPartitionsToTxnRequest):
        addition = _addition(body)
        producer = ProducerIdAndEpoch(addition.producer_id, addition.producer_epoch)
        version = BUMPING_VERSION if is_from_broker(event) else 0
        return transitions.add_partitions(state, producer, _partitions(addition), version, context.now_ms)
    assert isinstance(body, (EndTxnRequest, AddOffsetsToTxnRequest))
    producer = ProducerIdAndEpoch(body.producer_id, body.producer_epoch)
    if isinstance(body, EndTxnRequest):
        version = BUMPING_VERSION if event.api_version >= _BUMPING_END_TXN else 0
        return transitions.end_transaction(state, producer, version, context, is_commit=body.committed)
    offsets = image.topic(OFFSETS_TOPIC)
    if offsets is None or not offsets.partitions:
        return NEEDS_OFFSETS_TOPIC
    partition = OFFSETS_TOPIC, partition_for(body.group_id, len(offsets.partitions))
    return transitions.add_partitions(state, producer, [partition], 0, context.now_ms)


def response_to(event: Requested, result: NextState) -> Message:
    """Return the response that reports a new state or an error."""
    body = event.body
    if isinstance(result, ErrorCode):
        code, producer = result, ProducerIdAndEpoch(-1, -1)
        knows_fenced = event.api_version >= (4 if isinstance(body, InitProducerIdRequest) else 2)  # KIP-588
        if code is ErrorCode.PRODUCER_FENCED and not knows_fenced:
            code = ErrorCode.INVALID_PRODUCER_EPOCH
    else:
        code, producer = ErrorCode.NONE, transitions.next_producer(result)
    if isinstance(body, AddPartitionsToTxnRequest):
        return _added(event, _addition(body), code, {})
    if isinstance(body, AddOffsetsToTxnRequest):
        return AddOffsetsToTxnResponse(error_code=code)
    response_class = EndTxnResponse if isinstance(body, EndTxnRequest) else InitProducerIdResponse
    return response_class(error_code=code, producer_id=producer.producer_id, producer_epoch=producer.epoch)


def with_write_error(response: object, code: ErrorCode) -> object:
    """Put the error of a failed write into a response."""
    if isinstance(response, AddPartitionsToTxnResponse):
        results = response.results_by_transaction
        for topic in results[0].topic_results if results else response.results_by_topic_v3_and_below:
            for partition in topic.results_by_partition:
                partition.partition_error_code = code
        return response
    if isinstance(response, AddOffsetsToTxnResponse):
        return AddOffsetsToTxnResponse(error_code=code)
    assert isinstance(response, (EndTxnResponse, InitProducerIdResponse))
    return type(response)(error_code=code, producer_epoch=-1)


def _init_error(request: InitProducerIdRequest, timeout_ms_max: int) -> ErrorCode:
    is_too_long = len((request.transactional_id or "").encode(errors="surrogatepass")) > _ID_BYTES_MAX
    if is_too_long or (request.producer_id == -1) != (request.producer_epoch == -1):
        return ErrorCode.INVALID_REQUEST
    if not 0 < request.transaction_timeout_ms <= timeout_ms_max:
        return ErrorCode.INVALID_TRANSACTION_TIMEOUT
    return ErrorCode.NONE


def _addition(request: AddPartitionsToTxnRequest) -> AddPartitionsToTxnTransaction:
    """Return the one transaction of a request, whichever version it has."""
    if request.transactions:
        return request.transactions[0]
    return AddPartitionsToTxnTransaction(
        transactional_id=request.v3_and_below_transactional_id,
        producer_id=request.v3_and_below_producer_id,
        producer_epoch=request.v3_and_below_producer_epoch,
        topics=request.v3_and_below_topics,
    )


def _partitions(addition: AddPartitionsToTxnTransaction) -> list[TxnPartition]:
    return [(topic.name, index) for topic in addition.topics for index in topic.partitions]


def _partition_errors(
    event: Requested, addition: AddPartitionsToTxnTransaction, image: Image
) -> dict[TxnPartition, ErrorCode]:
    errors = {}
    for partition in _partitions(addition):
        if is_internal(partition[0]) and not is_from_broker(event):
            errors[partition] = ErrorCode.TOPIC_AUTHORIZATION_FAILED
        elif partition_leader(image, partition) is None:
            errors[partition] = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    return errors


def _verified(
    event: Requested, addition: AddPartitionsToTxnTransaction, state: TransactionMetadata | None
) -> Message:
    """Report which of the partitions the open transaction has.

    The request is answered at once and never parked, because a late Produce must not wait for the next transaction.
    """
    if state is None:
        return response_to(event, ErrorCode.INVALID_PRODUCER_ID_MAPPING)
    error = transitions.producer_error(
        state, ProducerIdAndEpoch(addition.producer_id, addition.producer_epoch)
    )
    if error or state.status in PREPARED:
        return response_to(event, error or ErrorCode.CONCURRENT_TRANSACTIONS)
    return _added(
        event, addition, ErrorCode.TRANSACTION_ABORTABLE, dict.fromkeys(state.partitions, ErrorCode.NONE)
    )


def _added(
    event: Requested,
    addition: AddPartitionsToTxnTransaction,
    default: ErrorCode,
    codes: Mapping[TxnPartition, ErrorCode],
) -> AddPartitionsToTxnResponse:
    """Build an AddPartitionsToTxn response, in which each partition has its entry of `codes`, or else `default`."""
    topics = [
        AddPartitionsToTxnTopicResult(
            name=topic.name,
            results_by_partition=[
                AddPartitionsToTxnPartitionResult(
                    partition_index=index, partition_error_code=codes.get((topic.name, index), default)
                )
                for index in topic.partitions
            ],
        )
        for topic in addition.topics
    ]
    if not is_from_broker(event):
        return AddPartitionsToTxnResponse(results_by_topic_v3_and_below=topics)
    result = AddPartitionsToTxnResult(transactional_id=addition.transactional_id, topic_results=topics)
    return AddPartitionsToTxnResponse(results_by_transaction=[result])
