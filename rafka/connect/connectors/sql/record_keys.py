"""Turns the keys of records into fields of their rows, and checks that they fit the primary key of a sink's table.

For example, the key {"id": 7} and the value {"name": "Ada"} give the row {"id": 7, "name": "Ada"}.
"""

from collections.abc import Hashable, Iterable, Sequence
from operator import or_
from typing import Any

from rafka.common.formats.datatypes import DataType
from rafka.connect.connectors.sql.database import (
    UpsertSettings,
)
from rafka.connect.connectors.sql.target_table import TargetTable
from rafka.connect.connectors.sql.wide_keys import WideKey, WideKeyCheck
from rafka.connect.errors import FatalError, RejectedRecord
from rafka.connect.records import ConnectRecord, is_row_of_table
from rafka.connect.runs import BatchRuns, ConnectRun, layout_column
from rafka.connect.settings import suggestion
from rafka.connect.typed.view_keys import ROW_ID_COLUMN, PrimaryKey, RowId


def _has_name(names: Iterable[str], name: str) -> bool:
    return name.casefold() in map(str.casefold, names)


def key_layouts(keys: list[Any]) -> Iterable[Hashable]:
    """Return for each key of a run what decides, besides its class, which fields it adds to a row."""
    if isinstance(keys[0], PrimaryKey):
        return [(tuple(key), id(key.columns)) for key in keys]
    if isinstance(keys[0], RowId):
        return [id(key.columns) for key in keys]
    return layout_column(keys)


