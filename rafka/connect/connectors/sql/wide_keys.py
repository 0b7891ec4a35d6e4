"""Checks records whose key has more columns than the primary key of the table that they are written to.

With the key (item, shop) and the primary key (item), the table is right as long as each item has only one shop.
"""

from collections.abc import Mapping, Sequence
from itertools import chain
from typing import Any, NamedTuple

from rafka.connect.connectors.sql.database import SqlDatabase, TableShape
from rafka.connect.pipeline.fields import text_of_field

LOOKUP_ROWS = 200
"""How many rows one statement looks up. SQLite limits the depth of an expression to 1,000."""


class WideKey(NamedTuple):
    """The key of one record, by column name, and whether the record deletes its row."""

    cells: Mapping[str, Any]
    is_deletion: bool


def _texts(cells: Sequence[Any]) -> tuple[str, ...]:
    return tuple(text_of_field(int(cell) if isinstance(cell, bool) else cell) for cell in cells)


class WideKeyCheck:
    """Finds out whether records would overwrite or delete the rows of other keys.

    `other_columns` are the columns of the records' key that are not in the table's primary key.
    """

    def __init__(
        self, database: SqlDatabase, table: str, shape: TableShape, other_columns: Sequence[str]
    ) -> None:
        self._database = database
        self._table = table
        self._shape = shape
        self._other_columns = other_columns

    def has_collision(self, keys: Sequence[WideKey]) -> bool:
        """Return whether one of the keys, applied in order, meets a row that has other values in `other_columns`."""
        rest_by_row: dict[tuple[str, ...], tuple[str, ...]] = {}
        for start in range(0, len(keys), LOOKUP_ROWS):
            rest_by_row |= self._stored(keys[start : start + LOOKUP_ROWS])
        for cells, is_deletion in keys:
            row = _texts([cells[column] for column in self._shape.key])
            rest = _texts([cells[column] for column in self._other_columns])
            if rest_by_row.setdefault(row, rest) != rest:
                return True
            if is_deletion:
                del rest_by_row[row]
        return False

    def _stored(self, keys: Sequence[WideKey]) -> dict[tuple[str, ...], tuple[str, ...]]:
        """Return the other columns of the rows that exist for these keys, by primary key."""
        database = self._database
        primary = self._shape.key
        columns = ", ".join(map(database.quoted, chain(primary, self._other_columns)))
        condition = " AND ".join(f"{database.quoted(column)} = %s" for column in primary)
        conditions = " OR ".join([f"({condition})"] * len(keys))
        rows = database.execute(
            f"SELECT {columns} FROM {database.table(self._table)} WHERE {conditions}",
            [self._parameter(column, key.cells[column]) for key in keys for column in primary],
        ).fetchall()
        return {_texts(row[: len(primary)]): _texts(row[len(primary) :]) for row in rows}

    def _parameter(self, column: str, cell: Any) -> Any:
        is_number = type(cell) is int and self._shape.columns[column].kind != "string"
        return cell if is_number or cell is None else text_of_field(cell)
