"""Finds where a tiered partition's list of extents can be cut when a mirror rewinds the partition.

An extent is a range of offsets in one object, and cannot be divided. The rewind therefore goes back to where an extent
begins, and the mirror copies the records from there again.

The local log forgets the transactions that are open at that boundary. A failover with --allow-loss would not abort
them, so the boundary must not lie inside an aborted transaction that an object has.
"""

from rafka.core.errors import ErrorCode
from rafka.core.node.tiering.reader import RemoteReader
from rafka.core.script import Script
from rafka.core.store.extents import Extents


def rewind_boundary(reader: RemoteReader, list_start: int, offset: int) -> Script[int | None]:
    """Return the highest offset, up to this one, at which the list can be cut; None if the store cannot be read."""
    while True:
        extents = reader.extents
        offset = extent_boundary(extents, list_start, offset)
        if not len(extents) or offset <= list_start:
            return offset
        kept = extents.after(offset - 1) or extents.at(len(extents) - 1)
        loaded = yield from reader.cache.load_index(reader.partition.log, kept, lambda: True)
        if loaded == ErrorCode.KAFKA_STORAGE_ERROR:
            return None
        aborted = [] if isinstance(loaded, ErrorCode) else loaded.aborted.overlapping(offset, offset + 1)
        first_offset = min((first for _, first, _ in aborted), default=offset)
        if first_offset >= offset:
            return offset
        offset = first_offset


def extent_boundary(extents: Extents, list_start: int, offset: int) -> int:
    """Return the highest offset, up to this one, at which a cut leaves all earlier records in the list."""
    extent = extents.after(offset)
    if extent is None or offset <= max(extent.start_offset, list_start):
        return offset
    # The first extent may start inside a batch, where no log can end.
    return extent.start_offset if extents.index_of(offset) else 0
