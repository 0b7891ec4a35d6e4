"""Open files under the data directory: path safety, a bounded descriptor cache, and the synchronous operations.

Every name that comes here is relative, with forward slashes; anything that could leave the data directory is
refused with EINVAL before the system sees it. One descriptor per file serves reads, writes, syncs and *slices*,
which are ranges of a file to be sent to a client. The cache closes the least recently used file once `limit` are
open, but never one that is *held* by an operation in flight or by an unsent slice. A held file stays open through a
rename and an unlink, so the operation reaches the bytes it was meant for.

A segment with unsynced bytes is synced in the background before the cache closes it: Linux forgets a failed
write-back when the inode of a closed file leaves memory, and a later sync would succeed. If that sync fails the
file stays open, and its next Sync reports the error. Indexes and snapshots need none of this, because their
checksums are verified.

A consumer at the end of a log asks for the bytes that have just been written. So after a slice of a file has been
sent, its next small writes stay in memory as the file's *tail*, and their slices need no read.
"""

import errno
import os
import stat
from collections import OrderedDict
from collections.abc import Callable, Sequence
from operator import attrgetter
from typing import NoReturn

from rafka.common.platforms import (
    BINARY,
    IS_WINDOWS,
    change_name,
    ignores_case,
    need_own_spelling,
    unrestricted_path,
)
from rafka.core.effects import SECRET_FILE, DiskEffect
from rafka.core.events import Entry
from rafka.core.pieces import total_size
from rafka.core.types import Buffer
from rafka.io.limits import is_kept_for_imports
from rafka.io.storage.metadata_reserve import first_room_at
from rafka.io.storage.positional_io import pread, pwrite
from rafka.speedups import hot

IOV_MAX = 1024
"""Buffers that one pwritev takes (POSIX: at least 16; Linux, macOS and the BSDs: 1024)."""
TAIL_BYTES_MAX = 8 << 10
"""The largest tail. Beyond this, the copy costs a good part of the read that it may save."""
TAILS_BYTES_MAX = 2 << 20
"""After this many bytes have been kept, all tails are dropped."""
HAS_PWRITEV = hasattr(os, "pwritev")
RENAMES_OPEN_FILES = not IS_WINDOWS
"""Windows neither renames nor removes a file that is open, or a directory that contains one."""
_EXISTING = os.O_RDWR | BINARY
_CREATED = _EXISTING | os.O_CREAT
_DIRECT: int = os.O_WRONLY | getattr(os, "O_DIRECT", 0) | getattr(os, "O_DSYNC", 0)
_NAME = attrgetter("name")


@hot
class OpenFile:
    """One open file, with the state of the operations on it."""

    __slots__ = (
        "direct_end",
        "direct_fd",
        "fd",
        "holds",
        "is_cached",
        "is_dirty",
        "is_followed",
        "is_read_only",
        "name",
        "reads",
        "room_at",
        "sync_error",
        "syncing",
        "tail",
        "tail_at",
        "waiting",
    )

    def __init__(self, name: str, fd: int) -> None:
        self.name = name
        self.fd = fd
        self.direct_fd = -1
        """A second descriptor, for `direct_writer.py`; -1 if there is none."""
        self.direct_end = -1
        """The end of the last O_DIRECT write. Whoever changes the file in another way must reset it to -1."""
        self.holds = 0
        """The number of operations and slices that keep it open."""
        self.is_cached = True
        self.is_read_only = False
        """Whether the file's mode allowed only reading. Kafka gives its metadata snapshots such a mode."""
        self.is_dirty = False
        """Whether it was changed since its last sync began."""
        self.sync_error = 0
        """The negated errno of a failed sync that the machine has not heard of."""
        self.reads = 0
        """The number of reads in flight."""
        self.room_at = first_room_at(name)
        """The position from which a write preallocates more space; see `metadata_reserve.py`."""
        self.syncing = False
        """Whether a sync is in flight."""
        self.is_followed = False
        """Whether a slice was taken since the last write."""
        self.tail = b""
        """A copy of the bytes at `tail_at`. Whoever changes the file must drop it."""
        self.tail_at = 0
        self.waiting: list[DiskEffect] = []
        """The effects that wait for earlier ones on this file, in order; see `disk.py`."""

    def close(self) -> None:
        """Close the descriptors."""
        if self.direct_fd >= 0:
            os.close(self.direct_fd)
        os.close(self.fd)

    def refuse_change(self) -> NoReturn:
        """Raise the error that opening a read-only file for writing has met."""
        raise OSError(errno.EACCES, os.strerror(errno.EACCES))

    @hot
    def read_slice(self, length: int, position: int) -> bytes:
        """Like `read_some`, for bytes that are to be sent."""
        self.is_followed = True
        start = position - self.tail_at
        if start >= 0 and start + length <= len(self.tail):
            return self.tail[start : start + length]
        return read_some(self.fd, length, position)


