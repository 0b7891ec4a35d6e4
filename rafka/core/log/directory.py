"""A log's directory: its creation, its topic id and its removal.

`partition.metadata` names the directory's topic. A recreated topic reuses the directory name, and a crash may undo
the rename of the old directory:

    version: 0
    topic_id: <16 bytes in base64url, without padding>

A deleted topic's directory is renamed to `<topic>-<partition>.<32 hex digits>-delete` and then emptied. After a
crash, the next start finds it by that name (`leftovers`) and removes it. A directory that ends in `-stray` stays
until an operator removes it.

The longer name may need disk space. If not even the reserve has it, the driver removes the directory in place of the
rename (`is_deletion`). A script cannot do that itself, because a new log may take the name right after the rename.

Sources: Kafka's `PartitionMetadataFile`, `LocalLog.logDeleteDirName`, `logStrayDirName`; KIP-516.
"""

from binascii import Error, a2b_base64
from collections.abc import Iterable
from errno import ENOENT

from rafka.core.effects import List, MakeDir, Measure, Read, Rename, Sync, SyncDir, Unlink, Write
from rafka.core.errors import StorageError
from rafka.core.events import DiskEvent, Entry, Failed, Listed, Loaded
from rafka.core.script import Script
from rafka.core.types import NO_ANSWER, ZERO_UUID, File, Uuid, uuid_text

IDENTITY = "partition.metadata"
RECEIPTS_PREFIX = "receipts"
"""The prefix of the files that hold the Merkle tree for a topic's receipts."""
DELETED = "-delete"
STRAY = "-stray"
NAME_BYTES_MAX = 255
ROOT = File("")
"""The data directory. All paths are relative to it."""


def ensure(event: DiskEvent) -> None:
    """Raise StorageError if the operation failed."""
    if isinstance(event, Failed):
        raise StorageError(event.op, event.file, event.errno, event.text)


def data_of(event: DiskEvent) -> bytes:
    """Return what a read has loaded. Raises StorageError."""
    ensure(event)
    assert isinstance(event, Loaded)
    return event.data


def entries_of(directory: File) -> Script[list[Entry] | None]:
    """List a directory; None if it does not exist. Raises StorageError."""
    listed = yield List(directory)
    if isinstance(listed, Failed) and listed.errno == ENOENT:
        return None
    ensure(listed)
    assert isinstance(listed, Listed)
    return listed.entries


def measure_volume() -> Script[DiskEvent]:
    """Measure the volume of the data directory. A Failed result leaves its size unknown."""
    return (yield Measure(ROOT))


def content(file: File, size_bytes: int) -> Script[bytes]:
    """Read the first `size_bytes` of a file. Raises StorageError."""
    return data_of((yield Read(file, 0, size_bytes)))


def make(directory: File, topic_id: Uuid) -> Script[Failed | None]:
    """Create a log's directory with its `partition.metadata`. Return the first failure, if there is one.

    Afterwards everything is durable except the directory entry of that file.
    """
    identity = File(f"{directory}/{IDENTITY}")
    for effect in (
        MakeDir(directory),
        Write(identity, 0, [identity_text(topic_id)]),
        Sync(identity, NO_ANSWER),
        SyncDir(ROOT),
    ):
        event = yield effect
        if isinstance(event, Failed):
            return event
    return None


def belongs_to(directory: File, entries: Iterable[Entry], topic_id: Uuid) -> Script[bool | None]:
    """Return whether the directory belongs to `topic_id`; None if it has no topic id."""
    owner_id = yield from owner_of(directory, entries)
    return None if owner_id is None else owner_id in (topic_id, ZERO_UUID)


def owner_of(directory: File, entries: Iterable[Entry]) -> Script[Uuid | None]:
    """Read the directory's topic id; None if it has none. Raises StorageError."""
    for entry in entries:
        if entry.name == IDENTITY:
            text = yield from content(File(f"{directory}/{IDENTITY}"), entry.size)
            return topic_id_in(text)
    return None


def identity_text(topic_id: Uuid) -> bytes:
    """Write the content of `partition.metadata`."""
    return b"version: 0\ntopic_id: %s\n" % uuid_text(topic_id).encode()


def topic_id_in(text: bytes) -> Uuid | None:
    """Parse the topic id in `partition.metadata`; None if the file is malformed."""
    version, _, rest = text.partition(b"\n")
    name, _, digits = rest.rstrip(b"\n").partition(b": ")
    if version != b"version: 0" or name != b"topic_id" or len(digits) != 22:
        return None
    try:
        return Uuid(a2b_base64(digits.replace(b"-", b"+").replace(b"_", b"/") + b"=="))
    except Error:
        return None


def deleted_name(directory: File, topic_id: Uuid) -> File:
    """Return the name that a deleted log's directory gets.

    The topic id makes the name unique. If the name would be too long, only the topic's name is shortened.
    """
    return _marked(directory, topic_id, DELETED)


def is_deletion(rename: Rename) -> bool:
    """Return whether a rename begins the deletion of a log's directory."""
    return _is_deleted(rename.to)


def removal_order(names: Iterable[str]) -> list[str]:
    """Sort a log's files for removal in place. The topic id goes last: a start after a crash needs it to go on."""
    return sorted(names, key=lambda name: (name.endswith(IDENTITY), name))


def name_aside(directory: File, topic_id: Uuid) -> File:
    """Return the `-stray` name for a directory that is no longer a log, but is kept for the operator."""
    return _marked(directory, topic_id, STRAY)


def _marked(directory: File, topic_id: Uuid, mark: str) -> File:
    topic, dash, partition = directory.rpartition("-")
    suffix = f"{dash}{partition}.{topic_id.hex()}{mark}"
    return File(topic[: NAME_BYTES_MAX - len(suffix)] + suffix)


def leftovers(entries: Iterable[Entry]) -> list[File]:
    """Return the directories of deleted logs in a listing of the data directory, for `remove`."""
    return [File(entry.name) for entry in entries if entry.is_dir and _is_deleted(entry.name)]


def remove(directory: File) -> Script[None]:
    """Remove a directory and all files in it. Raises StorageError."""
    for entry in (yield from entries_of(directory)) or []:
        ensure((yield Unlink(File(f"{directory}/{entry.name}"))))
    ensure((yield Unlink(directory)))
    ensure((yield SyncDir(ROOT)))


def discard(directory: File, topic_id: Uuid) -> Script[None]:
    """Delete a log's directory: rename it to free the name, then remove the files. Raises StorageError."""
    deleted = deleted_name(directory, topic_id)
    renamed = yield Rename(directory, deleted)
    if isinstance(renamed, Failed) and renamed.errno == ENOENT:
        return
    ensure(renamed)
    ensure((yield SyncDir(ROOT)))
    yield from remove(deleted)


def put_aside(directory: File, topic_id: Uuid) -> Script[File]:
    """Rename a log's directory to a stray and return the new name. Raises StorageError."""
    aside = name_aside(directory, topic_id)
    ensure((yield Rename(directory, aside)))
    ensure((yield SyncDir(ROOT)))
    return aside


def _is_deleted(name: str) -> bool:
    """Return whether a name ends in a dot, 32 hexadecimal digits and DELETED."""
    digits = name.removesuffix(DELETED)[-33:]
    return (
        name.endswith(DELETED)
        and digits.startswith(".")
        and len(digits) == 33
        and not digits[1:].strip("0123456789abcdef")
    )
