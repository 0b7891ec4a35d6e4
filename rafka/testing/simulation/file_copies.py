"""Keeps copies of single files, so that a process can put them back later."""

import hashlib
import os
import shutil
from contextlib import suppress
from pathlib import Path

SUFFIXES = ("", "-wal", "-shm", "-journal")
"""SQLite keeps a database in several files, which are saved and restored together."""
COPY_BYTES_MAX = 256 << 20
FileStamp = tuple[tuple[int, int] | None, ...]
"""The size and modification time of a file and of its SQLite log, each None if it is missing."""
MISSING: FileStamp = (None, None)


class FileCopies:
    """A directory with the saved state of files. That a file is missing is also a state.

    All of it is on disk, so the worker sees what its forks have saved.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def save(self, path: str, *, changed_before_ns: int | None = None) -> None:
        """Save a file, unless this was already tried. A file that is too large, or was changed later, gets no copy."""
        entry = self._entry(path)
        if entry.exists():
            return
        entry.mkdir(parents=True)
        parts = [part for part in stamp_of(path) if part is not None]
        if sum(size for size, _ in parts) > COPY_BYTES_MAX:
            return
        if changed_before_ns is not None and any(changed_ns >= changed_before_ns for _, changed_ns in parts):
            return
        with suppress(OSError):
            for suffix in SUFFIXES:
                if Path(path + suffix).exists():
                    shutil.copy2(path + suffix, entry / f"copy{suffix}")
            (entry / "path").write_bytes(os.fsencode(path))  # last, because it marks the copy as complete

    def stamp(self, path: str) -> FileStamp | None:
        """Return the stamp that a file had when it was saved, or None if there is no copy."""
        entry = self._entry(path)
        return stamp_of(str(entry / "copy")) if (entry / "path").exists() else None

    def restore(self, path: str) -> None:
        """Give a file its saved state. It is overwritten and not replaced, because a module may have it open."""
        for suffix in SUFFIXES:
            copy, target = self._entry(path) / f"copy{suffix}", Path(path + suffix)
            if copy.exists():
                target.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy2(copy, target)
            else:
                target.unlink(missing_ok=True)

    def restore_all(self) -> None:
        """Restore every file that has changed since it was saved, and drop the copies."""
        for path in self.paths():
            if stamp_of(path) != self.stamp(path):
                with suppress(OSError):
                    self.restore(path)
        shutil.rmtree(self.folder, ignore_errors=True)

    def move_to(self, folder: Path) -> None:
        """Move the copies into the directory of other `FileCopies`, where they replace those of the same files."""
        folder.mkdir(exist_ok=True)
        for entry in map(self._entry, self.paths()):
            shutil.rmtree(folder / entry.name, ignore_errors=True)
            entry.rename(folder / entry.name)

    def paths(self) -> list[str]:
        """Return the files that have a copy."""
        return [os.fsdecode(name.read_bytes()) for name in self.folder.glob("*/path")]

    def _entry(self, path: str) -> Path:
        return self.folder / hashlib.sha256(os.fsencode(path)).hexdigest()


def stamp_of(path: str) -> FileStamp:
    """Return the numbers that change when a file is written. Saving and restoring a file keeps them."""
    stamp: list[tuple[int, int] | None] = []
    for part in (path, f"{path}-wal"):
        try:
            status = Path(part).stat()
        except OSError:
            stamp.append(None)
        else:
            stamp.append((status.st_size, status.st_mtime_ns))
    return tuple(stamp)
