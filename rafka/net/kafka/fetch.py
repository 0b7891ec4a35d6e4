"""A hand-written codec for Fetch (key 1) that sends records without copying them.

The usual request of versions 9 to 11 and 15 to 18 is read here, and its partitions by `fetch_partitions.py`. Other
versions, a request with forgotten topics or unusual tagged fields, and anything malformed are left to the generated
codec, which gives the same result. Versions 15 to 18 are

    max wait i32 | min bytes i32 | max bytes i32 | isolation i8 | session id i32 | session epoch i32 | topics
    | forgotten 01 | rack (compact) | tagged section: 00, or a follower's state

    topic       id 16 bytes | partitions | 00
    partition   index i32 | leader epoch i32 | offset i64 | last fetched epoch i32 | log start i64 | max bytes i32 | 00

and versions 9 to 11 start with the replica id, name the topic, and have fixed-width lengths. 00 is an empty tagged
section. A compact length is the length plus 1, so 01 is an empty array or string, and 00 in its place is null.

Every response is encoded here, as a list of *pieces* to send. A partition's `records` may be one buffer or a
sequence of buffers and FileSlices; they appear unchanged in that list, unless they are a few bytes.
`fetch_client.py` is the side of followers and consumers.

Sources: Kafka's FetchRequest.json, FetchResponse.json; KIP-74, KIP-227, KIP-516, KIP-903.
"""

from __future__ import annotations

from struct import Struct
from struct import error as StructError  # noqa: N812  # an exception by its usual spelling

from rafka.core.api.fetch_request import FetchPartition, FetchRequest, FetchTopic, ReplicaState
from rafka.core.api.fetch_response import FetchableTopicResponse, FetchResponse, NodeEndpoint, PartitionData
from rafka.core.errors import LocalProtocolError
from rafka.core.fetch_parts import (
    NO_CURRENT_LEADER,
    NO_DIVERGING_EPOCH,
    NO_SNAPSHOT_ID,
)
from rafka.core.message import codec, decode_prefix
from rafka.core.message.wire import ARRAY_LENGTH_MAX, read_uvarint
from rafka.core.pieces import total_size
from rafka.core.types import ZERO_UUID, Piece, Uuid
from rafka.net.kafka.fetch_layout import (
    ID_HEAD,
    ID_PARTITION,
    INT32,
    NO_TAGS,
    PLAIN_PARTITION,
    REPLICA_STATE,
    RESPONSE_HEAD,
    TOPIC_ID,
    length_bytes,
    uvarint,
)
from rafka.net.kafka.fetch_partitions import FIXED_PARTITION, decode_partitions
from rafka.speedups import hot

_VERSIONS = frozenset(FetchRequest.VERSIONS)
_SESSIONS_FROM = 7
_READ_REPLICA_FROM = 11
_FLEXIBLE_FROM = 12
_IDS_FROM = 13
_REPLICA_STATE_FROM = 15
_ENDPOINTS_FROM = 16
COPIED_BYTES_MAX = 4 << 10
"""Copying this many bytes of records costs less than sending two more pieces."""

_FIXED_HEAD = Struct(">iiiibiii")
_INT16 = Struct(">h")
_PARTITION = Struct(">ihqqq")
_FIXED_RESULT = Struct(">ihqqqii")
"""Like PLAIN_PARTITION, in version 11."""
_PARTITION_V4 = Struct(">ihqq")
_ABORTED = Struct(">qq")
_DIVERGING = Struct(">BBiqB")
_LEADER = Struct(">BBiiB")
_SNAPSHOT = Struct(">BBqiB")


@hot
def decode_request(version: int, body: memoryview) -> FetchRequest:
    """Return the request that body begins with.

    Raises: RemoteProtocolError if it is malformed or of an unknown version.
    """
    request = None
    try:
        if version >= _REPLICA_STATE_FROM:
            request = _by_id(body)
        elif 9 <= version < _FLEXIBLE_FROM:
            request = _by_name(version, body)
    except (StructError, IndexError, UnicodeDecodeError):
        request = None
    if request is None or version not in _VERSIONS:
        return decode_prefix(FetchRequest, version, body)
    return request


