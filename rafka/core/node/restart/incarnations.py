"""The file `.incarnations`, by which the controller recognises an emptied or older copy of a data directory.

Each start of a cluster's broker appends its incarnation id, 16 bytes, and syncs it before it registers. The
registration lists the earlier ids. A directory that lacks the id of the broker's last registration is not the one
that this registration wrote to, whatever its directory id says.
"""

from collections.abc import Iterable
from typing import Final

from rafka.core.effects import Read, Sync, SyncDir, Write
from rafka.core.events import Entry
from rafka.core.log.directory import ROOT, data_of, ensure
from rafka.core.script import Script
from rafka.core.types import NO_ANSWER, File, Uuid

INCARNATIONS: Final = File(".incarnations")
ID_BYTES: Final = 16
LISTED_MAX: Final = 1024
"""After this many starts without a registration, a directory passes for an older copy."""


def read_incarnations(entries: Iterable[Entry]) -> Script[list[Uuid]]:
    """Return the ids of the last starts. entries: the listing of the data directory. Raises StorageError."""
    end = _end(entries)
    if not end:
        return []
    start = max(0, end - LISTED_MAX * ID_BYTES)
    data = data_of((yield Read(INCARNATIONS, start, end - start)))
    return [Uuid(bytes(data[at : at + ID_BYTES])) for at in range(0, len(data) - ID_BYTES + 1, ID_BYTES)]


def add_incarnation(entries: Iterable[Entry], incarnation: Uuid) -> Script[None]:
    """Append an id durably, over a torn one if there is any. Raises StorageError."""
    ensure((yield Write(INCARNATIONS, _end(entries), [incarnation])))
    ensure((yield Sync(INCARNATIONS, NO_ANSWER)))
    ensure((yield SyncDir(ROOT)))


def _end(entries: Iterable[Entry]) -> int:
    return next((one.size - one.size % ID_BYTES for one in entries if one.name == INCARNATIONS), 0)
