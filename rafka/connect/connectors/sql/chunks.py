"""Helpers for table snapshots, which are read in chunks: the size of a chunk, and the order of tables and rows."""

from collections.abc import Hashable, Iterable, Mapping
from typing import TypeVar

import attrs

BATCH_BYTES = 4 << 20
"""The limit on the size of a batch's values, as the database sends them. The row that exceeds it is the last."""
FULL_SHARE = 0.8
"""A batch of changes that is this full ends with the next commit, so that views need not wait for the following one."""
NEARLY_FULL_BYTES = int((1 - FULL_SHARE) * BATCH_BYTES)
"""The room that such a batch has left."""
CELL_BYTES = 32
"""The overhead counted for each value. Even a null takes memory, and has its column's name in the record."""
FIRST_ROWS = 64
T = TypeVar("T", bound=Hashable)


@attrs.define
class ChunkBounds:
    """How many rows to ask for, so that their bytes will likely fit. The reader still stops at BATCH_BYTES."""

    rows_max: int
    _rows: int = FIRST_ROWS

    @property
    def rows(self) -> int:
        return min(self._rows, self.rows_max)

    def note(self, rows: int, size_bytes: int) -> None:
        """Learn from the rows that were read."""
        if rows:
            fitting = rows * BATCH_BYTES // max(1, size_bytes)
            self._rows = max(1, min(fitting, 8 * self.rows))


def parents_first(parents: Mapping[T, Iterable[T]]) -> list[T]:
    """Sort tables or rows so that each comes after those that it refers to.

    Otherwise the order is kept. A cycle is no error: it is broken where it is found.
    """
    ordered: list[T] = []
    seen: set[T] = set()
    for first, its_parents in parents.items():
        # A depth-first search without recursion. `path` holds each open node with its parents yet to be visited.
        path = [] if first in seen else [(first, iter(its_parents))]
        seen.add(first)
        while path:
            for parent in path[-1][1]:
                if parent in parents and parent not in seen:
                    seen.add(parent)
                    path.append((parent, iter(parents[parent])))
                    break
            else:
                ordered.append(path.pop()[0])
    return ordered
