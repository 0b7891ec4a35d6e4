"""Object store requests for the code that makes and reads backups.

The functions are scripts (`core/script.py`): generators that yield a request and are sent its answer. A failure
raises `BackupError` with a message for the operator.
"""

from collections.abc import Callable
from typing import Final

from rafka.core.effects import OBJECTS_MAX, DeleteObjects, GetObject, ListObjects
from rafka.core.errors import RafkaError
from rafka.core.events import DiskEvent, Entry, Failed, Listed, Loaded
from rafka.core.record.crc32c import crc32c
from rafka.core.script import Script
from rafka.core.store.failures import StoreFailure
from rafka.core.types import Token

READS_MAX: Final = 4
"""How often the same bytes are read before they count as damaged."""
READ_AHEAD: Final = Token(-1)
"""Marks a get that only prefetches: its answer is not used, and the same get follows later.

Only scripts that run outside a node use it.
"""


class BackupError(RafkaError):
    """A backup cannot be made, read or restored."""


class DamagedBackup(BackupError):
    """An object is missing, or is not what was written. Trying again does not help."""

    def __init__(self, message: str, object_name: str = "") -> None:
        super().__init__(message)
        self.object_name = object_name
        """The object that is missing or damaged, if a read has failed."""


class RefusedDeletion(BackupError):
    """The store keeps an object that it was asked to delete, for example because the object is locked."""


def ensure_stored(answer: DiskEvent) -> None:
    """Raise BackupError if a request to the store has failed."""
    if isinstance(answer, Failed):
        if answer.errno == StoreFailure.NOT_FOUND:
            raise DamagedBackup(f"the object {answer.file} is missing", answer.file)
        raise BackupError(f"the object store fails to {answer.op} {answer.file}: {answer.text}")


def read_until(name: str, position: int, length: int, is_intact: Callable[[bytes], bool]) -> Script[bytes]:
    """Read a range, and repeat the read if `is_intact` rejects the bytes. Raises BackupError."""
    for _ in range(READS_MAX):
        answer = yield GetObject(name, position, length)
        ensure_stored(answer)
        assert isinstance(answer, Loaded)
        if len(answer.data) == length and is_intact(answer.data):
            return answer.data
    raise DamagedBackup(
        f"the object {name} is damaged: the {length} bytes at {position} fail their check", name
    )


def read_checked(name: str, position: int, length: int, crc: int) -> Script[bytes]:
    """Read a range with a known CRC. Raises BackupError."""
    if not length:
        return b""
    return (yield from read_until(name, position, length, lambda data: crc32c(data) == crc))


def page_of(folder: str, after: str) -> Script[list[Entry]]:
    """List the next objects of a folder. Raises BackupError."""
    answer = yield ListObjects(folder, after)
    ensure_stored(answer)
    assert isinstance(answer, Listed)
    return answer.entries


def delete(names: list[str]) -> Script[None]:
    """Delete objects. Raises RefusedDeletion if the store keeps any, and BackupError if it fails."""
    if names:
        answer = yield DeleteObjects(names)
        # A store reports a locked object as a lack of rights (403) or as a conflict (409).
        if isinstance(answer, Failed) and answer.errno in (StoreFailure.DENIED, StoreFailure.EXISTS):
            raise RefusedDeletion(f"the object store refuses to delete {answer.file}: {answer.text}")
        ensure_stored(answer)
        # The answer to a delete lists the objects that remain.
        if isinstance(answer, Listed) and answer.entries:
            raise RefusedDeletion(f"the object store does not delete {answer.entries[0].name}")


def each_entry(folder: str, take: Callable[[Entry], None]) -> Script[None]:
    """Give `take` each object in a folder. Raises BackupError."""
    after = ""
    while True:
        page = yield from page_of(folder, after)
        for entry in page:
            take(entry)
        if len(page) < OBJECTS_MAX:
            return
        after = page[-1].name
