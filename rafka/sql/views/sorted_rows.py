"""Keeps the rows of a group in a state store in SQL's order, so that the first ones are found without reading all.

The order is that of a row's "sort key": bytes that DuckDB computes from the ORDER BY expressions. No sort key is a
prefix of another.
"""

from collections.abc import Iterator
from typing import NamedTuple

from rafka.sql.views.steps import DIGEST_BYTES, add_count, digest
from rafka.streams.operators.state import PAGE, entries
from rafka.streams.stores import ByteStore

SORT_KEY_BYTES_MAX = 256
"""Longer sort keys are cut, so that an entry still fits into a changelog record."""
AFTER_ALL = b"\xff"
"""Is greater than every sort key, whose first byte says whether the value is NULL."""


class SortedRow(NamedTuple):
    """A packed row in the store."""

    sort_key: bytes
    row: str
    copies: int


class RankLimit(NamedTuple):
    """The condition `function() OVER (…) <= highest`."""

    function: str
    """One of row_number, rank and dense_rank."""
    highest: int


def after(sort_key: bytes) -> bytes:
    """Return a position behind all rows that have a sort key, and before those with a greater one."""
    return sort_key + b"\xff" * (DIGEST_BYTES + 1)


class SortedRows:
    """A sorted multiset of packed rows for each key.

    An entry's key is the prefix, the digest of the key, the sort key and the digest of the row. Its value is that of an
    entry of `StoredBags`.
    """

    def __init__(self, store: ByteStore, prefix: bytes) -> None:
        self._store = store
        self._prefix = prefix

    def change(self, key: str, sort_key: bytes, row: str, weight: int) -> int:
        """Add a weight to a row, and return how its number of copies has changed. That number stays at 0 or above."""
        entry_key = self._prefix + digest(key) + sort_key[:SORT_KEY_BYTES_MAX] + digest(row)
        return add_count(self._store, entry_key, row, weight)

    def remove(self, key: str, stored: SortedRow) -> None:
        self._store.delete(self._prefix + digest(key) + stored.sort_key + digest(stored.row))

    def between(
        self, key: str, start: bytes = b"", end: bytes = AFTER_ALL, *, expected: int = PAGE
    ) -> Iterator[SortedRow]:
        """Yield the rows with start <= sort key < end. `expected` is how many of them the caller will likely take."""
        group = self._prefix + digest(key)
        for entry_key, data in self._entries(group + start, group + end, min(expected, PAGE)):
            yield SortedRow(
                entry_key[len(group) : -DIGEST_BYTES], data[8:].decode(), int.from_bytes(data[:8])
            )

    def _entries(self, start: bytes, end: bytes, expected: int) -> Iterator[tuple[bytes, bytes]]:
        page = self._store.range(start, end, expected)
        yield from page
        if len(page) == expected:
            yield from entries(self._store, page[-1][0] + b"\0", end)

    def first(self, key: str, limit: RankLimit) -> list[SortedRow]:
        """Return a key's rows that are within a limit. More may follow if their sort keys have been cut."""
        taken: list[SortedRow] = []
        ranked = 0
        for stored in self.between(key, expected=limit.highest + 1):
            is_tie = bool(taken) and stored.sort_key == taken[-1].sort_key
            needs_ties = limit.function != "row_number" or len(stored.sort_key) == SORT_KEY_BYTES_MAX
            if ranked >= limit.highest and not (is_tie and needs_ties):
                break
            copies = min(stored.copies, limit.highest) if limit.function == "row_number" else stored.copies
            taken.append(stored._replace(copies=copies))
            if limit.function != "dense_rank":
                ranked += copies
            elif not is_tie:
                ranked += 1
        return taken
