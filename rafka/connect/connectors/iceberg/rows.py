"""Turns a batch of records into an Arrow table, and computes the columns that the Iceberg table needs for it."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from itertools import chain, repeat
from operator import attrgetter
from typing import Any, NamedTuple

import pyarrow as pa
from pyiceberg import types as ice

from rafka.common.formats.datatypes import DataType, struct_type
from rafka.common.formats.table_header import table_header
from rafka.connect import FatalError, RejectedRecord, SinkBatch, to_bytes
from rafka.connect.column_loops import field_columns
from rafka.connect.connectors.iceberg.cells import column_array
from rafka.connect.connectors.iceberg.evolution import FIELDS_MAX, SchemaWidener
from rafka.connect.connectors.iceberg.header_types import applicable_types
from rafka.connect.connectors.iceberg.times import TimeRules
from rafka.connect.records import RecordHeaders, to_json_each
from rafka.connect.runs import (
    BatchRuns,
    ConnectRun,
    Rejections,
    column,
    convert_runs,
    in_order,
    mapped,
    split,
    without,
)
from rafka.connect.typed.view_keys import PrimaryKey

HEADER = struct_type({"key": DataType("string"), "value": DataType("bytes")})
RECORD_COLUMNS = struct_type(
    {
        "_kafka_topic": DataType("string"),
        "_kafka_partition": DataType("int32"),
        "_kafka_offset": DataType("int64"),
        "_kafka_timestamp": DataType("timestamp", has_zone=True),
        "_kafka_key": DataType("bytes"),
        "_kafka_headers": DataType("array", item=HEADER),
    }
)
"""The columns for a record's Kafka metadata. They need their prefix, since Iceberg reserves `_partition`."""
KEY_VALUE = struct_type({"value": DataType("bytes")})
CELLS_MAX = 4 << 20


class IcebergRows(NamedTuple):
    """A batch as an Arrow table (`data`), with the Iceberg columns that it needs."""

    columns: ice.StructType
    """The very object that was passed to `RowMaker.rows_for`, if the table's columns need no change."""
    data: Any


def _header_cell(headers: RecordHeaders) -> list[dict[str, Any]] | None:
    return [{"key": name, "value": content} for name, content in headers] or None


def _has_table_header(headers: RecordHeaders) -> bool:
    return table_header(headers) is not None


def _without_own_names(run: ConnectRun) -> list[ConnectRun]:
    """Raise RejectedRecord if a row has a field that is named like one of RECORD_COLUMNS."""
    if clashing := set[str]().union(*run.values) & RECORD_COLUMNS.by_name.keys():
        raise RejectedRecord(f"its field {min(clashing)} has the name of the sink's own column")
    return [run]


