"""Finds the sound batches that follow damage in a segment, for a recovery's copy of them and for `rafka log repair`."""

import re
from collections.abc import Iterator
from typing import Final

from rafka.core.errors import CorruptRecord
from rafka.core.record.batch import HEADER_BYTES, MAGIC, Batch, check, size_at

_HEADER_START: Final = re.compile(rb"\0(?=.{15}%c)" % MAGIC, re.DOTALL)
"""A header begins with the highest byte of its offset, and has the magic byte at position 16."""


def sound_batches(data: memoryview, start_offset: int, end_offset: int) -> Iterator[Batch]:
    """Yield the batches in `data` that have a valid CRC and ascending offsets, from `start_offset` to `end_offset`.

    No CRC covers a batch's offset. A batch is therefore also left out if its offset has leapt past the next batch.
    """
    held: Batch | None = None
    for batch in _checked_batches(data):
        header = batch[1]
        if header.base_offset < start_offset or header.last_offset >= end_offset:
            continue
        if held is not None and held[1].last_offset < header.base_offset:
            yield held
            start_offset = held[1].last_offset + 1
        elif held is not None and held[1].base_offset == start_offset:
            continue  # the held batch continues the log, so the wrong offset is that of this one
        held = batch
    if held is not None:
        yield held


def _checked_batches(data: memoryview) -> Iterator[Batch]:
    position = 0
    while position < len(data):
        batch = _batch_at(data, position)
        if batch is None:
            position = _after_damage(data, position)
        else:
            yield batch
            position += len(batch[0])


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


def _batch_at(data: memoryview, position: int) -> Batch | None:
    end = _stated_end(data, position)
    if end is None:
        return None
    try:
        return data[position:end], check(data[position:end])
    except CorruptRecord:
        return None
