"""Records as changes of a table: its shape follows their fields, or refuses them before anything is written."""

from base64 import b64decode
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from decimal import Decimal
from typing import Any, NamedTuple

from rafka.connect.connectors.sql.database import ColumnKind, SqlDatabase, TableShape, UpsertSettings
from rafka.connect.errors import FatalError, RejectedRecord
from rafka.connect.pipeline.fields import number_of
from rafka.connect.records import ConnectRecord, fields_of
from rafka.connect.settings import suggestion

COLUMNS_MAX = 1000
KINDS: Sequence[tuple[type[Any] | tuple[type[Any], ...], ColumnKind]] = (
    (bool, "bool"),
    (int, "integer"),
    (float, "float"),
    (Decimal, "decimal"),
    (bytes, "binary"),
    ((dict, list), "json"),
)


class RowAction(NamedTuple):
    """What rows have in common that one statement can write. key: () for a plain insert."""

    table: str
    columns: tuple[str, ...]
    key: tuple[str, ...]
    is_deletion: bool


class RowChange(NamedTuple):
    action: RowAction
    parameters: list[object]
    record: ConnectRecord


def _kind_of(contents: Iterable[Any]) -> ColumnKind:
    """Return the narrowest kind that holds all of these values."""
    kinds = set[ColumnKind]()
    for content in contents:
        kind: ColumnKind = next((kind for types, kind in KINDS if isinstance(content, types)), "text")
        kinds.add("decimal" if kind == "integer" and not -(1 << 63) <= content < 1 << 63 else kind)
    if len(kinds) == 1:
        return kinds.pop()
    if kinds and kinds <= {"integer", "float", "decimal"}:
        return "decimal" if "decimal" in kinds else "float"
    return "text"


