"""An operator's view of its store: rows through a cache, ranges, and numbers such as its stream time.

The cache holds only what cannot be changed in place: numbers, and the packed form of all else. An
operator therefore gets the same value from the cache as it would from the store after a restart.
"""

from collections.abc import Iterator
from typing import Any

from rafka.streams.operators.packing import packer, unpack
from rafka.streams.stores import ByteStore

ROWS = b"r"
"""Begins the keys of the entries that queries see. Other first bytes are the operator's own."""
NUMBERS = b"n"
END_OF_TIME = (1 << 63) - 1
PAGE = 512
CACHE_BYTES = 16 << 20
"""The estimated memory of one store's cache, beyond which it is written out and emptied."""
_ENTRY_BYTES = 200

_Cached = tuple[Any, int] | bytes | None
"""A row: its value and time, or those two packed, or None where the store has none."""


def stamp(time: int) -> bytes:
    """Return a time, or another number that is not negative, as bytes of the same order."""
    return time.to_bytes(8)


def entries(store: ByteStore, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield the entries with start <= key < end, a page at a time. The caller may delete those that it has seen."""
    while True:
        page = store.range(start, end, PAGE)
        yield from page
        if len(page) < PAGE:
            return
        start = page[-1][0] + b"\0"


class CachedStore:
    """Rows of a value and a time, written back at a flush. `raw` is the store itself, for keys that are no rows."""

    def __init__(self, raw: ByteStore) -> None:
        self.raw = raw
        self.pack = packer()
        self._clean: dict[bytes, _Cached] = {}
        self._dirty: dict[bytes, _Cached] = {}
        self._size = 0
        self._numbers: dict[bytes, int] = {}

    def get(self, key: bytes) -> tuple[Any, int] | None:
        """Return a row's value, which is the caller's to change, and its time."""
        if key in self._dirty:
            row = self._dirty[key]
        elif key in self._clean:
            row = self._clean[key]
        else:
            self._make_room()
            row = self._clean[key] = self.raw.get(ROWS + key)
            self._size += _ENTRY_BYTES + len(key) + len(row or b"")
        return unpack(row) if type(row) is bytes else row  # type: ignore[return-value]

    def put(self, key: bytes, value: Any, time: int) -> None:
        kind = type(value)
        if kind is int or kind is float:
            if key not in self._dirty:
                self._make_room()
                self._size += _ENTRY_BYTES + len(key)
            self._dirty[key] = (value, time)
        else:
            self._set(key, self.pack([value, time]))

    def delete(self, key: bytes) -> None:
        self._set(key, None)

    def _set(self, key: bytes, row: bytes | None) -> None:
        before = self._dirty.get(key)
        self._size += len(row or b"") - (len(before) if type(before) is bytes else -_ENTRY_BYTES - len(key))
        self._dirty[key] = row
        self._make_room()

    def _make_room(self) -> None:
        if self._size > CACHE_BYTES:
            self.empty_cache()

    def rows(self, start: bytes = b"", end: bytes | None = None) -> Iterator[tuple[bytes, Any, int]]:
        """Yield key, value and time of the rows with start <= key < end."""
        self.flush()
        for key, data in entries(self.raw, ROWS + start, b"s" if end is None else ROWS + end):
            yield key[1:], *unpack(data)

    def delete_rows(self, start: bytes, end: bytes) -> None:
        self.flush()
        for key, _ in entries(self.raw, ROWS + start, ROWS + end):
            self.raw.delete(key)
            self._clean.pop(key[1:], None)

    def number(self, name: bytes, default: int) -> int:
        """Return a number of the operator's own."""
        if name not in self._numbers:
            data = self.raw.get(NUMBERS + name)
            self._numbers[name] = default if data is None else int.from_bytes(data, signed=True)
        return self._numbers[name]

    def set_number(self, name: bytes, number: int) -> None:
        """Write a number, unless it is as it was: an idle task leaves its changelog alone."""
        if self._numbers.get(name) != number:
            self._numbers[name] = number
            self.raw.put(NUMBERS + name, number.to_bytes(9, signed=True))

    def flush(self) -> None:
        for key, row in self._dirty.items():
            if row is None:
                self.raw.delete(ROWS + key)
            else:
                self.raw.put(ROWS + key, row if isinstance(row, bytes) else self.pack(list(row)))
        self._clean |= self._dirty
        self._dirty.clear()

    def empty_cache(self) -> None:
        self.flush()
        self._clean.clear()
        self._size = 0
