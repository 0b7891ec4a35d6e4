"""`<base offset>.txnindex`: the aborted transactions whose markers are in a segment, in the order of the markers.

    version             int16  0
    producer_id         int64
    first_offset        int64
    last_offset         int64  of the marker
    last_stable_offset  int64  after the marker: no later entry begins below it

Source: Kafka's `TransactionIndex`.
"""

from bisect import bisect_left
from collections.abc import Container
from struct import Struct
from typing import Final

TXN_INDEX: Final = ".txnindex"
_entry: Final = Struct(">hqqqq")

AbortedRange = tuple[int, int, int]
"""Producer id, first offset, and the offset of the marker."""


class AbortIndex:
    """The aborted transactions of a whole log: the entries of all its `.txnindex` files, in the files' format."""

    __slots__ = ("data",)

    def __init__(self, entries: bytes = b"") -> None:
        self.data = bytearray(entries)

    def add(self, producer_id: int, first_offset: int, last_offset: int, last_stable_offset: int) -> None:
        """Append an entry."""
        self.data += _entry.pack(0, producer_id, first_offset, last_offset, last_stable_offset)

    def overlapping(self, start: int, end: int) -> list[AbortedRange]:
        """Return the aborted transactions that reach into the offsets from `start` to before `end`."""
        transactions = []
        for position in range(self.position_of(start), len(self.data), _entry.size):
            _, producer_id, first, last, stable = _entry.unpack_from(self.data, position)
            if first < end:
                transactions.append((producer_id, first, last))
            if stable >= end:  # no later entry begins below `stable`
                break
        return transactions

    def reaching(self, start: int, end: int) -> bytes:
        """Like `overlapping`, but return the encoded entries."""
        encoded = bytearray()
        for position in range(self.position_of(start), len(self.data), _entry.size):
            _, _, first, _, stable = _entry.unpack_from(self.data, position)
            if first < end:
                encoded += self.data[position : position + _entry.size]
            if stable >= end:
                break
        return bytes(encoded)

    def entries(self, start: int, end: int) -> bytes:
        """Return the entries of the markers from `start` to before `end`."""
        return bytes(self.data[self.position_of(start) : self.position_of(end)])

    def position_of(self, offset: int) -> int:
        """Return the position of the first entry whose marker is at or after `offset`."""
        return _entry.size * bisect_left(range(0, len(self.data), _entry.size), offset, key=self._marker_at)

    def advance(self, offset: int) -> None:
        """Drop the entries of the markers before `offset`."""
        del self.data[: self.position_of(offset)]

    def truncate(self, offset: int) -> None:
        """Drop the entries of the markers from `offset` on."""
        del self.data[self.position_of(offset) :]

    def remove(self, markers: Container[int], start: int, end: int) -> None:
        """Drop the entries of some of the markers from `start` to before `end`."""
        kept = [entry for entry in _entry.iter_unpack(self.entries(start, end)) if entry[3] not in markers]
        self.data[self.position_of(start) : self.position_of(end)] = b"".join(
            _entry.pack(*entry) for entry in kept
        )

    def _marker_at(self, position: int) -> int:
        return int(_entry.unpack_from(self.data, position)[3])


def aborted_ranges(data: bytes) -> list[AbortedRange]:
    """Return the transactions in the content of an index file. A torn last entry is ignored."""
    whole = data[: len(data) - len(data) % _entry.size]
    return [(producer_id, first, last) for _, producer_id, first, last, _ in _entry.iter_unpack(whole)]


def merged_entries(first: bytes, second: bytes) -> bytes:
    """Return the encoded entries that are in either argument, once each and in the order of their markers."""
    entries = {*_entry.iter_unpack(first), *_entry.iter_unpack(second)}
    return b"".join(_entry.pack(*entry) for entry in sorted(entries, key=lambda entry: entry[3]))