class TableWriter:
    """Plans one batch's changes of one table."""

    def __init__(self, database: SqlDatabase, settings: UpsertSettings, name: str) -> None:
        self._database, self._settings, self._name = database, settings, name
        self._adopt(database.describe(name))
        self._new: dict[str, tuple[str, list[Any]]] = {}
        """The fields without a column, by their folded names: each one's first spelling, and its values."""
        self._key_of_records: tuple[str, ...] = ()

    def _adopt(self, shape: TableShape | None) -> None:
        self._shape = shape
        columns = shape.columns if shape else {}
        self._columns = {name.casefold(): name for name in columns} | {name: name for name in columns}

    def _column(self, field: str) -> str | None:
        return self._columns.get(field) or self._columns.get(field.casefold())

    def fields(self, record: ConnectRecord) -> dict[str, Any]:
        """Return a record's fields with those of its key, and note the new ones. Raises RejectedRecord."""
        fields = {} if record.value is None else fields_of(record)
        if isinstance(record.key, dict):
            fields = record.key | fields
            self._key_of_records = self._key_of_records or tuple(record.key)
        elif record.key is not None and len(self._settings.key) == 1:
            if self._settings.key[0].casefold() not in map(str.casefold, fields):
                fields = {self._settings.key[0]: record.key} | fields
        elif record.key is not None and record.value is None and self._shape and len(self._shape.key) == 1:
            fields = {self._shape.key[0]: record.key}
        if record.value is not None and (self._shape is None or self._settings.new_fields != "ignore"):
            self._note(
                {name: one for name, one in fields.items() if one is not None and not self._column(name)}
            )
        return fields

    def _note(self, new: dict[str, Any]) -> None:
        if odd := [name for name in new if not self._database.is_name(name)]:
            raise RejectedRecord(f"its field {odd[0][:80]!r} cannot be the name of a column")
        if (
            new
            and len(self._shape.columns if self._shape else ())
            + len(self._new.keys() | set(map(str.casefold, new)))
            > COLUMNS_MAX
        ):
            raise RejectedRecord(f"it would give the table {self._name} more than {COLUMNS_MAX:,} columns")
        for name, content in new.items():
            self._new.setdefault(name.casefold(), (name, []))[1].append(content)

    def check(self) -> None:
        """Raise FatalError if the table would have to change, and may not."""
        if self._new and self._shape is None and not self._settings.create:
            raise FatalError(f"there is no table {self._name}: create it, or set create = true")
        if self._new and self._shape is not None and self._settings.new_fields == "refuse":
            name, _ = next(iter(self._new.values()))
            raise FatalError(f"the table {self._name} has no column {name}: add it, or change new_fields")
        for name in self._settings.key if self._shape else ():
            if not self._column(name):
                raise FatalError(
                    f"the table {self._name} has no key column {name}; {suggestion(name, self._columns.values())}"
                )
        key = self._settings.key if self._settings.mode == "upsert" else ()
        unique = self._shape.unique if self._shape and key else None
        if unique is not None and set(map(self._column, key)) not in unique:
            raise FatalError(f"the table {self._name} has no unique index on {', '.join(key)}: create one")

    def follow(self) -> None:
        """Create the table or add its columns. A field that was always null gets its column later."""
        if self._new:  # under another spelling of its name, the table may just have got these columns
            self._adopt(self._database.describe(self._name))
            self._new = {folded: one for folded, one in self._new.items() if not self._column(folded)}
        if not self._new:
            return
        database, table = self._database, self._database.table(self._name)
        is_keyed = self._shape is None and self._settings.mode == "upsert"
        key = (self._settings.key or self._key_of_records) if is_keyed else ()
        if missing := [name for name in key if name.casefold() not in self._new]:
            names = [name for name, _ in self._new.values()]
            raise FatalError(
                f"the records have no field {missing[0]} for the key; {suggestion(missing[0], names)}"
            )
        keys = [self._new[name.casefold()][0] for name in key]
        columns = [
            f"{database.quoted(name)} {database.column_type(_kind_of(contents), is_key=name in keys)}"
            for name, contents in self._new.values()
        ]
        if self._shape is None:
            constraint = [f"PRIMARY KEY ({', '.join(map(database.quoted, keys))})"] if keys else []
            database.execute(f"CREATE TABLE {table} ({', '.join(columns + constraint)})")
        else:
            for column in columns:
                database.execute(f"ALTER TABLE {table} ADD COLUMN {column}")
        self._adopt(database.describe(self._name))

    def change(self, record: ConnectRecord, fields: dict[str, Any]) -> RowChange | None:
        """Return a record's change; None if there is nothing to do. Raises RejectedRecord."""
        settings, shape, is_deletion = self._settings, self._shape, record.value is None
        if is_deletion and (shape is None or settings.mode == "insert"):
            return None
        pairs = [(column, one) for name, one in fields.items() if (column := self._column(name))]
        if len(dict(pairs)) < len(pairs):
            raise RejectedRecord("two of its fields differ only in letter case, and would share a column")
        row = {column: one for column, one in pairs if shape and shape.columns[column] != "generated"}
        if shape is None or not (row or is_deletion):
            raise RejectedRecord(f"none of its fields is a column of {self._name}")
        key = tuple(self._column(name) or name for name in settings.key) or shape.key
        if settings.mode == "insert" or not (is_deletion or settings.key or row.keys() & key):
            key = ()  # the database gives the row its key
        elif not key:
            raise RejectedRecord(f"it is a tombstone, and {self._name} has no key: set key, or mode")
        elif missing := [name for name in key if row.get(name) is None]:
            raise RejectedRecord(f"it has no value for the key column {missing[0]}")
        columns = key if is_deletion else tuple(row)
        parameters = [self._parameter(name, row[name], shape.columns[name]) for name in columns]
        return RowChange(RowAction(self._name, columns, key, is_deletion), parameters, record)

    def _parameter(self, column: str, content: Any, kind: ColumnKind) -> object:
        if content is None:
            return None
        try:
            if (prepare := PREPARATIONS.get(kind)) is not None:
                content = prepare(content)
            return self._database.bound(content, kind)
        except (ValueError, OverflowError) as error:
            raise RejectedRecord(
                f"its field {column} does not fit the column of {self._name}: {error}"
            ) from error


def _whole(content: Any) -> Any:
    """Refuse a fraction, which some databases would round in silence."""
    if isinstance(content, int):
        return int(content)
    number = None
    with suppress(ValueError):  # the database judges what is no number
        number = number_of(content)
    if number is not None and number != number.to_integral_value():
        raise ValueError("that holds whole numbers; widen its type")
    return content if number is None else int(number)


def _binary(content: Any) -> Any:
    return b64decode(content, validate=True) if isinstance(content, str) else content


PREPARATIONS: dict[ColumnKind, Callable[[Any], Any]] = {"integer": _whole, "binary": _binary}
