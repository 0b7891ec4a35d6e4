"""Finds the rows that stayed behind in their old partitions when a topic got more partitions."""

from collections import defaultdict
from contextlib import closing

from rafka.client.partitioner import partition_of
from rafka.operations.results.reading import committed_batches, stored_ranges
from rafka.operations.results.spill import KeyedSpill
from rafka.operations.session import ClusterSession


def moved_keys_text(topic: str) -> str:
    """Return why a rebuild cannot correct a table that is read from a topic with moved keys, and what does."""
    return (
        f"{topic} has outdated rows in the partitions that their keys have left, which a rebuild would count again:"
        " rebuild the topic's writer, or first write tombstones for those keys to their old partitions"
    )


def has_moved_keys(session: ClusterSession, topic: str, *, counts_tombstones: bool = False) -> bool:
    """Whether a key that occurs in several partitions has a row outside the partition that it now belongs to.

    With `counts_tombstones`, a tombstone there is enough if the key still has a row.
    """
    ranges = stored_ranges(session, [topic])
    if len(ranges) == 1:
        return False
    with closing(KeyedSpill()) as versions:
        for partition, offsets in ranges.items():
            for batch in committed_batches(session, partition, offsets):
                versions.add(
                    (key, None if value is None else b"", partition.partition)
                    for key, value, *_ in batch
                    if key is not None
                )
        for bucket in versions.buckets():
            has_row: dict[bytes, dict[int, bool]] = defaultdict(dict)
            for key, row, index in bucket:
                has_row[key][index] = row is not None
            for key, by_partition in has_row.items():
                if len(by_partition) > 1:
                    if not counts_tombstones:
                        by_partition.pop(partition_of(key, len(ranges)), None)
                    if any(by_partition.values()):
                        return True
    return False
