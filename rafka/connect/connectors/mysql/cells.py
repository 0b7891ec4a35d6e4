"""Decodes the column values ("cells") in the binary log's row events into the raw form that `values.py` defines.

Each reader takes the bytes `data` and the offset `at` as its last arguments, and returns the value and the offset
after it. The arguments before those describe the column, and are bound by `table_maps.py`.
"""

import time
from collections.abc import Callable, Sequence
from functools import lru_cache, partial
from typing import Any, TypeAlias

from rafka.speedups import hot

CellReader: TypeAlias = Callable[[bytes, int], tuple[Any, int]]
DIGIT_BYTES = (0, 1, 1, 2, 2, 3, 3, 4, 4, 4)
"""The number of bytes that hold a group of 0 to 9 digits of a DECIMAL."""
TEXT_NULL = 251
TWO_DIGITS: list[str] = [f"{number:02}" for number in range(64)]


@hot
def raw_row(readers: list[Any], data: bytes, at: int) -> tuple[list[Any], int]:
    """Read a row: a bitmap of its nulls, and then each other value with its column's reader."""
    row: list[Any] = []
    end = at + (len(readers) + 7) // 8
    for index in range(len(readers)):
        content: Any = None
        if not data[at + (index >> 3)] >> (index & 7) & 1:
            content, end = readers[index](data, end)
        row.append(content)
    return row, end


@hot
def integer(size: int, is_signed: bool, data: bytes, at: int) -> tuple[int, int]:
    """Read a little-endian integer of 1 to 8 bytes."""
    number = data[at + size - 1]
    if is_signed and number > 127:
        number -= 256
    for index in range(1, size):
        number = number * 256 + data[at + size - 1 - index]
    return number, at + size


@hot
def _big_endian(size: int, data: bytes, at: int) -> int:
    """Read an unsigned integer of up to 8 bytes."""
    number = 0
    for index in range(size):
        number = number * 256 + data[at + index]
    return number


def bits(size: int, data: bytes, at: int) -> tuple[int, int]:
    """Read a BIT value, which is big-endian."""
    return int.from_bytes(data[at : at + size]), at + size


@hot
def floating(form: Any, data: bytes, at: int) -> tuple[Any, int]:
    """Read a FLOAT or a DOUBLE with its `struct.Struct`."""
    return form.unpack_from(data, at)[0], at + form.size


def year(data: bytes, at: int) -> tuple[int, int]:
    """Read a YEAR. It is stored as an offset from 1900, except that 0 stands for the year 0000."""
    return data[at] and 1900 + data[at], at + 1


@hot
def counted(count_bytes: int, data: bytes, at: int) -> tuple[bytes, int]:
    """Read bytes that are prefixed with their length, which itself takes `count_bytes` bytes."""
    size, start = integer(count_bytes, False, data, at)
    return data[start : start + size], start + size


def padded(size: int, data: bytes, at: int) -> tuple[bytes, int]:
    """Read a BINARY value, and restore the trailing zero bytes that the log leaves out."""
    content, end = counted(1, data, at)
    return content.ljust(size, b"\0"), end


def enum_symbol(size: int, symbols: Sequence[bytes], data: bytes, at: int) -> tuple[bytes, int]:
    """Read an ENUM. The number 0 is what a lax session stores for a wrong value."""
    number, end = integer(size, False, data, at)
    return symbols[number - 1] if number else b"", end


def set_symbols(size: int, symbols: Sequence[bytes], comma: bytes, data: bytes, at: int) -> tuple[bytes, int]:
    """Read a SET."""
    mask, end = integer(size, False, data, at)
    return comma.join(symbol for bit, symbol in enumerate(symbols) if mask >> bit & 1), end


def decimal_reader(precision: int, scale: int) -> CellReader:
    """Return the reader of a DECIMAL column.

    The digits are stored in groups of nine, counted outwards from the decimal point. The first bit is the sign, and
    all bits of a negative number are inverted.
    """
    whole_groups, leading_digits = divmod(precision - scale, 9)
    fraction_groups, trailing_digits = divmod(scale, 9)
    widths = [leading_digits] + [9] * (whole_groups + fraction_groups) + [trailing_digits]
    groups = [(DIGIT_BYTES[digit_count], 10**digit_count) for digit_count in widths if digit_count]
    return partial(_decimal, groups, scale)


