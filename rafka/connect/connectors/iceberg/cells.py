"""Converts field values ("cells") into Arrow arrays of an Iceberg table's column types.

A value that its column could not hold exactly is refused, unless the pipeline's `TimeRules` truncate it.

pyiceberg 0.12 reads a null list or map of structs as an empty one, although the data file has the null.
"""

import struct
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import date, datetime
from decimal import Decimal
from typing import Any
from uuid import UUID

import pyarrow as pa
from pyiceberg import types as ice

from rafka.common.formats.datatypes import DataType, UnionValue
from rafka.common.formats.strict_json import ExactFloat, JsonText
from rafka.connect import FatalError, RejectedRecord
from rafka.connect.column_loops import classes_of
from rafka.connect.connectors.iceberg.evolution import type_name
from rafka.connect.connectors.iceberg.times import TIME_MS, TimeRules
from rafka.connect.connectors.s3.arrow import NOT_FINITE, ArrowWriting, arrow_writing, cell_text
from rafka.connect.pipeline.fields import opened
from rafka.connect.typed.conversions import MISFITS, json_string, union_fields

CELL_ERRORS = (pa.ArrowException, RejectedRecord, *MISFITS)
SHARED: dict[type, DataType] = {
    ice.BooleanType: DataType("boolean"),
    ice.IntegerType: DataType("int32"),
    ice.LongType: DataType("int64"),
    ice.DateType: DataType("date"),
    ice.TimeType: DataType("time"),
    ice.TimestampType: DataType("timestamp"),
    ice.TimestamptzType: DataType("timestamp", has_zone=True),
}
"""The Iceberg types that are converted as the S3 sink converts the corresponding DataType."""
UNCONVERTED: dict[type, set[type]] = {
    ice.BooleanType: {bool},
    ice.IntegerType: {int},
    ice.LongType: {int},
    ice.DoubleType: {float, ExactFloat},
    ice.DecimalType: {Decimal},
    ice.StringType: {str},
    ice.BinaryType: {bytes},
    ice.DateType: {date},
    ice.TimestampType: {datetime},
    ice.TimestamptzType: {datetime},
}
"""For each column type, the Python classes that Arrow accepts without a conversion."""


def _text(content: Any) -> str:
    if isinstance(content, JsonText):
        return json_string(content)
    return cell_text(content.value if isinstance(content, UnionValue) else content)


def _binary(content: Any) -> bytes:
    if not isinstance(content, bytes):
        raise TypeError("it is not bytes")
    return content


def _double(content: Any) -> float:
    """Convert a number to a float. Raises ValueError unless the float, when printed, gives back the same digits."""
    if isinstance(content, bool):
        raise TypeError("it is no number")
    number = float(content)
    if isinstance(content, float) or content in NOT_FINITE.values():
        return number
    exact = Decimal(content)
    printed = repr(number), f"{number:.{len(exact.as_tuple().digits) - 1}e}"
    if exact not in map(Decimal, printed):
        raise ValueError("it would be rounded")
    return number


def _float(content: Any) -> float:
    struct.pack("<f", number := _double(content))  # raises OverflowError where Arrow would write infinity
    return number


def _primitive_writing(column: ice.IcebergType, path: str, times: TimeRules) -> ArrowWriting:
    match column:
        case ice.StringType():
            return ArrowWriting(pa.large_string(), _text)
        case ice.BinaryType():
            return ArrowWriting(pa.large_binary(), _binary)
        case ice.FixedType():
            return ArrowWriting(pa.binary(len(column)), _binary)
        case ice.UUIDType():
            return ArrowWriting(pa.binary(16), lambda content: UUID(str(content)).bytes)
        case ice.FloatType():
            return ArrowWriting(pa.float32(), _float)
        case ice.DoubleType():
            return ArrowWriting(pa.float64(), _double)
        case ice.DecimalType():
            shared = arrow_writing(DataType("decimal", precision=column.precision, scale=column.scale))
        case _:
            shared = arrow_writing(SHARED[type(column)]) if type(column) in SHARED else None
    if shared is None:
        raise FatalError(f"the table has a column of type {column}, which this sink cannot write")
    if isinstance(column, ice.TimestampType | ice.TimestamptzType):
        return shared._replace(convert=times.timestamp_conversion(path, shared.convert))
    if isinstance(column, ice.TimeType):
        return shared._replace(convert=times.time_conversion(shared.convert))
    return shared


