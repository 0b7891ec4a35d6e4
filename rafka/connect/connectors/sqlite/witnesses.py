"""Detects that the SQLite table that a source reads was recreated, or has new rows in the places of deleted ones.

A row's "place" is where it stands in the reading order: its cursor value and its key. The connector's stored
"position" is the place of the last row that was read, together with a `TableIdentity`.

A SQLite table has no id, and a recreated one may even reuse the old one's pages. So the identity has "witnesses":
the last rows that were read and the table's first row, each with a digest of its content. They are checked at every
poll, because SQLite gives the rowids of a table's last rows to the next ones once they are deleted. Reading continues
after the most recently read witness that is unchanged. `OrderedTable.follow` lists the exceptions.
"""

from collections.abc import Callable, Sequence
from hashlib import sha256
from typing import Any, NamedTuple, TypeAlias

from rafka.connect.connectors.sqlite.database import SqliteDatabase

WITNESSES_MAX = 16
RowPlace: TypeAlias = list[Any]
"""A row's cursor and key, as JSON holds them. Empty: before the first row."""


def place_of(values: Sequence[Any]) -> RowPlace:
    """Return a row's place, given its first values."""
    return [{"hex": value.hex()} if isinstance(value, bytes) else value for value in values]


def _parameters(place: RowPlace) -> list[Any]:
    return [bytes.fromhex(value["hex"]) if isinstance(value, dict) else value for value in place]


class TableIdentity(NamedTuple):
    """What a position stores to recognise its table."""

    epoch: list[int]
    """The file's inode and the schema's version. While both stay the same, the table has not been recreated."""
    columns: list[str]
    witnesses: list[list[Any]]
    """Pairs of a row's place and its digest, the most recently read row first.

    After WITNESSES_MAX such rows comes one more entry, for the table's first row.
    """


