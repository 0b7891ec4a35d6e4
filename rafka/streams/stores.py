"""The interface of a state store, an ordered map of bytes, and an implementation in memory."""

from bisect import bisect_left
from typing import Protocol


class ByteStore(Protocol):
    """An ordered map. Reads see all earlier writes. Keys are never empty; values may be."""

    def get(self, key: bytes) -> bytes | None: ...

    def put(self, key: bytes, value: bytes) -> None: ...

    def delete(self, key: bytes) -> None:
        """Remove a key, if it is there."""

    def range(self, start: bytes, end: bytes, limit: int) -> list[tuple[bytes, bytes]]:
        """Return the first `limit` entries with start <= key < end, in ascending order."""


class MemoryStore:
    """A store in memory, for tests and simulations."""

    def __init__(self) -> None:
        self.entries: dict[bytes, bytes] = {}
        self._order: list[bytes] = []

    def get(self, key: bytes) -> bytes | None:
        return self.entries.get(key)

    def put(self, key: bytes, value: bytes) -> None:
        if key not in self.entries:
            self._order.insert(bisect_left(self._order, key), key)
        self.entries[key] = value

    def delete(self, key: bytes) -> None:
        if self.entries.pop(key, None) is not None:
            del self._order[bisect_left(self._order, key)]

    def range(self, start: bytes, end: bytes, limit: int) -> list[tuple[bytes, bytes]]:
        first = bisect_left(self._order, start)
        last = min(first + limit, bisect_left(self._order, end))
        return [(key, self.entries[key]) for key in self._order[first:last]]
