"""Decodes the partitions of a topic in a Fetch request, in one pass.

`fetch.py` has the format, and handles what this module refuses.
"""

from struct import Struct

from rafka.core.api.fetch_request import FetchPartition
from rafka.core.fetch_parts import blank_fetch_partition
from rafka.net.kafka.fetch_layout import ID_PARTITION
from rafka.speedups import hot

FIXED_PARTITION = Struct(">iiqqi")
"""A partition of a request of versions 9 to 11."""


@hot
def decode_partitions(
    body: memoryview, at: int, count: int, is_flexible: bool
) -> list[FetchPartition] | None:
    """Return the `count` partitions that begin at `at`; None if the body ends too early, or one has tagged fields."""
    size = ID_PARTITION.size if is_flexible else FIXED_PARTITION.size
    end = at + count * size
    if not 0 <= at <= end <= len(body):
        return None
    partitions = []
    for index in range(count):
        position = at + index * size
        partition = blank_fetch_partition()
        if is_flexible:
            (
                partition.partition,
                partition.current_leader_epoch,
                partition.fetch_offset,
                partition.last_fetched_epoch,
                partition.log_start_offset,
                partition.partition_max_bytes,
                tag_count,
            ) = ID_PARTITION.unpack_from(body, position)
            if tag_count:
                return None
        else:
            (
                partition.partition,
                partition.current_leader_epoch,
                partition.fetch_offset,
                partition.log_start_offset,
                partition.partition_max_bytes,
            ) = FIXED_PARTITION.unpack_from(body, position)
            partition.last_fetched_epoch = -1
        partitions.append(partition)
    return partitions