@hot
def _by_id(body: memoryview) -> FetchRequest | None:
    """Read a usual request of versions 15 to 18; None if it is any other."""
    request = _blank_request()
    (
        request.max_wait_ms,
        request.min_bytes,
        request.max_bytes,
        request.isolation_level,
        request.session_id,
        request.session_epoch,
    ) = ID_HEAD.unpack_from(body)
    request.replica_id = -1
    topics_plus_one, position = read_uvarint(body, ID_HEAD.size)
    if not 0 < topics_plus_one <= ARRAY_LENGTH_MAX:
        return None
    for _ in range(topics_plus_one - 1):
        (topic_id,) = TOPIC_ID.unpack_from(body, position)
        partitions_plus_one, position = read_uvarint(body, position + TOPIC_ID.size)
        if not 0 < partitions_plus_one <= ARRAY_LENGTH_MAX:
            return None
        partitions = decode_partitions(body, position, partitions_plus_one - 1, True)
        if partitions is None:
            return None
        _add_topic(request, "", Uuid(topic_id), partitions)
        position += len(partitions) * ID_PARTITION.size
        if body[position]:
            return None
        position += 1
    return request if _read_ending(request, body, position) else None


@hot
def _read_ending(request: FetchRequest, body: memoryview, position: int) -> bool:
    """Read the flexible fields after the topics; return whether they are the usual ones."""
    rack_length = body[position + 1]
    # No forgotten topics, and a rack that is not null and has a length of one byte.
    if body[position] != 1 or not 0 < rack_length < 0x80:
        return False
    end = position + 1 + rack_length
    request.rack_id = "" if rack_length == 1 else str(body[position + 2 : end], "utf-8")
    if end + REPLICA_STATE.size != len(body):
        return end + 1 == len(body) and not body[end]
    state = request.replica_state
    field_count, tag, size, state.replica_id, state.replica_epoch, tags = REPLICA_STATE.unpack_from(body, end)
    # One tagged field: ReplicaState has tag 1 and 13 bytes (id 4, epoch 8, its own empty tagged section 1).
    return field_count == 1 and tag == 1 and size == 13 and not tags


@hot
def _by_name(version: int, body: memoryview) -> FetchRequest | None:
    """Read a usual request of versions 9 to 11; None if it is any other."""
    request = _blank_request()
    (
        request.replica_id,
        request.max_wait_ms,
        request.min_bytes,
        request.max_bytes,
        request.isolation_level,
        request.session_id,
        request.session_epoch,
        topic_count,
    ) = _FIXED_HEAD.unpack_from(body)
    position = _FIXED_HEAD.size
    if not 0 <= topic_count <= ARRAY_LENGTH_MAX:
        return None
    for _ in range(topic_count):
        (name_length,) = _INT16.unpack_from(body, position)
        if name_length < 0:
            return None
        end = position + _INT16.size + name_length
        (partition_count,) = INT32.unpack_from(body, end)
        if not 0 <= partition_count <= ARRAY_LENGTH_MAX:
            return None
        partitions = decode_partitions(body, end + INT32.size, partition_count, False)
        if partitions is None:
            return None
        _add_topic(request, str(body[position + _INT16.size : end], "utf-8"), ZERO_UUID, partitions)
        position = end + INT32.size + partition_count * FIXED_PARTITION.size
    (forgotten_count,) = INT32.unpack_from(body, position)
    position += INT32.size
    if version < _READ_REPLICA_FROM:
        rack_length = 0
    else:
        (rack_length,) = _INT16.unpack_from(body, position)
        position += _INT16.size
    if forgotten_count or rack_length != len(body) - position:
        return None
    request.rack_id = str(body[position:], "utf-8") if rack_length else ""
    return request