@hot
class OpenFiles:
    """The files of one data directory. All methods raise OSError."""

    def __init__(self, root: str, limit: int = 512) -> None:
        assert limit > 0
        self.root = unrestricted_path(root)
        self._spellings = _spellings_in(self.root)
        """On a disk that ignores case, the last used spelling of each top-level name, by its lower case."""
        self.limit = limit
        self._open: OrderedDict[str, OpenFile] = OrderedDict()
        self._by_top: dict[str, dict[str, None]] = {}
        """The names in `_open` by their first part, so that a rename looks only at one log's."""
        self.sync_before_close: Callable[[OpenFile], None] | None = None
        """Holds and syncs a segment that is to leave the cache, then calls `synced_for_close`."""
        self.before_name_change: Callable[[str], None] | None = None
        """Called with each file or directory that is about to lose its name; see `unsent_files.py`."""
        self._closing = 0
        """The number of files that stay in the cache only until their sync has ended."""
        self._with_tails: list[OpenFile] = []
        self._tails_bytes = 0

    def path(self, file: str) -> str:
        """Return the real path of a relative name; "" is the data directory.

        Raises: OSError(EINVAL) for a name that is absolute, or has an empty, "." or ".." part, or a NUL;
        OSError(EEXIST) for one that would lead into the directory of a topic whose name differs in case.
        """
        if not file:
            return self.root
        for part in file.split("/"):
            if part in ("", ".", "..") or "\0" in part or "\\" in part:
                raise OSError(errno.EINVAL, "a name that is not a plain relative path")
        if self._spellings is not None:
            top = _top(file)
            if self._spellings.get(top.lower(), top) != top:
                need_own_spelling(f"{self.root}{os.sep}{top}")
            self._spellings[top.lower()] = top
        return unrestricted_path(f"{self.root}/{file}")

    @hot
    def existing(self, file: str) -> OpenFile:
        """Open an existing file, only for reading if its mode allows no more."""
        return self._opened(file, _EXISTING)

    @hot
    def created(self, file: str) -> OpenFile:
        """Open a file for writing, creating it if necessary."""
        opened = self._opened(file, _CREATED)
        if opened.is_read_only:
            opened.refuse_change()
        return opened

    @hot
    def _opened(self, file: str, flags: int) -> OpenFile:
        opened = self._open.get(file)
        if opened is not None:
            self._open.move_to_end(file)
            return opened
        opened = self._open_file(file, flags)
        self._add(opened)
        excess = len(self._open) - self._closing - self.limit
        if excess > 0:
            self._evict(excess, keep=opened)
        return opened

    def _open_file(self, file: str, flags: int) -> OpenFile:
        path = self.path(file)
        try:
            return OpenFile(file, self._open_fd(path, flags))
        except PermissionError:
            if flags != _EXISTING:
                raise
        opened = OpenFile(file, self._open_fd(path, os.O_RDONLY | BINARY))
        opened.is_read_only = True
        return opened

    def open_direct(self, opened: OpenFile) -> bool:
        """Give a file its `direct_fd`. Return False if the file system has no O_DIRECT writes."""
        if opened.direct_fd < 0:
            try:
                opened.direct_fd = _open_descriptor(self.path(opened.name), _DIRECT)
            except OSError as error:
                if error.errno != errno.EINVAL:
                    raise
        return opened.direct_fd >= 0

    def _open_fd(self, path: str, flags: int) -> int:
        try:
            return _open_descriptor(path, flags)
        except OSError as error:
            if error.errno not in (errno.EMFILE, errno.ENFILE) or not self._evict(16):
                raise
            return _open_descriptor(path, flags)

    def _evict(self, count: int, keep: OpenFile | None = None) -> int:
        """Evict up to `count` least recently used files that are not held; return how many were closed."""
        victims: list[OpenFile] = []
        for opened in self._open.values():
            if len(victims) == count:
                break
            if not (opened.holds or opened.sync_error or opened is keep):
                victims.append(opened)
        closed = 0
        for victim in victims:
            if victim.is_dirty and victim.name.endswith(".log") and self.sync_before_close is not None:
                self._closing += 1
                self.sync_before_close(victim)
            else:
                self._drop(victim)
                closed += 1
        return closed

    def synced_for_close(self, opened: OpenFile) -> None:
        """Take a file out of the cache after its sync, which still holds it, unless it is in use again."""
        self._closing -= 1
        if opened.is_cached and opened.holds == 1 and not (opened.is_dirty or opened.sync_error):
            self._drop(opened)

    @hot
    def write(self, opened: OpenFile, position: int, buffers: Sequence[Buffer]) -> None:
        """Write to a file. If a consumer is reading at its end, keep a copy of a small write as the tail."""
        tail, opened.tail = opened.tail, b""
        opened.direct_end = -1
        size = write_all(opened.fd, position, buffers)
        # A slice since the last write begins a new tail. Otherwise a write can only extend the existing one.
        if opened.is_followed:
            opened.is_followed, opened.tail_at, tail = False, position, b""
        elif not tail or opened.tail_at + len(tail) != position:
            return
        if len(tail) + size <= TAIL_BYTES_MAX:
            self._tails_bytes += size
            if self._tails_bytes > TAILS_BYTES_MAX:
                self._drop_tails()
            opened.tail = tail + b"".join(buffers)
            self._with_tails.append(opened)

    def _drop_tails(self) -> None:
        for opened in self._with_tails:
            opened.tail = b""
        self._with_tails.clear()
        self._tails_bytes = 0

    @hot
    def hold(self, opened: OpenFile) -> None:
        """Keep a file open until `release`."""
        opened.holds += 1

    @hot
    def release(self, opened: OpenFile) -> None:
        """Release a file. One that has left the cache is closed when its last holder releases it."""
        assert opened.holds > 0
        opened.holds -= 1
        if opened.holds == 0 and not opened.is_cached:
            opened.close()

    def _drop(self, opened: OpenFile) -> None:
        assert opened.is_cached
        self._remove(opened.name)
        opened.is_cached = False
        if opened.holds == 0:
            opened.close()

    def _add(self, opened: OpenFile) -> None:
        self._open[opened.name] = opened
        self._by_top.setdefault(_top(opened.name), {})[opened.name] = None

    def _remove(self, name: str) -> OpenFile:
        names = self._by_top[_top(name)]
        del names[name]
        if not names:
            del self._by_top[_top(name)]
        return self._open.pop(name)

    def _within(self, file: str) -> list[str]:
        """Return the names of the open files that are `file` itself or lie in that directory."""
        return [name for name in self._by_top.get(_top(file), ()) if f"{name}/".startswith(f"{file}/")]

    def rename(self, file: str, to: str) -> None:
        """Rename a file or directory, and the affected cache entries."""
        if self.before_name_change is not None:
            self.before_name_change(file)
            self.before_name_change(to)
        if not RENAMES_OPEN_FILES:
            self._close_idle(file)
            self._close_idle(to)
        change_name(os.replace, self.path(file), self.path(to))
        self._forget(to)
        for name in self._within(file):
            opened = self._remove(name)
            opened.name = to + name[len(file) :]
            self._add(opened)

    def unlink(self, file: str) -> None:
        """Remove a file or an empty directory, if it exists."""
        path = self.path(file)
        if self.before_name_change is not None:
            self.before_name_change(file)
        if not RENAMES_OPEN_FILES:
            self._close_idle(file)
        try:
            is_dir = stat.S_ISDIR(os.lstat(path).st_mode)
            change_name(os.rmdir if is_dir else os.unlink, path)
        except FileNotFoundError:
            pass
        self._forget(file)
        if self._spellings is not None:
            self._spellings.pop(file.lower(), None)

    def is_held(self, file: str) -> bool:
        """Return whether a file, or any file of a directory, is held."""
        return any(self._open[name].holds for name in self._within(file))

    def _close_idle(self, file: str) -> None:
        """Close a file, or the files of a directory, as far as nothing holds them."""
        for name in self._within(file):
            opened = self._open[name]
            if not (opened.holds or opened.sync_error):
                self._drop(opened)

    def _forget(self, file: str) -> None:
        opened = self._open.get(file)
        if opened is not None:
            self._drop(opened)

    def make_dir(self, file: str) -> None:
        """Create a directory, unless it exists."""
        path = self.path(file)
        try:
            os.mkdir(path)
        except FileExistsError:
            if not stat.S_ISDIR(os.stat(path).st_mode):
                raise

    def room(self, file: str) -> tuple[int, int]:
        """Return the size of a file's volume and the space available to this user, in bytes."""
        if hasattr(os, "statvfs"):
            volume = os.statvfs(self.path(file))
            return volume.f_blocks * volume.f_frsize, volume.f_bavail * volume.f_frsize
        import shutil  # for Windows only, because it loads two compression libraries

        usage = shutil.disk_usage(self.path(file))
        return usage.total, usage.free

    def list_dir(self, file: str) -> list[Entry]:
        """List a directory, sorted by name. Entries that vanish meanwhile are left out."""
        entries: list[Entry] = []
        with os.scandir(self.path(file)) as listing:
            for entry in listing:
                try:
                    # Not `entry.stat()`: on Windows that gives an outdated size for a file that is open.
                    status = os.stat(entry.path)
                except FileNotFoundError:
                    continue
                is_dir = stat.S_ISDIR(status.st_mode)
                size = 0 if is_dir else status.st_size
                entries.append(Entry(entry.name, size, is_dir, status.st_mtime_ns // 1_000_000))
        entries.sort(key=_NAME)
        return entries

    def open_dir(self, file: str) -> int | None:
        """Open a directory for a sync; None where that is not supported (Windows)."""
        path = self.path(file)
        if not hasattr(os, "O_DIRECTORY"):
            return None
        return self._open_fd(path, os.O_RDONLY | os.O_DIRECTORY)

    def close(self) -> None:
        """Close all files that are not held."""
        for opened in list(self._open.values()):
            self._drop(opened)


def _spellings_in(root: str) -> dict[str, str] | None:
    try:
        return {name.lower(): name for name in os.listdir(root)} if ignores_case(root) else None
    except OSError:  # the first operation will report it
        return {}


def _top(name: str) -> str:
    return name.partition("/")[0]


def _open_descriptor(path: str, flags: int) -> int:
    fd = os.open(path, flags, 0o600 if path.rpartition("/")[2].startswith(SECRET_FILE) else 0o644)
    if is_kept_for_imports(fd):
        os.close(fd)
        raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
    return fd


@hot
def write_all(fd: int, position: int, buffers: Sequence[Buffer]) -> int:
    """Write the buffers one after the other, however many calls that takes; return their size. Raises OSError."""
    written = pwrite(fd, buffers[0], position) if len(buffers) == 1 else _write_some(fd, position, buffers)
    if written == total_size(buffers):
        return written
    rest = after(buffers, written)
    while rest:
        written_now = _write_some(fd, position + written, rest)
        rest = after(rest, written_now)
        written += written_now
    return written


@hot
def _write_some(fd: int, position: int, buffers: Sequence[Buffer]) -> int:
    if HAS_PWRITEV:
        return os.pwritev(fd, buffers[:IOV_MAX], position)
    return pwrite(fd, buffers[0], position) if buffers else 0


def after(buffers: Sequence[Buffer], count: int) -> list[Buffer]:
    """Return the buffers without their first `count` bytes, omitting empty ones."""
    rest: list[Buffer] = []
    for buffer in buffers:
        size = len(buffer)
        if count >= size:
            count -= size
        elif count:
            rest.append(memoryview(buffer)[count:])
            count = 0
        else:
            rest.append(buffer)
    return rest


@hot
def read_some(fd: int, length: int, position: int) -> bytes:
    """Read up to `length` bytes; fewer only at the end of the file."""
    data = pread(fd, length, position)
    if len(data) == length or not data:
        return data
    parts = [data]
    read_bytes = len(data)
    while read_bytes < length:
        data = pread(fd, length - read_bytes, position + read_bytes)
        if not data:
            break
        parts.append(data)
        read_bytes += len(data)
    return b"".join(parts)
