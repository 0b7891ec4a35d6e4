"""An in-memory disk that gives the guarantees which `rafka.core.effects` documents, and no others.

Each file stores its synced bytes and the operations since. A power loss keeps any subset of the sectors of each
unsynced write, so writes are lost, torn and reordered. It also keeps any subset of the unsynced directory changes.
A failed sync drops the dirty pages, and no later sync covers them, as on Linux ("fsyncgate").

A name is durable if it survives any crash, which takes a sync of its directory.
"""

import errno
from collections.abc import Callable, Mapping
from random import Random

from rafka.core.effects import (
    DiskEffect,
    HashBatches,
    List,
    MakeDir,
    Measure,
    Read,
    ReadDirect,
    Rename,
    Sync,
    SyncDir,
    Truncate,
    Unlink,
    Write,
)
from rafka.core.events import DiskEvent, Done, Entry, Failed, Listed, Loaded, Measured, Synced, Written
from rafka.core.log.directory import is_deletion, removal_order
from rafka.core.record.hashing import hash_batches
from rafka.core.types import File
from rafka.sim.world.volume import Volume, blocks_bytes

SECTOR_BYTES = 512
PAGE_BYTES = 4096
DiskCopy = Mapping[str, bytes | None]
"""Files by name; None: a directory."""
VOLUME_BYTES = 1 << 40

OPS = {
    Write: "write",
    Sync: "sync",
    Read: "read",
    ReadDirect: "read",
    HashBatches: "read",
    Truncate: "truncate",
    Rename: "rename",
    Unlink: "unlink",
    MakeDir: "makedir",
    SyncDir: "syncdir",
    List: "list",
    Measure: "measure",
}
"""The name of the operation of each kind of effect."""


