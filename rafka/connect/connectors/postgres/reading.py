"""Reads rows from tables with COPY, which gives values in the same text form as logical replication.

No read keeps much more than BATCH_BYTES in memory.
"""

import re
from collections.abc import Sequence
from typing import NamedTuple, TypeAlias

from psycopg import pq
from psycopg.errors import error_from_result

from rafka.connect.connectors.postgres.connection import literal, quoted, receive
from rafka.connect.connectors.postgres.tables import CapturedTable, TableCatalogue
from rafka.connect.connectors.sql.chunks import BATCH_BYTES, CELL_BYTES
from rafka.connect.errors import ConnectionBroken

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


def copy_rows(catalogue: TableCatalogue, query: str, bytes_max: int = BATCH_BYTES) -> CopiedRows:
    """Return a query's first rows, up to and including the one that reaches `bytes_max`."""
    wire = catalogue.connection.pgconn
    wire.send_query(f"COPY ({query}) TO STDOUT".encode())
    while wire.is_busy():
        receive(wire, 1)
    rows: list[RowTexts] = []
    size_bytes = 0
    is_cut = False
    first = wire.get_result()
    results = [first] if first else []
    while first and first.status == pq.ExecStatus.COPY_OUT:
        # This does not block. The size is negative at the end, and 0 if no whole row has arrived yet.
        size, data = wire.get_copy_data(1)
        if size < 0:
            break
        if size == 0:
            receive(wire, 1)
        elif rows and size_bytes >= bytes_max:
            is_cut = True
        else:
            line = str(data[:-1], "utf-8")
            del data  # a row may be huge
            has_escapes = "\\" in line
            texts = line.split("\t")
            del line
            size_bytes += size + CELL_BYTES * len(texts)
            rows.append(
                [_unescaped(text) if "\\" in text else text for text in texts] if has_escapes else [*texts]
            )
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