@hot
def _decimal(groups: list[tuple[int, int]], scale: int, data: bytes, at: int) -> tuple[str, int]:
    """`groups` has the size in bytes and the decimal base of each group of digits."""
    is_negative = data[at] < 128
    number: Any = 0  # it may have 65 digits
    end = at
    for size, base in groups:
        group = _big_endian(size, data, end)
        if end == at:
            group ^= 1 << (8 * size - 1)
        if is_negative:
            group ^= (1 << (8 * size)) - 1
        number = number * base + group
        end += size
    text: str = str(number).zfill(scale + 1)
    if scale:
        text = text[: len(text) - scale] + "." + text[len(text) - scale :]
    return "-" + text if is_negative and number else text, end


@hot
def date(data: bytes, at: int) -> tuple[str, int]:
    """Read a DATE, of which any part may be 0."""
    packed, end = integer(3, False, data, at)
    return _date_text(packed >> 9, packed >> 5 & 15, packed & 31), end


@hot
def _date_text(years: int, month: int, day: int) -> str:
    return str(years).zfill(4) + "-" + TWO_DIGITS[month] + "-" + TWO_DIGITS[day]


@hot
def clock_text(packed: int) -> str:
    """Format hours that are followed by 6 bits of minutes and 6 bits of seconds."""
    return str(packed >> 12).zfill(2) + ":" + TWO_DIGITS[packed >> 6 & 63] + ":" + TWO_DIGITS[packed & 63]


@hot
def datetime_text(packed: int) -> str:
    """Format the number year * 13 + month that is followed by 5 bits of the day and 17 bits of the time."""
    months = packed >> 22
    return _date_text(months // 13, months % 13, packed >> 17 & 31) + " " + clock_text(packed & 0x1FFFF)


@lru_cache(64)
def _since_epoch(seconds: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(seconds))


def time_reader(kind: str, digits: int) -> CellReader:
    """Return the reader of a TIME, DATETIME or TIMESTAMP column with `digits` fractional digits.

    The seconds and their fraction are read as one number, because the fraction of a negative TIME counts backwards.
    """
    formats = {"time": (3, clock_text), "datetime": (5, datetime_text), "timestamp": (4, _since_epoch)}
    size, text_of = formats[kind]
    fraction_bytes = (digits + 1) // 2
    size += fraction_bytes
    # TIME and DATETIME are stored with an offset of half their range, which acts as a sign bit.
    zero = 0 if kind == "timestamp" else 1 << (8 * size - 1)
    return partial(_time, size, zero, digits, text_of)


@hot
def _time(size: int, zero: int, digits: int, text_of: Any, data: bytes, at: int) -> tuple[str, int]:
    packed = _big_endian(size, data, at) - zero
    magnitude = -packed if packed < 0 else packed
    fraction_bytes = (digits + 1) // 2
    is_zero_timestamp = zero == 0 and packed == 0
    text: str = "0000-00-00 00:00:00" if is_zero_timestamp else text_of(magnitude >> 8 * fraction_bytes)
    if digits:
        fraction = magnitude & (1 << 8 * fraction_bytes) - 1
        text = text + "." + str(fraction).zfill(2 * fraction_bytes)[:digits]
    return "-" + text if packed < 0 else text, at + size


@hot
def is_zero_date(text: str) -> bool:
    """Return whether the month or the day of a date or timestamp is 00."""
    return text[5:7] == "00" or text[8:10] == "00"


@hot
def moment(ending: str, keeps_zeros: bool, text: str) -> str | None:
    """Return a raw date or timestamp in ISO 8601. One whose month or day is 00 becomes None, unless `keeps_zeros`."""
    if keeps_zeros or not is_zero_date(text):
        return text.replace(" ", "T") + ending
    return None


@hot
def text_row(packet: Any) -> list[Any]:
    """Split a row of a query's result, as PyMySQL has received it, into the bytes of its values."""
    data: bytes = packet.get_all_data()
    row: list[Any] = []
    at = 0
    while at < len(data):
        size = data[at]
        at += 1
        if size == TEXT_NULL:
            row.append(None)
            continue
        if size > TEXT_NULL:  # the size follows, in 2, 3 or 8 bytes
            size, at = integer(8 if size == 254 else size - 250, False, data, at)
        row.append(data[at : at + size])
        at += size
    return row


@hot
def raw_cells(converters: list[Any], texts: list[Any]) -> list[Any]:
    """Return the raw form of the first values of a query's row. Each has its converter, or None if it needs none."""
    row: list[Any] = []
    for index in range(len(converters)):
        text, convert = texts[index], converters[index]
        row.append(text if text is None or convert is None else convert(text))
    return row