class OrderedTable:
    """A table in the order of some expressions. The methods are called within one transaction."""

    def __init__(self, database: SqliteDatabase, name: str, order: Sequence[str], inode: int) -> None:
        self._database = database
        self._name = name
        self._order = order
        self._inode = inode

    def rows(self, columns: str, comparison: str, place: RowPlace, limit: int, direction: str = "") -> Any:
        """Return a cursor over the rows whose place satisfies `comparison` (such as ">") with `place`.

        If `place` is empty, all rows are selected. Each result row begins with its own place, followed by
        `columns`.
        """
        order = ", ".join(self._order)
        marks = ", ".join(["%s"] * len(place))
        condition = f"({order}) {comparison} ({marks})" if place else f"{self._order[0]} IS NOT NULL"
        return self._database.execute(
            f"SELECT {order}, {columns} FROM {self._database.table(self._name)} t WHERE {condition}"
            f" ORDER BY {', '.join(f'{expression} {direction}' for expression in self._order)} LIMIT %s",
            [*_parameters(place), limit],
        )

    def has_rows_between(self, after: RowPlace, up_to: RowPlace) -> bool:
        """Return whether a row comes after one place, and not after another."""
        row = self.rows("1", ">", after, 1).fetchone()
        if row is None or not up_to:
            return False
        marks = ", ".join(["%s"] * len(up_to))
        parameters = [*row[: len(up_to)], *_parameters(up_to)]
        return bool(self._database.execute(f"SELECT ({marks}) <= ({marks})", parameters).fetchone()[0])

    def has_rows_without_place(self) -> bool:
        """Return whether a row's cursor is null, so that `rows` never selects it."""
        query = f"SELECT 1 FROM {self._database.table(self._name)} t WHERE {self._order[0]} IS NULL LIMIT 1"
        return self._database.execute(query).fetchone() is not None

    def identity(self, place: RowPlace) -> TableIdentity:
        """Return the identity to store with a position whose last row is at `place`."""
        columns = self._columns()
        witnesses = []
        if place:
            witnesses = self._digests(columns, "<=", place, WITNESSES_MAX, "DESC")
        if len(witnesses) == WITNESSES_MAX:
            # An empty place selects all rows, so this adds the table's first row.
            witnesses += self._digests(columns, "", [], 1)
        return TableIdentity(self._epoch(), columns, witnesses)

    def follow(self, known: TableIdentity, place: RowPlace, report_gap: Callable[[str], None]) -> RowPlace:
        """Return the place after which to continue reading, given that the table may have changed since `known`.

        The first of these cases that applies decides. `report_gap` gets a warning if rows may be skipped or
        repeated.

            no row is left at or before `place`              start at the beginning
            the digests' columns are no longer all there     stay at `place`, because nothing can be compared
            same schema, and AUTOINCREMENT has passed it     stay at `place`
            same schema, later rows, the last read all gone  stay at `place`
            a witness is unchanged                           continue after the most recently read such witness
            no witness is unchanged                          start at the beginning

        An updated row cannot be told from a new one in its place, so the last two cases may repeat it.
        """
        is_same_schema = known.epoch == self._epoch()
        name = f"the table {self._name}"
        if not self._exists("<=", place) or not place:
            if place and not is_same_schema:
                report_gap(f"{name} has none of the rows that were read, and is read from its beginning")
            return []
        if not set(known.columns) <= set(self._columns()):
            report_gap(f"{name} has lost columns: if it was made anew, its first rows are being skipped")
            return place
        witness = self._unchanged_witness(known)
        if is_same_schema and self._never_reuses(place):
            if witness is None and len(known.witnesses) > 1 and self._exists("=", place):
                report_gap(
                    f"{name} has changed throughout: if it was emptied and filled, rows are being skipped"
                )
            return place
        recent = known.witnesses[:WITNESSES_MAX]
        if is_same_schema and recent and witness not in recent and self._exists(">", place):
            oldest_place, _ = recent[-1]
            if not self._exists("=", oldest_place) and not self.has_rows_between(oldest_place, place):
                return place
        witness_place: RowPlace = [] if witness is None else witness[0]
        # If the witnesses cover all rows that come again, each of those is new or has changed, which is no gap.
        is_covered = witness in recent or len(recent) < WITNESSES_MAX
        if witness is None and not is_same_schema:
            report_gap(f"{name} was made anew, and is read from its beginning")
        elif not (is_same_schema and is_covered) and self._last_place(up_to=place) != witness_place:
            report_gap(f"the last rows that were read of {name} have changed, so rows are read again")
        return witness_place

    def _never_reuses(self, place: RowPlace) -> bool:
        """Return whether the table is read by an AUTOINCREMENT key whose counter has reached a place."""
        database = self._database
        if not database.execute("SELECT 1 FROM sqlite_schema WHERE name = 'sqlite_sequence'").fetchone():
            return False
        query = "SELECT 1 FROM sqlite_sequence WHERE name = %s COLLATE NOCASE AND seq >= %s"
        is_by_key = len({expression.casefold() for expression in self._order}) == 1
        return is_by_key and database.execute(query, [self._name, place[0]]).fetchone() is not None

    def _unchanged_witness(self, known: TableIdentity) -> list[Any] | None:
        """Return the most recently read witness whose row still has the same digest."""
        for witness in known.witnesses:
            witness_place, _ = witness
            if self._digests(known.columns, "=", witness_place, 1) == [witness]:
                return witness
        return None

    def _last_place(self, up_to: RowPlace) -> RowPlace:
        """Return the place of the last row at or before `up_to`."""
        (row,) = self.rows("1", "<=", up_to, 1, "DESC")
        return place_of(row[: len(self._order)])

    def _exists(self, comparison: str, place: RowPlace) -> bool:
        return self.rows("1", comparison, place, 1).fetchone() is not None

    def _epoch(self) -> list[int]:
        return [self._inode, self._database.execute("PRAGMA schema_version").fetchone()[0]]

    def _columns(self) -> list[str]:
        cursor = self._database.execute(f"SELECT * FROM {self._database.table(self._name)} LIMIT 0")
        return [column[0] for column in cursor.description]

    def _digests(
        self, columns: Sequence[str], comparison: str, place: RowPlace, limit: int, direction: str = ""
    ) -> list[list[Any]]:
        """Return the place and the content digest of each row that `rows` selects with these arguments."""
        names = ", ".join(f"t.{self._database.quoted(column)}" for column in columns)
        width = len(self._order)
        return [
            [place_of(row[:width]), sha256(ascii(row[width:]).encode()).hexdigest()[:12]]
            for row in self.rows(names, comparison, place, limit, direction)
        ]
