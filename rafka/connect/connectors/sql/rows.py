"""Maps the records of a batch to changes of a table's rows: inserts, upserts and deletions.

A record's "layout" is the tuple of its field names. Runs are divided by layout, so that all that depends on those
names is decided once for each.
"""

from bisect import bisect_left
from collections.abc import Container, Hashable, Iterable, Sequence
from contextlib import suppress
from decimal import Decimal
from functools import partial
from itertools import repeat
from operator import itemgetter
from types import NoneType
from typing import Any, TypeAlias

import attrs

from rafka.common.formats.datatypes import INTEGER_BITS
from rafka.common.formats.table_header import MOVED_HEADER
from rafka.connect.column_loops import classes_of
from rafka.connect.connectors.sql.database import (
    RowAction,
    SqlDatabase,
    TableShape,
    UpsertSettings,
)
from rafka.connect.connectors.sql.evolution import TableEvolution
from rafka.connect.connectors.sql.missing_fields import MissingField, WrittenColumns, meaning_of_missing
from rafka.connect.connectors.sql.record_keys import TableKeys, key_layouts
from rafka.connect.connectors.sql.target_table import TargetTable
from rafka.connect.errors import FatalError, RejectedRecord
from rafka.connect.pipeline.fields import NUMBER, text_of_field
from rafka.connect.records import UPDATE_HEADER, RecordHeaders
from rafka.connect.runs import (
    BatchRuns,
    ConnectRun,
    Rejections,
    convert_runs,
    layout_column,
    mapped,
    picked,
    split,
)
from rafka.connect.typed.view_keys import PrimaryKey

COMPARABLE = {*INTEGER_BITS, "string", "uuid"}
"""The kinds of key columns for which `_identity` reliably recognises two spellings of the same value."""

RowChange: TypeAlias = tuple[RowAction, tuple[Hashable, ...], Sequence[Any], int]
"""One change of a row: its action, its normalized table and key, its cells, and the number of its record."""


@attrs.frozen
class RowRun:
    """A run of records of one layout, with the fields of each, which include those of its key."""

    run: ConnectRun
    rows: list[dict[str, Any]]

    @property
    def numbers(self) -> list[int]:
        return self.run.numbers

    def select(self, indices: Sequence[int]) -> "RowRun":
        return RowRun(self.run.select(indices), picked(self.rows, indices))


def _cells(rows: list[dict[str, Any]], names: Sequence[Any]) -> Iterable[Sequence[Any]]:
    """Pick these fields from each row. The name None gives a null."""
    if len(names) > 1 and None not in names:
        return map(itemgetter(*names), rows)  # the fastest way, but it returns a tuple only for several names
    return [list(map(row.get, names)) for row in rows]


def _header_flags(headers: RecordHeaders) -> tuple[bool, bool]:
    return MOVED_HEADER in headers, UPDATE_HEADER in headers


def _identity(content: Any) -> Hashable:
    """Normalize a key value, so that `1` and `1.0`, or `a` and `A`, compare equal. Different keys may collide."""
    if type(content) is int:
        return content
    text = text_of_field(content).strip().casefold()
    return Decimal(text) if NUMBER.fullmatch(text) else text


def _has_fitting_key(deletion: RowChange) -> bool:
    """Whether the cells of a deletion's key can be those of a row."""
    action, _, cells, _ = deletion
    with suppress(RejectedRecord, ValueError, ArithmeticError, RecursionError):
        for column, convert, cell in zip(action.columns, action.converters, cells, strict=True):
            convert([cell])  # this raises if the key does not fit its column, but leaves text to the database
            is_numeric = action.shape.columns[column].kind.startswith(("int", "float", "decimal"))
            if is_numeric and isinstance(cell, str) and not NUMBER.fullmatch(cell.strip()):
                return False
        return True
    return False


def in_batch_order(changes: Iterable[RowChange]) -> list[RowChange]:
    """Sort changes by the numbers of their records."""
    return sorted(changes, key=itemgetter(3))


