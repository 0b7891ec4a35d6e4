"""Collects the small appends to segments in memory, and writes them in larger pieces.

A system call for each batch costs a busy broker several times as much as the same bytes in pieces of 64 KiB. The
core marks the writes that may wait (`WriteAll`): the journal makes them durable, and puts them back after a
crash. Consumers at the end of a log are served from the same memory.

A file's bytes are written out when they reach PIECE_BYTES or AGE_NS, when all files together exceed BUDGET_BYTES,
and before any other operation on the file.

If the write fails, the bytes stay in memory and can still be read. The core is told, and has the file synced soon.
That Sync tries again, and fails the log if the error persists.
"""

from collections.abc import Callable
from itertools import islice
from typing import Final

from rafka.clocks import monotonic_ns
from rafka.core.effects import Write, WriteAll
from rafka.core.events import Entry
from rafka.core.time_units import SECOND
from rafka.core.types import NO_ANSWER, File, Token
from rafka.io.storage.files import OpenFiles, UnwrittenBytes
from rafka.speedups import hot

PIECE_BYTES: Final = 64 << 10
BUDGET_BYTES: Final = 16 << 20
AGE_NS: Final = 2 * SECOND
FILES_A_TURN: Final = 16
"""The most files that are written out in one turn of the event loop because of their age."""


@hot
class WriteBehind:
    """The policy for the unwritten bytes of one data directory, which `OpenFiles.unwritten` holds."""

    def __init__(self, files: OpenFiles, on_failure: Callable[[File, Token, str, OSError], None]) -> None:
        self._files = files
        self._on_failure = on_failure
        self._unwritten = files.unwritten
        self.size_bytes = 0
        self.due_at: int | None = None
        """The time from which `tick` may have a file to write; None if no bytes are unwritten."""

    @hot
    def add(self, effect: WriteAll) -> None:
        """Take appends to existing files. Each must directly follow its file's unwritten bytes, if any."""
        for write in effect.writes:
            unwritten = self._unwritten.get(write.file)
            position = write.position
            # The newest bytes stay in memory, because consumers are about to ask for them.
            if unwritten is None or (
                position - unwritten.position >= PIECE_BYTES and self._try_write_out(write.file)
            ):
                unwritten = self._begin(write)
            assert position == unwritten.end
            piece = b"".join(write.buffers)
            unwritten.pieces.append(piece)
            unwritten.end = position + len(piece)
            self.size_bytes += len(piece)
        if self.size_bytes > BUDGET_BYTES:
            self._write_oldest()

    @hot
    def _begin(self, write: Write) -> UnwrittenBytes:
        unwritten = self._unwritten[write.file] = UnwrittenBytes(write.position, monotonic_ns() + AGE_NS)
        if self.due_at is None:
            self.due_at = unwritten.due_at
        return unwritten

    @hot
    def write_out(self, file: str) -> None:
        """Write the unwritten bytes of a file, if it has any. Raises OSError, and then keeps them."""
        unwritten = self._unwritten.get(file)
        if unwritten is not None:
            opened = self._files.existing(file)
            opened.is_dirty = True
            self._files.write(opened, unwritten.position, unwritten.pieces)
            self._forget(file)

    def write_out_within(self, name: str, *, is_leaving: bool) -> None:
        """Try to write the unwritten bytes of a file, or of the files in a directory.

        `is_leaving` says that the name is about to be renamed or removed. That must succeed on a full disk too, so
        bytes that cannot be written are then dropped.
        """
        # A segment's name is its log's directory and one more part.
        is_directory, prefix = "/" not in name, f"{name}/"
        files = [file for file in self._unwritten if file.startswith(prefix)] if is_directory else [name]
        for file in files:
            if not self._try_write_out(file) and is_leaving:
                self._forget(file)

    def completed(self, directory: str, entry: Entry) -> Entry:
        """Return a directory's entry with a size that includes the bytes that could not be written.

        A recovery that took the size on disk would continue the log at a position that these bytes later overwrite.
        """
        unwritten = self._unwritten.get(f"{directory}/{entry.name}")
        if unwritten is None:
            return entry
        return Entry(entry.name, unwritten.end, entry.is_dir, entry.modified_ms)

    def tick(self, now: int) -> None:
        """Write out some of the files whose bytes have waited for AGE_NS."""
        for file, unwritten in list(islice(self._unwritten.items(), FILES_A_TURN)):
            if unwritten.due_at <= now and not self._try_write_out(file):
                self._postpone(file)
        oldest = next(iter(self._unwritten.values()), None)
        self.due_at = None if oldest is None else oldest.due_at

    def close(self) -> None:
        """Try to write everything. After a clean shutdown nothing is left, because every segment has been synced."""
        for file in list(self._unwritten):
            self._try_write_out(file)

    def _write_oldest(self) -> None:
        """Return to the budget. After a failure, the next write tries another file."""
        while self.size_bytes > BUDGET_BYTES:
            file = next(iter(self._unwritten))
            if not self._try_write_out(file):
                self._postpone(file)
                return

    @hot
    def _try_write_out(self, file: str) -> bool:
        try:
            self.write_out(file)
        except OSError as error:
            unwritten = self._unwritten[file]
            if not unwritten.has_failed:
                unwritten.has_failed = True
                self._on_failure(File(file), NO_ANSWER, "write", error)
            return False
        return True

    def _postpone(self, file: str) -> None:
        """Move a file to the end of the order."""
        unwritten = self._unwritten[file] = self._unwritten.pop(file)
        unwritten.due_at = monotonic_ns() + AGE_NS

    @hot
    def _forget(self, file: str) -> None:
        unwritten = self._unwritten.pop(file)
        self.size_bytes -= unwritten.end - unwritten.position
        if not self._unwritten:
            self.due_at = None
