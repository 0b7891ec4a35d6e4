"""Maps records to changes of a table, and creates or extends the table to fit their fields.

A record's "layout" is the tuple of its field names. Everything that depends only on those names is decided once for
each layout.
"""

from collections.abc import Callable, Hashable, Sequence
from decimal import Decimal
from operator import itemgetter
from typing import Any, NamedTuple, TypeAlias

import attrs

from rafka.connect.connectors.sql.database import (
    NewColumn,
    RowAction,
    SqlDatabase,
    TableShape,
    UpsertSettings,
)
from rafka.connect.connectors.sql.wide_keys import WideKey, WideKeyCheck
from rafka.connect.connectors.sql.widening import wider_columns
from rafka.connect.errors import FatalError, RejectedRecord
from rafka.connect.pipeline.fields import NUMBER, text_of_field
from rafka.connect.records import UPDATE_HEADER, ConnectRecord, fields_of
from rafka.connect.settings import suggestion
from rafka.connect.typed.view_keys import ROW_ID_COLUMN, PrimaryKey, RowId
from rafka.formats.compatibility import behaves_like_0_1
from rafka.formats.datatypes import INTEGER_BITS, DataType, type_of_values

COLUMNS_MAX = 1000
COMPARABLE = {*INTEGER_BITS, "string", "uuid"}
"""The kinds of key columns for which `_identity` reliably recognises two spellings of the same value."""

RowChange: TypeAlias = tuple[RowAction, Hashable, Sequence[Any], ConnectRecord]
"""One change of a row: its action, the row's normalized identity, its cells, and the record that it came from."""


class _RowPlan(NamedTuple):
    """How the records of one layout are written: the action, and functions that pick the cells and the key's cells."""

    action: RowAction
    cells: Callable[[dict[str, Any]], Sequence[Any]]
    key: Callable[[dict[str, Any]], Sequence[Any]]
    table: str


@attrs.define
class _NewField:
    """A field that has no column yet."""

    name: str
    """The spelling with which it first appeared."""
    type: DataType | None
    """Its declared type; None if its records disagree about that, or declare none."""
    cells: list[Any] = attrs.field(factory=list)


def _getter(names: Sequence[str]) -> Callable[[dict[str, Any]], Sequence[Any]]:
    return itemgetter(*names) if len(names) > 1 else lambda fields: [fields[name] for name in names]


def _identity(content: Any) -> Hashable:
    """Normalize a key value, so that `1` and `1.0`, or `a` and `A`, compare equal. Different keys may collide."""
    text = text_of_field(content).strip().casefold()
    return Decimal(text) if NUMBER.fullmatch(text) else text


def _field_type(record: ConnectRecord, name: str) -> DataType | None:
    schemas = (schema for schema in (record.value_schema, record.key_schema) if schema)
    return next((schema.by_name[name] for schema in schemas if name in schema.by_name), None)


