"""Reads rows from tables with COPY, which gives values in the same text form as logical replication.

No read keeps much more than BATCH_BYTES in memory.
"""

import re
from collections.abc import Sequence
from typing import Any, NamedTuple, TypeAlias

from psycopg import pq
from psycopg.errors import error_from_result

from rafka.connect.connectors.postgres.connection import literal, quoted, receive
from rafka.connect.connectors.postgres.tables import CapturedTable, TableCatalogue
from rafka.connect.connectors.sql.chunks import BATCH_BYTES, CELL_BYTES
from rafka.connect.errors import ConnectionBroken
from rafka.speedups import hot

RowTexts: TypeAlias = list[str | None]
ESCAPES = {"b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}
XID_MASK = 0xFFFF_FFFF
"""The log has only the low 32 bits of a transaction id."""
TYPE_NAMES = (
    "SELECT attname, format_type(atttypid, atttypmod) FROM pg_attribute WHERE attrelid = %s AND attnum > 0"
)


class CopiedRows(NamedTuple):
    """The result of `copy_rows`."""

    rows: list[RowTexts]
    size_bytes: int
    is_cut: bool
    """Whether the query had more rows than fitted into the size limit."""


def _unescaped(text: str) -> str | None:
    """Decode one value in COPY's text format; None for its null."""
    if text == "\\N":
        return None
    if text.startswith("\\\\") and text.find("\\", 2) < 0:  # a shortcut, which every bytea takes
        return text[1:]
    text = text.replace("\\\\", "\0")  # a safe placeholder, since no text in PostgreSQL has a NUL
    for letter, character in ESCAPES.items():
        text = text.replace("\\" + letter, character)
    return text.replace("\0", "\\")


@hot
def _take_lines(wire: Any, rows: list[Any], bytes_max: int) -> tuple[int, bool]:
    """Add the rows of a COPY to a list. Return their size, and whether any were left out."""
    size_bytes = 0
    is_cut = False
    next_line = wire.get_copy_data
    while True:
        # This does not block. The size is negative at the end, and 0 if no whole row has arrived yet.
        size, data = next_line(1)
        if size < 0:
            return size_bytes, is_cut
        if size == 0:
            receive(wire, 1)
        elif rows and size_bytes >= bytes_max:
            is_cut = True
        else:
            # A row may be huge, so each form of it replaces the one before.
            data = str(data[:-1], "utf-8")
            has_escapes = "\\" in data
            data = data.split("\t")
            size_bytes += size + CELL_BYTES * len(data)
            rows.append(
                [_unescaped(text) if "\\" in text else text for text in data] if has_escapes else data
            )


def copy_rows(catalogue: TableCatalogue, query: str, bytes_max: int = BATCH_BYTES) -> CopiedRows:
    """Return a query's first rows, up to and including the one that reaches `bytes_max`."""
    wire = catalogue.connection.pgconn
    wire.send_query(f"COPY ({query}) TO STDOUT".encode())
    while wire.is_busy():
        receive(wire, 1)
    rows: list[RowTexts] = []
    first = wire.get_result()
    results = [first] if first else []
    has_rows = first is not None and first.status == pq.ExecStatus.COPY_OUT
    size_bytes, is_cut = _take_lines(wire, rows, bytes_max) if has_rows else (0, False)
    for result in (*results, *iter(wire.get_result, None)):
        if result.status == pq.ExecStatus.FATAL_ERROR:
            if not result.error_field(pq.DiagnosticField.SQLSTATE):
                raise ConnectionBroken("the connection to the server is lost")
            raise error_from_result(result)
    return CopiedRows(rows, size_bytes, is_cut)


def listed(names: Sequence[str], prefix: str = "") -> str:
    """Return quoted column names, separated by commas."""
    return ", ".join(prefix + quoted(name) for name in names)


def constants(texts: Sequence[str | None]) -> str:
    """Return untyped SQL literals, separated by commas. The server infers their types from the context."""
    return ", ".join("NULL" if text is None else literal(text) for text in texts)


def matching(
    catalogue: TableCatalogue,
    table: CapturedTable,
    columns: Sequence[str],
    values: Sequence[Sequence[str | None]],
) -> tuple[str, str]:
    """Return two SQL fragments for looking up rows by the values of some columns.

    The first is a VALUES list `v`, whose first column numbers its rows. The second is the condition that joins it
    to the table `t`.
    """
    types = dict(catalogue.rows(TYPE_NAMES, table.oid))
    rows = ", ".join(f"({number}, {constants(texts)})" for number, texts in enumerate(values))
    casts = ", ".join(f"v.column{number}::{types[name]}" for number, name in enumerate(columns, 2))
    return f"(VALUES {rows}) v", f"({listed(columns, 't.')}) = ({casts})"


class QueryView:
    """The transactions that queries see now.

    A commit is in the log before queries see it: for a long time, if it waits for a synchronous standby.
    """

    def __init__(self, catalogue: TableCatalogue) -> None:
        ((snapshot,),) = catalogue.rows("SELECT pg_current_snapshot()::text")
        _, limit, running = snapshot.split(":")
        self._limit = int(limit)
        self._running = {int(xid) & XID_MASK for xid in re.findall(r"\d+", running)}

    def sees(self, xid: int) -> bool:
        """Return whether queries see a transaction. Its commit must already be in the log."""
        # Ids wrap around, so "below the snapshot's limit" is a difference that is negative as a 32-bit number.
        return xid not in self._running and (xid - self._limit) & XID_MASK >= 1 << 31
