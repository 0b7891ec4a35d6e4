"""An operator's view of its state store: rows behind a write-back cache, and named numbers such as its stream time.

A row is a value with the time of its last change. The cache holds only what cannot be changed in place: numbers,
and the packed form of everything else. An operator therefore gets the same value from the cache as it would get
from the store after a restart.
"""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from rafka.streams.operators.packing import packer, unpack, unpack_row
from rafka.streams.stores import ByteStore

ROWS = b"r"
"""The first byte of the keys of rows, which queries can see. Keys with other first bytes are private to the
operator.
"""
ROWS_END = b"s"
NUMBERS = b"n"
"""The first byte of the keys of named numbers."""
END_OF_TIME = (1 << 63) - 1
PAGE = 512
CACHE_BYTES = 16 << 20
"""The estimated memory of one store's cache, beyond which it is written out and emptied."""
_ENTRY_BYTES = 200
"""The estimated overhead of one cache entry in Python."""

_Cached = tuple[Any, int] | bytes | None
"""A cached row: a number and its time, or any other value and its time packed, or None if there is no such row."""


def stamp(time: int) -> bytes:
    """Encode a time, or another number that is not negative, as bytes that sort in the same order."""
    return time.to_bytes(8)


def entries(store: ByteStore, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield the entries with start <= key < end, a page at a time. The caller may delete those that it has seen."""
    while True:
        page = store.range(start, end, PAGE)
        yield from page
        if len(page) < PAGE:
            return
        start = page[-1][0] + b"\0"


def _weight(key: bytes, row: _Cached) -> int:
    return _ENTRY_BYTES + len(key) + (len(row) if type(row) is bytes else 0)


class CachedStore:
    """The rows of one store, with a cache that is written back at a flush.

    `raw` is the underlying store, for entries that are not rows.
    """

    def __init__(self, raw: ByteStore) -> None:
        self.raw = raw
        self.pack = packer()
        self._cache: dict[bytes, _Cached] = {}
        self._dirty: dict[bytes, None] = {}
        """The keys to write. Unlike a set's, its order is the same in every process."""
        self._size = 0
        self._numbers: dict[bytes, int] = {}
        self.is_watched = False
        self.previous: Any = None
        """In a watched store, the value that the last write has replaced; None if the row was not there."""
        self.last_write: object = None
        """In a watched store, a new object after each write. A reader can tell by it whether it has got that change."""

    def watch(self) -> "CachedStore":
        """Start to keep `previous` and `last_write`.

        Operators are built from the last to the first, so a downstream operator can ask for this before the writer
        is built.
        """

        def noting(write: Callable[..., None], key: bytes, *row: Any) -> None:
            self.previous = (self.get(key) or (None,))[0]
            self.last_write = object()
            write(key, *row)

        if not self.is_watched:
            self.is_watched = True
            self.put, self.delete = partial(noting, self.put), partial(noting, self.delete)  # type: ignore[method-assign]
        return self

    def get(self, key: bytes) -> tuple[Any, int] | None:
        """Return a row's value and its time, or None. The caller may change the value."""
        if key in self._cache:
            row = self._cache[key]
        else:
            row = self.raw.get(ROWS + key)
            self._hold(key, row)
        return unpack(row) if type(row) is bytes else row  # type: ignore[return-value]

    def _held(self, key: bytes) -> _Cached:
        if key not in self._cache:
            self._hold(key, self.raw.get(ROWS + key))
        return self._cache[key]

    def has(self, key: bytes) -> bool:
        return self._held(key) is not None

    def has_value(self, key: bytes, value: Any) -> bool:
        """Return whether a row is stored in packed form, and has this value."""
        row = self._held(key)
        # A row is packed as the list [value, time], so the value's bytes follow the list's one-byte header.
        return type(row) is bytes and row.startswith(self.pack(value), 1)

    def put(self, key: bytes, value: Any, time: int) -> None:
        if type(value) is not int and type(value) is not float:
            self._hold(key, self.pack([value, time]))
        elif type(self._cache.get(key)) is tuple:  # the usual step of a count or a sum, which changes no size
            self._cache[key] = value, time
        else:
            self._hold(key, (value, time))
        self._dirty[key] = None

    def shortcut(self) -> tuple[dict[bytes, Any], dict[bytes, None]]:
        """Return the cache and its dirty keys, so that a count or a sum can bypass `get` and `put` for speed.

        The caller may replace a row that is a tuple with another number and time, and must then mark its key dirty.
        A watched store returns an empty cache, since its writes must go through `put`.
        """
        return {} if self.is_watched else self._cache, self._dirty

    def delete(self, key: bytes) -> None:
        self._hold(key, None)
        self._dirty[key] = None

    def _hold(self, key: bytes, row: _Cached) -> None:
        """Put a row into the cache. A full cache is flushed and emptied first."""
        if self._size > CACHE_BYTES:
            self.flush()
            self._cache.clear()
            self._size = 0
        self._size += _weight(key, row) - (_weight(key, self._cache[key]) if key in self._cache else 0)
        self._cache[key] = row

    def rows(self, start: bytes = b"", end: bytes | None = None) -> Iterator[tuple[bytes, Any, int]]:
        """Yield key, value and time of the rows with start <= key < end."""
        self.flush()
        for key, data in entries(self.raw, ROWS + start, ROWS_END if end is None else ROWS + end):
            yield key[1:], *unpack_row(data)

    def delete_rows_before(self, end: bytes) -> None:
        self.flush()
        for key, _ in entries(self.raw, ROWS, ROWS + end):
            self.raw.delete(key)
            if (row := key[1:]) in self._cache:
                self._size -= _weight(row, self._cache.pop(row))

    def number(self, name: bytes, default: int) -> int:
        """Return a named number that the operator keeps in the store."""
        if name not in self._numbers:
            data = self.raw.get(NUMBERS + name)
            self._numbers[name] = default if data is None else int.from_bytes(data, signed=True)
        return self._numbers[name]

    def set_number(self, name: bytes, number: int) -> None:
        """Write a named number, unless it is unchanged, so that an idle task writes nothing to its changelog."""
        if self._numbers.get(name) != number:
            self._numbers[name] = number
            self.raw.put(NUMBERS + name, number.to_bytes(9, signed=True))

    def forget(self) -> None:
        """Empty the cache without writing it, after the store was rolled back."""
        self._cache.clear()
        self._dirty.clear()
        self._numbers.clear()
        self._size = 0
        self.last_write = None

    def flush(self) -> None:
        for key in self._dirty:
            row = self._cache[key]
            if row is None:
                self.raw.delete(ROWS + key)
            else:
                self.raw.put(ROWS + key, row if isinstance(row, bytes) else self.pack(list(row)))
        self._dirty.clear()
