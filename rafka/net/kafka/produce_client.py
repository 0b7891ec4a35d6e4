"""A producer's side of `produce.py`: it encodes the usual Produce request and decodes the usual response.

The usual messages are those of version 13 without tagged fields and error messages. Every other message, and
anything malformed, is left to the generated codec (`client_codec.py`). `produce.py` describes the request.
A response is

    topics | throttle time i32 | 00

    topic       id 16 bytes | partitions | 00
    partition   index i32 | error i16 | base offset i64 | append time i64 | log start i64
                | no record errors 01 | no message 00 | 00
"""

from struct import Struct
from typing import Final

from rafka.core.api.produce_request import ProduceRequest
from rafka.core.api.produce_response import (
    LeaderIdAndEpoch,
    PartitionProduceResponse,
    ProduceResponse,
    TopicProduceResponse,
)
from rafka.core.message.wire import ARRAY_LENGTH_MAX, STRING_LENGTH_MAX, read_uvarint
from rafka.core.types import Buffer, Uuid
from rafka.net.kafka.fetch_layout import INT32, NO_TAGS, TOPIC_ID, uvarint
from rafka.speedups import hot

USUAL_VERSION: Final = 13
_NULL: Final = b"\0"
_HEAD: Final = Struct(">hi")
_RESULT: Final = Struct(">ihqqqBH")
_END: Final = Struct(">iB")
_NO_LEADER: Final = LeaderIdAndEpoch()


@hot
def usual_request(request: ProduceRequest) -> bytes | None:
    """Encode a usual request; return None for any other."""
    out: list[Buffer] = [_NULL]
    if request.transactional_id is not None:
        name = request.transactional_id.encode()
        if len(name) > STRING_LENGTH_MAX:
            return None
        out = [uvarint(len(name) + 1), name]
    out.append(_HEAD.pack(request.acks, request.timeout_ms))
    out.append(uvarint(len(request.topic_data) + 1))
    for topic in request.topic_data:
        if len(topic.topic_id) != TOPIC_ID.size:
            return None
        out.append(topic.topic_id)
        out.append(uvarint(len(topic.partition_data) + 1))
        for partition in topic.partition_data:
            records = partition.records
            if records is None or partition.expected_offset != -1:
                return None
            out.append(INT32.pack(partition.index))
            out.append(uvarint(len(records) + 1))
            out.append(records)
            out.append(NO_TAGS)
        out.append(NO_TAGS)
    out.append(NO_TAGS)
    return b"".join(out)


@hot
def usual_response(body: memoryview) -> ProduceResponse | None:
    """Decode a usual response; return None for any other."""
    response = object.__new__(ProduceResponse)
    response.responses = []
    response.node_endpoints = []
    topics_plus_one, position = read_uvarint(body, 0)
    if not 0 < topics_plus_one <= ARRAY_LENGTH_MAX:
        return None
    for _ in range(topics_plus_one - 1):
        (topic_id,) = TOPIC_ID.unpack_from(body, position)
        topic = object.__new__(TopicProduceResponse)
        topic.name = ""
        topic.topic_id = Uuid(topic_id)
        topic.partition_responses = []
        response.responses.append(topic)
        partitions_plus_one, position = read_uvarint(body, position + TOPIC_ID.size)
        if not 0 < partitions_plus_one <= ARRAY_LENGTH_MAX:
            return None
        for _ in range(partitions_plus_one - 1):
            result = object.__new__(PartitionProduceResponse)
            (
                result.index,
                result.error_code,
                result.base_offset,
                result.log_append_time_ms,
                result.log_start_offset,
                record_errors_plus_one,
                message_and_tags,
            ) = _RESULT.unpack_from(body, position)
            if record_errors_plus_one != 1 or message_and_tags:
                return None
            result.record_errors = []
            result.error_message = None
            result.current_leader = _NO_LEADER
            topic.partition_responses.append(result)
            position += _RESULT.size
        if body[position]:
            return None
        position += 1
    response.throttle_time_ms, tags = _END.unpack_from(body, position)
    return None if tags or position + _END.size != len(body) else response