class RowMaker:
    """Converts the records of one batch into rows, and rejects those that do not fit the table.

    `chosen` has the types that the user has set for new columns.
    """

    def __init__(
        self, batch: SinkBatch, chosen: Mapping[str, ice.IcebergType], times: TimeRules, *, is_key_value: bool
    ) -> None:
        self._batch = batch
        self._chosen = chosen
        self._is_key_value = is_key_value
        self._times = times
        rejected: Rejections = {}
        self._take(convert_runs(self._as_rows, batch.runs, rejected))
        if self._fields is None or not self._fields.keys().isdisjoint(RECORD_COLUMNS.by_name):
            self._take(convert_runs(_without_own_names, self._runs, rejected))
        batch.reject_numbers(rejected)

    def _as_rows(self, run: ConnectRun) -> list[ConnectRun]:
        """Return a run whose values are the fields of rows, and whose keys are bytes. Raises RejectedRecord."""
        if self._is_key_value:
            rows = [{"value": to_bytes(value)} for value in run.values]
        else:
            rows = [{}] * len(run) if run.has_tombstones else run.rows()
        keys = column(run.keys, "text") if isinstance(run.keys[0], PrimaryKey) else run.keys
        keys = to_json_each(keys) if isinstance(keys[0], dict) else list(map(to_bytes, keys))
        return [run.replace(keys=keys, values=rows)]

    def _take(self, runs: list[ConnectRun]) -> None:
        """Make these the runs to write. A record's index is its place in their order."""
        self._runs = runs
        self._rows: list[dict[str, Any]] = self._column(attrgetter("values"))
        self._fields = field_columns(self._rows, min(FIELDS_MAX, CELLS_MAX // max(1, len(self._rows))))
        """The cells of each field; None if the rows have so many names that these would take too much memory."""

    def _column(self, of_run: Callable[[ConnectRun], Iterable[Any]]) -> list[Any]:
        return in_order(self._runs, list(map(of_run, self._runs)))

    def _drop(self, misfits: Mapping[int, str]) -> None:
        """Reject and remove records. `misfits` has the reason for each, by its index."""
        numbers = self._column(attrgetter("numbers"))
        rejected = {numbers[index]: RejectedRecord(reason) for index, reason in misfits.items()}
        self._batch.reject_numbers(rejected)
        self._take(without(self._runs, rejected))

    def rows_for(self, table: ice.StructType, last_id: int) -> IcebergRows:
        """Return the rows for a table with these columns, after rejecting the records that it cannot take.

        The columns are computed again after each rejection, so a rejected record never adds a column.
        """
        while True:
            misfits: dict[int, str] = {}
            columns = self._columns(table, SchemaWidener(last_id, self._chosen), misfits)
            arrays = [] if misfits else self._arrays(columns, misfits)
            if not misfits:
                break
            self._drop(misfits)
        fields = (
            pa.field(field.name, array.type, nullable=field.optional)
            for field, array in zip(columns.fields, arrays, strict=True)
        )
        return IcebergRows(columns, pa.table(arrays, schema=pa.schema(fields)))

    def _arrays(self, columns: ice.StructType, misfits: dict[int, str]) -> list[Any]:
        """Return an Arrow array for each column. Records with a value that does not fit are added to `misfits`."""
        metadata_cells = self._record_cells()
        arrays = []
        for field in columns.fields:
            cells = metadata_cells.get(field.name) or self._cells(field.name)
            arrays.append(column_array(field, cells, misfits, self._times))
        return arrays

    def _cells(self, name: str) -> list[Any]:
        if self._fields is None:
            return list(map(dict.get, self._rows, repeat(name)))
        return self._fields.get(name) or [None] * len(self._rows)

    def _record_cells(self) -> dict[str, list[Any]]:
        origins = self._column(attrgetter("origins"))
        times = self._column(attrgetter("timestamps"))
        cells = (
            self._column(lambda run: [run.topic] * len(run)),
            column(origins, "partition"),
            column(origins, "offset"),
            [None if time_ms == -1 else time_ms for time_ms in times] if -1 in times else times,
            self._column(attrgetter("keys")),
            self._column(lambda run: mapped(_header_cell, run.headers)),
        )
        return dict(zip(RECORD_COLUMNS.by_name, cells, strict=True))

    def _is_settled(self, table: ice.StructType) -> bool:
        """Whether each field has a primitive column, which only a declared type could change."""
        primitive = {field.name for field in table.fields if field.field_type.is_primitive}
        is_untyped = {run.value_schema for run in self._runs} == {None}
        return is_untyped and primitive.issuperset(self._fields or chain.from_iterable(self._rows))

    def _groups(self, table: ice.StructType) -> list[tuple[DataType | None, list[int]]]:
        """Return each declared type that applies to the table, with the indices of its records."""
        groups: dict[tuple[DataType | None, bool], list[int]] = defaultdict(list)
        index_of = {number: index for index, number in enumerate(self._column(attrgetter("numbers")))}
        for run in BatchRuns(self._runs).runs:
            for part in split(run, mapped(_has_table_header, column(run.origins, "headers"))):
                has_header = _has_table_header(part.origins[0].headers)
                groups[part.value_schema, has_header] += map(index_of.__getitem__, part.numbers)
        typed_groups: list[tuple[DataType | None, list[int]]] = []
        for (declared, has_header), indices in groups.items():
            indices.sort()
            if has_header and declared is not None:
                rows = [self._rows[index] for index in indices]
                typed_groups.append((applicable_types(declared, table, rows), indices))
            else:
                typed_groups.append((declared, indices))
        return typed_groups

    def _columns(
        self, table: ice.StructType, widener: SchemaWidener, misfits: dict[int, str]
    ) -> ice.StructType:
        """Return the columns that the batch needs. Records that no change of the table can fit are added to
        `misfits`.
        """
        try:
            table = widener.widened(table, RECORD_COLUMNS, ())
            if self._is_key_value:
                return widener.widened(table, KEY_VALUE, ())
            # This adds the chosen columns. "string" is a placeholder, for which the widener takes the chosen type.
            table = widener.widened(table, struct_type(dict.fromkeys(self._chosen, DataType("string"))), ())
        except RejectedRecord as error:
            raise FatalError(f"the table cannot take any record: {error}") from error
        if self._is_settled(table):
            return table
        pending = self._groups(table)[::-1]
        # A group of records that is rejected is split in halves, until the single records at fault are found.
        while pending:
            declared, indices = pending.pop()
            try:
                table = widener.widened(table, declared, [self._rows[index] for index in indices])
            except RejectedRecord as error:
                if half := len(indices) // 2:
                    pending += (declared, indices[half:]), (declared, indices[:half])
                else:
                    misfits[indices[0]] = str(error)
        return table
