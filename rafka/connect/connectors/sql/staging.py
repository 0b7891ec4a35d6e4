"""A temporary copy of a sink's table with the rows that the table should have, and the SQL that compares the two.

The copy is written by the sink's own code, into columns of the same types. So the database itself decides how values
are rounded and which keys are equal.

A record may have only some of the table's columns, and the others then belong to somebody else or to earlier records.
Each staged row therefore has the number of its last record's "layout", which is the set of columns that it has written.
A column is compared if it is in that layout, or has a value from an earlier record. In place of a layout, a row
may have a `KeyMark`, which says why the copy does not know the row's values.
"""

from collections.abc import Container, Iterator, Mapping, Sequence
from enum import IntEnum
from secrets import token_hex
from typing import Any, Final

import attrs

from rafka.common.formats.datatypes import DataType, NativeType
from rafka.connect.connectors.sql.database import LAYOUT_COLUMN, RowAction, SqlDatabase, TableShape
from rafka.connect.connectors.sql.rows import RowChange
from rafka.programs.results.model import (
    REJECTED,
    DifferenceKind,
    RowDifference,
    UnsupportedResult,
)
from rafka.programs.results.rows import key_text

_LAYOUT_TYPE: Final = DataType("int32", native=NativeType("postgres", "integer"))


class KeyMark(IntEnum):
    """The negative layout numbers. A correction leaves the table's rows with these keys alone."""

    PENDING = -1
    """The key has records that the sink has not written yet."""
    REJECTED = -2
    """The sink cannot write the key's last record."""