def _member(field: ice.NestedField, path: str, times: TimeRules) -> tuple[Any, Callable[[Any], Any]]:
    """Return the Arrow field for a nested Iceberg field, and a conversion that also accepts null."""
    arrow_type, convert, _ = _writing(field.field_type, path, times)
    name, is_required = field.name, field.required

    def member(content: Any) -> Any:
        try:
            if content is None and is_required:
                raise ValueError("it is required")
            return content if content is None or convert is None else convert(content)
        except MISFITS as error:
            raise ValueError(f"{name}: {error}") from error

    return pa.field(name, arrow_type, nullable=not is_required), member


def _struct_writing(column: ice.StructType, path: str, times: TimeRules) -> ArrowWriting:
    members = {field.name: _member(field, f"{path}.{field.name}", times) for field in column.fields}

    def convert(content: Any) -> dict[str, Any]:
        fields = union_fields(content) if isinstance(content, UnionValue) else opened(content)
        if not fields.keys() <= members.keys():
            for name in fields.keys() - members.keys():
                if fields[name] is not None:
                    raise ValueError(f"{name}: it has no column")
        return {name: step(fields.get(name)) for name, (_, step) in members.items()}

    return ArrowWriting(pa.struct(field for field, _ in members.values()), convert)


def _writing(column: ice.IcebergType, path: str, times: TimeRules) -> ArrowWriting:
    """Return the Arrow type of a column, together with the function that converts a cell for it."""
    if isinstance(column, ice.StructType):
        return _struct_writing(column, path, times)
    if isinstance(column, ice.ListType):
        element, step = _member(column.element_field, path, times)

        def items(content: Any) -> list[Any]:
            if not isinstance(content, list):
                raise TypeError("it is no list")
            return list(map(step, content))

        return ArrowWriting(pa.large_list(element), items)
    if isinstance(column, ice.MapType):
        key, of_key = _member(column.key_field, path, times)
        value, of_value = _member(column.value_field, path, times)
        return ArrowWriting(
            pa.map_(key, value), lambda content: [(of_key(k), of_value(v)) for k, v in content.items()]
        )
    return _primitive_writing(column, path, times)


def column_array(
    field: ice.NestedField, cells: Sequence[Any], misfits: dict[int, str], times: TimeRules
) -> Any:
    """Return the Arrow array for a column, or None if a cell does not fit.

    In that case, the index of each bad cell is added to `misfits` with the reason.
    """
    writing, classes = _writing(field.field_type, field.name, times), classes_of(cells)
    if not (field.required and type(None) in classes):
        with suppress(*CELL_ERRORS):
            if classes - {type(None)} <= UNCONVERTED.get(type(field.field_type), set()):
                return pa.array(cells, writing.type)
            is_milliseconds = pa.types.is_timestamp(writing.type) and times.counts_milliseconds(field.name)
            if is_milliseconds and classes == {int} and min(cells) in TIME_MS and max(cells) in TIME_MS:
                times.refuse_seconds(field.name, cells)
                return pa.array(cells, pa.timestamp("ms", writing.type.tz)).cast(writing.type)
            return writing.array(cells)
    # Converting the column as a whole has failed, so find out which cells are at fault.
    arrays = []
    for index, cell in enumerate(cells):
        try:
            if cell is None and field.required:
                raise ValueError("it is required")
            arrays.append(writing.array([cell]))
        except CELL_ERRORS as error:
            column_type = type_name(field.field_type)
            misfits.setdefault(
                index, f"its field {field.name} does not fit a column of type {column_type}: {error}"
            )
    return pa.concat_arrays(arrays) if len(arrays) == len(cells) else None
