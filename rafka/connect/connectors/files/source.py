"""The source `file`. `folder.py` decides which files to read, and `reader.py` parses them.

A file's "mark" is its read position, and the mark's `origin` is the name that the file had before it was renamed. The
folder's `scan` returns the files to read, `look_again` makes the next scan return a file, and `unsaved` has the names
whose marks must be committed. A "round" is one pass over a file's new content.
"""

import os
from collections import deque
from collections.abc import Generator
from itertools import islice

import attrs

from rafka.common.formats.suffixes import why_not_text
from rafka.connect.batches import RecordKind, SourceBatch
from rafka.connect.connector import SourceConnector
from rafka.connect.connectors.files.folder import FileFolder
from rafka.connect.connectors.files.marks import FileMoved
from rafka.connect.connectors.files.names import suffix_of
from rafka.connect.connectors.files.packed import PackingError
from rafka.connect.connectors.files.reader import FileEntry, FileRound, FileSourceSettings
from rafka.connect.errors import FatalError
from rafka.connect.records import SourcePositions, new_record
from rafka.connect.settings import suggestion

BATCH_RECORDS = 5000
BATCH_BYTES = 8 << 20
BATCH_FILES = 500
FILES_PER_POLL = 1000
"""For each this many files in the folder, one more idle poll passes between two scans."""


class FileSource(SourceConnector):
    """Reads files in the order of their names. Each name is a stream with a position of its own."""

    keeps_input = True
    settings: FileSourceSettings
    _folder: FileFolder | None = None
    _due: deque[str]
    """The names of the files that the last scan has found, and that are yet to be read. The first is being read."""
    _entries: Generator[FileEntry, None, None] | None = None
    """The rest of that first file's round, or None between files."""
    _failure: FatalError | None = None
    """An error that the next poll raises, after the files before the faulty one have been committed."""
    _idle_polls = 0

    @classmethod
    def record_names(cls, _settings: FileSourceSettings) -> list[str]:
        return [""]

    def check(self) -> None:
        self._check(has_read_files=False)

    def _check(self, *, has_read_files: bool) -> None:
        path = self.settings.path
        folder = FileFolder(path, {}, self.context, reads_unfinished=self.settings.read_unfinished)
        if not path.is_file() and folder.root.exists() and not os.access(folder.root, os.R_OK | os.X_OK):
            raise FatalError(f"this user may not list the folder {folder.root}")
        if unfinished := folder.unfinished():
            self.context.log(
                f"{len(unfinished):,} file(s), such as {unfinished[0]}, are skipped as unfinished uploads:"
                " to read them, set read_unfinished = true"
            )
        if folder.matching():
            return
        neighbours = [neighbour.name for neighbour in islice(path.parent.glob("*"), 10_000)]
        hint = suggestion(path.name, neighbours)
        hint = f"; {hint}" if hint.endswith("?") else ""
        if self.settings.follow:
            self.context.log(f"waiting for a file at {path}{hint}")
        elif not folder.is_inbox() or (folder.has_other_files() and not has_read_files):
            raise FatalError(f"there is no file {path}{hint}")

    def open(self, positions: SourcePositions) -> None:
        self._check(has_read_files=bool(positions))
        is_whole = self.settings.format == "whole"
        self._folder = FileFolder(
            self.settings.path,
            positions,
            self.context,
            reads_empty=is_whole,
            reads_unfinished=self.settings.read_unfinished,
        )
        self._due = deque(self._folder.scan())

    def poll(self, timeout_s: float) -> SourceBatch | None:
        folder = self._folder
        batch = SourceBatch()
        assert folder is not None
        if self._failure:
            raise self._failure
        if self._due:
            self._read_files(folder, batch)
        elif self.settings.follow:
            self.context.stopping.wait(timeout_s)
            self._idle_polls += 1
            if self._idle_polls > len(folder.marks) // FILES_PER_POLL:
                self._idle_polls = 0
                self._due = deque(folder.scan())
        else:
            batch.is_last = True
        while folder.unsaved:
            name = folder.unsaved.pop()
            mark = folder.marks.get(name)
            batch.positions[name] = None if mark is None else attrs.asdict(mark)
        return batch if batch.positions or batch.is_last else None

    def _read_files(self, folder: FileFolder, batch: SourceBatch) -> None:
        """Read a part of a large file, or several small ones."""
        size = 0
        for _ in range(BATCH_FILES):
            name = self._due[0]
            # A copy of the file's mark (its read position), to restore if the file turns out to be unreadable.
            mark_before = attrs.evolve(folder.marks[name])
            first_name = mark_before.origin or name
            try:
                entries, entry_bytes = self._read(folder, name, first_name)
            except FatalError as error:
                self._failure = error
                folder.marks[name] = mark_before
                return
            if folder.marks.get(name) != mark_before:
                folder.unsaved.add(name)
            kind = RecordKind("", None, None, headers=(("file", first_name.encode(errors="replace")),))
            for key, value, problem, place in entries:
                if problem:
                    batch.reject(new_record(value, key, "", kind.headers, place=place), problem)
                else:
                    batch.add(kind, key, value, place)
            size += entry_bytes
            if (
                not self._due
                or batch.record_count + len(batch.rejected) >= BATCH_RECORDS
                or size > BATCH_BYTES
            ):
                return

    def _read(self, folder: FileFolder, name: str, first_name: str) -> tuple[list[FileEntry], int]:
        """Return one file's next entries, and the size of their values in bytes."""
        self._entries = self._entries or self._entries_of(folder, name, first_name)
        entries = []
        size = 0
        try:
            for entry in self._entries:
                entries.append(entry)
                size += len(entry[1] or b"")
                if len(entries) == BATCH_RECORDS or size > BATCH_BYTES:
                    return entries, size
            self._due.popleft()
        except FileMoved:
            for unread in self._due:
                folder.look_again(unread)
            self._due = deque(folder.scan())
        except PermissionError as error:
            raise FatalError(f"{folder.root / name}: {error.strerror}") from error
        self._entries = None
        return entries, size

    def _entries_of(self, folder: FileFolder, name: str, first_name: str) -> Generator[FileEntry, None, None]:
        if self.settings.format is None and (reason := why_not_text(suffix_of(name))):
            raise FatalError(f"{folder.root / name} {reason}")
        this_round = FileRound(first_name, self.settings, folder.marks[name], self.context.log)
        try:
            with folder.reading(name) as (file, is_complete):
                yield from this_round.entries(file, is_complete=is_complete)
        except PackingError as error:
            if not self.settings.follow:
                raise FatalError(f"{folder.root / name}: {error}") from error
            self.context.log(f"{name}: {error}; waiting for the file to change")
        if not this_round.is_settled:
            folder.look_again(name)

    def close(self) -> None:
        if self._entries is not None:
            self._entries.close()
        if self._folder is not None:
            self._folder.close()
