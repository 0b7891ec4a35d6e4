"""Detects ALTER statements that have changed a table's existing rows.

The write-ahead log reports no row changes for them, but they leave "traces" in the system catalogue. The source
stores the traces in its position, and compares them later. It stores only digests, since the position must stay
small with thousands of tables.

These statements change rows: adding a column with a default, renaming a column or an enum's value, reusing a former
column's name, rewriting a column's type, and changing the key. A partition that VACUUM FULL or CLUSTER has rewritten
cannot be told from a truncated one, and so causes a snapshot too.
"""

from collections.abc import Mapping, Sequence
from typing import Any
from zlib import crc32

from rafka.connect.connectors.postgres.tables import CapturedTable, CatalogueColumn


def _digest(content: object) -> str:
    return f"{crc32(ascii(content).encode()) >> 8:06x}"


def column_traces(
    table: CapturedTable, columns: Sequence[CatalogueColumn], earlier: Mapping[str, Any]
) -> dict[str, Any]:
    """Return a table's traces, for `alteration` to compare later. `columns` are those that its records have.

    "names" has the digests of the column names by column number, with "-" for a number that is not read. "former"
    has those of columns that are gone, under which a copy of the table may still hold values. "entries" changes
    when a column's catalogue entry is written, and "files" when the table is rewritten. "labels" has the count and
    the digest of each enum column's values.
    """
    names = {column.number: _digest(column.name) for column in columns}
    last = max((column.number for column in table.columns), default=0)
    return {
        "names": " ".join(names.get(number, "-") for number in range(1, last + 1)),
        "former": " ".join(sorted(_names_ever(earlier) - {*names.values()})),
        "entries": _digest([column.version for column in columns]),
        "files": _digest([leaf.file for leaf in table.leaves]),
        "labels": {
            column.name: [len(column.labels), _digest(column.labels)] for column in columns if column.labels
        },
    }


def _names_ever(traces: Mapping[str, Any]) -> set[str]:
    return {*traces.get("names", "").split(), *traces.get("former", "").split()} - {"-"}


def alteration(table: CapturedTable, columns: Sequence[CatalogueColumn], earlier: Mapping[str, Any]) -> str:
    """Return why existing rows may now differ from their last records, or "" if they do not."""
    names = earlier["names"].split()
    used = _names_ever(earlier)
    filled = {column.name for leaf in table.leaves for column in leaf.columns if column.has_missing_value}
    for column in columns:
        name = f"the column {column.name} of {table.label}"
        if column.number <= len(names):
            if names[column.number - 1] != _digest(column.name):
                return f"{name} was renamed, or was not read before"
        elif column.name in filled:
            return f"{name} was added with a default"
        elif _digest(column.name) in used:
            return f"{name} has replaced another of that name"
        count, labels = earlier["labels"].get(column.name, (0, _digest([])))
        if _digest(column.labels[:count]) != labels:
            return f"the values of {name} were renamed"
    now = column_traces(table, columns, earlier)
    if now["entries"] != earlier["entries"] and now["files"] != earlier["files"]:  # VACUUM changes only files
        return f"{table.label} was altered and rewritten"
    return ""
