"""Converts between Arrow's types and values and Rafka's, for reading and writing Parquet.

Dates and times are taken from Arrow as integer counts, because Python's classes hold neither nanoseconds nor all
years. A value becomes a Python date or time if that can hold it, and otherwise text.

When Parquet is read, a duration becomes seconds, a map becomes a list of pairs, a time of day loses its zone, and a
VARIANT stays an undecoded struct. UUIDs, durations, JSON and decimals without a fixed scale are written as text.
"""

import math
import struct
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from functools import lru_cache, partial
from types import NoneType
from typing import Any, BinaryIO, NamedTuple, cast

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from rafka.common.formats import temporal
from rafka.common.formats.datatypes import INTEGER_BITS, DataType, TypeKind, exact_number, struct_type
from rafka.connect import RejectedRecord
from rafka.connect.column_loops import classes_of
from rafka.connect.records import to_json
from rafka.connect.typed.conversions import (
    SCHEMAS_MAX,
    Conversion,
    each_field,
    each_item,
    each_value,
    json_string,
)

READ_ROWS = 1000
READ_BYTES = 8 << 20
DIGITS = {"s": 0, "ms": 3, "us": 6, "ns": 9}
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
USUAL_DATE = r"\d{4}-\d\d-\d\d"
USUAL_MOMENT = USUAL_DATE + r"T\d\d:\d\d:\d\d(\.\d{1,6})?"
NOT_FINITE = {"nan": "NaN", "inf": "Infinity", "-inf": "-Infinity"}
PLAIN: dict[TypeKind, Any] = {
    "boolean": pa.bool_(),
    "int8": pa.int8(),
    "int16": pa.int16(),
    "int32": pa.int32(),
    "int64": pa.int64(),
    "bytes": pa.binary(),
    "string": pa.string(),
}
"""The kinds whose values need no conversion."""


class ArrowReading(NamedTuple):
    """How to read the values of one Arrow type."""

    storage: Any
    """The Arrow type to cast to first. It has integers in place of dates and times."""
    type: DataType | None
    """The values' DataType; None if it has to be inferred from the values."""
    convert: Conversion = None


class ArrowWriting(NamedTuple):
    """How to write the values of one DataType: the Arrow type, and the conversion of a value for it."""

    type: Any
    convert: Conversion = None
    usual_text: str = ""
    """A pattern for the texts that Arrow itself parses, far more quickly, to the values that `convert` gives."""

    def array(self, cells: Sequence[Any]) -> Any:
        """Convert values into an Arrow array. Raises ArrowException and any of MISFITS."""
        convert = self.convert
        classes = classes_of(cells) - {NoneType} if convert else set()
        if classes == {UNCHANGED_CLASSES.get(convert)}:
            convert = None
        elif classes == {str} and self.usual_text:
            texts = pa.array(cells, pa.string())
            if pc.all(pc.match_substring_regex(texts, f"^{self.usual_text}$")).as_py():
                with suppress(pa.ArrowInvalid):  # as for the time 24:00:00
                    return texts.cast(self.type)
        return pa.array(
            [cell if cell is None else convert(cell) for cell in cells] if convert else cells, self.type
        )