class TableWriter:
    """Plans the changes that one batch makes to one table.

    Call `fields` for each record, then `check` and `follow` once, and then `change` for each record.
    """

    def __init__(self, database: SqlDatabase, settings: UpsertSettings, name: str) -> None:
        self._database, self._settings, self._name = database, settings, name
        self._adopt(database.describe(name))
        self._new: dict[str, _NewField] = {}
        """The fields without a column, by their case-folded names."""
        self._keys_of_records: dict[tuple[str, ...], DataType | None] = {}
        """The fields of the keys that are objects, in the order in which they first occur, each with its type."""
        self._keyed_records: list[ConnectRecord] = []
        """The records whose keys are objects."""
        self._unknown: dict[tuple[str, ...], list[str]] = {}
        """For each layout, its fields without a column."""
        self._plans: dict[tuple[str, ...], _RowPlan] = {}
        self._deletions: dict[tuple[str, ...], _RowPlan] = {}
        self._actions: dict[Hashable, RowAction] = {}
        self._filled: set[str | None] = set()
        """The columns that any record has a field for."""
        self._row_types: dict[DataType | None, None] = {}
        """The declared types of the records' values, in the order in which they first occur."""

    def _adopt(self, shape: TableShape | None) -> None:
        self._shape = shape
        columns = shape.columns if shape else {}
        self._columns = {name.casefold(): name for name in columns} | {name: name for name in columns}

    def _column(self, field: str) -> str | None:
        return self._columns.get(field) or self._columns.get(field.casefold())

    def fields(self, record: ConnectRecord) -> dict[str, Any]:
        """Return a record's fields with those of its key, and note the new ones. Raises RejectedRecord."""
        value, key = record.value, record.key
        if isinstance(key, PrimaryKey | RowId):
            key = self._key_of_view(key, is_deletion=value is None)
        fields = value if type(value) is dict else {} if value is None else fields_of(record)
        if isinstance(key, dict):
            if not key.keys() <= fields.keys():
                fields = key | fields
            self._keys_of_records[tuple(key)] = record.key_schema
            self._keyed_records.append(record)
        # A key that is no object goes into the one key column: that of the setting, or for a tombstone the table's.
        elif key is not None and len(self._settings.key) == 1:
            if self._settings.key[0].casefold() not in map(str.casefold, fields):
                fields = {self._settings.key[0]: key} | fields
        elif key is not None and value is None and self._shape and len(self._shape.key) == 1:
            fields = {self._shape.key[0]: key}
        if value is not None:
            self._row_types[record.value_schema] = None
            if (unknown := self._unknown.get(layout := tuple(fields))) is None:
                unknown = self._unknown[layout] = [name for name in layout if not self._column(name)]
            if unknown and (self._shape is None or self._settings.new_fields != "ignore"):
                self._note(record, fields, unknown)
        return fields

    def _key_of_view(self, key: PrimaryKey | RowId, *, is_deletion: bool) -> dict[str, Any] | None:
        """Return the key by which a row of a view is written. Raises RejectedRecord."""
        key_columns = self._settings.key or (self._shape.key if self._shape else ())
        is_chosen = len(self._settings.key) == 1 or key_columns == (ROW_ID_COLUMN,)
        if is_chosen and key_columns[0].casefold() not in map(str.casefold, key.columns):
            # The key column is none of the view's, so it holds the record's key itself.
            return {key_columns[0]: key.text if isinstance(key, PrimaryKey) else str(key)}
        if isinstance(key, PrimaryKey):
            return key
        if self._settings.mode == "insert":
            return None
        if self._shape is None and not key_columns:
            return {ROW_ID_COLUMN: str(key)}
        if is_deletion:
            raise RejectedRecord(
                f"its view has no primary key, so it cannot say which row of {self._name} to delete:"
                " create the view with PRIMARY KEY (…), or let the sink create the table without the setting key"
            )
        return None

    def _note(self, record: ConnectRecord, fields: dict[str, Any], unknown: list[str]) -> None:
        """Remember a record's fields that have no column, so that `follow` adds them. Raises RejectedRecord.

        A field that is null gets its column now only if its type is known.
        """
        takes_nulls = self._shape is None or self._settings.new_fields == "add"
        types = {name: _field_type(record, name) for name in unknown}
        names = [
            name
            for name in unknown
            if fields[name] is not None or (takes_nulls and types[name] and self._database.is_name(name))
        ]
        if fresh := {name.casefold(): name for name in names if name.casefold() not in self._new}:
            if invalid := [name for name in fresh.values() if not self._database.is_name(name)]:
                raise RejectedRecord(f"its field {invalid[0][:80]!r} cannot be the name of a column")
            if len(self._shape.columns if self._shape else ()) + len(self._new) + len(fresh) > COLUMNS_MAX:
                raise RejectedRecord(
                    f"it would give the table {self._name} more than {COLUMNS_MAX:,} columns"
                )
            self._new |= {folded: _NewField(name, types[name]) for folded, name in fresh.items()}
        for name in names:
            new, declared = self._new[name.casefold()], types[name]
            new.cells.append(fields[name])
            if new.type is not declared:  # the later of two declarations is that of an altered column
                new.type = declared if new.type and declared and new.type.kind == declared.kind else None

    def check(self) -> None:
        """Raise FatalError if the table would have to change, and may not."""
        if self._new and self._shape is None and not self._settings.create:
            raise FatalError(f"there is no table {self._name}: create it, or set create = true")
        if self._new and self._shape is not None and self._settings.new_fields == "refuse":
            name = next(iter(self._new.values())).name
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
        """Create the table, or add and widen its columns. Raises FatalError."""
        if self._new:  # under another spelling of its name, the table may just have got these columns
            self._adopt(self._database.describe(self._name))
            self._new = {folded: field for folded, field in self._new.items() if not self._column(folded)}
        if self._new:
            self._extend()
        for row_type in filter(None, self._row_types):
            self._widen(row_type)
        self._filled = {self._column(name) for layout in self._unknown for name in layout}
        if self._shape and self._shape.key and self._settings.mode == "upsert" and not self._settings.key:
            self._check_primary_key(self._shape.key)

    def _widen(self, row_type: DataType) -> None:
        """Widen the columns that are too narrow for rows of this type, where that is allowed."""
        if not (self._shape and self._shape.widenable and self._settings.new_fields == "add"):
            return
        types = {column: declared for name, declared in row_type.fields if (column := self._column(name))}
        if new_types := wider_columns(self._database, self._shape, types):
            for column, sql_type in new_types.items():
                self._database.widen(self._name, column, sql_type)
            self._adopt(self._database.describe(self._name))

    def _check_primary_key(self, primary: tuple[str, ...]) -> None:
        """Raise FatalError if different rows could overwrite each other.

        That is so if the records' key has more columns than the primary key and two keys meet in one row, or if it is
        a source table's key with other columns.
        """
        for key, declared in self._keys_of_records.items():
            columns = set(map(self._column, key))
            is_of_a_table = declared is not None and any(field.native for _, field in declared.fields)
            filled = self._filled | columns if is_of_a_table else columns
            if not columns.issubset(primary) and filled.issuperset(primary) and self._may_collide(key):
                raise FatalError(
                    f"the records' key is ({', '.join(key)}), but the primary key of {self._name} is"
                    f" ({', '.join(primary)}), so different rows could overwrite each other:"
                    " change the primary key, or set key to the columns that identify a row"
                )

    def _may_collide(self, key_fields: tuple[str, ...]) -> bool:
        """Return False if the records with these key fields are known to touch only the rows of their own keys."""
        assert self._shape is not None
        field_by_column = {column: name for name in key_fields if (column := self._column(name))}
        if len(field_by_column) < len(key_fields) or not field_by_column.keys() >= set(self._shape.key):
            return True
        keys = [
            WideKey(
                {column: record.key[name] for column, name in field_by_column.items()}, record.value is None
            )
            for record in self._keyed_records
            if tuple(record.key) == key_fields
        ]
        other_columns = [column for column in field_by_column if column not in self._shape.key]
        return WideKeyCheck(self._database, self._name, self._shape, other_columns).has_collision(keys)

    def _extend(self) -> None:
        database, table = self._database, self._database.table(self._name)
        is_keyed = self._shape is None and self._settings.mode == "upsert"
        key = (self._settings.key or next(filter(None, self._keys_of_records), ())) if is_keyed else ()
        if missing := [name for name in key if name.casefold() not in self._new]:
            names = [field.name for field in self._new.values()]
            raise FatalError(
                f"the records have no field {missing[0]} for the key; {suggestion(missing[0], names)}"
            )
        keys = [self._new[name.casefold()].name for name in key]
        new = [
            NewColumn(field.name, field.type or type_of_values(field.cells), field.cells)
            for field in self._new.values()
        ]
        columns = [
            f"{database.quoted(column.name)} {declared}"
            for column, declared in zip(new, database.column_types(new, keys), strict=True)
        ]
        if self._shape is None:
            constraint = [f"PRIMARY KEY ({', '.join(map(database.quoted, keys))})"] if keys else []
            database.create_table(self._name, ", ".join(columns + constraint))
        else:
            for column in columns:
                database.execute(f"ALTER TABLE {table} ADD COLUMN {column}")
        self._adopt(database.describe(self._name))

    def change(self, record: ConnectRecord, fields: dict[str, Any]) -> RowChange | None:
        """Return a record's change; None if there is nothing to do. Raises RejectedRecord."""
        is_deletion = record.value is None
        if is_deletion and (self._shape is None or self._settings.mode == "insert"):
            return None
        plans = self._deletions if is_deletion else self._plans
        if (plan := plans.get(layout := tuple(fields))) is None:
            plan = plans[layout] = self._plan(layout, is_deletion)
        action, cells, key_cells, table = plan
        is_keyless_update = not action.key and UPDATE_HEADER in record.headers
        if is_keyless_update and self._settings.mode == "upsert" and not behaves_like_0_1():
            raise RejectedRecord(
                f"it is an update, and no key says of which row of {self._name}:"
                ' set key, or mode = "insert" to keep every version'
            )
        identity: list[Hashable] = [table]
        for cell in key_cells(fields):
            if cell is None:
                raise RejectedRecord(f"it has no value for the key column {action.key[len(identity) - 1]}")
            identity.append(cell if type(cell) is int else _identity(cell))
        return action, tuple(identity), cells(fields), record

    def _plan(self, layout: tuple[str, ...], is_deletion: bool) -> _RowPlan:
        """Work out how the records with these field names are written. Raises RejectedRecord."""
        settings, shape = self._settings, self._shape
        pairs = [(column, name) for name in layout if (column := self._column(name))]
        if len(dict(pairs)) < len(pairs):
            raise RejectedRecord("two of its fields differ only in letter case, and would share a column")
        names = {column: name for column, name in pairs if shape and column not in shape.generated}
        if shape is None or not (names or is_deletion):
            raise RejectedRecord(f"none of its fields is a column of {self._name}")
        key = tuple(self._column(name) or name for name in settings.key) or shape.key
        if settings.mode == "insert" or not (is_deletion or settings.key or names.keys() & key):
            key = ()  # the database gives the row its key
        elif not key:
            raise RejectedRecord(f"it is a tombstone, and {self._name} has no key: set key, or mode")
        elif missing := [name for name in key if name not in names]:
            raise RejectedRecord(f"it has no value for the key column {missing[0]}")
        # In a plain insert null stands for a missing field, so that sparse records share a statement.
        null_columns = set() if key else self._filled - shape.defaulted - shape.generated
        columns = (
            key
            if is_deletion
            else tuple(column for column in shape.columns if column in names or column in null_columns)
        )
        sources: list[Any] = [names.get(column) for column in columns]
        return _RowPlan(
            self._action(shape, columns, key, is_deletion),
            (lambda fields: list(map(fields.get, sources))) if None in sources else _getter(sources),
            _getter([names[column] for column in key]),
            self._database.table(self._name).casefold(),
        )

    def _action(
        self, shape: TableShape, columns: tuple[str, ...], key: tuple[str, ...], is_deletion: bool
    ) -> RowAction:
        if (signature := (columns, key, is_deletion)) not in self._actions:
            is_ordered = shape.is_ordered or (is_deletion and shape.is_referenced)
            is_ordered |= any(shape.columns[name].kind not in COMPARABLE for name in key)
            converters = tuple(self._database.converter(shape.columns[name]) for name in columns)
            self._actions[signature] = RowAction(
                self._name, shape, columns, key, is_deletion, is_ordered, converters
            )
        return self._actions[signature]
