"""A follower's or consumer's side of `fetch.py`: it encodes the usual Fetch request and decodes the usual response.

The usual messages are those of versions 15 to 18 with no tagged field other than a follower's state. Every other
message, and anything malformed, is left to the generated codec (`client_codec.py`). A response is

    throttle time i32 | error i16 | session id i32 | topics | 00

    topic       id 16 bytes | partitions | 00
    partition   index i32 | error i16 | high watermark i64 | last stable offset i64 | log start i64
                | aborted 00 or 01 | read replica i32 | records (compact) | 00

A compact length is the length plus 1, and 0 for null. The 00 that ends a struct is its empty tagged section.
"""

from rafka.core.api.fetch_request import FetchRequest
from rafka.core.api.fetch_response import FetchableTopicResponse, FetchResponse, PartitionData
from rafka.core.fetch_parts import (
    HIGH_WATERMARK_UNSUPPORTED,
    NO_CURRENT_LEADER,
    NO_DIVERGING_EPOCH,
    NO_SNAPSHOT_ID,
)
from rafka.core.message.wire import ARRAY_LENGTH_MAX, read_uvarint
from rafka.core.types import ZERO_UUID, Uuid
from rafka.net.kafka.fetch_layout import (
    ID_HEAD,
    ID_PARTITION,
    NO_TAGS,
    PLAIN_PARTITION,
    REPLICA_STATE,
    RESPONSE_HEAD,
    TOPIC_ID,
    length_bytes,
)
from rafka.speedups import hot

USUAL_VERSIONS = frozenset(range(15, 19))


@hot
def usual_request(request: FetchRequest) -> bytes | None:
    """Encode a usual request; return None for any other."""
    state = request.replica_state
    is_consumer = state.replica_id == state.replica_epoch == -1
    if request.replica_id != -1 or request.cluster_id is not None:
        return None
    if request.forgotten_topics_data or request.rack_id or request.idle_wait_ms:
        return None
    head = ID_HEAD.pack(
        request.max_wait_ms,
        request.min_bytes,
        request.max_bytes,
        request.isolation_level,
        request.session_id,
        request.session_epoch,
    )
    out = [head, length_bytes(len(request.topics), flexible=True)]
    for topic in request.topics:
        if len(topic.topic_id) != TOPIC_ID.size:
            return None
        out.append(topic.topic_id)
        out.append(length_bytes(len(topic.partitions), flexible=True))
        for partition in topic.partitions:
            is_raft = (
                partition.replica_directory_id != ZERO_UUID
                or partition.high_watermark != HIGH_WATERMARK_UNSUPPORTED
            )
            if is_raft or partition.verify:
                return None
            out.append(
                ID_PARTITION.pack(
                    partition.partition,
                    partition.current_leader_epoch,
                    partition.fetch_offset,
                    partition.last_fetched_epoch,
                    partition.log_start_offset,
                    partition.partition_max_bytes,
                    0,
                )
            )
        out.append(NO_TAGS)
    out.append(b"\x01\x01")  # no forgotten topics, and an empty rack
    # A follower has one tagged field: tag 1, of 13 bytes.
    out.append(
        NO_TAGS if is_consumer else REPLICA_STATE.pack(1, 1, 13, state.replica_id, state.replica_epoch, 0)
    )
    return b"".join(out)


@hot
def usual_response(body: memoryview) -> FetchResponse | None:
    """Decode a usual response; return None for any other."""
    response = object.__new__(FetchResponse)
    response.throttle_time_ms, response.error_code, response.session_id = RESPONSE_HEAD.unpack_from(body)
    response.responses = []
    response.node_endpoints = []
    topics_plus_one, position = read_uvarint(body, RESPONSE_HEAD.size)
    if not 0 < topics_plus_one <= ARRAY_LENGTH_MAX:
        return None
    for _ in range(topics_plus_one - 1):
        (topic_id,) = TOPIC_ID.unpack_from(body, position)
        topic = object.__new__(FetchableTopicResponse)
        topic.topic = ""
        topic.topic_id = Uuid(topic_id)
        topic.partitions = []
        response.responses.append(topic)
        partitions_plus_one, position = read_uvarint(body, position + TOPIC_ID.size)
        if not 0 < partitions_plus_one <= ARRAY_LENGTH_MAX:
            return None
        for _ in range(partitions_plus_one - 1):
            position = _read_partition(topic.partitions, body, position)
            if position < 0:
                return None
        if body[position]:
            return None
        position += 1
    return response if position + 1 == len(body) and not body[position] else None


@hot
def _read_partition(partitions: list[PartitionData], body: memoryview, position: int) -> int:
    """Add the partition at a position, and return its end; -1 if it is unusual."""
    data = PartitionData.__new__(PartitionData)
    (
        data.partition_index,
        data.error_code,
        data.high_watermark,
        data.last_stable_offset,
        data.log_start_offset,
        aborted_plus_one,
        data.preferred_read_replica,
    ) = PLAIN_PARTITION.unpack_from(body, position)
    if aborted_plus_one > 1:
        return -1
    length_plus_one, start = read_uvarint(body, position + PLAIN_PARTITION.size)
    end = start + length_plus_one - 1
    if not length_plus_one or body[end]:
        return -1
    data.aborted_transactions = [] if aborted_plus_one else None
    data.records = body[start:end]
    data.diverging_epoch = NO_DIVERGING_EPOCH
    data.current_leader = NO_CURRENT_LEADER
    data.snapshot_id = NO_SNAPSHOT_ID
    partitions.append(data)
    return end + 1
