"""Decodes the partitions of a topic in a Fetch request, and encodes those in the response, in one pass each.

`fetch.py` has the format, and handles what these functions refuse. Both functions get a *blank* partition, which has
the defaults of the tagged fields, so that their twins in C need no access to Python modules.
"""

from struct import Struct
from struct import error as StructError  # noqa: N812  # an exception by its usual spelling

from rafka.core.api.fetch_request import FetchPartition
from rafka.core.api.fetch_response import PartitionData
from rafka.core.message.wire import put_uvarint
from rafka.core.types import FileSlice, Piece
from rafka.speedups import hot

ID_PARTITION = Struct(">iiqiqiB")
"""A partition of a flexible request, with the size of its tagged section."""
FIXED_PARTITION = Struct(">iiqqi")
"""A partition of a request of versions 9 to 11."""
PLAIN_PARTITION = Struct(">ihqqqBi")
"""A partition of a flexible response without aborted transactions, up to its records."""
_FIXED_RESULT = Struct(">ihqqqiii")
"""The same in version 11, with the length of the records."""


@hot
def decode_partitions(
    body: memoryview, at: int, count: int, is_flexible: bool, blank: FetchPartition
) -> list[FetchPartition] | None:
    """Return the `count` partitions that begin at `at`; None if the body ends too early, or one has tagged fields."""
    layout = ID_PARTITION if is_flexible else FIXED_PARTITION
    end = at + count * layout.size
    if not 0 <= at <= end <= len(body):
        return None
    partitions = []
    for position in range(at, end, layout.size):
        # The constructor would take twice as long as these assignments.
        partition = object.__new__(FetchPartition)
        if is_flexible:
            (
                partition.partition,
                partition.current_leader_epoch,
                partition.fetch_offset,
                partition.last_fetched_epoch,
                partition.log_start_offset,
                partition.partition_max_bytes,
                tag_count,
            ) = layout.unpack_from(body, position)
            if tag_count:
                return None
        else:
            (
                partition.partition,
                partition.current_leader_epoch,
                partition.fetch_offset,
                partition.log_start_offset,
                partition.partition_max_bytes,
            ) = layout.unpack_from(body, position)
            partition.last_fetched_epoch = -1
        partition.replica_directory_id = blank.replica_directory_id
        partition.high_watermark = blank.high_watermark
        partition.verify = blank.verify
        partitions.append(partition)
    return partitions


@hot
def encode_partitions(
    partitions: list[PartitionData], is_flexible: bool, blank: PartitionData
) -> list[Piece] | None:
    """Encode partitions for version 11 or later, as a list of the form [bytes, slice, bytes, …, bytes].

    The result is None unless each partition has one slice or no records, no aborted transactions, default tagged
    fields (compared with those of `blank` by identity), and numbers that fit their fields.
    """
    pieces: list[Piece] = []
    out = bytearray()
    for partition in partitions:
        records, aborted = partition.records, partition.aborted_transactions
        if (
            aborted
            or partition.diverging_epoch is not blank.diverging_epoch
            or partition.current_leader is not blank.current_leader
            or partition.snapshot_id is not blank.snapshot_id
        ):
            return None
        if isinstance(records, list) and len(records) == 1 and isinstance(records[0], FileSlice):
            length = records[0].length
            if not 0 < length < 1 << 31:
                return None
        elif isinstance(records, bytes) and not records:
            length = 0
        else:
            return None
        numbers = (
            partition.partition_index,
            partition.error_code,
            partition.high_watermark,
            partition.last_stable_offset,
            partition.log_start_offset,
        )
        try:
            if is_flexible:
                out += PLAIN_PARTITION.pack(*numbers, aborted is not None, partition.preferred_read_replica)
                put_uvarint(out, length + 1)
            else:
                aborted_count = -1 if aborted is None else 0
                out += _FIXED_RESULT.pack(*numbers, aborted_count, partition.preferred_read_replica, length)
        except StructError:
            return None
        if isinstance(records, list):
            pieces += bytes(out), records[0]
            out.clear()
        if is_flexible:
            out.append(0)  # no tagged fields
    pieces.append(bytes(out))
    return pieces
