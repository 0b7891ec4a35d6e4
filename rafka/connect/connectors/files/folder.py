"""The files that a source reads, and their marks, which follow them through renames, copies and compression.

A mark is stored under its file's present name. If that name no longer has what was read, the file is looked for by
its inode, and then by its content among the rotated files. The followed name then has a blank mark with the old file's
time, by which all later rotations are found. They are read first, and only then does that time move on.
"""

import os
import re
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from errno import ELOOP, ENOENT, ENOTDIR
from fnmatch import fnmatchcase
from itertools import chain
from pathlib import Path
from posixpath import splitext
from stat import S_ISREG
from typing import BinaryIO, NamedTuple

import attrs

from rafka.connect.connector import ConnectorContext
from rafka.connect.connectors.files.marks import EDGE_BYTES, FileMark, FileMoved
from rafka.connect.connectors.files.names import are_related, rotations, unnumbered
from rafka.connect.connectors.files.packed import (
    OPENERS,
    PackingError,
    is_packed,
    unpacked,
    unpacked_chunks,
    unpacked_name,
)
from rafka.connect.records import SourcePositions

WILDCARD = re.compile(r"[*?[]")
UNFINISHED = (".part", ".partial", ".filepart", ".crdownload", ".tmp")
"""The extensions of files that get their names when they are whole."""
OPEN_FILES_MAX = 64
"""The files read last stay open, so that their ends can be read after they are deleted or moved elsewhere."""
LINGER_S = 5.0
"""Such a file is closed after this time without a change. Its writer may not know at once that it has moved."""
MISSING_S = 7 * 24 * 3600
"""The mark of a file that is gone is kept this long."""
COPY_SLACK_NS = 2_000_000_000
"""A compressor may round the time that it gives its file."""


class FileVersion(NamedTuple):
    """What `stat` says of a file."""

    inode: int
    size: int
    modified_ns: int


Listing = dict[str, FileVersion]


@attrs.define
class _Rotation:
    """What has happened to the marked files. moves: new marks by former name, each with its new name."""

    moves: dict[str, tuple[str, FileMark]] = attrs.field(factory=dict)
    gone: list[str] = attrs.field(factory=list)
    skipped: dict[str, str] = attrs.field(factory=dict)
    """Files that were written and rotated between two looks, each with its first name."""
    since: dict[str, int] = attrs.field(factory=dict)
    """For each followed name, the time from which its rotations are read."""
    copies: set[str] = attrs.field(factory=set)
    """New files whose originals are still there."""


