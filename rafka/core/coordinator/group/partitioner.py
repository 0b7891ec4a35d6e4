"""Maps a group id to its shard, in the same way on every node and client.

partition = (absolute value of the group id's hash) mod the partitions of __consumer_offsets, where the hash is Java's
String.hashCode: s[0]*31^(n-1) + … + s[n-1] over UTF-16 code units, wrapping at 32 bits. Of -2^31, which has no
absolute value in 32 bits, it is 0. This differs from clearing the sign bit, as producers do with record keys.
Source: Kafka's GroupCoordinatorService.partitionFor and Utils.abs.
"""

from typing import Final

OFFSETS_TOPIC: Final = "__consumer_offsets"


def java_hash(text: str) -> int:
    """Return Java's String.hashCode of `text`, in [-2^31, 2^31)."""
    total = 0
    for index in range(len(text)):
        unit = ord(text[index])
        if unit > 0xFFFF:  # a surrogate pair
            total, unit = 31 * total + 0xD7C0 + (unit >> 10), 0xDC00 + (unit & 0x3FF)
        total = ((total << 5) - total + unit) & 0xFFFFFFFF  # compiled code multiplies only 30 bits natively
    return total - (1 << 32) if total >> 31 else total


def partition_for(group_id: str, count: int) -> int:
    """Return the partition of __consumer_offsets that owns `group_id`; count: how many there are, > 0."""
    assert count > 0
    found = java_hash(group_id)
    return 0 if found == -(1 << 31) else abs(found) % count
