"""The connection to a SQLite file, and the SQLite dialect for the shared upsert sink in `sql/sink.py`."""

import re
import sqlite3
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from functools import lru_cache, partial
from itertools import chain, islice
from math import nan
from pathlib import Path
from types import NoneType
from typing import Any, Literal

from rafka.common.formats.datatypes import INTEGER_BITS, DataType, TypeKind
from rafka.connect.column_loops import classes_of
from rafka.connect.connectors.sql.cells import bytes_cell, column_converter
from rafka.connect.connectors.sql.database import LAYOUT_COLUMN, ColumnCells, NewColumn, RowAction, TableShape
from rafka.connect.connectors.sql.statements import insertion, key_condition, update_each, update_from
from rafka.connect.pipeline.fields import text_of_field

BUSY_S = 5.0
STATEMENT_CELLS = 999
"""The most parameters of one INSERT, which every build of SQLite allows. Further rows would save little time."""
STAGING_CACHE_KIB = 64 << 10
"""The page cache for staged tables, and that for the tables which they are compared with. Keys come in any order."""
TEMPORARY_CODES = (
    sqlite3.SQLITE_BUSY,
    sqlite3.SQLITE_LOCKED,
    sqlite3.SQLITE_FULL,
    sqlite3.SQLITE_IOERR,
    sqlite3.SQLITE_CANTOPEN,
)
JSON = "JSON TEXT"
"""The type of JSON columns. Without the word TEXT, SQLite would convert the document 1.10 to a number."""
TYPES = {"boolean": "BOOLEAN", "float32": "REAL", "float64": "REAL", "bytes": "BLOB"}
TYPES |= dict.fromkeys(INTEGER_BITS, "BIGINT") | dict.fromkeys(("json", "array", "map", "struct"), JSON)
NUMERAL = re.compile(r"\s*[+-]?(?:\d+\.?\d*|\.\d+)(?:[eE][+-]?\d+)?\s*", re.ASCII)
IS_ORDER_OBSERVABLE = """
SELECT EXISTS (SELECT 1 FROM sqlite_master WHERE type = 'trigger' AND tbl_name = %s COLLATE NOCASE)
    OR EXISTS (SELECT 1 FROM pragma_index_list(%s) WHERE "unique" AND origin <> 'pk')
"""
"""Whether the order of writes to a table can be observed: it has a trigger, or a unique index besides its key."""
KEY_COLLATIONS = """
SELECT part.name, part.coll FROM pragma_index_list(%s) AS list, pragma_index_xinfo(list.name) AS part
WHERE list."unique" AND part.key ORDER BY list.origin = 'pk'
"""


def is_passing(error: Exception) -> bool:
    """Whether the file is locked, missing, or on a disk that has trouble."""
    # The low byte of an extended result code is the primary code.
    return getattr(error, "sqlite_errorcode", 0) & 0xFF in TEMPORARY_CODES


def _quickly_bound(cells: ColumnCells) -> ColumnCells:
    """Return booleans as integers and nulls as NaN, which SQLite stores as NULL.

    For each boolean and None, Python looks for an adapter, which takes longer than the rest of a row's INSERT.
    """
    if classes_of(cells).isdisjoint((bool, NoneType)):
        return cells
    return [nan if cell is None else int(cell) if type(cell) is bool else cell for cell in cells]


@lru_cache(256)
def _with_question_marks(statement: str) -> str:
    return "%".join(part.replace("%s", "?") for part in statement.split("%%"))


def _kind(declared: str) -> TypeKind:
    """Return the kind of a declared column type, by SQLite's rules of type affinity.

    "union" stands for a column that stores any value as it is, and "decimal" for one that turns numerals into
    numbers.
    """
    if declared in ("BLOB", JSON):
        return "bytes" if declared == "BLOB" else "json"
    if "INT" in declared:
        return "int64"
    if any(part in declared for part in ("CHAR", "CLOB", "TEXT")):
        return "string"
    is_free = declared in ("", "ANY") or any(part in declared for part in ("BLOB", "REAL", "FLOA", "DOUB"))
    return "union" if is_free else "decimal"


