"""A running hash of all events of a run. Two different hashes for one seed reveal nondeterminism.

An entry is a time, a kind, a number and the CRC of the bytes moved; entries are hashed in blocks. With `keep` the
entries are stored too, so that the first difference between two runs can be found and displayed.
"""

import sys
from array import array
from collections.abc import Sequence
from hashlib import blake2b
from typing import NamedTuple
from zlib import crc32

from rafka.core.types import Buffer

BLOCK = 4096
"""How many numbers are collected before they are hashed together."""
NO_BYTES = b""

TURN, RECEIVED, SENT, CONNECTED, ENDED, PERFORMED, ANSWERED, CRASHED, STARTED, NOTED, STRUCK, CLIENT = range(
    12
)
KINDS = (
    "turn",
    "received",
    "sent",
    "connected",
    "ended",
    "performed",
    "answered",
    "crashed",
    "started",
    "noted",
    "struck",
    "client",
)


class TraceEntry(NamedTuple):
    """One entry of a trace that is kept."""

    time_ns: int
    kind: str
    number: int
    crc: int
    """The CRC of the entry's bytes, or 0."""
    lane: str
    """Where the entry is displayed: "broker", "disk" or a client's name, for example."""
    text: str


class Trace:
    """The hash of a run's events, and optionally the events."""

    def __init__(self, *, keep: bool = False) -> None:
        self.count = 0
        self.lines: list[TraceEntry] | None = [] if keep else None
        self._hash = blake2b(digest_size=16)
        self._fold: list[int] = []
        """The entries that are not hashed yet, as two numbers each."""

    def note(self, time_ns: int, kind: int, number: int, data: Buffer = NO_BYTES) -> None:
        """Add one entry to the hash. `number` is a 32-bit identifier within the entry's kind."""
        self.count += 1
        crc = crc32(data) if data else 0
        fold = self._fold
        fold += (time_ns, (kind << 32 | number) << 24 ^ crc)
        if len(fold) >= BLOCK:
            self._hash.update(_packed(fold))
            fold.clear()
        if self.lines is not None:
            self.lines.append(TraceEntry(time_ns, KINDS[kind], number, crc, "", ""))

    def tell(self, lane: str, text: str) -> None:
        """Attach a description to the last entry, if entries are kept. The hash does not change."""
        if self.lines:
            self.lines[-1] = self.lines[-1]._replace(lane=lane, text=text)

    @property
    def keeps(self) -> bool:
        """Whether entries are kept."""
        return self.lines is not None

    @property
    def digest(self) -> str:
        """The hash of all entries so far, in hexadecimal."""
        whole = self._hash.copy()
        whole.update(_packed(self._fold))
        return whole.hexdigest()


def _packed(fold: Sequence[int]) -> bytes:
    block = array("Q", fold)
    if sys.byteorder == "big":
        block.byteswap()
    return block.tobytes()
