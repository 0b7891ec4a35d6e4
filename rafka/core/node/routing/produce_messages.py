"""Fast constructors for the messages of a Produce.

The generated classes are not compiled, so setting their slots from here costs half as much as their own
constructors.
"""

from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest, TopicProduceData
from rafka.core.api.produce_response import (
    LeaderIdAndEpoch,
    PartitionProduceResponse,
    ProduceResponse,
    TopicProduceResponse,
)
from rafka.core.events import Requested
from rafka.core.plain_produce import PLAIN_FROM, PRODUCE, PlainProduce
from rafka.core.types import Buffer, Uuid
from rafka.speedups import hot

_NO_LEADER = LeaderIdAndEpoch()


@hot
def partition_data(index: int, records: Buffer) -> PartitionProduceData:
    """Return one partition of a request."""
    data = object.__new__(PartitionProduceData)
    data.index = index
    data.records = records
    data.expected_offset = -1
    return data


def topic_data(name: str, topic_id: Uuid, partitions: list[PartitionProduceData]) -> TopicProduceData:
    """Return one topic of a request."""
    topic = object.__new__(TopicProduceData)
    topic.name = name
    topic.topic_id = topic_id
    topic.partition_data = partitions
    return topic


def produce_request(
    transactional_id: str | None, acks: int, timeout_ms: int, topics: list[TopicProduceData]
) -> ProduceRequest:
    """Return a request."""
    request = object.__new__(ProduceRequest)
    request.transactional_id = transactional_id
    request.acks = acks
    request.timeout_ms = timeout_ms
    request.topic_data = topics
    return request


@hot
def accepted(index: int) -> PartitionProduceResponse:
    """Return a partition's result without an error."""
    result = object.__new__(PartitionProduceResponse)
    result.index = index
    result.error_code = result.base_offset = 0
    result.log_append_time_ms = result.log_start_offset = -1
    result.record_errors = []
    result.error_message = None
    result.current_leader = _NO_LEADER
    return result


def topic_results(name: str, topic_id: Uuid, results: list[PartitionProduceResponse]) -> TopicProduceResponse:
    """Return one topic of a response."""
    topic = object.__new__(TopicProduceResponse)
    topic.name = name
    topic.topic_id = topic_id
    topic.partition_responses = results
    return topic


def produce_response(topics: list[TopicProduceResponse]) -> ProduceResponse:
    """Return a response."""
    response = object.__new__(ProduceResponse)
    response.responses = topics
    response.throttle_time_ms = 0
    response.node_endpoints = []
    return response


def requested(produce: PlainProduce) -> Requested:
    """Convert a plain produce into a fully decoded request."""
    head = produce.head
    assert head.api_version >= PLAIN_FROM
    make_data = partition_data if head.options is None else head.options.append_of
    topic = topic_data(
        head.topic, head.topic_id, [make_data(index, records) for index, records in produce.batches]
    )
    body = produce_request(head.transactional_id, head.acks, head.timeout_ms, [topic])
    return Requested(produce.conn, produce.correlation, PRODUCE, head.api_version, head.client_id, body)
