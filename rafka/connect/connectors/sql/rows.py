"""Maps the records of a batch to changes of a table's rows: inserts, upserts and deletions.

A record's "layout" is the tuple of its field names. Everything that depends only on those names is decided once for
each layout.
"""

from collections.abc import Callable, Hashable, Sequence
from contextlib import suppress
from decimal import Decimal
from operator import itemgetter
from typing import Any, NamedTuple, TypeAlias

import attrs

from rafka.connect.connectors.sql.database import (
    RowAction,
    SqlDatabase,
    TableShape,
    UpsertSettings,
)
from rafka.connect.connectors.sql.evolution import TableEvolution
from rafka.connect.connectors.sql.missing_fields import MissingField, WrittenColumns, meaning_of_missing
from rafka.connect.connectors.sql.record_keys import TableKeys
from rafka.connect.connectors.sql.target_table import TargetTable
from rafka.connect.errors import FatalError, RejectedRecord
from rafka.connect.pipeline.fields import NUMBER, text_of_field
from rafka.connect.records import UPDATE_HEADER, ConnectRecord, fields_of
from rafka.connect.typed.view_keys import PrimaryKey
from rafka.formats.datatypes import INTEGER_BITS
from rafka.formats.table_header import MOVED_HEADER

COMPARABLE = {*INTEGER_BITS, "string", "uuid"}
"""The kinds of key columns for which `_identity` reliably recognises two spellings of the same value."""

RowChange: TypeAlias = tuple[RowAction, tuple[Hashable, ...], Sequence[Any], ConnectRecord]
"""One change of a row: its action, its normalized table and key, its cells, and the record that it came from."""


class _RowPlan(NamedTuple):
    """How the records of one layout are written: the action, and functions that pick the cells and the key's cells."""

    action: RowAction
    cells: Callable[[dict[str, Any]], Sequence[Any]]
    key: Callable[[dict[str, Any]], Sequence[Any]]
    table: str
    missing: tuple[str, ...]
    """The columns that earlier records have written, and for which these have no field."""


def _getter(names: Sequence[Any]) -> Callable[[dict[str, Any]], Sequence[Any]]:
    """Return a function that picks these fields from a row. The name None gives a null."""
    if len(names) > 1 and None not in names:
        return itemgetter(*names)  # the fastest way, but it returns a tuple only for several names
    return lambda fields: list(map(fields.get, names))


def _identity(content: Any) -> Hashable:
    """Normalize a key value, so that `1` and `1.0`, or `a` and `A`, compare equal. Different keys may collide."""
    text = text_of_field(content).strip().casefold()
    return Decimal(text) if NUMBER.fullmatch(text) else text