class FileFolder:
    """Names are relative to the last folder of the path that has no wildcard."""

    def __init__(
        self, path: Path, positions: SourcePositions, context: ConnectorContext, *, reads_empty: bool = False
    ) -> None:
        self._given, self._context, self._reads_empty = path, context, reads_empty
        self._locate()
        self.marks = {name: FileMark(**mark) for name, mark in positions.items()}
        self.unsaved: set[str] = set()
        """The names whose marks a scan has changed or removed. They must be committed together."""
        self._seen: dict[str, FileVersion | None] = {}
        self._open: dict[str, BinaryIO] = {}
        self._removed: dict[str, BinaryIO] = {}
        """Open files that have left the folder, under names that no file can have."""
        self._copies: set[str] = set()

    def matching(self) -> list[str]:
        """Return the names that the path matches now."""
        return [name for name in self._listing() if self._is_wanted(name)]

    def scan(self) -> list[str]:
        """Return the files that have changed since the last scan: rotated ones by age, then the others by name."""
        listing = self._listing()
        if not all(self._is_in_place(name, listing) for name in self._changed(listing)):
            listing = self._follow_rotation()
        listing |= {name: _version(os.fstat(file.fileno())) for name, file in self._removed.items()}
        self._note_missing(listing)
        changed = [name for name in self._changed(listing) if name in listing and name not in self._copies]
        self._seen = {name: listing.get(name) for name in self.marks}
        due = {name for name in changed if self._is_due(name, listing[name])}
        due.update(filter(self._has_ended, self._removed))

        def order(name: str) -> tuple[bool, int, str]:
            is_rotated = self.marks[name].origin or unnumbered(name) in listing
            return not is_rotated, listing[name].modified_ns if is_rotated else 0, name

        return sorted(due, key=order)

    def look_again(self, name: str) -> None:
        """Let the next scan take a file for changed."""
        self._seen.pop(name, None)

    @contextmanager
    def reading(self, name: str) -> Iterator[tuple[BinaryIO, bool]]:
        """Yield a due file's content, and whether it cannot grow. Raises FileMoved, PackingError and OSError."""
        mark, listed = self.marks[name], self._seen[name]
        assert listed is not None
        if removed := self._removed.get(name):
            has_ended = self._has_ended(name)
            mark.inode, mark.size, mark.modified_ns = _version(os.fstat(removed.fileno()))
            yield removed, has_ended
            if has_ended:
                self._close(name)
                del self.marks[name]
            return
        self._close(name)
        file = self._open[name] = self._opened(name, listed)
        if len(self._open) > OPEN_FILES_MAX:
            self._close(next(iter(self._open)))
        version = _version(os.fstat(file.fileno()))
        if mark.is_blank and version != listed and self._was_rotated():
            raise FileMoved
        with unpacked(file, name) as content:
            if not mark.is_blank and not mark.is_in(content):
                raise FileMoved
            mark.inode, mark.size, mark.modified_ns = version
            yield content, is_packed(name)

    def close(self) -> None:
        """Close the files that were kept open."""
        for name in [*self._open, *self._removed]:
            self._close(name)

    # ---- listings ------------------------------------------------------------------------------------

    def _locate(self) -> None:
        """Find out what the path is, which may not exist at first."""
        self._path = self._given / "*" if self._given.is_dir() else self._given
        self._is_literal = self._path.is_file()
        self._pattern = self._path.name.casefold()
        self.root = next(one for one in self._path.parents if one.is_dir() or not WILDCARD.search(str(one)))

    def _listing(self, *, is_complete: bool = False) -> Listing:
        """List the files that match or have a mark; is_complete: and all others in their folders."""
        self._locate()
        if self._is_literal and not is_complete:
            names = [self._path.name, *self.marks]
        else:
            names = [name for name in self._names() if is_complete or self._is_relevant(name)]
        listing = {}
        for name in sorted(names):
            try:
                if S_ISREG((status := (self.root / name).stat()).st_mode):
                    listing[name] = _version(status)
            except OSError as error:
                if error.errno not in (ENOENT, ENOTDIR, ELOOP):
                    raise
        return listing

    def _names(self) -> Iterator[str]:
        """Yield the names in the folders that match, without the links to files that are read anyway."""
        pattern = self._path.parent.relative_to(self.root)
        for folder in self.root.glob(str(pattern)) if pattern.parts else [self.root]:
            parts = folder.relative_to(self.root).parts
            if any(part.startswith(".") for part in parts):
                continue
            prefix = "".join(f"{part}/" for part in parts)
            with (
                suppress(FileNotFoundError, NotADirectoryError, PermissionError),
                os.scandir(folder) as entries,
            ):
                yield from (
                    prefix + one.name
                    for one in entries
                    if not (one.is_symlink() and self._is_alias(Path(one)))
                )

    def _is_alias(self, link: Path) -> bool:
        """Return whether a link points to a file beside it that the path matches."""
        target = Path(os.path.realpath(link))
        return target.parent == link.parent.resolve() and self._is_wanted(target.name)

    def _is_wanted(self, name: str) -> bool:
        if self._is_literal:
            return name == self._path.name
        last = name.rpartition("/")[2].casefold()
        is_hidden = last.startswith((".", "~$")) or (
            last.endswith(UNFINISHED) and self._pattern.endswith("*")
        )
        return not is_hidden and fnmatchcase(last, self._pattern)

    def _is_relevant(self, name: str) -> bool:
        return name in self.marks or self._is_wanted(name)

    def _changed(self, listing: Listing) -> list[str]:
        names = self.marks.keys() | filter(self._is_wanted, listing)
        return sorted(name for name in names if self._seen.get(name, ()) != listing.get(name))

    def _note_missing(self, listing: Listing) -> None:
        """Note when files have gone, and forget them after a while, so that an inbox's marks stay few."""
        now_s = int(time.time())
        for name in self.marks.keys() - listing.keys():
            mark = self.marks[name]
            if not mark.missing_since_s:
                mark.missing_since_s = now_s
                self.unsaved.add(name)
            elif now_s - mark.missing_since_s > MISSING_S and name != self._path.name:
                del self.marks[name]
                self.unsaved.add(name)

    def _has_ended(self, removed: str) -> bool:
        quiet_s = abs(time.time() - os.fstat(self._removed[removed].fileno()).st_ctime)
        return quiet_s >= LINGER_S or len(self._removed) > OPEN_FILES_MAX

    def _is_due(self, name: str, listed: FileVersion) -> bool:
        mark = self.marks.setdefault(name, FileMark(modified_ns=listed.modified_ns))
        self._seen[name] = listed
        if mark.is_blank:
            mark.inode, mark.size = listed.inode, listed.size
            if not listed.size:
                self.unsaved.add(name)
        if not listed.size:
            return self._reads_empty and not mark.digest
        return not (_is_unchanged(mark, listed) and _is_read(name, mark))

    def _opened(self, name: str, listed: FileVersion) -> BinaryIO:
        """Open a file as it was listed, or longer. Raises FileMoved and OSError."""
        try:
            file = (self.root / name).open("rb", buffering=0)
        except FileNotFoundError:
            raise FileMoved from None
        status = os.fstat(file.fileno())
        if status.st_ino != listed.inode or status.st_size < listed.size:
            file.close()
            raise FileMoved
        return file

    def _close(self, name: str) -> None:
        if file := self._taken(name):
            file.close()

    def _taken(self, name: str) -> BinaryIO | None:
        return self._open.pop(name, None) or self._removed.pop(name, None)

    # ---- rotation ------------------------------------------------------------------------------------

    def _is_in_place(self, name: str, listing: Listing) -> bool:
        """Return whether a name still has the file of which something was read."""
        mark, listed = self.marks.get(name), listing.get(name)
        if name in self._removed:
            return True
        if mark is None or listed is None or mark.inode != listed.inode or mark.missing_since_s:
            return False
        if mark.is_blank:
            return bool(mark.origin) or (mark.is_empty_record and _is_unchanged(mark, listed))
        with suppress(FileMoved):
            return _is_unchanged(mark, listed) or self._continued(mark, name, listed) is not None
        return False

    def _was_rotated(self) -> bool:
        """Return whether files were rotated since the scan. An unread file has no content to be known by."""
        listing = self._listing(is_complete=True)
        return any(listing[one] != self._seen.get(one) for one in self._rotation(listing).skipped)

    def _continued(
        self, mark: FileMark, name: str, listed: FileVersion, *, may_be_shorter: bool = False
    ) -> FileMark | None:
        """Return the mark for a file, if that has what was read. Raises FileMoved."""
        with (
            suppress(PackingError, PermissionError),
            self._opened(name, listed) as file,
            unpacked(file, name) as content,
        ):
            if mark.is_in(content):
                return attrs.evolve(mark, inode=listed.inode)
            if may_be_shorter and (shorter := mark.in_earlier_copy(content)):
                return attrs.evolve(shorter, inode=listed.inode)
        return None

    def _follow_rotation(self) -> Listing:
        """Move the marks to where their files are now. No listing is atomic, so a second one must confirm it."""
        while True:
            listing = self._listing(is_complete=True)
            with suppress(FileMoved):
                rotation = self._rotation(listing)
                if self._confirms(self._listing(is_complete=True), listing):
                    self._apply(rotation, listing)
                    return listing

    def _confirms(self, later: Listing, listing: Listing) -> bool:
        """Return whether no file that matters was renamed or truncated meanwhile."""
        inodes = {mark.inode for mark in self.marks.values()}
        inodes |= {listed.inode for name, listed in listing.items() if self._is_relevant(name)}
        return all(
            name in listing and listing[name].inode == now.inode and listing[name].size <= now.size
            for name, now in later.items()
            if now.inode in inodes
        )

    def _rotation(self, listing: Listing) -> _Rotation:
        """Find out where the marked files are, without changing a mark. Raises FileMoved."""
        found = _Rotation()
        changed = set(self._changed(listing))
        lost = {
            name: mark
            for name, mark in self.marks.items()
            if (name in changed or mark.is_blank) and not self._is_in_place(name, listing)
        }
        free = {
            name for name in listing if name in lost or name not in self.marks or self.marks[name].is_blank
        }
        self._find_renamed({name: self.marks[name] for name in self._removed} | lost, listing, free, found)
        rotated = rotations(sorted(listing, key=lambda one: listing[one].modified_ns) if lost else ())
        packed = {name: [*filter(is_packed, some)] for name, some in rotated.items()}
        for name, mark in lost.items():
            first = mark.origin or unnumbered(name)
            if name not in found.moves and not mark.is_blank:
                copies = rotated[first or name]
                if first and not (
                    mark.origin or first in self.marks
                ):  # such as part-0001, of which there may be many
                    copies = [] if is_packed(name) else packed.get(first, [])
                self._find_copy(name, copies, listing, free, found)
            if name not in found.moves and name in changed and (name in listing or not mark.missing_since_s):
                found.gone.append(name)
            if not first:
                to = found.moves[name][0] if name in found.moves else ""
                extended = rotated[name + splitext(to)[1]] if to.startswith(name) else []  # app.log.1.old
                self._find_skipped(name, rotated[name] + extended, listing, found)
        new = (name for name in free if self._is_wanted(name) or name in found.skipped)
        found.copies = {name for name in new if self._is_copy(name, listing)}
        found.skipped = {name: one for name, one in found.skipped.items() if name in free - found.copies}
        return found

    def _find_renamed(
        self, lost: dict[str, FileMark], listing: Listing, free: set[str], found: _Rotation
    ) -> None:
        by_inode = {listing[name].inode: name for name in free}
        for name, mark in lost.items():
            to = by_inode.get(mark.inode)
            if to is None or to not in free or mark.is_blank:
                continue
            listed = listing[to]
            # Inodes are reused, though not those of open files.
            is_other = listed.size <= mark.size and listed.modified_ns != mark.modified_ns
            if name not in self._open and name not in self._removed and self._is_wanted(to):
                is_new = mark.missing_since_s if to == name else not are_related(name, to)
                is_other |= bool(is_new) and not _is_plainly(mark, listed)
            if not is_other and (moved := self._continued(mark, to, listed)):
                found.moves[name] = (to, moved)
                free.remove(to)

    def _find_copy(
        self, name: str, rotated: list[str], listing: Listing, free: set[str], found: _Rotation
    ) -> None:
        mark = self.marks[name]
        same = [name, *(name + suffix for suffix in OPENERS)]
        if mark.missing_since_s:
            same = [one for one in same if one in listing and _is_plainly(mark, listing[one])]

        def since(time_ns: int) -> Iterable[str]:
            return (one for one in rotated if listing[one].modified_ns >= time_ns)

        # A new log may begin like the old one, so a rotation comes before the file that now has the name.
        rotated_since = since(mark.modified_ns) if mark.inode and name in listing else ()
        whole = chain(rotated_since, same, since(mark.modified_ns - COPY_SLACK_NS))
        shorter = since(mark.modified_ns - COPY_SLACK_NS)
        for to, may_be_shorter in chain(((one, False) for one in whole), ((one, True) for one in shorter)):
            if to in free and (
                moved := self._continued(mark, to, listing[to], may_be_shorter=may_be_shorter)
            ):
                found.moves[name] = (to, moved)
                free.remove(to)
                return

    def _find_skipped(self, name: str, rotated: list[str], listing: Listing, found: _Rotation) -> None:
        mark, to = self.marks[name], found.moves[name][0] if name in found.moves else None
        since = mark.modified_ns or (listing[to].modified_ns if to else 0)
        if not since or to == name:
            return
        found.since[name] = since
        # A name such as orders-2026.csv is a rotation of orders.csv only if a file is known to have got one.
        is_proven = any(
            one == to
            or listing[one].inode == mark.inode
            or (one in self.marks and self.marks[one].origin == name)
            for one in rotated
        )
        later = (one for one in rotated if listing[one].modified_ns >= since)
        found.skipped |= {one: name for one in later if is_proven or one.startswith(name)}

    def _is_copy(self, name: str, listing: Listing) -> bool:
        """Return whether a file is being compressed, or copied before its original is truncated. Raises FileMoved."""
        original = unpacked_name(name) if is_packed(name) else unnumbered(name)
        if original not in listing or not (is_packed(name) or original in self.marks):
            return False
        with self._opened(name, listing[name]) as copy, self._opened(original, listing[original]) as file:
            if not is_packed(name):
                return FileMark().after(copy, listing[name].size).is_in(file)
            with suppress(PackingError):
                return file.read(EDGE_BYTES).startswith(next(unpacked_chunks(copy, name, EDGE_BYTES), b""))
            return True

    def _apply(self, rotation: _Rotation, listing: Listing) -> None:
        kept = {name: file for name in rotation.moves if (file := self._taken(name))}
        taken = {to for to, _ in rotation.moves.values()}
        inodes = {one.inode for name, one in listing.items() if self._is_wanted(name)}
        origins = set(rotation.skipped.values())
        for name in rotation.gone:
            mark = self.marks[name]
            is_found = mark.is_blank and (mark.inode in inodes or name in origins or bool(mark.origin))
            self._note_gone(name, is_replaced=name in listing and name not in taken, is_found=is_found)
        for name in rotation.moves:
            self._forget(name, rotation.since.get(name, 0))
        for name, (to, mark) in rotation.moves.items():
            self._close(to)
            first = mark.origin or name
            origin = "" if to == first else first
            self._put(to, attrs.evolve(mark, origin=origin, missing_since_s=0))
            if name in kept and os.fstat(kept[name].fileno()).st_ino == mark.inode:
                self._open[to] = kept.pop(name)
        for file in kept.values():
            file.close()
        for name, origin in rotation.skipped.items():
            if self._seen.get(name) != listing[name] or name not in self.marks or not self.marks[name].origin:
                self._put(name, FileMark(origin=origin))
        for name in sorted(rotation.copies - self._copies):
            self._context.log(f"{name} is a copy, and is not read while its original has the same content")
        self._copies = rotation.copies

    def _note_gone(self, name: str, *, is_replaced: bool, is_found: bool) -> None:
        """Finish a file that is no longer in the folder if it is still open; else report what may be lost."""
        mark, file = self.marks[name], self._open.pop(name, None)
        is_unread = not (is_found or _is_read(name, mark))
        if file is not None and not mark.is_blank and not is_packed(name) and mark.is_in(file):
            removed = f"{name}/{mark.inode}"
            self._removed[removed] = file
            self._put(removed, attrs.evolve(mark, origin=mark.origin or name))
        else:
            if file is not None:
                file.close()
            self._report(name, is_unread=is_unread, is_replaced=is_replaced)
        if mark.is_blank or is_unread or is_replaced or not self._is_wanted(name):  # else it may come back
            self._forget(name)

    def _report(self, name: str, *, is_unread: bool, is_replaced: bool) -> None:
        mark = self.marks[name]
        if is_unread:
            self._context.report_gap(
                f"{mark.origin or name} is gone, and {mark.size - mark.start:,} bytes of it were not all read"
            )
        elif is_replaced and not (mark.is_blank or mark.origin or mark.missing_since_s):
            self._context.report_gap(
                f"{name} was replaced, and is read from its beginning;"
                f" if the old file had more than {mark.start:,} bytes, the rest is lost"
            )

    def _forget(self, name: str, since: int = 0) -> None:
        """Remove a mark. A followed name keeps its time, which tells the rotated files that are still to be read."""
        former = self.marks.pop(name)
        if self._is_wanted(name) and not former.origin:
            self.marks[name] = FileMark(modified_ns=since or former.modified_ns)
        self.look_again(name)
        self.unsaved.add(name)

    def _put(self, name: str, mark: FileMark) -> None:
        self.marks[name] = mark
        self.look_again(name)
        self.unsaved.add(name)


def _version(status: os.stat_result) -> FileVersion:
    return FileVersion(status.st_ino, status.st_size, status.st_mtime_ns)


def _is_unchanged(mark: FileMark, listed: FileVersion) -> bool:
    return (mark.inode, mark.size, mark.modified_ns) == listed


def _is_plainly(mark: FileMark, listed: FileVersion) -> bool:
    """Return whether a file with what was read is the marked one, and no other that begins with the same lines."""
    return mark.modified_ns in (0, listed.modified_ns) or (
        listed.size > mark.size and mark.seen >= EDGE_BYTES
    )


def _is_read(name: str, mark: FileMark) -> bool:
    """Return whether all records were delivered that the file had when it was last looked at."""
    if is_packed(name):
        return mark.start == mark.seen > 0 or not mark.size or mark.is_empty_record
    return mark.seen >= mark.size and (mark.start == mark.seen or mark.is_blank)
