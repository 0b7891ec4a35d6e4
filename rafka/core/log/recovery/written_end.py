"""Finds the end of a log that cannot be opened, so that an election can tell whether another replica has it all."""

from collections.abc import Mapping
from typing import Final

from rafka.core.effects import Read
from rafka.core.events import Loaded
from rafka.core.log.recovery.salvage import sound_batches
from rafka.core.log.segment import RELATIVE_OFFSET_MAX, SUFFIX, base_offset_of
from rafka.core.log.state import LogState
from rafka.core.record.batch import Header
from rafka.core.script import Script

WINDOWS_BYTES: Final = (512, 16 << 10, 2 << 20)
"""The lengths that are read from the end of the file. Short ones come first, to stay clear of unreadable sectors."""


def last_header(log: LogState, sizes: Mapping[str, int]) -> Script[Header | None]:
    """Return the header of the batch with which the segment files end; None unless that batch is sound.

    `sizes` has the size of each file in the log's directory.
    """
    segments = [(base, size) for name, size in sizes.items() if (base := base_offset_of(name)) is not None]
    base, size = max((segment for segment in segments if segment[1]), default=(0, 0))
    for window in WINDOWS_BYTES if size else ():
        length = min(window, size)
        loaded = yield Read(log.file(base, SUFFIX), size - length, length)
        if not isinstance(loaded, Loaded):
            break
        for position, header in sound_batches(memoryview(loaded.data), base, base + RELATIVE_OFFSET_MAX):
            if position + header.size_bytes == length:
                return header
    return None