class StagedTable:
    """The temporary copy of the table `name`. Without a `key`, the two tables are compared as multisets of rows."""

    def __init__(self, database: SqlDatabase, name: str, shape: TableShape, key: tuple[str, ...]) -> None:
        self._database = database
        self.name = name
        self.key = key
        self._layouts: dict[tuple[str, ...], int] = {}
        """The number of each layout. That of a record with a dead letter also lists LAYOUT_COLUMN, to set it apart."""
        self._create(shape)

    def _create(self, shape: TableShape) -> None:
        self.shape = shape
        self._staged_name = f"rafka_staged_{token_hex(4)}"
        self._columns = [name for name in shape.columns if name not in shape.generated]
        self._database.create_staged(self._staged_name, self.name, self._columns, self.key)
        self._staged = self._database.table(self._staged_name)

    def follow(self, shape: TableShape) -> bool:
        """Adopt the columns that the table has gained or widened, and return whether there were any."""
        if (shape.columns, shape.widenable) == (self.shape.columns, self.shape.widenable):
            return False
        earlier = self._staged
        kept = self._listed([LAYOUT_COLUMN, *(name for name in self._columns if name in shape.columns)])
        self._create(shape)
        self._database.execute(f"INSERT INTO {self._staged} ({kept}) SELECT {kept} FROM {earlier}")
        self._database.execute(f"DELETE FROM {earlier}")
        return True

    def redirected(
        self, changes: Sequence[RowChange], marks: Mapping[int, KeyMark], lettered: Container[int]
    ) -> list[RowChange]:
        """Return changes of the table as changes of the copy. Raises UnsupportedResult.

        `marks` are by the number of a record, and `lettered` has the numbers of those that have dead letters.
        """
        staged_actions: dict[tuple[RowAction, KeyMark | None, bool], tuple[RowAction, tuple[str, ...]]] = {}
        redirected: list[RowChange] = []
        for action, identity, cells, number in changes:
            variant = action, marks.get(number), number in lettered
            if variant[1] and not self.key:  # a mark, which needs a key to name its row
                continue
            if not (staged := staged_actions.get(variant)):
                staged = staged_actions[variant] = self._staged_action(*variant)
            staged_action, layout_cell = staged
            redirected.append((staged_action, identity, tuple(cells) + layout_cell, number))
        return redirected

    def _staged_action(
        self, action: RowAction, mark: KeyMark | None, has_letter: bool
    ) -> tuple[RowAction, tuple[str, ...]]:
        """Return an action for the copy, and the cells that each of its rows needs in addition."""
        if action.key != self.key:
            raise UnsupportedResult(f"only some of the records for {self.name} have the table's key")
        types = {name: attrs.evolve(self.shape.columns[name], is_optional=True) for name in self._columns}
        shape = TableShape(types | {LAYOUT_COLUMN: _LAYOUT_TYPE}, self.key)
        action = attrs.evolve(action, table=self._staged_name, shape=shape)
        if action.is_deletion and not mark:
            return action, ()
        columns = (*action.columns, LAYOUT_COLUMN)
        # The layouts of records with dead letters have numbers of their own, by which `differences` explains them.
        layout = mark or self._layouts.setdefault(
            columns if has_letter else action.columns, len(self._layouts)
        )
        return attrs.evolve(
            action, columns=columns, converters=(*action.converters, list), is_deletion=False
        ), (str(int(layout)),)

    # ---- parts of statements, in which `s` is the copy and `t` the table -------------------------------

    def _listed(self, columns: Sequence[str], alias: str = "") -> str:
        return ", ".join(alias + self._database.quoted(name) for name in columns)

    @property
    def _written_columns(self) -> list[str]:
        return [name for name in self._columns if any(name in layout for layout in self._layouts)]

    @property
    def _compared_columns(self) -> list[str]:
        return [
            name for name in self._written_columns if name not in self.key and name not in self.shape.fixed
        ]

    def _same_key(self, table: str = "t") -> str:
        return " AND ".join(f"{table}.{name} = s.{name}" for name in map(self._database.quoted, self.key))

    def _is_known(self, column: str) -> str:
        layouts = ", ".join(str(number) for layout, number in self._layouts.items() if column in layout)
        return f"(s.{LAYOUT_COLUMN} IN ({layouts}) OR s.{self._database.quoted(column)} IS NOT NULL)"

    def _differs(self, column: str) -> str:
        staged, actual = (self._database.exact(self._listed([column], alias)) for alias in ("s.", "t."))
        is_equal = f"coalesce({staged} = {actual}, {staged} IS NULL AND {actual} IS NULL)"
        return f"({self._is_known(column)} AND NOT {is_equal})"

    def _is_changed(self) -> str:
        # A list has no depth, unlike a chain of ORs, which SQLite limits.
        differs = f"TRUE IN ({', '.join(map(self._differs, self._compared_columns))})"
        return f"{self._same_key()} AND s.{LAYOUT_COLUMN} >= 0 AND {differs}"

    def _is_missing(self) -> str:
        return (
            f"NOT EXISTS (SELECT 1 FROM {self._database.own_rows(self.name)} AS t WHERE {self._same_key()})"
        )

    def _extra_rows(self) -> str:
        same_key = self._same_key(self._database.table(self.name))
        table = self._database.own_rows(self.name)
        return f"FROM {table} WHERE NOT EXISTS (SELECT 1 FROM {self._staged} AS s WHERE {same_key})"

    # ---- comparing -------------------------------------------------------------------------------------

    def row_counts(self) -> dict[int, int]:
        """Return the number of staged rows of each layout."""
        query = f"SELECT {LAYOUT_COLUMN}, count(*) FROM {self._staged} GROUP BY {LAYOUT_COLUMN}"
        return dict(self._database.execute(query).fetchall())

    def columns_outside(self, layout_numbers: Sequence[int]) -> list[str]:
        """Return the table's columns that are in none of these layouts."""
        layouts = [layout for layout, number in self._layouts.items() if number in layout_numbers]
        return [name for name in self._columns if not any(name in layout for layout in layouts)]

    def filled_by_others(self) -> list[str]:
        """Return the table's columns that have values, although no record writes them."""
        database = self._database
        query = f"SELECT 1 FROM {database.own_rows(self.name)} WHERE"
        return [
            name
            for name in self.columns_outside(list(self._layouts.values()))
            if database.execute(f"{query} {database.quoted(name)} IS NOT NULL LIMIT 1").fetchall()
        ]

    def differences(self) -> Iterator[RowDifference]:
        if not self.key:
            yield from self._multiset_differences()
            return
        stream = self._database.stream
        reasons = {number: REJECTED for layout, number in self._layouts.items() if LAYOUT_COLUMN in layout}
        reasons |= {KeyMark.REJECTED: REJECTED}

        def difference(
            kind: DifferenceKind, row: Sequence[Any], columns: tuple[str, ...] = ()
        ) -> RowDifference:
            reason = reasons.get(row[len(self.key)], "")
            return RowDifference(kind, self.name, _key_of(self.key, row), columns, reason)

        select = f"SELECT {self._listed([*self.key, LAYOUT_COLUMN], 's.')}"
        layout = f"s.{self._database.quoted(LAYOUT_COLUMN)}"
        is_expected = f"{layout} <> {KeyMark.PENDING:d}"
        for row in stream(f"{select} FROM {self._staged} AS s WHERE {is_expected} AND {self._is_missing()}"):
            yield difference(DifferenceKind.MISSING, row)
        for row in stream(f"SELECT {self._listed(self.key)} {self._extra_rows()}"):
            yield RowDifference(DifferenceKind.EXTRA, self.name, _key_of(self.key, row))
        # The marks below PENDING: the table still has a row whose last record was rejected.
        tables = f"{self._staged} AS s, {self._database.own_rows(self.name)} AS t"
        for row in stream(
            f"{select} FROM {tables} WHERE {layout} < {KeyMark.PENDING:d} AND {self._same_key()}"
        ):
            yield difference(
                DifferenceKind.CHANGED if row[-1] == KeyMark.REJECTED else DifferenceKind.EXTRA, row
            )
        if columns := self._compared_columns:
            flags = ", ".join(map(self._differs, columns))
            for row in stream(f"{select}, {flags} FROM {tables} WHERE {self._is_changed()}"):
                changed = zip(columns, row[-len(columns) :], strict=True)
                yield difference(
                    DifferenceKind.CHANGED, row, tuple(name for name, differs in changed if differs)
                )

    def _multiset_differences(self) -> Iterator[RowDifference]:
        database = self._database
        columns = [
            name
            for name in self._written_columns
            if name not in self.shape.defaulted or all(name in layout for layout in self._layouts)
        ] or self._columns
        cells = ", ".join(
            f"{database.exact(database.quoted(name))} AS c{index}" for index, name in enumerate(columns)
        )
        names = ", ".join(f"c{index}" for index in range(len(columns)))
        both = (
            f"SELECT {cells}, 1 AS copies FROM {self._staged}"
            f" UNION ALL SELECT {cells}, -1 FROM {database.own_rows(self.name)}"
        )
        for row in database.stream(
            f"SELECT {names}, sum(copies) FROM ({both}) AS u GROUP BY {names} HAVING sum(copies) <> 0"
        ):
            kind = DifferenceKind.MISSING if row[-1] > 0 else DifferenceKind.EXTRA
            yield RowDifference(kind, self.name, _key_of(columns, row))

    # ---- correcting: each method returns the number of rows --------------------------------------------

    def delete_extra(self) -> int:
        """Delete the rows that the copy lacks. A table without a key loses all rows, for `insert_missing` to refill."""
        rows = self._extra_rows() if self.key else f"FROM {self._database.own_rows(self.name)}"
        return int(self._database.execute(f"DELETE {rows}").rowcount)

    def update_changed(self) -> int:
        if not (self.key and self._compared_columns):
            return 0
        values = {}
        for column in self._compared_columns:
            name = self._database.quoted(column)
            values[name] = f"CASE WHEN {self._is_known(column)} THEN s.{name} ELSE t.{name} END"
        statement = self._database.joined_update(self.name, self._staged_name, values)
        return int(self._database.execute(f"{statement} WHERE {self._is_changed()}").rowcount)

    def insert_missing(self) -> int:
        # A column with a default is left out for the rows whose records have left it out.
        layouts_by_columns: dict[tuple[str, ...], list[str]] = {}
        written_columns = self._written_columns
        for layout, number in self._layouts.items():
            columns = tuple(
                name for name in written_columns if name in layout or name not in self.shape.defaulted
            )
            layouts_by_columns.setdefault(columns, []).append(str(number))
        overriding = "OVERRIDING SYSTEM VALUE" if self.shape.fixed else ""
        is_missing = self._is_missing() if self.key else "TRUE"
        inserted = 0
        for columns, numbers in layouts_by_columns.items():
            inserted += self._database.execute(
                f"INSERT INTO {self._database.table(self.name)} ({self._listed(columns)}) {overriding}"
                f" SELECT {self._listed(columns)} FROM {self._staged} AS s"
                f" WHERE s.{LAYOUT_COLUMN} IN ({', '.join(numbers)}) AND {is_missing}"
            ).rowcount
        return inserted


def _key_of(columns: Sequence[str], row: Sequence[Any]) -> str:
    """Return the key that a row begins with."""
    cells = (cell.decode(errors="backslashreplace") if isinstance(cell, bytes) else cell for cell in row)
    return key_text(dict(zip(columns, cells, strict=False)))
