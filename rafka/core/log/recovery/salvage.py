"""Finds the sound batches that follow damage in a segment, for a recovery's copy of them and for `rafka log repair`."""

import re
from collections.abc import Iterator
from typing import Final

from rafka.core.errors import CorruptRecord
from rafka.core.record.batch import HEADER_BYTES, MAGIC, Header, check, size_at

_HEADER_START: Final = re.compile(rb"\0(?=.{15}%c)" % MAGIC, re.DOTALL)
"""A header begins with the highest byte of its offset, and has the magic byte at position 16."""


def sound_batches(data: memoryview, start_offset: int, end_offset: int) -> Iterator[tuple[int, Header]]:
    """Yield the position and the header of each batch in `data` that has a valid CRC and is in order.

    The batches' offsets ascend from `start_offset`, and stay below `end_offset`. No CRC covers an offset, so of two
    batches that overlap, the first is kept only if it continues the batches before it.
    """
    held: tuple[int, Header] | None = None
    for position, header in _checked_batches(data):
        if header.base_offset < start_offset or header.last_offset >= end_offset:
            continue
        if held is not None and held[1].last_offset < header.base_offset:
            yield held
            start_offset = held[1].last_offset + 1
        elif held is not None and held[1].base_offset == start_offset:
            continue
        held = position, header
    if held is not None:
        yield held


def _checked_batches(data: memoryview) -> Iterator[tuple[int, Header]]:
    position = 0
    while position < len(data):
        header = _batch_at(data, position)
        if header is None:
            position = _after_damage(data, position)
        else:
            yield position, header
            position += header.size_bytes


def _after_damage(data: memoryview, damaged: int) -> int:
    """Return the position of the first valid batch after the invalid one at `damaged`; the end if there is none."""
    # The damaged batch's length is usually right. A search could also find a batch inside one of its records.
    stated_end = _stated_end(data, damaged)
    if stated_end is not None and (stated_end == len(data) or _batch_at(data, stated_end) is not None):
        return stated_end
    for match in _HEADER_START.finditer(data, damaged + 1):
        end = _stated_end(data, match.start())
        # Other bytes of the record follow a batch that is only a record's value.
        is_followed = end is not None and (end == len(data) or _HEADER_START.match(data, end) is not None)
        if is_followed and _batch_at(data, match.start()) is not None:
            return match.start()
    return len(data)


def _stated_end(data: memoryview, position: int) -> int | None:
    """Return where the batch at `position` ends according to its header; None if that is impossible."""
    if len(data) - position < HEADER_BYTES:
        return None
    size = size_at(data, position)[1]
    return position + size if HEADER_BYTES <= size <= len(data) - position else None


def _batch_at(data: memoryview, position: int) -> Header | None:
    """Return the header of the batch at `position`; None unless the batch is whole and has a valid CRC."""
    end = _stated_end(data, position)
    if end is None:
        return None
    try:
        return check(data[position:end])
    except CorruptRecord:
        return None
