"""A hand-written codec for Produce (key 0), the most frequent request and response.

The generated codecs are interpreted in every build, and this one is compiled. It reads requests without tagged
fields, in which every tagged section is the byte 00:

    v9-13   transactional id | acks i16 | timeout i32 | topics | 00                  lengths are compact
            a topic: name, or id 16 bytes (v13) | partitions | 00
            a partition: index i32 | records | 00
    v3-8    the same without the 00; a string's length is an i16, any other an i32

It writes responses without error messages and leader hints. At anything else, and anything malformed, the helpers
raise an error, and the message is left to the generated codec, which gives the same results. Records are never
copied: they are views of the request.

Source: Kafka's ProduceRequest.json, ProduceResponse.json.
"""

from __future__ import annotations

from struct import Struct
from struct import error as StructError  # noqa: N812  # an exception by its usual spelling

from rafka.core.api.produce_request import ProduceRequest
from rafka.core.api.produce_response import PartitionProduceResponse, ProduceResponse, TopicProduceResponse
from rafka.core.errors import RemoteProtocolError
from rafka.core.message import decode_prefix, encode
from rafka.core.message.wire import ARRAY_LENGTH_MAX, STRING_LENGTH_MAX, put_uvarint, read_uvarint
from rafka.core.node.routing.produce_messages import partition_data, produce_request, topic_data
from rafka.core.types import ZERO_UUID, Piece
from rafka.speedups import hot

_LOG_START_FROM = 5
"""The first version with the log start offset."""
ERRORS_FROM = 8
"""The first version with errors by record."""
FLEXIBLE_FROM = 9
"""The first version with compact lengths and tagged fields."""
IDS_FROM = 13
"""The first version with topic ids."""
_VERSIONS = frozenset(ProduceRequest.VERSIONS)

_BYTE = Struct(">B")
_TWO_BYTES = Struct(">BB")
_INT16 = Struct(">h")
_INT32 = Struct(">i")
_UUID = Struct(">16s")
_FLEXIBLE_HEAD = Struct(">hi")
_FIXED_HEAD = Struct(">hii")
_FIXED_PARTITION = Struct(">ii")
_NUMBERS = Struct(">ihqqq")
_FIXED_RESULT = Struct(">ihqqqih")
_FLEXIBLE_RESULT = Struct(">ihqqqBBB")
"""A partition's numbers, its empty array of record errors, its null message and, if flexible, its empty tags."""
_FLEXIBLE_END = Struct(">iB")


def decode_request(version: int, body: memoryview) -> ProduceRequest:
    """Return the request that body begins with; its records are views of body.

    Raises: RemoteProtocolError if it is malformed or of an unknown version.
    """
    if version in _VERSIONS:
        try:
            return _read_flexible(version, body) if version >= FLEXIBLE_FROM else _read_fixed(body)
        except (StructError, IndexError, ValueError, RemoteProtocolError):
            pass
    return decode_prefix(ProduceRequest, version, body)


def _read_flexible(version: int, body: memoryview) -> ProduceRequest:
    length, position = _compact_length(body, 0)
    transactional_id = None if length < 0 else _text(body, position, length)
    position += max(length, 0)
    acks, timeout_ms = _FLEXIBLE_HEAD.unpack_from(body, position)
    topic_count, position = _compact_length(body, position + _FLEXIBLE_HEAD.size)
    topics = []
    for _ in range(_checked(topic_count)):
        if version >= IDS_FROM:
            name, topic_id, length = "", _UUID.unpack_from(body, position)[0], _UUID.size
        else:
            length, position = _compact_length(body, position)
            name, topic_id = _text(body, position, length), ZERO_UUID
        partition_count, position = _compact_length(body, position + length)
        partitions = []
        for _ in range(_checked(partition_count)):
            (index,) = _INT32.unpack_from(body, position)
            length, position = _compact_length(body, position + _INT32.size)
            partitions.append(partition_data(index, _part(body, position, length)))
            position = _after_no_tags(body, position + length)
        topics.append(topic_data(name, topic_id, partitions))
        position = _after_no_tags(body, position)
    _after_no_tags(body, position)
    return produce_request(transactional_id, acks, timeout_ms, topics)