def parquet_rows(source: BinaryIO) -> Iterator[tuple[dict[str, DataType], list[dict[str, Any]], int]]:
    """Read a Parquet file in batches. Raises RejectedRecord.

    Yields, for each batch, the known types of the columns, the rows, and the mean size of a row in bytes.
    """
    try:
        # As nanoseconds, the INT96 times of Spark and Hive would overflow outside the years 1677 to 2262.
        with pq.ParquetFile(source, coerce_int96_timestamp_unit="us") as file:
            leaves = (column.converted_type for column in file.schema)
            reading, metadata = _struct_reading(file.schema_arrow, leaves), file.metadata
            assert reading.type is not None
            size = sum(metadata.row_group(index).total_byte_size for index in range(metadata.num_row_groups))
            count = min(READ_ROWS, max(1, READ_BYTES * metadata.num_rows // max(1, size)))
            for batch in filter(len, file.iter_batches(count, use_threads=False)):
                rows = batch.cast(pa.schema(reading.storage)).to_pylist()
                converted = list(map(reading.convert, rows)) if reading.convert else rows
                yield dict(reading.type.fields), converted, batch.nbytes // len(rows)
    except (pa.ArrowException, OSError, ValueError, OverflowError) as error:
        raise RejectedRecord(f"it cannot be read as Parquet: {error}") from error


def _reading(arrow_type: Any, leaves: Iterator[str]) -> ArrowReading:
    """Return the reading of an Arrow type.

    `leaves` yields Parquet's own type of each leaf column. One is consumed for each leaf within this type.
    """
    kinds = pa.types
    if kinds.is_dictionary(arrow_type):
        return _reading(arrow_type.value_type, leaves)
    if isinstance(arrow_type, pa.BaseExtensionType) and kinds.is_nested(arrow_type.storage_type):
        return _reading(arrow_type.storage_type, leaves)
    if kinds.is_struct(arrow_type):
        return _struct_reading(arrow_type, leaves)
    if kinds.is_map(arrow_type):  # a list of pairs, since its keys need not be text
        key = _reading(arrow_type.key_type, leaves)
        item = _reading(arrow_type.item_type, leaves)
        pair = partial(_pair, key.convert, item.convert)
        return ArrowReading(pa.map_(key.storage, item.storage), None, lambda pairs: list(map(pair, pairs)))
    if kinds.is_nested(arrow_type):  # Parquet has no unions, so this is one of Arrow's lists
        item = _reading(arrow_type.value_type, leaves)
        declared = item.type and DataType("array", item=item.type)
        return ArrowReading(pa.large_list(item.storage), declared, each_item(item.convert, DataType("array")))
    if next(leaves) == "INTERVAL":  # Arrow takes it for bytes
        return ArrowReading(arrow_type, DataType("duration", precision=3), _interval)
    return _plain_reading(arrow_type)


def _plain_reading(arrow_type: Any) -> ArrowReading:
    kinds = pa.types
    if kinds.is_temporal(arrow_type) and not kinds.is_interval(arrow_type):
        return _time_reading(arrow_type)
    if kinds.is_floating(arrow_type):
        return ArrowReading(
            arrow_type, DataType("float64" if arrow_type.bit_width == 64 else "float32"), _finite
        )
    if kinds.is_decimal(arrow_type):
        return ArrowReading(
            arrow_type, DataType("decimal", precision=arrow_type.precision, scale=arrow_type.scale)
        )
    if kinds.is_integer(arrow_type):
        bits = arrow_type.bit_width * (2 if kinds.is_unsigned_integer(arrow_type) else 1)
        wide = DataType("decimal", precision=20, scale=0)
        return ArrowReading(arrow_type, DataType(cast("TypeKind", f"int{bits}")) if bits <= 64 else wide)
    is_binary = kinds.is_fixed_size_binary(arrow_type) or arrow_type in (pa.large_binary(), pa.binary_view())
    if is_binary:
        plain = pa.binary()
    elif arrow_type in (pa.large_string(), pa.string_view()):
        plain = pa.string()
    else:
        plain = arrow_type
    kind = (
        "uuid"
        if arrow_type == pa.uuid()
        else next((kind for kind, candidate in PLAIN.items() if candidate == plain), None)
    )
    return ArrowReading(arrow_type, kind and DataType(kind))


def _struct_reading(fields: Any, leaves: Iterator[str]) -> ArrowReading:
    readings = {field.name: _reading(field.type, leaves) for field in fields}
    if len(readings) < len(fields):
        raise ValueError("two of its columns have one name")
    return ArrowReading(
        pa.struct((name, reading.storage) for name, reading in readings.items()),
        struct_type({name: reading.type for name, reading in readings.items() if reading.type}),
        each_field({name: reading.convert for name, reading in readings.items()}),
    )


def _time_reading(arrow_type: Any) -> ArrowReading:
    storage = pa.int32() if arrow_type.bit_width == 32 else pa.int64()
    if pa.types.is_date(arrow_type):
        per_day = 1 if arrow_type.bit_width == 32 else temporal.DAY_S * 1000
        return ArrowReading(storage, DataType("date"), lambda count: _date(count // per_day))
    digits = DIGITS[arrow_type.unit]
    if pa.types.is_timestamp(arrow_type):
        zone = arrow_type.tz and pa.scalar(0, pa.timestamp("s", arrow_type.tz)).as_py().tzinfo
        declared = DataType("timestamp", precision=digits, has_zone=bool(zone))
        return ArrowReading(storage, declared, partial(_timestamp, digits, zone))
    if pa.types.is_time(arrow_type):
        return ArrowReading(storage, DataType("time", precision=digits), partial(_time, digits))
    seconds = DataType("decimal", precision=19 + digits, scale=digits)
    return ArrowReading(storage, seconds, partial(_seconds, digits))


def _pair(key: Conversion, item: Conversion, pair: tuple[Any, Any]) -> list[Any]:
    return [
        value if value is None or step is None else step(value)
        for step, value in zip((key, item), pair, strict=True)
    ]


def _interval(stored: bytes) -> str:
    months, days, milliseconds = struct.unpack("<3I", stored)
    return temporal.duration_text(months, days, milliseconds, 3)


def _finite(number: float) -> float | str:
    return number if math.isfinite(number) else NOT_FINITE[str(number)]


def _infinity(count: int, bits: int) -> str | None:
    """Return "infinity" or "-infinity" for the extreme values by which DuckDB writes those; None for any other."""
    if abs(count) < (1 << bits - 1) - 1:
        return None
    return "-infinity" if count < 0 else "infinity"


def _date(days: int) -> date | str:
    with suppress(OverflowError):
        return EPOCH.date() + timedelta(days)
    return _infinity(days, 32) or temporal.date_text(days)


def _timestamp(digits: int, zone: Any, ticks: int) -> datetime | str:
    micros, rest = divmod(ticks * 10**6, 10**digits)
    if not rest:
        with suppress(OverflowError):
            when = EPOCH + timedelta(microseconds=micros)
            return when.astimezone(zone) if zone else when.replace(tzinfo=None)
    return _infinity(ticks, 64) or temporal.timestamp_text(ticks, digits, has_zone=bool(zone))


def _time(digits: int, ticks: int) -> time | str:
    when = _timestamp(digits, None, ticks)
    is_usual = isinstance(when, datetime) and when.date() == EPOCH.date()
    return cast("datetime", when).time() if is_usual else temporal.time_text(ticks, digits)


def _seconds(digits: int, ticks: int) -> float | Decimal:
    """Return a duration as an exact number of seconds. A tick is 10**-digits seconds."""
    whole, places = divmod(abs(ticks), 10**digits)
    sign = "-" if ticks < 0 else ""
    fraction = f"{places:0{digits}d}".rstrip("0") or "0"
    return exact_number(f"{sign}{whole}.{fraction}")


@lru_cache(SCHEMAS_MAX)
def arrow_writing(declared: DataType) -> ArrowWriting | None:
    """Return how to write values of a type; None if Parquet has none that holds them all."""
    kind = declared.kind
    precision = declared.precision
    scale = declared.scale
    unit = "ns" if (precision or 0) > 6 else "us"
    match kind:
        case _ if kind in PLAIN:
            return ArrowWriting(PLAIN[kind], _whole if kind in INTEGER_BITS else None)
        case "float32" | "float64":
            return ArrowWriting(pa.float32() if kind == "float32" else pa.float64(), float)
        case "decimal" if precision and scale is not None and 0 <= scale <= precision <= 76:
            decimal = pa.decimal128 if precision <= 38 else pa.decimal256
            whole = rf"\d{{1,{precision - scale}}}" if scale < precision else "0"
            usual = f"-?{whole}" + (rf"(\.\d{{1,{scale}}})?" if scale else "")
            return ArrowWriting(decimal(precision, scale), lambda number: Decimal(str(number)), usual)
        case "json":
            return ArrowWriting(pa.string(), json_string)
        case "date":
            return ArrowWriting(pa.date32(), _of_text(temporal.date_days), USUAL_DATE)
        case "time" if not declared.has_zone:
            return ArrowWriting(pa.time64(unit), _of_text(partial(temporal.time_ticks, digits=DIGITS[unit])))
        case "timestamp":
            stamp = pa.timestamp(unit, "UTC" if declared.has_zone else None)
            usual = USUAL_MOMENT + "Z" * declared.has_zone if unit == "us" else ""
            return ArrowWriting(
                stamp, _of_text(partial(temporal.timestamp_ticks, digits=DIGITS[unit])), usual
            )
        case "array" | "map" if declared.item and (item := arrow_writing(declared.item)):
            if kind == "map":
                return ArrowWriting(pa.map_(pa.string(), item.type), each_value(item.convert))
            return ArrowWriting(pa.list_(item.type), partial(_listed, each_item(item.convert, declared.item)))
        case "struct":
            return _struct_writing(declared)
        case "uuid" | "decimal" | "time" | "duration":
            return ArrowWriting(pa.string(), cell_text)
        case _:
            return None


def _struct_writing(declared: DataType) -> ArrowWriting | None:
    fields = {name: writing for name, field_type in declared.fields if (writing := arrow_writing(field_type))}
    if not fields or len(fields) < len(declared.fields):
        return None
    each = each_field({name: writing.convert for name, writing in fields.items()})

    def convert(content: Any) -> Any:
        if not content.keys() <= fields.keys():
            raise TypeError("Arrow would leave a field out")
        return each(content) if each else content

    return ArrowWriting(pa.struct((name, writing.type) for name, writing in fields.items()), convert)


def cell_text(content: Any) -> str:
    """Return a value for a column of text."""
    if isinstance(content, str | Decimal):
        return str(content)
    return to_json(content).strip('"')  # JSON quotes times, UUIDs and base64


def _whole(number: Any) -> int:
    if type(number) is not int:
        raise TypeError("Arrow would cut off a fraction")
    return number


UNCHANGED_CLASSES: dict[Conversion, type] = {_whole: int, float: float}
"""For some conversions, the class of the values that they leave as they are."""


def _of_text(count: Callable[[str], int]) -> Conversion:
    def convert(when: Any) -> int:
        if isinstance(when, str):
            return count(when)
        if not isinstance(when, date | time):
            raise TypeError("it is no text in ISO 8601")
        return count(when.isoformat())

    return convert


def _listed(convert: Conversion, items: Any) -> Any:
    if not isinstance(items, list):
        raise TypeError("Arrow would take a text for a list of characters")
    return convert(items) if convert else items
