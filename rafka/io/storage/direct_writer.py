"""Writes a frame of the journal and makes it durable in one operation, past the page cache.

A write to the cache and a sync cost the kernel more CPU time. The descriptor has O_DIRECT, which takes only
whole blocks from aligned memory, and O_DSYNC. A write therefore begins with the bytes that its first block already
has, as the write-back of a cached page does, and ends with zeros, which a replay ignores.

Where the file system refuses this, the frame is written and synced like any other data (`disk.py`).
"""

import mmap
import os
from typing import Final

from rafka.core.effects import Write
from rafka.core.log.formats.journal import JOURNAL
from rafka.core.pieces import total_size
from rafka.io.storage.files import OpenFile, OpenFiles, read_some
from rafka.io.storage.positional_io import BLOCK_BYTES
from rafka.speedups import hot

BUFFER_BYTES: Final = 1 << 20
"""A larger frame goes through the page cache."""
_ZEROS: Final = memoryview(bytes(BLOCK_BYTES))


@hot
class DirectWriter:
    """The aligned buffer for one O_DIRECT write at a time."""

    def __init__(self, files: OpenFiles) -> None:
        self.is_supported = hasattr(os, "O_DIRECT")
        self.is_writing = False
        """Whether the kernel may still read the buffer."""
        self._files = files
        self._buffer = memoryview(mmap.mmap(-1, BUFFER_BYTES))
        self._last_file: OpenFile | None = None
        """The file whose bytes from `_start` to its `direct_end` are in the buffer."""
        self._start = 0

    @hot
    def prepare(self, opened: OpenFile, write: Write) -> memoryview | None:
        """Return the blocks that contain a write; None if the write must go through the page cache."""
        kept_bytes = write.position % BLOCK_BYTES
        size_bytes = kept_bytes + total_size(write.buffers)
        if self.is_writing or not self.is_supported or size_bytes > BUFFER_BYTES:
            return None
        buffer = self._buffer
        start = write.position - kept_bytes
        if opened is self._last_file and write.position == opened.direct_end:
            buffer[:kept_bytes] = buffer[start - self._start : write.position - self._start]
        elif not self._load_first_block(opened, start, kept_bytes):
            return None
        filled_bytes = kept_bytes
        for piece in write.buffers:
            buffer[filled_bytes : filled_bytes + len(piece)] = piece
            filled_bytes += len(piece)
        padded_bytes = size_bytes + -size_bytes % BLOCK_BYTES
        buffer[size_bytes:padded_bytes] = _ZEROS[: padded_bytes - size_bytes]
        self._start = start
        opened.direct_end = start + size_bytes
        self.is_writing = True
        return buffer[:padded_bytes]

    def _load_first_block(self, opened: OpenFile, start: int, kept_bytes: int) -> bool:
        """Open a journal file for O_DIRECT writes, and load the beginning of a block. Return whether that worked."""
        self._last_file = None
        if not opened.name.startswith(f"{JOURNAL}/"):  # no other file may get zeros after its end
            return False
        try:
            self.is_supported = self._files.open_direct(opened)
            kept = read_some(opened.fd, kept_bytes, start)
        except OSError:
            return False
        if not self.is_supported or len(kept) < kept_bytes:
            return False
        self._buffer[:kept_bytes] = kept
        self._last_file = opened
        return True
