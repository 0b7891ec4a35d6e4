"""Copies a parent's list to a fork, a page with each commit.

The parent goes on meanwhile, so each step only makes the copy more like the parent's committed list, and the fork is
that list as of the last step. No step depends on memory, so any shard can take the next.
"""

from typing import NamedTuple

from rafka.core.coordinator.extents.records import ListHead
from rafka.core.store.extents import Extent, Extents


class CopyStep(NamedTuple):
    """head: the copy's next one."""

    head: ListHead
    removed: list[Extent]
    added: list[Extent]
    is_last: bool


def next_step(head: ListHead, copied: Extents, source: ListHead, extents: Extents, rows_max: int) -> CopyStep:
    """Remove the last rows if the parent has lost them, as in an unclean election. Otherwise add its next rows.

    Rows below the parent's start are never added: their removal may be decided already.
    """
    start, count = source.start_offset, len(copied)
    head = head._replace(start_offset=start, end_offset=max(start, source.end_offset))
    kept = count
    while kept > max(count - rows_max, 0) and _is_lost(copied.at(kept - 1), source, extents):
        kept -= 1
    if kept < count:
        return CopyStep(head, [copied.at(index) for index in range(kept, count)], [], is_last=False)
    first = extents.index_of(max(start, copied.at(count - 1).end_offset if count else 0))
    stop = min(first + rows_max, len(extents))
    return CopyStep(head, [], [extents.at(index) for index in range(first, stop)], stop == len(extents))


def _is_lost(extent: Extent, source: ListHead, extents: Extents) -> bool:
    """One below the parent's start is expired in the copy too, and so are all before it."""
    return extent.end_offset > source.start_offset and not extents.has(extent.object_id)
