"""The file `.incarnations`, by which the controller recognises an emptied or older copy of a data directory.

An incarnation is one run of a broker, with a random id of 16 bytes. At each start, a broker of a cluster appends
its incarnation id to the file, and syncs it before it registers. The registration lists the earlier ids. A
directory that lacks the id of the broker's last registration is not the directory that this registration wrote to,
whatever its directory id says.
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
"""The number of ids that a registration lists.

After this many starts without a registration, a directory is taken for an older copy.
"""


def read_incarnations(entries: Iterable[Entry]) -> Script[list[Uuid]]:
    """Return the ids of the last starts. `entries` is the listing of the data directory. Raises StorageError."""
    end = _end(entries)
    if not end:
        return []
    start = max(0, end - LISTED_MAX * ID_BYTES)
    data = data_of((yield Read(INCARNATIONS, start, end - start)))
    return [
        Uuid(bytes(data[position : position + ID_BYTES]))
        for position in range(0, len(data) - ID_BYTES + 1, ID_BYTES)
    ]


def add_incarnation(entries: Iterable[Entry], incarnation: Uuid) -> Script[None]:
    """Append an id durably, over a torn one if there is any. Raises StorageError."""
    # `ensure` raises if an operation has failed. NO_ANSWER is a placeholder: the script runner fills in the token.
    ensure((yield Write(INCARNATIONS, _end(entries), [incarnation])))
    ensure((yield Sync(INCARNATIONS, NO_ANSWER)))
    ensure((yield SyncDir(ROOT)))


def _end(entries: Iterable[Entry]) -> int:
    return next((entry.size - entry.size % ID_BYTES for entry in entries if entry.name == INCARNATIONS), 0)