class Inode:
    """The content of a file."""

    __slots__ = ("bad", "data", "modified_ms", "synced", "unsynced")

    def __init__(self) -> None:
        self.data = bytearray()
        """The content as a process reads it, from the page cache."""
        self.synced = bytearray()
        """The content that survives any power loss."""
        self.unsynced: list[tuple[int, bytes | None]] = []
        """The changes since the last sync: (position, bytes) for a write, and (length, None) for a truncation."""
        self.bad: set[int] = set()
        """The sectors that cannot be read until they are written again."""
        self.modified_ms = 0

    def apply(self, position: int, data: bytes | None) -> None:
        """Write or truncate in the page cache."""
        _apply(self.data, position, data)
        self.unsynced.append((position, data))
        if self.bad:
            end = position if data is None else position + len(data)
            self.bad -= set(range(position // SECTOR_BYTES, -(-end // SECTOR_BYTES)))

    def is_bad(self, position: int, length: int) -> bool:
        """Return whether a range overlaps an unreadable sector."""
        if not self.bad:
            return False
        return any(
            position < (bad + 1) * SECTOR_BYTES and bad * SECTOR_BYTES < position + length for bad in self.bad
        )

    def flip(self, position: int, bit: int) -> None:
        """Flip a bit, in the cache and on the medium."""
        for content in (self.data, self.synced):
            if position < len(content):
                content[position] ^= 1 << bit
        self.unsynced = [(start, _flipped(data, position - start, bit)) for start, data in self.unsynced]


class SimDisk:
    """A simulated disk, which performs every DiskEffect at once. `DiskScheduler` adds latency and random faults."""

    def __init__(self) -> None:
        self.files: dict[str, Inode | None] = {"": None}
        """Names to files; a directory is None."""
        self._durable: dict[str, Inode | None] = {"": None}
        """The names that survive any crash, in the same form as `files`."""
        self._children: dict[str, dict[str, None]] = {}
        """Names by directory: all current ones, and some removed ones."""
        self._changed: dict[str, dict[str, None]] = {}
        """Names by directory whose last change SyncDir has not made durable."""
        self._orphans: dict[str, Inode | None] = {}
        """The durable entries of directories that are gone for good, and whose names new directories have taken."""
        self.failures: dict[tuple[str, int], int] = {}
        """The errno of each planned failure, by operation and by the number of the call. Each is used once."""
        self.wall_ms: Callable[[], int] | None = None
        """Gives a written file its time. Without a clock, all files are of 1970."""
        self.volume: Volume | None = None
        """The limit of its space, if it has one."""
        self._counts: dict[str, int] = {}
        self._performers: dict[type, Callable[..., DiskEvent]] = {
            Write: self._write,
            Sync: self._sync,
            Read: self._read,
            ReadDirect: self._read,
            HashBatches: self._hash_batches,
            Truncate: self._truncate,
            Rename: self._rename,
            Unlink: self._unlink,
            MakeDir: self._make_dir,
            SyncDir: self._sync_dir,
            List: self._list_dir,
            Measure: self._measure,
        }

    def fail(self, op: str, error: int, after: int = 0) -> None:
        """Make the operation `op` ("write", "sync", ...) fail once, after `after` more calls."""
        self.failures[op, self._counts.get(op, -1) + 1 + after] = error

    def limit(self, free_bytes: int, *, copies_on_write: bool = False) -> None:
        """Leave only this much space. From now on it follows from what is written and deleted."""
        self.volume = Volume(self._used_bytes(), free_bytes, copies_on_write=copies_on_write)

    def fill(self) -> None:
        """Let another program take the free space of a disk that has a limit."""
        assert self.volume is not None
        self.volume.foreign_bytes += self.volume.free_bytes(self._used_bytes())

    def perform(self, effect: DiskEffect) -> DiskEvent:
        """Perform one effect and answer it."""
        effect_type = type(effect)
        op = OPS[effect_type]
        count = self._counts[op] = self._counts.get(op, -1) + 1
        if self.failures:
            error = self.failures.pop((op, count), None)
            if error is not None:
                return self.fail_now(effect, error, 0.5)
        try:
            return self._performers[effect_type](effect)
        except OSError as os_error:
            error_number = os_error.errno or errno.EIO
            return Failed(effect.file, effect.token, op, error_number, str(os_error.strerror))

    def fail_now(self, effect: DiskEffect, error: int, share: float) -> DiskEvent:
        """Fail one effect with its side effects: a `share` of a write is applied, and a sync drops its dirty pages."""
        if isinstance(effect, Write) and effect.file in self.files:
            data = b"".join(effect.buffers)
            self.inode(effect.file).apply(effect.position, data[: int(share * len(data))])
        if isinstance(effect, Sync) and effect.file in self.files:
            self.inode(effect.file).unsynced = []
        return Failed(effect.file, effect.token, OPS[type(effect)], error, "injected")

    def crash(self, rng: Random, mode: str = "any", *, names: bool = True) -> None:
        """Lose power: only synced data is certain to survive.

        `mode` says what becomes of each file's unsynced data. With "any", all, none or part of it is lost, and with
        "nothing", none. The other modes are the `loss` kinds of `faults.KINDS`. `names` says whether unsynced
        directory changes can be undone.
        """
        durable_inodes = {id(inode) for inode in self._durable.values()}
        moved = self._in_renamed_directories()
        # Decide which changes of names survive. `self` stands for a missing name, because None means a directory.
        for name in sorted({*self.files, *self._durable}):
            is_unsynced = self.files.get(name, self) is not self._durable.get(name, self)
            if is_unsynced and (not names or rng.random() < 0.5):
                self._copy_name(name)
        # The files of a removed directory must not reappear in a new directory of the same name.
        for name, orphan in self._orphans.items():
            if self._durable.get(name, self) is orphan and self.files.get(name, self) is not orphan:
                del self._durable[name]
        self._orphans = {}
        self._durable |= {name: inode for name, inode in moved.items() if _parent(name) in self._durable}
        self._keep_renamed(durable_inodes)
        # An entry survives only together with its directory.
        self.files = {path: entry for path, entry in self._durable.items() if _parent(path) in self._durable}
        self._durable = dict(self.files)
        self._children, self._changed = {}, {}
        for name in self.files:
            if name:
                self._children.setdefault(_parent(name), {})[name] = None
        for name in sorted(self.files):
            inode = self.files[name]
            if inode is not None:
                inode.data = _survivor(inode, rng, mode)
                inode.synced, inode.unsynced = bytearray(inode.data), []

    def wipe(self) -> None:
        """Remove all files and directories."""
        self.files = {"": None}
        self._durable = {"": None}
        self._children, self._changed, self._orphans = {}, {}, {}

    def _in_renamed_directories(self) -> dict[str, Inode]:
        """Return the files that come back with their directory's old name, since its rename does not touch them."""
        present = {id(inode) for inode in self.files.values()}
        return {
            name: inode
            for name, inode in self._durable.items()
            if inode is not None and id(inode) in present and _parent(name) not in self.files
        }

    def _keep_renamed(self, former: set[int]) -> None:
        """Keep at least one of a renamed file's two names, as a journaling file system does."""
        named = {id(inode) for inode in self._durable.values()}
        for name, inode in self.files.items():
            if inode is not None and id(inode) in former and id(inode) not in named:
                self._durable[name] = inode

    @property
    def durable_names(self) -> dict[str, Inode | None]:
        """The names that survive any crash, with their inodes."""
        return self._durable

    @classmethod
    def of(cls, files: Mapping[str, bytes | None]) -> "SimDisk":
        """Create a disk that holds the files durably. A directory is None."""
        disk = cls()
        disk.hold(files)
        return disk

    def copy(self) -> DiskCopy:
        """Return the present content, for `hold`."""
        return {
            name: None if inode is None else bytes(inode.data) for name, inode in self.files.items() if name
        }

    def hold(self, files: DiskCopy) -> None:
        """Replace the disk's content with the files, durably."""
        self.wipe()
        for name in sorted(files):
            content = files[name]
            if not name or _parent(name) not in self.files:
                continue
            inode = None if content is None else Inode()
            if inode is not None and content is not None:
                inode.data, inode.synced = bytearray(content), bytearray(content)
                self._touch(inode)
            self._put(name, inode)
        self._durable = dict(self.files)
        self._changed = {}

    def take_over(self, other: "SimDisk") -> None:
        """Adopt the content of another disk, including its unsynced changes."""
        for part in ("files", "_durable", "_children", "_changed"):
            setattr(self, part, getattr(other, part))

    def plant(self, name: str, inode: Inode | None) -> None:
        """Add a file or a directory (None) under a durable name, as if it had always existed."""
        parent = _parent(name)
        if parent not in self.files:
            self.plant(parent, None)
        self._put(name, inode)
        self._durable[name] = inode

    def durable(self, name: str) -> bytearray | None:
        """Return the bytes of a file that survive any crash; None if its name is not durable."""
        inode = self._durable.get(name)
        return None if inode is None else inode.synced

    def names_in(self, directory: str) -> list[str]:
        """Return the full names of a directory's entries, sorted."""
        children = self._children.get(directory)
        return sorted(name for name in children if name in self.files) if children else []

    def inode(self, name: str) -> Inode:
        """Return a file. Raises FileNotFoundError."""
        inode = self.files.get(name)
        if inode is None:
            raise FileNotFoundError(errno.ENOENT, "not there")
        return inode

    # ---- effects -------------------------------------------------------------------------------------

    def _sync(self, effect: Sync) -> DiskEvent:
        inode = self.inode(effect.file)
        for change in inode.unsynced:
            _apply(inode.synced, *change)
        inode.unsynced = []
        return Synced(effect.file, effect.token)

    def _read(self, effect: Read | ReadDirect) -> DiskEvent:
        inode = self.inode(effect.file)
        if inode.is_bad(effect.position, effect.length):
            raise OSError(errno.EIO, "a bad sector")
        end = effect.position + effect.length
        return Loaded(effect.file, effect.token, bytes(memoryview(inode.data)[effect.position : end]))

    def _hash_batches(self, effect: HashBatches) -> DiskEvent:
        loaded = self._read(Read(effect.file, effect.position, effect.length))
        assert isinstance(loaded, Loaded)
        return Loaded(effect.file, effect.token, hash_batches(loaded.data))

    def _list_dir(self, effect: List) -> DiskEvent:
        return Listed(effect.file, effect.token, self._list(effect.file))

    def _measure(self, effect: Measure) -> DiskEvent:
        if effect.file not in self.files:
            raise FileNotFoundError(errno.ENOENT, "not there")
        if self.volume is not None:
            free_bytes = self.volume.free_bytes(self._used_bytes())
            return Measured(effect.file, effect.token, self.volume.total_bytes, free_bytes)
        used = sum(len(inode.data) for inode in self.files.values() if inode is not None)
        return Measured(effect.file, effect.token, VOLUME_BYTES, VOLUME_BYTES - used)

    def _truncate(self, effect: Truncate) -> DiskEvent:
        self.inode(effect.file).apply(effect.length, None)
        return Done(effect.file, effect.token)

    def _write(self, effect: Write) -> DiskEvent:
        inode = self.files.get(effect.file)
        if inode is None:
            if effect.file in self.files:
                raise IsADirectoryError(errno.EISDIR, "a directory")
            self._need_dir(_parent(effect.file))
            inode = Inode()
            self._put(effect.file, inode)
        buffers = effect.buffers
        if self.volume is not None and not self.volume.admits(effect, len(inode.data), self._used_bytes()):
            if (fitting := blocks_bytes(len(inode.data)) - effect.position) > 0:
                inode.apply(effect.position, b"".join(buffers)[:fitting])
            raise OSError(errno.ENOSPC, "no space left")
        inode.apply(effect.position, bytes(buffers[0]) if len(buffers) == 1 else b"".join(buffers))
        self._touch(inode)
        return Written(effect.file, effect.token)

    def _touch(self, inode: Inode) -> None:
        if self.wall_ms is not None:
            inode.modified_ms = self.wall_ms()

    def _rename(self, effect: Rename) -> DiskEvent:
        if effect.file not in self.files:
            raise FileNotFoundError(errno.ENOENT, "not there")
        self._need_dir(_parent(effect.to))
        if not self._has_space(effect):
            if not is_deletion(effect):
                raise OSError(errno.ENOSPC, "no space left")
            # This rename only marks a directory for deletion, so a full disk deletes the directory at once.
            for name in (*removal_order(self.names_in(effect.file)), effect.file):
                self._unlink(Unlink(File(name)))
            return Done(effect.file, effect.token)
        for name in (effect.file, *self.names_in(effect.file)):
            self._put(effect.to + name[len(effect.file) :], self.files.pop(name))
            self._changed.setdefault(_parent(name), {})[name] = None
        return Done(effect.file, effect.token)

    def _unlink(self, effect: Unlink) -> DiskEvent:
        if self.names_in(effect.file):
            raise OSError(errno.ENOTEMPTY, "not empty")
        self.files.pop(effect.file, None)
        self._changed.setdefault(_parent(effect.file), {})[effect.file] = None
        return Done(effect.file, effect.token)

    def _make_dir(self, effect: MakeDir) -> DiskEvent:
        self._need_dir(_parent(effect.file))
        if effect.file not in self.files:
            if not self._has_space(effect):
                raise OSError(errno.ENOSPC, "no space left")
            if effect.file not in self._durable:
                former = self._changed.get(effect.file, ())
                self._orphans |= {name: self._durable[name] for name in former if name in self._durable}
            self._put(effect.file, None)
        return Done(effect.file, effect.token)

    def _sync_dir(self, effect: SyncDir) -> DiskEvent:
        self._need_dir(effect.file)
        for name in self._changed.pop(effect.file, ()):
            self._copy_name(name)
            if name not in self.files:
                self._children.get(effect.file, {}).pop(name, None)
        return Done(effect.file, effect.token)

    def _list(self, directory: str) -> list[Entry]:
        self._need_dir(directory)
        return [self._entry(name) for name in self.names_in(directory)]

    def _entry(self, name: str) -> Entry:
        inode = self.files[name]
        size = 0 if inode is None else len(inode.data)
        return Entry(
            name.rpartition("/")[2],
            size,
            is_dir=inode is None,
            modified_ms=0 if inode is None else inode.modified_ms,
        )

    def _used_bytes(self) -> int:
        return sum(blocks_bytes(len(inode.data)) for inode in self.files.values() if inode is not None)

    def _has_space(self, effect: Rename | MakeDir) -> bool:
        return self.volume is None or self.volume.admits(effect, 0, self._used_bytes())

    def _need_dir(self, name: str) -> None:
        # `self` stands for a missing name, because None means a directory.
        if self.files.get(name, self) is not None:
            raise FileNotFoundError(errno.ENOENT, "no such directory")

    def _put(self, name: str, inode: Inode | None) -> None:
        self.files[name] = inode
        directory = _parent(name)
        self._children.setdefault(directory, {})[name] = None
        self._changed.setdefault(directory, {})[name] = None

    def _copy_name(self, name: str) -> None:
        """Make the present state of a name durable, whether it exists or was removed."""
        if name in self.files:
            self._durable[name] = self.files[name]
        else:
            self._durable.pop(name, None)


def _parent(name: str) -> str:
    return name.rpartition("/")[0]


def _apply(content: bytearray, position: int, data: bytes | None) -> None:
    """Write `data` at a position, filling any gap with zeros; if `data` is None, set the length to `position`."""
    length = position if data is None else position + len(data)
    if data is None:
        del content[length:]
    if len(content) < length:
        content.extend(bytes(length - len(content)))
    if data is not None:
        content[position:length] = data


def _flipped(data: bytes | None, position: int, bit: int) -> bytes | None:
    if data is None or not 0 <= position < len(data):
        return data
    changed = bytearray(data)
    changed[position] ^= 1 << bit
    return bytes(changed)


def _survivor(inode: Inode, rng: Random, mode: str) -> bytearray:
    """Return the content of a file after a power loss. The modes "nothing" and "everything" say what is lost."""
    if not inode.unsynced:
        return inode.data if inode.data == inode.synced else bytearray(inode.synced)
    content = bytearray(inode.synced)
    changes = inode.unsynced
    if mode == "any":
        mode = rng.choice(("nothing", "everything", "sectors"))
    elif mode == "files":
        mode = rng.choice(("nothing", "everything"))
    elif mode == "suffix":
        changes = changes[: int(rng.random() * (len(changes) + 1))]
    piece_bytes = PAGE_BYTES if mode == "pages" else SECTOR_BYTES
    if mode == "everything":
        return content
    for position, data in changes:
        if mode in ("nothing", "suffix"):
            _apply(content, position, data)
        elif data is not None:
            _apply_some(content, position, data, rng, piece_bytes, torn=mode == "torn")
        elif rng.random() < 0.5:
            _apply(content, position, None)
    return content


def _apply_some(content: bytearray, start: int, data: bytes, rng: Random, piece: int, *, torn: bool) -> None:
    """Apply a random subset of a write's pieces; with `torn`, some of them only in part."""
    position = 0
    while position < len(data):
        # A piece ends at the next multiple of `piece` bytes in the file.
        end = min(len(data), position + piece - (start + position) % piece)
        if rng.random() < 0.5:
            is_partial = torn and rng.random() < 0.5
            kept = position + int(rng.random() * (end - position)) if is_partial else end
            if kept > position:
                _apply(content, start + position, data[position:kept])
        position = end