class TableWriter:
    """Plans the changes that one batch makes to one table.

    Call `fields` for each record, then `check` and `evolve_table` once, and then `change` for each record.
    """

    def __init__(
        self,
        database: SqlDatabase,
        settings: UpsertSettings,
        name: str,
        written: WrittenColumns | None = None,
    ) -> None:
        self._database = database
        self._written = written or WrittenColumns(database)
        self._settings = settings
        self._table = TargetTable(database, name)
        self._keys = TableKeys(self._table, settings)
        self._evolution = TableEvolution(self._table, settings)
        self._plans: dict[tuple[tuple[str, ...], str, bool, MissingField], _RowPlan] = {}
        """The plans, by the arguments of `_plan`."""
        self._actions: dict[Hashable, RowAction] = {}
        self._filled_columns: set[str] = set()
        """The columns for which any record has a field."""

    def fields(self, record: ConnectRecord) -> dict[str, Any]:
        """Return a record's fields with those of its key, and note the new ones. Raises RejectedRecord."""
        value = record.value
        if value is None:
            if record.dropped_row is None:
                return self._keys.with_key(record, {})
            return self._keys.with_key(attrs.evolve(record, value=record.dropped_row), record.dropped_row)
        value_fields = value if type(value) is dict else fields_of(record)
        fields = self._keys.with_key(record, value_fields)
        self._evolution.note(record, fields)
        return fields

    @property
    def creates_table(self) -> bool:
        """Whether `evolve_table` will create the table."""
        return self._table.shape is None and self._evolution.has_new_fields

    def check(self) -> None:
        """Raise FatalError if the table does not fit the settings, or would have to change and may not."""
        self._evolution.check()
        self._keys.check_setting()

    def evolve_table(self) -> None:
        """Create the table, or add and widen its columns. Raises FatalError."""
        self._evolution.apply(self._keys.key_for_new_table())
        self._filled_columns = self._evolution.filled_columns()
        self._keys.check_primary_key(self._filled_columns)

    def change(self, record: ConnectRecord, fields: dict[str, Any]) -> RowChange | None:
        """Return a record's change; None if there is nothing to do. Raises RejectedRecord."""
        is_deletion = record.value is None
        if is_deletion and record.dropped_row is not None:
            return self._deletion_by_filter(record, fields)
        if is_deletion and (
            self._table.shape is None or self._settings.mode == "insert" or MOVED_HEADER in record.headers
        ):
            return None
        layout = tuple(fields)
        kind = layout, record.topic, is_deletion, MissingField.UNCHANGED
        plan = self._plans.get(kind) or self._plans.setdefault(kind, self._plan(*kind))
        if plan.missing:
            kind = layout, record.topic, False, meaning_of_missing(record, self._settings.missing_fields)
            plan = self._plans.get(kind) or self._plans.setdefault(kind, self._plan(*kind))
        action, cells, key_cells, table, _ = plan
        is_keyless_update = not action.key and UPDATE_HEADER in record.headers
        if is_keyless_update and self._settings.mode == "upsert":
            raise RejectedRecord(
                f"it is an update, and no key says of which row of {self._table.name}:"
                ' set key, or mode = "insert" to keep every version'
            )
        identity: list[Hashable] = [table]
        for cell in key_cells(fields):
            if cell is None:
                column = action.key[key_cells(fields).index(None)]
                if not isinstance(record.key, PrimaryKey):
                    raise RejectedRecord(f"it has no value for the key column {column}")
                if is_deletion:
                    return None  # the table cannot have this row of the view
                raise RejectedRecord(
                    f"it has no value for the key column {column}: correct the source's row or use coalesce() in the"
                    " view, and then run `rafka rebuild` for this pipeline"
                )
            identity.append(cell if type(cell) is int else _identity(cell))
        return action, tuple(identity), cells(fields), record

    def _deletion_by_filter(self, record: ConnectRecord, fields: dict[str, Any]) -> RowChange | None:
        """Return the deletion of a row that no longer matches a filter. None if the table cannot have such a row."""
        if self._settings.key or self._table.primary_key:
            with suppress(RejectedRecord, ValueError, ArithmeticError, RecursionError):
                if change := self.change(attrs.evolve(record, dropped_row=None), fields):
                    action, identity, cells, _ = change
                    for column, convert, cell in zip(action.columns, action.converters, cells, strict=True):
                        # This raises if the key does not fit its column, but leaves text to the database.
                        convert([cell])
                        is_numeric = action.shape.columns[column].kind.startswith(("int", "float", "decimal"))
                        if is_numeric and isinstance(cell, str) and not NUMBER.fullmatch(cell.strip()):
                            return None
                    if record.refusal:
                        raise FatalError(record.refusal)
                    return action, identity, cells, record
        return None

    def _plan(
        self, layout: tuple[str, ...], topic: str, is_deletion: bool, meaning: MissingField
    ) -> _RowPlan:
        """Work out how the records with these field names are written. Raises RejectedRecord."""
        shape = self._table.shape
        field_by_column = self._writable_fields(layout)
        if shape is None or not (field_by_column or is_deletion):
            raise RejectedRecord(f"none of its fields is a column of {self._table.name}")
        key = self._key_columns(field_by_column, is_deletion)
        missing: tuple[str, ...] = ()
        if is_deletion:
            columns = key
        else:
            written = set(field_by_column)
            if key:
                missing = self._missing_columns(shape, topic, written)
                if meaning is MissingField.NULL:
                    written.update(missing)
            else:
                # In a plain insert, null stands for a missing field, so that sparse records share a statement.
                written |= self._filled_columns - shape.defaulted - shape.generated
            columns = tuple(column for column in shape.columns if column in written)
        return _RowPlan(
            action=self._action(
                shape, columns, key, is_deletion, missing if meaning is MissingField.UNKNOWN else ()
            ),
            cells=_getter([field_by_column.get(column) for column in columns]),
            key=_getter([field_by_column[column] for column in key]),
            table=self._database.table(self._table.name).casefold(),
            missing=missing,
        )

    def _missing_columns(self, shape: TableShape, topic: str, present: set[str]) -> tuple[str, ...]:
        """Note that a topic writes these columns, and return the others that it has written."""
        written = self._written.of(self._table.name, topic, shape.columns)
        if not present <= written:
            written |= present
            self._plans.clear()
        missing = written - present - shape.generated - shape.fixed - set(shape.key)
        return tuple(column for column in shape.columns if column in missing)

    def _writable_fields(self, layout: tuple[str, ...]) -> dict[str, str]:
        """Return the field for each column that the database does not generate. Raises RejectedRecord."""
        shape = self._table.shape
        if shape is None:
            return {}
        field_by_column: dict[str, str] = {}
        for name in layout:
            column = self._table.column_for(name)
            if column in field_by_column:
                raise RejectedRecord("two of its fields differ only in letter case, and would share a column")
            if column:
                field_by_column[column] = name
        return {column: name for column, name in field_by_column.items() if column not in shape.generated}

    def _key_columns(self, field_by_column: dict[str, str], is_deletion: bool) -> tuple[str, ...]:
        """Return the columns by which a record finds its row, or none for a plain insert. Raises RejectedRecord."""
        if self._settings.mode == "insert":
            return ()
        if self._settings.key:
            key = tuple(self._table.column_for(name) or name for name in self._settings.key)
        else:
            key = self._table.primary_key
            if not is_deletion and field_by_column.keys().isdisjoint(key):
                return ()  # the database gives the row its key
        if not key:
            raise RejectedRecord(f"it is a tombstone, and {self._table.name} has no key: set key, or mode")
        for column in key:
            if column not in field_by_column:
                raise RejectedRecord(f"it has no value for the key column {column}")
        return key

    def _action(
        self,
        shape: TableShape,
        columns: tuple[str, ...],
        key: tuple[str, ...],
        is_deletion: bool,
        must_be_null: tuple[str, ...],
    ) -> RowAction:
        """Return the one action for these columns, so that layouts that differ only in order share a statement."""
        signature = (columns, key, is_deletion, must_be_null)
        if signature not in self._actions:
            is_ordered = shape.is_ordered or (is_deletion and shape.is_referenced)
            is_ordered |= any(shape.columns[name].kind not in COMPARABLE for name in key)
            converters = tuple(self._database.converter(shape.columns[name]) for name in columns)
            self._actions[signature] = RowAction(
                self._table.name, shape, columns, key, is_deletion, is_ordered, converters, must_be_null
            )
        return self._actions[signature]
