"""Converts field values ("cells") for SQL columns, in the same way for all databases.

A value either reaches its column unchanged, or is refused with ValueError. Nothing is rounded unless the setting
`rounding` allows it.
"""

import re
import struct
from base64 import b64decode
from collections.abc import Callable
from contextlib import suppress
from decimal import Decimal
from functools import partial
from types import NoneType
from typing import Any

from rafka.common.formats.datatypes import INTEGER_BITS, DataType, UnionValue
from rafka.common.formats.strict_json import JsonText
from rafka.common.formats.temporal import DAY_S, time_text, time_ticks, timestamp_text, timestamp_ticks
from rafka.connect.column_loops import classes_of
from rafka.connect.connectors.sql.database import ColumnCells
from rafka.connect.pipeline.fields import number_of, opened, text_of_field
from rafka.connect.typed.conversions import json_string

DIGITS_MAX = 12
"""The digits after the second that are kept while a time is converted to UTC."""
MOMENT = re.compile(
    r"(?P<day>\d{4}-\d\d-\d\d[T ])?-?\d{1,3}:\d\d(?::\d\d(?:\.(?P<places>\d+))?)?(?P<zone>Z|[+-]\d\d[\d:]*)?",
    re.ASCII,
)
ROUNDING = 'widen its type, or set rounding = "allow"'


def json_cell(content: Any) -> str:
    """Return a field for a column of JSON. Raises ValueError."""
    try:
        return json_string(content)
    except (TypeError, RecursionError) as error:
        raise ValueError(str(error)) from error


def scalar_cell(content: Any) -> Any:
    """Unwrap a field for a column that is not JSON. A JSON object or array keeps its original text."""
    if isinstance(content, JsonText) and content.data.lstrip().startswith((b"{", b"[")):
        return content.data.decode()
    return opened(content)


def whole_cell(content: Any) -> int | str:
    """Convert a field for an integer column.

    A fraction is refused, since some databases would round it. A value that is no number is passed on as text, for
    the database to judge.
    """
    if isinstance(content, int):
        return int(content)
    try:
        number = number_of(content)
    except ValueError:
        return text_of_field(content)
    if number != number.to_integral_value():
        raise ValueError("that holds whole numbers; widen its type")
    return int(number)


def bytes_cell(content: Any) -> bytes:
    """Return a field for a binary column, for which text is base64. Raises ValueError."""
    if isinstance(content, str):
        return b64decode(content, validate=True)
    return content if isinstance(content, bytes) else text_of_field(content).encode()


def places_of(number: Decimal) -> int:
    """Return how many digits a number needs after the decimal point. For 1200 that is -2."""
    _, digits, exponent = number.as_tuple()
    zeros = next((count for count, digit in enumerate(reversed(digits)) if digit), 0)
    return -int(exponent) - zeros if number else 0


def _decimal_cell(scale: int, content: Any) -> str:
    text = text_of_field(content)
    number = None
    with suppress(ValueError):
        number = number_of(text)
    if number and places_of(number) > scale:
        raise ValueError(f"that has {scale} digits after the point; {ROUNDING}")
    return text


def _nearest_float32(number: float) -> float:
    return float(struct.unpack("<f", struct.pack("<f", number))[0])


def _float32_cell(content: Any) -> str:
    """Convert a field for a 32-bit float column. Raises ValueError if reading it back would give other digits.

    A value that is no number, or is out of range, is passed on for the server to judge.
    """
    text = text_of_field(content)
    try:
        number = number_of(text)
        stored = _nearest_float32(float(number))
        if stored == float(number):
            return text
        # The stored float, printed with as many significant digits as the field has.
        shown = Decimal(f"{stored:.{number.adjusted() + places_of(number)}e}")
        # At a power of two, the shortest digits that name a float need not be the nearest.
        if shown == number or _nearest_float32(float(shown)) != stored:
            return text
    except (ValueError, OverflowError):
        return text
    raise ValueError(f"that is a float of 32 bits, with about 7 digits; {ROUNDING}")