@hot
def _blank_request() -> FetchRequest:
    """Return a request in which only the defaults are set; the caller sets the fields that it reads.

    Here and below, `object.__new__` and assignments cost half as much as a call of the constructor.
    """
    state = object.__new__(ReplicaState)
    state.replica_id = -1
    state.replica_epoch = -1
    request = object.__new__(FetchRequest)
    request.cluster_id = None
    request.replica_state = state
    request.topics = []
    request.forgotten_topics_data = []
    request.idle_wait_ms = 0
    return request


@hot
def _add_topic(request: FetchRequest, name: str, topic_id: Uuid, partitions: list[FetchPartition]) -> None:
    topic = object.__new__(FetchTopic)
    topic.topic = name
    topic.topic_id = topic_id
    topic.partitions = partitions
    request.topics.append(topic)


@hot
def encode_response(version: int, response: FetchResponse) -> list[Piece]:
    """Encode a response as pieces, with the partitions' records uncopied among them.

    Raises: LocalProtocolError if the version cannot express the response.
    """
    if version not in _VERSIONS:
        raise LocalProtocolError(f"FetchResponse has no version {version}")
    try:
        return _pieces(version, response)
    except (StructError, UnicodeEncodeError) as error:
        raise LocalProtocolError(f"FetchResponse v{version}: {error}") from error


@hot
def _pieces(version: int, response: FetchResponse) -> list[Piece]:
    """Collect the fields between two partitions' records in `out`, and join them to one piece."""
    flexible = version >= _FLEXIBLE_FROM
    pieces: list[Piece] = []
    out = [_head(version, response), length_bytes(len(response.responses), flexible=flexible)]
    for topic in response.responses:
        _put_topic(out, version, topic)
        for partition in topic.partitions:
            _put_partition(pieces, out, version, partition)
        if flexible:
            out.append(NO_TAGS)
    if response.node_endpoints:
        out.append(_endpoint_tags(version, response.node_endpoints))
    elif flexible:
        out.append(NO_TAGS)
    pieces.append(b"".join(out))
    return pieces


@hot
def _put_partition(pieces: list[Piece], out: list[bytes], version: int, partition: PartitionData) -> None:
    """Write a partition. If it has records, `out` is moved to `pieces` before them."""
    flexible = version >= _FLEXIBLE_FROM
    aborted, records = partition.aborted_transactions, partition.records
    if aborted or version < _READ_REPLICA_FROM:
        _put_numbers(out, version, partition)
    else:
        index, error_code, replica = (
            partition.partition_index,
            partition.error_code,
            partition.preferred_read_replica,
        )
        end, stable_end, start = (
            partition.high_watermark,
            partition.last_stable_offset,
            partition.log_start_offset,
        )
        aborted_count = -1 if aborted is None else 0
        if flexible:
            out.append(
                PLAIN_PARTITION.pack(index, error_code, end, stable_end, start, aborted_count + 1, replica)
            )
        else:
            out.append(_FIXED_RESULT.pack(index, error_code, end, stable_end, start, aborted_count, replica))
    if not records:
        out.append(length_bytes(-1 if records is None else 0, flexible=flexible))
    elif isinstance(records, bytes) and len(records) <= COPIED_BYTES_MAX:
        out.append(length_bytes(len(records), flexible=flexible))
        out.append(records)
    else:
        record_pieces = [records] if isinstance(records, (bytes, bytearray, memoryview)) else records
        out.append(length_bytes(total_size(record_pieces), flexible=flexible))
        pieces.append(b"".join(out))
        pieces.extend(record_pieces)
        out.clear()
    if _has_extras(partition):
        if not flexible:
            raise LocalProtocolError(f"a partition's tagged fields do not exist in version {version}")
        out.append(_partition_tags(partition))
    elif flexible:
        out.append(NO_TAGS)


@hot
def _head(version: int, response: FetchResponse) -> bytes:
    if version >= _SESSIONS_FROM:
        return RESPONSE_HEAD.pack(response.throttle_time_ms, response.error_code, response.session_id)
    if response.session_id:
        raise LocalProtocolError(f"session_id does not exist in version {version}")
    return INT32.pack(response.throttle_time_ms)