class TableWriter:
    """Plans the changes that one batch makes to one table.

    Call `rows` for each run, then `check` and `evolve_table` once, and then `changes` with all the rows.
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
        self._written_since: dict[tuple[str, str], int] = {}
        """By topic and column, the number of the first record that has written it, if that is of this batch."""
        self._actions: dict[Hashable, RowAction] = {}
        self._filled_columns: set[str] = set()
        """The columns for which any record has a field."""

    def rows(self, run: ConnectRun, rejected: Rejections) -> list[RowRun]:
        """Return the fields of a run's records, and note the new ones."""
        return convert_runs(self._noted, convert_runs(self._by_layout, [run], rejected), rejected)

    def _by_layout(self, run: ConnectRun) -> list[RowRun]:
        if run.has_tombstones:
            rows = [record.dropped_row or {} for record in run.made_of] if run.made_of else [{}] * len(run)
        else:
            rows = run.rows()
        flags = mapped(_header_flags, run.headers)
        return split(RowRun(run, rows), layout_column(rows), key_layouts(run.keys), flags)

    def _noted(self, values: RowRun) -> list[RowRun]:
        run = values.run
        is_deletion = run.has_tombstones and run.first().dropped_row is None
        rows = self._keys.with_keys(run, values.rows, is_deletion=is_deletion)
        if not run.has_tombstones:
            self._evolution.note(run, rows)
        return [RowRun(run, rows)]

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

    def changes(self, row_runs: Iterable[RowRun], rejected: Rejections) -> list[RowChange]:
        """Return the changes of those records that have something to do, run by run."""
        row_runs = sorted(row_runs, key=lambda rows: rows.numbers[0])
        for rows in row_runs:
            with suppress(RejectedRecord):
                self._note_written(rows)
        # A record lacks only the columns that records before it have written.
        firsts = sorted(set(self._written_since.values()))
        changes: list[RowChange] = []
        for rows in row_runs:
            parts = split(rows, map(partial(bisect_left, firsts), rows.numbers)) if firsts else [rows]
            if rows.run.first().dropped_row is None:
                changes += convert_runs(self._changes, parts, rejected)
            else:
                changes += self._deletions_by_filter(rows)
        return changes

    def _note_written(self, rows: RowRun) -> None:
        """Note the columns that a run of upserts writes."""
        shape, topic = self._table.shape, rows.run.topic
        if shape is None or rows.run.has_tombstones:
            return
        field_by_column = self._writable_fields(rows.rows[0])
        if field_by_column and self._key_columns(field_by_column, False):
            written = self._written.of(self._table.name, topic, shape.columns)
            for column in field_by_column.keys() - written:
                written.add(column)
                self._written_since[topic, column] = rows.numbers[0]

    def _missing_columns(self, shape: TableShape, run: ConnectRun, present: Iterable[str]) -> tuple[str, ...]:
        """Return the columns that earlier records of a run's topic have written, and for which it has no field."""
        written = self._written.of(self._table.name, run.topic, shape.columns)
        missing = written.difference(present, shape.generated, shape.fixed, shape.key)
        return tuple(
            column
            for column in shape.columns
            if column in missing and self._written_since.get((run.topic, column), -1) < run.numbers[0]
        )

    def _changes(self, rows: RowRun) -> Iterable[RowChange]:
        """Raises RejectedRecord."""
        shape, run = self._table.shape, rows.run
        is_deletion = run.has_tombstones
        has_moved, is_update = _header_flags(run.headers[0])
        if is_deletion and (shape is None or self._settings.mode == "insert" or has_moved):
            return ()
        field_by_column = self._writable_fields(rows.rows[0])
        if shape is None or not (field_by_column or is_deletion):
            raise RejectedRecord(f"none of its fields is a column of {self._table.name}")
        key = self._key_columns(field_by_column, is_deletion)
        changes_by = partial(self._changes_by, field_by_column)
        if is_deletion:
            return changes_by(self._action(shape, key, key, True, ()), rows)
        if not key:
            if is_update and self._settings.mode == "upsert":
                raise RejectedRecord(
                    f"it is an update, and no key says of which row of {self._table.name}:"
                    ' set key, or mode = "insert" to keep every version'
                )
            # In a plain insert, null stands for a missing field, so that sparse records share a statement.
            filled = self._filled_columns - shape.defaulted - shape.generated
            return changes_by(self._action(shape, {*field_by_column, *filled}, (), False, ()), rows)
        missing = self._missing_columns(shape, run, field_by_column)
        if not missing:
            return changes_by(self._action(shape, field_by_column, key, False, ()), rows)
        meanings = [meaning_of_missing(record, self._settings.missing_fields) for record in run.records()]
        changes: list[RowChange] = []
        for part in split(rows, meanings):
            meaning = meanings[bisect_left(run.numbers, part.numbers[0])]
            written = {*field_by_column, *(missing if meaning is MissingField.NULL else ())}
            must_be_null = missing if meaning is MissingField.UNKNOWN else ()
            changes += changes_by(self._action(shape, written, key, False, must_be_null), part)
        return changes

    def _changes_by(
        self, field_by_column: dict[str, str], action: RowAction, rows: RowRun
    ) -> Iterable[RowChange]:
        identities: list[Iterable[Hashable]] = [
            [self._database.table(self._table.name).casefold()] * len(rows.rows)
        ]
        for column in action.key:
            cells = list(map(itemgetter(field_by_column[column]), rows.rows))
            classes = classes_of(cells)
            if NoneType in classes:
                if not isinstance(rows.run.keys[0], PrimaryKey):
                    raise RejectedRecord(f"it has no value for the key column {column}")
                if action.is_deletion and len(cells) == 1:
                    return ()  # the table cannot have this row of the view
                raise RejectedRecord(
                    f"it has no value for the key column {column}: correct the source's row or use coalesce() in the"
                    " view, and then run `rafka rebuild` for this pipeline"
                )
            identities.append(cells if classes == {int} else map(_identity, cells))
        row_cells = _cells(rows.rows, [field_by_column.get(column) for column in action.columns])
        return zip(repeat(action), zip(*identities, strict=True), row_cells, rows.numbers)

    def _deletions_by_filter(self, rows: RowRun) -> list[RowChange]:
        """Return the deletions of rows that no longer match a filter, except those that the table cannot have."""
        if not (self._settings.key or self._table.primary_key):
            return []
        changes = list(filter(_has_fitting_key, convert_runs(self._changes, [rows], {})))
        records = BatchRuns([rows.run]).by_number
        for *_, number in changes:
            if refusal := records[number].refusal:
                raise FatalError(refusal)
        return changes

    def _writable_fields(self, layout: Iterable[str]) -> dict[str, str]:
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
        written: Container[str],
        key: tuple[str, ...],
        is_deletion: bool,
        must_be_null: tuple[str, ...],
    ) -> RowAction:
        """Return the one action for these columns, so that layouts that differ only in order share a statement."""
        columns = key if is_deletion else tuple(column for column in shape.columns if column in written)
        signature = (columns, key, is_deletion, must_be_null)
        if signature not in self._actions:
            is_ordered = shape.is_ordered or (is_deletion and shape.is_referenced)
            is_ordered |= any(shape.columns[name].kind not in COMPARABLE for name in key)
            converters = tuple(self._database.converter(shape.columns[name]) for name in columns)
            self._actions[signature] = RowAction(
                self._table.name, shape, columns, key, is_deletion, is_ordered, converters, must_be_null
            )
        return self._actions[signature]
