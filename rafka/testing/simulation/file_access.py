"""Reports how this process uses files, just before each use.

It sees Python's own functions and `sqlite3`. It does not see other C code, or subprocesses.
"""

import fcntl
import os
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from enum import Flag, auto
from functools import wraps
from pathlib import Path
from typing import Any, Protocol
from urllib.parse import unquote, urlsplit


class FileAccess(Flag):
    """The ways in which a call uses a file."""

    READ = auto()
    """The result of the call depends on the file's content, or on whether the file exists."""
    WRITE = auto()
    CREATE = auto()
    """The call creates the file if it is missing, and does not tell the caller whether it was."""
    DISCARD = auto()
    """The call discards the file's content."""


class FileObserver(Protocol):
    """The receiver of the reports. Paths are absolute, with symbolic links resolved."""

    def accessed(self, path: str, access: FileAccess, /) -> None:
        """Take note that a file is about to be used."""

    def listed(self, directory: str, /) -> None:
        """Take note that a directory is about to be listed."""


class FileAccessReporter:
    """Passes the uses of files to an observer, except for those that the observer makes itself."""

    def __init__(self, observer: FileObserver) -> None:
        self.is_stopped = False
        self._observer = observer
        self._busy_threads: set[int] = set()
        self._handlers: dict[str, Callable[..., None]] = {
            "open": lambda name, _mode, flags: self._report(name, _access_of(flags)),
            "sqlite3.connect": self._connected,
            "os.truncate": lambda name, _: self._report(name, FileAccess.WRITE),
            "os.utime": lambda name, _times, _ns, folder: self._report(name, FileAccess.WRITE, folder),
            "os.remove": self._removed,
            "os.rename": self._renamed,
            "os.listdir": self._listed,
            "os.scandir": self._listed,
        }
        """The handler of each audit event."""

    def start(self, *, reports_status: bool) -> None:
        """Begin with the files that are already open. With `reports_status`, checks such as `exists` count too."""
        with suppress(OSError):  # only Linux lists the open files with their paths
            for link in list(Path("/proc/self/fd").iterdir()):
                with suppress(OSError):
                    flags = fcntl.fcntl(int(link.name), fcntl.F_GETFL)
                    self._call(self._report, link.readlink(), _access_of(flags))
        sys.addaudithook(self._audit)
        for name in ("stat", "lstat", "access") if reports_status else ():
            self._wrap(name)

    def _wrap(self, name: str) -> None:
        """Report the calls of a function of `os` that has no audit event."""
        original = getattr(os, name)

        @wraps(original)
        def reporting(path: Any, *args: object, **options: Any) -> Any:
            self._call(self._report, path, FileAccess.READ, options.get("dir_fd"))
            return original(path, *args, **options)

        for functions in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
            if original in functions:  # shutil looks functions up in these sets
                functions.add(reporting)
        setattr(os, name, reporting)

    def _audit(self, event: str, args: tuple[Any, ...]) -> None:
        if event not in self._handlers:
            return
        if event == "os.listdir" and sys._getframe(1).f_code.co_filename.startswith("<frozen importlib"):  # noqa: SLF001
            return  # an import only looks for modules
        self._call(self._handlers[event], *args)

    def _call(self, handler: Callable[..., None], *args: object) -> None:
        thread = threading.get_ident()
        if self.is_stopped or thread in self._busy_threads:
            return
        self._busy_threads.add(thread)
        try:
            with suppress(Exception):  # a bad path is for the reported call to refuse, and `os` may be mocked
                handler(*args)
        finally:
            self._busy_threads.remove(thread)

    def _report(self, name: Any, access: FileAccess, folder: int | None = None) -> None:
        """`folder` is the descriptor of the directory to which a relative name refers, or None or -1."""
        if isinstance(name, int):
            return
        base = "" if folder in (None, -1) else f"/proc/self/fd/{folder}"
        self._observer.accessed(os.path.realpath(Path(base, os.fsdecode(name))), access)

    def _connected(self, database: Any) -> None:
        self._report(database_path(database), FileAccess.READ | FileAccess.WRITE | FileAccess.CREATE)

    def _removed(self, name: Any, folder: int) -> None:
        self._report(name, FileAccess.WRITE | FileAccess.DISCARD, folder)

    def _renamed(self, source: Any, target: Any, source_folder: int, target_folder: int) -> None:
        self._report(source, FileAccess.READ | FileAccess.WRITE, source_folder)
        self._report(target, FileAccess.WRITE | FileAccess.DISCARD | FileAccess.CREATE, target_folder)

    def _listed(self, name: Any) -> None:
        directory = f"/proc/self/fd/{name}" if isinstance(name, int) else os.fsdecode(name or ".")
        self._observer.listed(os.path.realpath(directory))


def database_path(database: str | bytes | Path) -> str:
    """Return the path in the first argument of `sqlite3.connect`, which may be a URI."""
    name = os.fsdecode(database)
    return unquote(urlsplit(name).path) if name.startswith("file:") else name


def _access_of(flags: int) -> FileAccess:
    """Translate the flags of `os.open`."""
    if flags & os.O_EXCL:
        return FileAccess.READ | FileAccess.WRITE
    access = {os.O_RDONLY: FileAccess.READ, os.O_WRONLY: FileAccess.WRITE}.get(
        flags & os.O_ACCMODE, FileAccess.READ | FileAccess.WRITE
    )
    if flags & os.O_CREAT:
        access |= FileAccess.WRITE | FileAccess.CREATE
    return access | FileAccess.DISCARD if flags & os.O_TRUNC else access
