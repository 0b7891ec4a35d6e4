"""The Produce request, what its results mean, producer ids and sequence numbers. Sources: KIP-98, KIP-126."""

from collections.abc import Callable, Mapping
from typing import Final, TypeVar

from rafka.client.errors import check
from rafka.client.network.topology import Topology
from rafka.client.script import Steps, call
from rafka.core.api.init_producer_id_request import InitProducerIdRequest
from rafka.core.api.init_producer_id_response import InitProducerIdResponse
from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest, TopicProduceData
from rafka.core.api.produce_response import PartitionProduceResponse, ProduceResponse
from rafka.core.errors import ErrorCode
from rafka.core.types import Buffer, Uuid
from rafka.speedups import hot

P = TypeVar("P", bound=tuple[str, int])
ProducerIdentity = tuple[int, int]
"""A producer id and its epoch."""
NO_IDENTITY: Final[ProducerIdentity] = (-1, -1)
SEQUENCES: Final = 1 << 31
"""Sequence numbers wrap to 0 here."""
STORED: Final = (ErrorCode.NONE, ErrorCode.DUPLICATE_SEQUENCE_NUMBER)
"""The batch is in the log; with the second code, at an offset that the broker has forgotten."""
TOO_LARGE: Final = (ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.RECORD_LIST_TOO_LARGE)
"""The batch exceeds the topic's `max.message.bytes` or its `segment.bytes`. Its halves may fit."""


def new_identity() -> Steps[ProducerIdentity]:
    """Ask any broker for a producer id."""
    request = InitProducerIdRequest(transactional_id=None, transaction_timeout_ms=60_000)
    answer = yield from call(request, InitProducerIdResponse)
    check(answer.error_code, "a producer id")
    return answer.producer_id, answer.producer_epoch


@hot
def sequence_after(sequence: int, count: int) -> int:
    """Return the sequence number that follows `count` records from this one on."""
    return (sequence + count) % SEQUENCES


@hot
def produce_request(
    batches: Mapping[P, Buffer],
    topic_id: Callable[[str], Uuid],
    *,
    timeout_ms: int,
    acks: int = -1,
    transactional_id: str | None = None,
    expected_offset: int = -1,
) -> ProduceRequest:
    """Return the request that appends one batch to each partition. Topics have name and id, to suit any version."""
    topics: dict[str, TopicProduceData] = {}  # the messages' constructors would run in the interpreter
    for (name, index), batch in batches.items():
        if name not in topics:
            topic = topics[name] = object.__new__(TopicProduceData)
            topic.name, topic.topic_id, topic.partition_data = name, topic_id(name), []
        data = object.__new__(PartitionProduceData)
        data.index, data.records, data.expected_offset = index, batch, expected_offset
        topics[name].partition_data.append(data)
    request = object.__new__(ProduceRequest)
    request.transactional_id, request.acks, request.timeout_ms = transactional_id, acks, timeout_ms
    request.topic_data = list(topics.values())
    return request


@hot
def results_of(
    response: ProduceResponse, topology: Topology
) -> dict[tuple[str, int], PartitionProduceResponse]:
    """Return a response's results by topic and partition."""
    results = {}
    for topic in response.responses:
        name = topology.name_of(topic.name, topic.topic_id)
        for result in topic.partition_responses:
            results[name, result.index] = result
    return results