def _read_fixed(body: memoryview) -> ProduceRequest:
    (length,) = _INT16.unpack_from(body, 0)
    transactional_id = None if length == -1 else _text(body, _INT16.size, length)
    position = _INT16.size + max(length, 0)
    acks, timeout_ms, topic_count = _FIXED_HEAD.unpack_from(body, position)
    position += _FIXED_HEAD.size
    topics = []
    for _ in range(_checked(topic_count)):
        (length,) = _INT16.unpack_from(body, position)
        name = _text(body, position + _INT16.size, length)
        position += _INT16.size + length
        (partition_count,) = _INT32.unpack_from(body, position)
        position += _INT32.size
        partitions = []
        for _ in range(_checked(partition_count)):
            index, length = _FIXED_PARTITION.unpack_from(body, position)
            position += _FIXED_PARTITION.size
            partitions.append(partition_data(index, _part(body, position, length)))
            position += length
        topics.append(topic_data(name, ZERO_UUID, partitions))
    return produce_request(transactional_id, acks, timeout_ms, topics)


def _compact_length(body: memoryview, position: int) -> tuple[int, int]:
    """Return a length, which is -1 for null, and the position after it. At least one more byte must follow."""
    low, high = _TWO_BYTES.unpack_from(body, position)
    if low < 0x80:
        return low - 1, position + 1
    if high < 0x80:
        return (low & 0x7F | high << 7) - 1, position + 2
    length, position = read_uvarint(body, position)
    return length - 1, position


def _checked(count: int) -> int:
    if not 0 <= count <= ARRAY_LENGTH_MAX:
        raise ValueError("a null, or an array that is too long")
    return count


def _part(body: memoryview, position: int, length: int) -> memoryview:
    if not 0 <= length <= len(body) - position:
        raise ValueError("a null, or a length past the end")
    return body[position : position + length]


def _text(body: memoryview, position: int, length: int) -> str:
    if length > STRING_LENGTH_MAX:
        raise ValueError("a string that is too long")
    return str(_part(body, position, length), "utf-8")


def _after_no_tags(body: memoryview, position: int) -> int:
    if _BYTE.unpack_from(body, position)[0]:
        raise ValueError("tagged fields")
    return position + 1


def encode_response(version: int, response: ProduceResponse) -> list[Piece]:
    """Encode a response as one piece.

    Raises: LocalProtocolError if the version cannot express the response.
    """
    if version in _VERSIONS and version >= _LOG_START_FROM and not response.node_endpoints:
        try:
            return [_written(version, response)]
        except (StructError, ValueError):
            pass
    return [encode(response, version)]


def _written(version: int, response: ProduceResponse) -> bytes:
    is_flexible = version >= FLEXIBLE_FROM
    parts = [array_length(version, len(response.responses))]
    for topic in response.responses:
        results = topic.partition_responses
        parts.append(name_or_id(version, topic))
        parts.append(array_length(version, len(results)))
        for result in results:
            parts.append(_result(version, result))  # noqa: PERF401  # compiled, this saves a list
        if is_flexible:
            parts.append(b"\0")
    throttle_ms = response.throttle_time_ms
    parts.append(_FLEXIBLE_END.pack(throttle_ms, 0) if is_flexible else _INT32.pack(throttle_ms))
    return b"".join(parts)


def name_or_id(version: int, topic: TopicProduceResponse) -> bytes:
    """Encode the name or the id of a topic, whichever the version has."""
    if version >= IDS_FROM:
        if len(topic.topic_id) != _UUID.size:
            raise ValueError("not a topic id")
        return topic.topic_id
    name = topic.name.encode()
    length = _INT16.pack(len(name))  # raises for a name that is too long, also for a compact string
    return (_compact(len(name)) if version >= FLEXIBLE_FROM else length) + name


def _result(version: int, result: PartitionProduceResponse) -> bytes:
    leader = result.current_leader
    if (
        result.record_errors
        or result.error_message is not None
        or leader.leader_id != -1
        or leader.leader_epoch != -1
    ):
        raise ValueError("more than numbers")
    index, code, offset = result.index, result.error_code, result.base_offset
    time_ms, log_start = result.log_append_time_ms, result.log_start_offset
    # The numbers after `log_start` encode no record errors, a null message and, if flexible, no tagged fields.
    if version >= FLEXIBLE_FROM:
        return _FLEXIBLE_RESULT.pack(index, code, offset, time_ms, log_start, 1, 0, 0)
    if version == ERRORS_FROM:
        return _FIXED_RESULT.pack(index, code, offset, time_ms, log_start, 0, -1)
    return _NUMBERS.pack(index, code, offset, time_ms, log_start)


@hot
def array_length(version: int, count: int) -> bytes:
    """Encode the length of an array."""
    return _compact(count) if version >= FLEXIBLE_FROM else _INT32.pack(count)


@hot
def _compact(length: int) -> bytes:
    if length < 0x7F:
        return _BYTE.pack(length + 1)
    out = bytearray()
    put_uvarint(out, length + 1)
    return bytes(out)