def _temporal_cell(column: DataType, may_round: bool, content: Any) -> str:
    """Convert a field for a date or time column. Values without an offset, and columns without a zone, are UTC."""
    text = text_of_field(content)
    match = MOMENT.fullmatch(text)
    if match is None:
        return text
    digits = 6 if column.precision is None else column.precision
    excess_digits = (match["places"] or "")[digits:]
    if not may_round and excess_digits.strip("0"):
        raise ValueError(f"that has {digits} digits after the second; {ROUNDING}")
    if column.has_zone:
        return text if match["zone"] else f"{text}Z"
    if match["zone"] and match["day"]:
        text = timestamp_text(timestamp_ticks(text, DIGITS_MAX), DIGITS_MAX, has_zone=False)
    elif match["zone"]:
        text = time_text(time_ticks(text, DIGITS_MAX) % (DAY_S * 10**DIGITS_MAX), DIGITS_MAX)
    time_of_day = text[len("YYYY-MM-DDT") :]
    if not may_round and column.kind == "date" and time_of_day.strip("0:."):
        raise ValueError(f"that has no time of day; {ROUNDING}")
    return text


def cell_converter(column: DataType, *, may_round: bool) -> Callable[[Any], Any]:
    """Return the function that converts a field for a column, after `scalar_cell` has unwrapped it.

    That function returns text, an integer or bytes, and raises ValueError.
    """
    if column.kind in INTEGER_BITS:
        return whole_cell
    if column.kind in ("date", "time", "timestamp"):
        return partial(_temporal_cell, column, may_round)
    if column.kind == "float32" and not may_round:
        return _float32_cell
    if column.scale is not None and not may_round:
        return partial(_decimal_cell, column.scale)
    return bytes_cell if column.kind == "bytes" else text_of_field


def _usual_text(column: DataType) -> re.Pattern[str] | None:
    """Return a pattern for the texts that `cell_converter` leaves unchanged; None if the column has no such rule."""
    digits = 6 if column.precision is None else column.precision
    clock = r"\d\d:\d\d:\d\d" + (rf"(?:\.\d{{1,{digits}}})?" if digits else "")
    if column.has_zone:
        clock += r"(?:Z|[+-]\d\d(?::\d\d)?)"
    forms = {"date": r"\d{4}-\d\d-\d\d", "time": clock, "timestamp": rf"\d{{4}}-\d\d-\d\d[T ]{clock}"}
    if column.kind in forms:
        return re.compile(forms[column.kind], re.ASCII)
    if column.scale is not None:
        return re.compile(rf"-?\d+(?:\.\d{{0,{column.scale}}})?" if column.scale >= 0 else "0", re.ASCII)
    return None


def _all_match(pattern: re.Pattern[str], texts: ColumnCells) -> bool:
    """Return whether all texts but the nulls match. `filter` also skips empty texts, which never match."""
    return "" not in texts and all(map(pattern.fullmatch, filter(None, texts)))


def column_converter(column: DataType, convert: Callable[[Any], Any]) -> Callable[[ColumnCells], ColumnCells]:
    """Return a function that applies `convert` to the non-null cells of a column.

    As a fast path, it returns the cells as they are if their classes or their form show that nothing would change.
    So integers, doubles and booleans stay what they are in columns of their own kind.
    """
    if column.kind == "json":
        return lambda cells: [None if cell is None else json_cell(cell) for cell in cells]
    usual = _usual_text(column)
    unchanged_classes: set[type] = {NoneType}
    if column.kind in INTEGER_BITS:
        unchanged_classes.add(int)
    elif usual is None and column.kind not in ("bytes", "float32"):
        unchanged_classes.add(str)
        if column.kind == "boolean":
            unchanged_classes.add(bool)
        elif column.kind == "float64":
            unchanged_classes.add(float)

    def converted(cells: ColumnCells) -> ColumnCells:
        classes = classes_of(cells)
        if classes <= unchanged_classes:
            return cells
        if usual and classes <= {str, NoneType} and _all_match(usual, cells):
            return cells
        if classes & {JsonText, UnionValue}:
            cells = list(map(opened if column.kind == "array" else scalar_cell, cells))
        return [None if cell is None else convert(cell) for cell in cells]

    return converted
