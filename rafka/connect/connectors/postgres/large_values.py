"""Reads from the tables the large (TOASTed) values that updates have left unchanged, and that the log therefore lacks.

One query reads the values of many waiting updates. A table has an update's values only once queries see the update's
transaction, which can be long after the transaction has appeared in the log.
"""

import time
from collections.abc import Callable, Iterable
from itertools import islice
from typing import NamedTuple

import attrs

from rafka.connect.connectors.postgres.layouts import TableLayout, UpdatedRow
from rafka.connect.connectors.postgres.pgoutput import (
    WalTuple,
)
from rafka.connect.connectors.postgres.reading import RowTexts
from rafka.connect.connectors.postgres.server import may_be_synchronous
from rafka.connect.connectors.postgres.tables import TableCatalogue
from rafka.connect.connectors.sql.chunks import BATCH_BYTES, ChunkBounds

REREAD_ROWS = 1000
"""The most updates whose unchanged large values are read from the tables in one go."""
PATIENCE_S = 2.0
"""How long a transaction may stay invisible to queries before the decoder looks for the reason."""


class IncompleteUpdate(NamedTuple):
    """An update that lacks large values. `number` counts the messages that came before it."""

    number: int
    layout: TableLayout
    row: UpdatedRow


@attrs.define
class _InvisibleTransaction:
    xid: int
    since_s: float
    is_logged: bool = False


class LargeValueReader:
    """Reads the missing values of updates ahead, and keeps them until the decoder reaches each update."""

    def __init__(self, catalogue: TableCatalogue, log: Callable[[str], None]) -> None:
        self._catalogue = catalogue
        self._log = log
        self.values: dict[int, RowTexts] = {}
        """The missing values of each update that was read ahead, by its number."""
        self._bounds = ChunkBounds(REREAD_ROWS)
        self._awaited: _InvisibleTransaction | None = None

    def read_ahead(self, updates: Iterable[IncompleteUpdate]) -> None:
        """Replace `values` with those of the first updates, up to about BATCH_BYTES."""
        # The updates of one table that lack the same columns share a query.
        groups: dict[tuple[TableLayout, tuple[int, ...]], dict[int, WalTuple]] = {}
        for number, layout, row in islice(updates, self._bounds.rows):
            rows_by_number = groups.setdefault((layout, row.missing), {})
            rows_by_number[number] = row.texts
        self.values = {}
        size_bytes = 0
        for (layout, columns), rows_by_number in groups.items():
            if size_bytes >= BATCH_BYTES:
                break
            rows = list(rows_by_number.values())
            copied = layout.read_current_values(self._catalogue, columns, rows, BATCH_BYTES - size_bytes)
            self.values.update(zip(rows_by_number, copied.rows, strict=False))
            size_bytes += copied.size_bytes
        self._bounds.note(len(self.values), size_bytes)

    def gives_up_waiting(self, xid: int) -> bool:
        """Return whether to stop waiting for a transaction to become visible.

        If the server takes this source for its synchronous standby, the commit waits for the source, and both would
        wait forever.
        """
        if self._awaited is None or self._awaited.xid != xid:
            self._awaited = _InvisibleTransaction(xid, time.monotonic())
        if time.monotonic() < self._awaited.since_s + PATIENCE_S:
            return False
        gives_up = may_be_synchronous(self._catalogue)
        if not self._awaited.is_logged:
            self._awaited.is_logged = True
            outcome = "its unchanged large values are left out" if gives_up else "so does the source"
            self._log(f"the transaction {xid} waits for a synchronous standby; {outcome}")
        return gives_up
