"""Saves the files that fixtures have made, so that they can be brought back after the fixtures' teardown."""

import os
import shutil
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from rafka.testing.simulation.file_access import database_path


def watch_created_paths() -> list[Path]:
    """Return a list to which each file and directory is added that Python code creates from now on."""
    created: list[Path] = []

    def audit(event: str, args: tuple[Any, ...]) -> None:
        if event in {"os.mkdir", "sqlite3.connect"} or (event == "open" and args[2] & os.O_CREAT):
            with suppress(Exception):  # a bad path is for the audited call to refuse, and `os` may be mocked
                path = Path(database_path(args[0]) if event == "sqlite3.connect" else os.fsdecode(args[0]))
                if not os.path.lexists(path):
                    created.append(path.resolve())

    sys.addaudithook(audit)
    return created


class SavedFiles:
    """Files and directories as they were when this object was created. `store` is the directory for the copies.

    Each file also gets a hard link where that is possible, because a fixture's value may have the file open. SQLite,
    for example, refuses to write to a database that has been replaced by another file.
    """

    def __init__(self, paths: Sequence[Path], store: Path) -> None:
        self._paths = sorted(path for path in paths if path.exists())
        self._store = store
        self._revived: list[Path] = []
        saved = set(self._paths)
        for path in self._paths:
            if saved.isdisjoint(path.parents):
                _duplicate(path, self._stored("links", path), os.link)
                _duplicate(path, self._stored("copies", path), shutil.copy2)

    def _stored(self, kind: str, path: Path) -> Path:
        return self._store / kind / path.relative_to(path.anchor)

    def revive(self) -> None:
        """Bring back the paths that have been removed. The other methods affect only those paths."""
        for path in self._paths:
            if not os.path.lexists(path):
                self._revived.append(path)
                _duplicate(self._stored("links", path), path, os.link)
                _duplicate(self._stored("copies", path), path, shutil.copy2)

    def reset(self) -> None:
        """Give the revived paths their saved content again."""
        for path in self._revived:
            for entry in list(path.rglob("*")):
                if not os.path.lexists(self._stored("copies", entry)):
                    _remove(entry)
            _duplicate(self._stored("copies", path), path, shutil.copy2)

    def remove(self) -> None:
        """Remove the revived paths again, as the teardown did."""
        for path in self._revived:
            _remove(path)


def _duplicate(source: Path, target: Path, duplicate_file: Callable[[str, str], object]) -> None:
    """Copy or link a file or directory, leaving out what cannot be, such as a socket."""
    with suppress(OSError):
        target.parent.mkdir(parents=True, exist_ok=True)
        if source.is_dir():
            shutil.copytree(source, target, symlinks=True, copy_function=duplicate_file, dirs_exist_ok=True)
        else:
            duplicate_file(str(source), str(target))


def _remove(path: Path) -> None:
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path, ignore_errors=True)
    else:
        path.unlink(missing_ok=True)
