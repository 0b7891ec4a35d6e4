"""The records of `__remote_extents`, a compacted topic. A key begins with its kind, an int8.

kind  key                              value
0     topic id, partition              the list's head
1     topic id, partition, end offset  an extent's row (`store/extents.py`)
2     nothing                          the highest version of any list, which outlasts deleted heads
3     generation, nonce                the accepted pieces of a bundle (`store/bundles.py`)
4     nothing                          the generation of bundles
5     topic id, partition              a snapshot of a diskless partition's producers at the list's end
"""

from struct import Struct
from typing import Final, NamedTuple

from rafka.core.coordinator.shard import ShardRecord
from rafka.core.store.extents import Extent

HEAD: Final = 0
EXTENT: Final = 1
HIGHEST_VERSION: Final = 2
BUNDLE: Final = 3
GENERATION: Final = 4
PRODUCERS: Final = 5

HEAD_KEY: Final = Struct(">b16si")
EXTENT_KEY: Final = Struct(">b16siq")
BUNDLE_KEY: Final = Struct(">bIQ")
HEAD_VALUE: Final = Struct(">qiqqiq?")

ListKey = tuple[bytes, int]
"""A topic id and a partition."""


class ListHead(NamedTuple):
    """The state of a partition's list, besides its extents.

    version: rises with each open, append and cut, and is never given twice, not even to two lists.
    leader_epoch: that of the last open; -1: the list is a fork's, and is still being copied.
    start_offset: records below it are deleted. end_offset: those below it are in the store or deleted.
    last_epoch: the leader epoch of the record before the end; -1: unknown.
    metadata_offset: an image that has reached it knows the topic as tiered, unless that has ended since.
    is_closed: the topic is deleted or no longer tiered, so all extents go.
    """

    version: int = 0
    leader_epoch: int = -1
    start_offset: int = 0
    end_offset: int = 0
    last_epoch: int = -1
    metadata_offset: int = -1
    is_closed: bool = False


def head_record(key: ListKey, head: ListHead | None) -> ShardRecord:
    """Return the record of a head, or its tombstone."""
    return HEAD_KEY.pack(HEAD, *key), None if head is None else HEAD_VALUE.pack(*head)


def extent_record(key: ListKey, extent: Extent) -> ShardRecord:
    """Return the record that adds an extent to a list."""
    return EXTENT_KEY.pack(EXTENT, *key, extent.end_offset), extent.row


def extent_tombstone(key: ListKey, extent: Extent) -> ShardRecord:
    """Return the record that takes an extent from a list."""
    return EXTENT_KEY.pack(EXTENT, *key, extent.end_offset), None


def version_record(version: int) -> ShardRecord:
    """Return the record of the highest version."""
    return bytes([HIGHEST_VERSION]), version.to_bytes(8)


def bundle_record(bundle: tuple[int, int], rows: bytes | None) -> ShardRecord:
    """Return the record of a bundle, or its tombstone."""
    return BUNDLE_KEY.pack(BUNDLE, *bundle), rows


def generation_record(generation: int) -> ShardRecord:
    """Return the record of the generation."""
    return bytes([GENERATION]), generation.to_bytes(8)


def producers_record(key: ListKey, snapshot: bytes | None) -> ShardRecord:
    """Return the record of a partition's producers, or its tombstone."""
    return HEAD_KEY.pack(PRODUCERS, *key), snapshot
