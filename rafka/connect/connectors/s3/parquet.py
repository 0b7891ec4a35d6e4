"""Writes columns as a Parquet file, for the sink `s3`.

A column's type comes from the setting `columns`, or else from the source's declared type, or else from its values.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta
from typing import Any, Literal

import pyarrow as pa
import pyarrow.parquet as pq

from rafka.common.formats.datatypes import DataType
from rafka.common.formats.strict_json import ExactFloat
from rafka.common.formats.temporal import LIKELY_SECONDS
from rafka.connect import RejectedRecord
from rafka.connect.column_loops import classes_of
from rafka.connect.connectors.s3.arrow import EPOCH, arrow_writing, cell_text
from rafka.connect.pipeline.fields import all_opened, all_opened_each
from rafka.connect.records import to_json
from rafka.connect.typed.conversions import MISFITS

ParquetType = Literal["boolean", "integer", "double", "text", "json", "timestamp", "date"]
EXACT_IN_DOUBLE = 1 << 53


def _boolean(content: Any) -> bool:
    if not isinstance(content, bool):
        raise TypeError
    return content


def _integer(content: Any) -> int:
    number = int(content) if type(content) in (int, float, ExactFloat, str) else None
    if (
        number is None
        or not -(1 << 63) <= number < 1 << 63
        or (isinstance(content, float) and number != content)
    ):
        raise ValueError
    return number


def _double(content: Any) -> float:
    if isinstance(content, bool):
        raise TypeError
    return float(content)


def _timestamp(content: Any) -> datetime:
    """Take ISO 8601, in UTC unless it says otherwise, or ms since 1970."""
    if type(content) in (int, float, ExactFloat):
        return EPOCH + timedelta(milliseconds=content)
    when = content if isinstance(content, datetime) else datetime.fromisoformat(content)
    return when.replace(tzinfo=when.tzinfo or UTC).astimezone(UTC)


def looks_like_seconds(content: Any) -> bool:
    """Return whether a value for a timestamp column is a number that probably counts seconds, not milliseconds."""
    return type(content) in (int, float, ExactFloat) and LIKELY_SECONDS.start <= content < LIKELY_SECONDS.stop


def _date(content: Any) -> date:
    return content if type(content) is date else date.fromisoformat(content)


TYPES: dict[str, tuple[Any, Callable[[Any], Any]]] = {
    "boolean": (pa.bool_(), _boolean),
    "integer": (pa.int64(), _integer),
    "double": (pa.float64(), _double),
    "text": (pa.string(), cell_text),
    "json": (pa.string(), to_json),
    "timestamp": (pa.timestamp("us", "UTC"), _timestamp),
    "date": (pa.date32(), _date),
}


def typed_cells(name: str, cells: list[Any], kind: ParquetType) -> list[Any]:
    """Convert the cells of a field for a column whose type is set. Raises RejectedRecord."""
    convert = TYPES[kind][1]
    try:
        return [None if cell is None else convert(cell) for cell in all_opened_each(cells)]
    except (ValueError, TypeError, OverflowError):
        raise RejectedRecord(f"its field {name} does not fit a column of type {kind}") from None


def _inferred(cells: Sequence[Any]) -> Any:
    """Return a column of the narrowest type that changes none of its values."""
    kinds = classes_of(cells) - {type(None)}
    if kinds == {str}:
        return pa.array(cells, pa.string())
    numbers = [cell for cell in cells if type(cell) is int] if int in kinds else []
    largest = max(map(abs, numbers), default=0)
    if not kinds:
        return pa.nulls(len(cells))
    if kinds == {bool}:
        return pa.array(cells, pa.bool_())
    if kinds == {int} and largest < 1 << 63:
        return pa.array(cells, pa.int64())
    if kinds <= {int, float, ExactFloat} and largest <= EXACT_IN_DOUBLE:
        return pa.array(cells, pa.float64())
    return pa.array([None if cell is None else cell_text(cell) for cell in cells], pa.string())


def _column(cells: Sequence[Any], declared: DataType | None) -> Any:
    """Return a column of the declared type, or of an inferred one if Parquet lacks that or a value does not fit."""
    if declared is not None and (writing := arrow_writing(declared)):
        with suppress(pa.ArrowException, *MISFITS):
            return writing.array(cells)
    return _inferred(cells if declared is None else all_opened(cells))


def parquet_file(
    cells_by_name: Mapping[str, Sequence[Any]],
    columns: Mapping[str, ParquetType],
    types: Mapping[str, DataType] | None = None,
) -> bytes:
    """Return a Parquet file. The cells of `columns` are from `typed_cells`, and `types` has declared types."""
    arrays = {}
    for name, cells in cells_by_name.items():
        if name in columns:
            arrays[name] = pa.array(cells, TYPES[columns[name]][0])
        else:
            arrays[str(name)] = _column(cells, types.get(name) if types else None)
    out = pa.BufferOutputStream()
    pq.write_table(pa.table(arrays), out, compression="zstd")
    return bytes(out.getvalue())
