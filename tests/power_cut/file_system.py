"""Builds the directories that a power cut may leave, from the changes that a process has made to its files.

The rules are only what POSIX promises. They share no code with the simulator's disk:

- A change of a file's content is durable once an fsync or fdatasync of that file, which began after the change, has ended.
- A write through a descriptor with O_DSYNC is durable once it has ended.
- A new, renamed or removed name is durable once such an fsync of its directory has ended.
- Every other change may be kept or lost, independently of all others. A write may also be torn at sector boundaries, and
  may make its file longer without its data arriving.
"""

import math
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

SECTOR_BYTES = 512


@dataclass(eq=False)
class Inode:
    """The identity of a file or a directory, which survives a rename."""

    is_directory: bool


@dataclass
class Change:
    """One change of a file or a directory. Times are line numbers of the trace."""

    inode: Inode
    time: int
    durable_time: float = field(default=math.inf, kw_only=True)


@dataclass
class WriteChange(Change):
    position: int
    data: bytes


@dataclass
class SizeChange(Change):
    size: int
    may_shrink: bool


@dataclass
class NameChange(Change):
    """An atomic change of a directory's entries. None removes a name."""

    entries: dict[str, Inode | None]


class DirectoryState:
    """The content of a directory tree, to which changes are applied in order."""

    def __init__(self, root: Inode) -> None:
        self._root = root
        self._contents: dict[Inode, bytearray] = {}
        self._entries: dict[Inode, dict[str, Inode | None]] = {}

    def apply(self, change: Change) -> None:
        match change:
            case WriteChange():
                self._write(change.inode, change.position, change.data)
            case SizeChange():
                self._grow(change.inode, change.size)
                if change.may_shrink:
                    del self._contents[change.inode][change.size :]
            case NameChange():
                self._entries.setdefault(change.inode, {}).update(change.entries)

    def apply_torn(self, change: WriteChange, random: Random) -> None:
        """Apply each sector of a write with a chance of one half. The file may get its new size in any case."""
        end = change.position + len(change.data)
        if random.random() < 0.5:
            self._grow(change.inode, end)
        for sector in range(change.position // SECTOR_BYTES, math.ceil(end / SECTOR_BYTES)):
            if random.random() < 0.5:
                start = max(sector * SECTOR_BYTES, change.position)
                stop = (sector + 1) * SECTOR_BYTES
                self._write(
                    change.inode, start, change.data[start - change.position : stop - change.position]
                )

    def tree(self, directory: Inode | None = None) -> dict[str, bytes | None]:
        """Return the content of each file by its relative path, and None for each directory. Parents come first."""
        tree: dict[str, bytes | None] = {}
        for name, inode in self._entries.get(directory or self._root, {}).items():
            if inode is not None and inode.is_directory:
                tree[name] = None
                tree |= {f"{name}/{path}": content for path, content in self.tree(inode).items()}
            elif inode is not None:
                tree[name] = bytes(self._contents.get(inode, b""))
        return tree

    def save(self, path: Path) -> None:
        """Create the tree as real files."""
        path.mkdir(parents=True)
        for name, content in self.tree().items():
            if content is None:
                (path / name).mkdir()
            else:
                (path / name).write_bytes(content)

    def _grow(self, inode: Inode, size: int) -> None:
        content = self._contents.setdefault(inode, bytearray())
        content += bytes(max(size - len(content), 0))

    def _write(self, inode: Inode, position: int, data: bytes) -> None:
        self._grow(inode, position)
        self._contents[inode][position : position + len(data)] = data


def state_after_cut(
    root: Inode, changes: list[Change], time: int, loss: float, random: Random
) -> DirectoryState:
    """Return a state after a power cut just before `time`.

    `loss` is the chance that a change which is not durable is lost. Unless it is 0 or 1, surviving writes may be torn.
    """
    state = DirectoryState(root)
    for change in changes:
        if change.time >= time:
            break
        if change.durable_time < time or loss == 0:
            state.apply(change)
        elif random.random() < loss:
            continue
        elif isinstance(change, WriteChange) and random.random() < 0.3:
            state.apply_torn(change, random)
        else:
            state.apply(change)
    return state