def _unrounded(cell: Any) -> Any:
    """Refuse a numeral that neither an integer of 64 bits nor a float can hold."""
    if isinstance(cell, str) and NUMERAL.fullmatch(cell):
        number = Decimal(cell)
        is_integer = cell.strip().lstrip("+-").isdigit() and -(1 << 63) <= number < 1 << 63
        if not is_integer and Decimal(repr(float(number))) != number:
            raise ValueError('SQLite would round it to a float; make it TEXT, or set rounding = "allow"')
    return cell


def _parameter(kind: TypeKind, content: Any) -> object:
    if isinstance(content, int) and -(1 << 63) <= content < 1 << 63:
        return content
    if kind == "bytes" and isinstance(content, str):
        return bytes_cell(content)
    if isinstance(content, float | bytes) and kind != "string":
        return content
    return text_of_field(content)


def inode_of(path: Path) -> int:
    """Return what identifies a file, or 0 if there is none."""
    with suppress(OSError):
        return path.stat().st_ino
    return 0


class SqliteDatabase:
    """The SqlDatabase for SQLite. The source uses it too, in read-only mode."""

    def __init__(self, path: Path, mode: Literal["ro", "rw", "rwc"], *, may_round: bool = False) -> None:
        self._may_round = may_round
        try:
            self._connection = sqlite3.connect(
                f"{path.absolute().as_uri()}?mode={mode}", timeout=BUSY_S, isolation_level=None, uri=True
            )
        except sqlite3.OperationalError as error:
            error.args = (f"{path}: {error}",)
            raise
        self._connection.text_factory = lambda data: data.decode(errors="replace")

    def execute(self, statement: str, parameters: Sequence[object] = ()) -> sqlite3.Cursor:
        return self._connection.execute(_with_question_marks(statement), parameters)

    def quoted(self, name: str) -> str:
        return '"' + name.replace('"', '""').replace("%", "%%") + '"'

    table = own_rows = quoted

    def is_name(self, name: str) -> bool:
        return bool(name) and name.isprintable() and not name.lower().startswith("sqlite_")

    is_table_name = is_name

    def describe(self, name: str) -> TableShape | None:
        query = 'SELECT name, upper(type), pk, hidden, "notnull", dflt_value FROM pragma_table_xinfo(%s)'
        rows = self.execute(query, [name]).fetchall()
        if not rows:
            return None
        key_by_position = {position: column for column, _, position, *_ in rows if position}
        return TableShape(
            {
                column: DataType(_kind(declared), is_optional=not is_required or default is not None)
                for column, declared, _, _, is_required, default in rows
            },
            tuple(key_by_position[position] for position in sorted(key_by_position)),
            generated=frozenset(column for column, _, _, is_hidden, *_ in rows if is_hidden),
            defaulted=frozenset(column for column, *_, default in rows if default is not None),
            is_ordered=bool(self.execute(IS_ORDER_OBSERVABLE, [name, name]).fetchone()[0]),
        )

    def column_types(self, columns: Sequence[NewColumn], key: Sequence[str]) -> list[str]:
        return [
            TYPES.get(column.type.kind, "TEXT") + (" NOT NULL" if column.name in key else "")
            for column in columns
        ]

    def create_table(self, name: str, definitions: str) -> None:
        self.execute(f"CREATE TABLE {self.table(name)} ({definitions})")

    def widen(self, table: str, column: str, sql_type: str) -> None:
        """Do nothing, since SQLite's types have no widths."""

    def on_conflict(self, key: Sequence[str], others: Sequence[str]) -> str:
        updates = ", ".join(f"{name} = excluded.{name}" for name in map(self.quoted, others))
        return f"ON CONFLICT ({', '.join(map(self.quoted, key))}) DO {f'UPDATE SET {updates}' if others else 'NOTHING'}"

    def begin(self) -> None:
        self.execute("BEGIN IMMEDIATE")

    def converter(self, column: DataType) -> Callable[[ColumnCells], ColumnCells]:
        convert = column_converter(column, partial(_parameter, column.kind))
        if column.kind not in ("int64", "decimal", "union"):
            return convert
        check = str if self._may_round else _unrounded

        def converted(cells: ColumnCells) -> ColumnCells:
            classes = classes_of(cells)
            if classes <= {float, bool, NoneType} or (classes == {int} and max(map(abs, cells)) < 1 << 63):
                return cells
            if column.kind == "union":
                return convert(cells)
            return [
                check(str(cell))
                if type(cell) is str or (type(cell) is int and not -(1 << 63) <= cell < 1 << 63)
                else cell
                for cell in convert(cells)
            ]

        return converted

    def write(self, action: RowAction, columns: Sequence[ColumnCells]) -> None:
        rows = zip(*map(_quickly_bound, columns), strict=True)
        if action.is_deletion:
            statement = f"DELETE FROM {self.table(action.table)} WHERE {key_condition(self, action)}"
            self._connection.executemany(_with_question_marks(statement), rows)
            return
        head, ending = map(_with_question_marks, insertion(self, action))
        row_text = f"({', '.join('?' * len(columns))})"
        # A statement with many rows saves the opening of the table for each. A trigger could tell the difference.
        size = 1 if action.shape.is_ordered else max(1, STATEMENT_CELLS // len(columns))
        if size > 1 and (count := len(columns[0]) // size):
            cells = chain.from_iterable(islice(rows, count * size))
            groups = zip(*[cells] * (size * len(columns)), strict=True)
            self._connection.executemany(f"{head} VALUES {', '.join([row_text] * size)} {ending}", groups)
        self._connection.executemany(f"{head} VALUES {row_text} {ending}", rows)

    def update(self, action: RowAction, columns: Sequence[ColumnCells]) -> list[int]:
        return update_each(self, action, columns)

    def check_deferred(self) -> None:
        """The connection checks no foreign keys, and no other constraint can wait."""

    def refusal(self, error: Exception) -> str:
        is_row = isinstance(error, sqlite3.IntegrityError | sqlite3.DataError | UnicodeEncodeError)
        return str(error) if is_row and self._connection.in_transaction else ""

    def begin_snapshot(self) -> None:
        self.execute("BEGIN")

    def stream(self, query: str) -> Iterable[Sequence[Any]]:
        return self.execute(query)

    def create_staged(self, name: str, table: str, columns: Sequence[str], key: Sequence[str]) -> None:
        for schema in ("main", "temp"):
            self.execute(f"PRAGMA {schema}.cache_size = -{STAGING_CACHE_KIB}")
        # CREATE TABLE AS would lose the collations, which decide whether two keys are equal.
        types = dict(
            self.execute(
                "SELECT name, iif(upper(type) = 'ANY', '', type) FROM pragma_table_xinfo(%s)", [table]
            )
        )
        collations = dict(self.execute(KEY_COLLATIONS, [table]))
        definitions = [f"{LAYOUT_COLUMN} INTEGER"]
        for column in columns:
            collation = self.quoted(collations.get(column, "BINARY"))
            definitions.append(
                f"{self.quoted(column)} {self.quoted(types[column] or 'BLOB')} COLLATE {collation}"
            )
        if key:
            definitions.append(f"PRIMARY KEY ({', '.join(map(self.quoted, key))})")
        # Rows that are stored in the order of their keys are joined with the real table without random reads.
        storage = "WITHOUT ROWID" if key else ""
        self.execute(f"CREATE TEMP TABLE {name} ({', '.join(definitions)}) {storage}")

    def exact(self, column: str) -> str:
        return f"({column} COLLATE BINARY)"

    def joined_update(self, table: str, other: str, values: Mapping[str, str]) -> str:
        return update_from(self, table, other, values)

    def close(self) -> None:
        self._connection.close()