class TableKeys:
    """The keys of the records that one batch writes to one table."""

    def __init__(self, table: TargetTable, settings: UpsertSettings) -> None:
        self._table = table
        self._settings = settings
        self._key_types: dict[tuple[str, ...], DataType | None] = {}
        """The field names of the keys that are objects, in the order in which they first occur, each with its type."""
        self._keyed_runs: list[ConnectRun] = []
        """The runs whose keys are objects."""
        self._needs_key_check = settings.mode == "upsert" and settings.old_rows is None
        """Whether `_check_moving_key` has yet to see a row of this batch."""

    def with_keys(
        self, run: ConnectRun, rows: list[dict[str, Any]], *, is_deletion: bool
    ) -> list[dict[str, Any]]:
        """Return the fields of a run's values, together with those of its keys. Raises RejectedRecord.

        All rows have the same field names, and all keys the same `key_layouts`.
        """
        keys = run.keys
        if isinstance(keys[0], PrimaryKey | RowId):
            keys = [self._key_of_view(key, is_deletion=is_deletion) for key in keys]
        key, fields = keys[0], rows[0]
        if key is None:
            return rows
        if isinstance(key, dict):
            self._key_types[tuple(key)] = run.key_schema
            self._keyed_runs.append(run)
            if self._needs_key_check and not is_deletion:
                self._check_moving_key(run.first(), key, fields)
            return rows if key.keys() <= fields.keys() else list(map(or_, keys, rows))
        # A key that is no object goes into the one key column: that of the setting, or for a tombstone the table's.
        key_columns = self._settings.key
        if is_deletion and len(key_columns) != 1:
            key_columns = self._table.primary_key
        if len(key_columns) != 1 or _has_name(fields, key_columns[0]):
            return rows
        return [{key_columns[0]: cell} | row for cell, row in zip(keys, rows, strict=True)]

    def _check_moving_key(self, record: ConnectRecord, key: dict[str, Any], fields: dict[str, Any]) -> None:
        """Raise FatalError if a key column is no part of the source's key, so that an update could move the row."""
        self._needs_key_check = False
        for column in self._settings.key or self._table.primary_key:
            if _has_name(fields, column) and not _has_name(map(str, key), column) and is_row_of_table(record):
                raise FatalError(
                    f"a row whose {column} changes would stay in the table {self._table.name} under its old key too:"
                    f" give the table the key of its source ({', '.join(map(str, key))}), or set"
                    ' old_rows = "keep" in [sink] if the column never changes or that is intended'
                )

    def _key_of_view(self, key: PrimaryKey | RowId, *, is_deletion: bool) -> dict[str, Any] | None:
        """Return the key by which a row of a view is written. Raises RejectedRecord.

        A view without a primary key identifies its rows by an opaque `RowId`.
        """
        key_columns = self._settings.key or self._table.primary_key
        has_dedicated_column = len(self._settings.key) == 1 or key_columns == (ROW_ID_COLUMN,)
        if has_dedicated_column and not _has_name(key.columns, key_columns[0]):
            # The key column is none of the view's, so it holds the record's key itself.
            return {key_columns[0]: key.text if isinstance(key, PrimaryKey) else str(key)}
        if isinstance(key, PrimaryKey):
            return key
        if self._settings.mode == "insert":
            return None
        if self._table.shape is None and not key_columns:
            return {ROW_ID_COLUMN: str(key)}
        if is_deletion:
            raise RejectedRecord(
                f"its view has no primary key, so it cannot say which row of {self._table.name} to delete:"
                " create the view with PRIMARY KEY (…), or let the sink create the table without the setting key"
            )
        return None

    def key_for_new_table(self) -> Sequence[str]:
        """Return the fields of a new table's primary key: those of the setting, or else of the first record's key."""
        if self._settings.mode != "upsert":
            return ()
        return self._settings.key or next((names for names in self._key_types if names), ())

    def check_setting(self) -> None:
        """Raise FatalError if the table lacks a column of the setting `key`, or the unique index that upserts need."""
        table = self._table
        key = self._settings.key
        if table.shape is None or not key:
            return
        for name in key:
            if not table.column_for(name):
                raise FatalError(
                    f"the table {table.name} has no key column {name}; {suggestion(name, table.column_names)}"
                )
        unique_indexes = table.shape.unique
        if self._settings.mode != "upsert" or unique_indexes is None:
            return
        if set(map(table.column_for, key)) not in unique_indexes:
            raise FatalError(f"the table {table.name} has no unique index on {', '.join(key)}: create one")

    def check_primary_key(self, filled_columns: set[str]) -> None:
        """Raise FatalError if upserts by the table's primary key could overwrite the rows of other records' keys.

        That is so if the records' key has more columns than the primary key and two keys meet in one row, or if it is
        a source table's key with other columns. `filled_columns` are the columns for which any record has a field.
        """
        primary_key = self._table.primary_key
        if not primary_key or self._settings.mode != "upsert" or self._settings.key:
            return
        for key_fields, key_type in self._key_types.items():
            columns = set(map(self._table.column_for, key_fields))
            if columns.issubset(primary_key):
                continue
            is_from_database = key_type is not None and any(field.native for _, field in key_type.fields)
            if is_from_database:
                columns |= filled_columns
            if columns.issuperset(primary_key) and self._may_collide(key_fields):
                raise FatalError(
                    f"the records' key is ({', '.join(key_fields)}), but the primary key of {self._table.name} is"
                    f" ({', '.join(primary_key)}), so different rows could overwrite each other:"
                    " change the primary key, or set key to the columns that identify a row"
                )

    def _may_collide(self, key_fields: tuple[str, ...]) -> bool:
        """Return False if the records with these key fields are known to touch only the rows of their own keys."""
        table = self._table
        assert table.shape is not None
        field_by_column = {column: name for name in key_fields if (column := table.column_for(name))}
        stores_whole_key = len(field_by_column) == len(key_fields)
        if not stores_whole_key or not set(table.primary_key).issubset(field_by_column):
            return True
        keys = []
        for record in BatchRuns(self._keyed_runs).by_number.values():
            if tuple(record.key) == key_fields:
                cells = {column: record.key[name] for column, name in field_by_column.items()}
                keys.append(WideKey(cells, record.value is None and record.dropped_row is None))
        other_columns = [column for column in field_by_column if column not in table.primary_key]
        return WideKeyCheck(table.database, table.name, table.shape, other_columns).has_collision(keys)
