"""Encodes a ShareFetch response as a list of pieces, so that its records stay slices of files and are not copied.

The layout is the same in all versions. They are flexible versions: a length is written as an unsigned varint of the
length plus one, with 0 for null, and each struct ends with a zero byte for its empty tagged fields.
"""

from collections.abc import Sequence
from struct import pack
from typing import TYPE_CHECKING

from rafka.core.message import Message, codec
from rafka.core.message.wire import put_uvarint
from rafka.core.pieces import total_size
from rafka.core.types import Buffer, Piece

if TYPE_CHECKING:
    from rafka.core.api.share_fetch_response import ShareFetchResponse

_KEPT_FROM_DELIVERY_TAG, _TAKES_RETURNS_TAG = 10_000, 10_001
_DELETED_START_TAG, _DELETED_END_TAG = 10_000, 10_001


def encode_response(version: int, response: "ShareFetchResponse") -> list[Piece]:
    """Encode a response, with the partitions' records uncopied among the pieces."""
    pieces: list[Piece] = []
    out = bytearray(pack(">i", response.throttle_time_ms))
    _put_error(out, response.error_code, response.error_message)
    out += pack(">i", response.acquisition_lock_timeout_ms)
    put_uvarint(out, len(response.responses) + 1)
    for topic in response.responses:
        out += topic.topic_id
        put_uvarint(out, len(topic.partitions) + 1)
        for partition in topic.partitions:
            out += pack(">i", partition.partition_index)
            _put_error(out, partition.error_code, partition.error_message)
            _put_error(out, partition.acknowledge_error_code, partition.acknowledge_error_message)
            out += pack(">iix", partition.current_leader.leader_id, partition.current_leader.leader_epoch)
            records = (
                [partition.records] if isinstance(partition.records, Buffer) else partition.records or ()
            )
            size = total_size(records)
            put_uvarint(out, size + 1)
            if size:
                pieces += [out, *records]
                out = bytearray()
            _put_last_array(out, version, partition.acquired_records)
            if partition.deleted_end:
                _put_deleted(out, partition.deleted_start, partition.deleted_end)
        out.append(0)
    _put_last_array(out, version, response.node_endpoints)
    out[-1] = bool(response.kept_from_delivery) + response.takes_returns  # the number of tagged fields
    if response.kept_from_delivery:
        put_uvarint(out, _KEPT_FROM_DELIVERY_TAG)
        out += pack(">Bi", 4, response.kept_from_delivery)
    if response.takes_returns:
        put_uvarint(out, _TAKES_RETURNS_TAG)
        out += pack(">B?", 1, response.takes_returns)
    return [*pieces, out]


def _put_error(out: bytearray, code: int, message: str | None) -> None:
    text = (message or "").encode()
    out += pack(">h", code)
    put_uvarint(out, 0 if message is None else len(text) + 1)
    out += text


def _put_deleted(out: bytearray, start: int, end: int) -> None:
    """Replace the empty tagged fields at the end of `out` by these offsets. The default, 0, is left out."""
    out[-1] = 2 if start else 1
    for tag, offset in ((_DELETED_START_TAG, start), (_DELETED_END_TAG, end)):
        if offset:
            put_uvarint(out, tag)
            out += pack(">Bq", 8, offset)


def _put_last_array(out: bytearray, version: int, items: Sequence[Message]) -> None:
    """Write an array of structs, and the empty tagged fields that end its parent."""
    put_uvarint(out, len(items) + 1)
    for item in items:
        codec(type(item), version).encode(item, out)
    out.append(0)