@hot
def _put_topic(out: list[bytes], version: int, topic: FetchableTopicResponse) -> None:
    """Write a topic up to its first partition."""
    flexible = version >= _FLEXIBLE_FROM
    if version >= _IDS_FROM:
        if len(topic.topic_id) != 16:
            raise LocalProtocolError("topic_id is not 16 bytes")
        out.append(topic.topic_id)
    else:
        name = topic.topic.encode()
        out.append(length_bytes(len(name), flexible=True) if flexible else _INT16.pack(len(name)))
        out.append(name)
    out.append(length_bytes(len(topic.partitions), flexible=flexible))


def _put_numbers(out: list[bytes], version: int, partition: PartitionData) -> None:
    """Write a partition up to its records."""
    flexible = version >= _FLEXIBLE_FROM
    aborted, read_replica = partition.aborted_transactions, partition.preferred_read_replica
    aborted_count = -1 if aborted is None else len(aborted)
    index, error_code = partition.partition_index, partition.error_code
    high_watermark, last_stable, log_start = (
        partition.high_watermark,
        partition.last_stable_offset,
        partition.log_start_offset,
    )
    if version > 4:
        out.append(_PARTITION.pack(index, error_code, high_watermark, last_stable, log_start))
    else:
        out.append(_PARTITION_V4.pack(index, error_code, high_watermark, last_stable))
    out.append(length_bytes(aborted_count, flexible=flexible))
    for transaction in aborted or ():
        out.append(_ABORTED.pack(transaction.producer_id, transaction.first_offset))
        if flexible:
            out.append(NO_TAGS)
    if version >= _READ_REPLICA_FROM:
        out.append(INT32.pack(read_replica))
    elif read_replica != -1:
        raise LocalProtocolError(f"preferred_read_replica does not exist in version {version}")


@hot
def _has_extras(partition: PartitionData) -> bool:
    """Whether the partition needs tagged fields: a diverging epoch, a current leader or a snapshot id."""
    diverging, leader, snapshot = partition.diverging_epoch, partition.current_leader, partition.snapshot_id
    if diverging is NO_DIVERGING_EPOCH and leader is NO_CURRENT_LEADER and snapshot is NO_SNAPSHOT_ID:
        return False
    return not (
        diverging.epoch == -1
        and diverging.end_offset == -1
        and leader.leader_id == -1
        and leader.leader_epoch == -1
        and snapshot.end_offset == -1
        and snapshot.epoch == -1
    )


def _partition_tags(partition: PartitionData) -> bytes:
    """Return the tagged section. A field is its tag, its size, the struct, and the struct's own empty section."""
    diverging, leader, snapshot = partition.diverging_epoch, partition.current_leader, partition.snapshot_id
    fields = []
    if diverging.epoch != -1 or diverging.end_offset != -1:
        # The first two numbers are the tag and the size in bytes.
        fields.append(_DIVERGING.pack(0, 13, diverging.epoch, diverging.end_offset, 0))
    if leader.leader_id != -1 or leader.leader_epoch != -1:
        fields.append(_LEADER.pack(1, 9, leader.leader_id, leader.leader_epoch, 0))
    if snapshot.end_offset != -1 or snapshot.epoch != -1:
        fields.append(_SNAPSHOT.pack(2, 13, snapshot.end_offset, snapshot.epoch, 0))
    return uvarint(len(fields)) + b"".join(fields)


def _endpoint_tags(version: int, endpoints: list[NodeEndpoint]) -> bytes:
    """Return the response's tagged section."""
    if version < _ENDPOINTS_FROM:
        raise LocalProtocolError(f"node_endpoints do not exist in version {version}")
    body = bytearray(length_bytes(len(endpoints), flexible=True))
    write = codec(NodeEndpoint, version).encode
    for endpoint in endpoints:
        write(endpoint, body)
    # One tagged field, with tag 0.
    return b"\x01\x00" + uvarint(len(body)) + bytes(body)
