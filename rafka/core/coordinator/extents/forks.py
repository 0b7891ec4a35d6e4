"""Copies the extent list of a parent partition to its fork, one page with each commit.

A fork is a topic that starts with the records of another topic, its parent, by sharing the parent's objects in the
object store. The parent keeps changing during the copy. Each step therefore only brings the copy closer to the
parent's committed list, and the fork gets that list as of the last step. A step depends only on stored state, so a
new shard can continue the copy after a change of leader.
"""

from typing import NamedTuple

from rafka.core.coordinator.extents.records import ListHead
from rafka.core.store.extents import Extent, Extents


class CopyStep(NamedTuple):
    """One page of changes to a fork's extent list."""

    head: ListHead
    """The head of the fork's list after this step."""
    removed: list[Extent]
    added: list[Extent]
    is_last: bool


def next_step(head: ListHead, copied: Extents, source: ListHead, extents: Extents, rows_max: int) -> CopyStep:
    """Return the next step that brings a fork's list closer to its parent's.

    An extent is a range of offsets that is stored in one object, and a list's head has its start and end offsets.
    `head` and `copied` are the fork's list; `source` and `extents` are the parent's.

    If the parent has lost the last copied extents, as in an unclean election, the step removes them. Otherwise it
    adds up to `rows_max` of the parent's next extents. Extents below the parent's start offset are never added,
    because their removal may be decided already.
    """
    start = source.start_offset
    count = len(copied)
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
    """Whether the parent no longer has a copied extent, other than by expiry.

    An extent below the parent's start offset is expired in the copy too, and so are all extents before it.
    """
    return extent.end_offset > source.start_offset and not extents.has(extent.object_id)
