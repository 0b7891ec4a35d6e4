"""The source `file`."""

from collections import deque
from collections.abc import Generator
from fnmatch import fnmatchcase
from itertools import islice
from pathlib import Path

import attrs

from rafka.connect.connector import SourceConnector
from rafka.connect.connectors.files.reader import FileEntry, FileMark, FileRound, FileSourceSettings
from rafka.connect.errors import FatalError
from rafka.connect.records import ConnectRecord, SourceBatch, SourcePositions
from rafka.connect.settings import suggestion

BATCH_RECORDS = 5000
BATCH_BYTES = 8 << 20
PACKED = (".xlsx", ".xls", ".ods", ".gz", ".zip", ".parquet")


class FileSource(SourceConnector):
    """Reads files in the order of their names. Each name is a stream with a position of its own."""

    settings: FileSourceSettings
    _entries: Generator[FileEntry, None, None] | None = None

    def check(self) -> None:
        path = self.settings.path
        if not self._paths() and not self.settings.follow:
            neighbours = [one.name for one in islice(path.parent.glob("*"), 10_000)]
            hint = suggestion(path.name, neighbours)
            raise FatalError(f"there is no file {path}" + (f"; {hint}" if hint.endswith("?") else ""))

    def open(self, positions: SourcePositions) -> None:
        self.check()
        self._marks = {name: FileMark(**mark) for name, mark in positions.items()}
        self._versions: dict[Path, tuple[int, int, int]] = {}
        self._due = deque(self._changed())

    def _paths(self) -> list[Path]:
        path = self.settings.path
        if path.is_file():
            return [path]
        folder, pattern = (path, "*") if path.is_dir() else (path.parent, path.name.casefold())
        named = (one for one in folder.glob("*") if fnmatchcase(one.name.casefold(), pattern))
        return sorted(one for one in named if one.is_file() and not one.name.startswith((".", "~$")))

    def _changed(self) -> list[Path]:
        versions = {}
        for path in self._paths():
            try:
                status = path.stat()
            except FileNotFoundError:
                continue
            versions[path] = (status.st_ino, status.st_size, status.st_mtime_ns)
        earlier, self._versions = self._versions, versions
        return [path for path, version in versions.items() if earlier.get(path) != version]

    def poll(self, timeout_s: float) -> SourceBatch | None:
        if not self._due:
            if not self.settings.follow:
                return SourceBatch(is_last=True)
            self.context.stopping.wait(timeout_s)
            self._due += self._changed()
            return None
        path, batch = self._due[0], SourceBatch()
        before = attrs.asdict(mark := self._marks.get(path.name, FileMark()))
        if self._entries is None:
            self._round = FileRound(path.name, self.settings, mark, self.context.log)
            self._entries = self._entries_of(path)
        try:
            if not self._fill(batch, self._entries, path):
                self._entries = None
                self._due.popleft()
                if not self._round.is_settled:
                    del self._versions[path]
        except FileNotFoundError:
            self._entries = None
            self._due.popleft()
        except PermissionError as error:
            raise FatalError(f"{path}: {error.strerror}") from error
        self._marks[path.name] = self._round.mark
        if (after := attrs.asdict(self._round.mark)) != before:
            batch.positions[path.name] = after
        return batch

    def _entries_of(self, path: Path) -> Generator[FileEntry, None, None]:
        if self.settings.format is None and path.suffix.lower() in PACKED:
            raise FatalError(f"{path} is a workbook or an archive: export or unpack it as CSV")
        with path.open("rb") as file:
            yield from self._round.entries(file)

    def _fill(self, batch: SourceBatch, entries: Generator[FileEntry, None, None], path: Path) -> bool:
        """Add entries to a batch; return whether there may be more."""
        headers, size = (("file", path.name.encode(errors="replace")),), 0
        for count, (key, value, problem) in enumerate(entries, 1):
            record = ConnectRecord(value, key, headers=headers)
            if problem:
                batch.reject(record, problem)
            else:
                batch.records.append(record)
            size += len(value or b"")
            if count == BATCH_RECORDS or size > BATCH_BYTES:
                return True
        return False

    def close(self) -> None:
        if self._entries is not None:
            self._entries.close()
