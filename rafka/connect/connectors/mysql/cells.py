"""Decodes the column values ("cells") in the binary log's row events into the raw form that `values.py` defines.

Each reader takes the bytes `data` and the offset `at` as its last arguments, and returns the value and the offset
after it. The arguments before those describe the column, and are bound by `table_maps.py`.
"""

import struct
import time
from collections.abc import Callable, Sequence
from typing import Any, TypeAlias

CellReader: TypeAlias = Callable[[bytes, int], tuple[Any, int]]
DIGIT_BYTES = (0, 1, 1, 2, 2, 3, 3, 4, 4, 4)
"""The number of bytes that hold a group of 0 to 9 digits of a DECIMAL."""


def integer(size: int, is_signed: bool, data: bytes, at: int) -> tuple[int, int]:
    """Read a little-endian integer."""
    return int.from_bytes(data[at : at + size], "little", signed=is_signed), at + size


def bits(size: int, data: bytes, at: int) -> tuple[int, int]:
    """Read a BIT value, which is big-endian."""
    return int.from_bytes(data[at : at + size]), at + size


def floating(form: struct.Struct, data: bytes, at: int) -> tuple[float, int]:
    """Read a FLOAT or a DOUBLE."""
    return form.unpack_from(data, at)[0], at + form.size


def year(data: bytes, at: int) -> tuple[int, int]:
    """Read a YEAR. It is stored as an offset from 1900, except that 0 stands for the year 0000."""
    return data[at] and 1900 + data[at], at + 1


def counted(count_bytes: int, data: bytes, at: int) -> tuple[bytes, int]:
    """Read bytes that are prefixed with their length, which itself takes `count_bytes` bytes."""
    start = at + count_bytes
    end = start + int.from_bytes(data[at:start], "little")
    return data[start:end], end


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
    # The size in bits and the decimal base of each group, from the least significant one.
    groups = [(8 * DIGIT_BYTES[digit_count], 10**digit_count) for digit_count in reversed(widths)]
    size = sum(DIGIT_BYTES[digit_count] for digit_count in widths)
    sign_bit = 1 << (8 * size - 1)

    def read(data: bytes, at: int) -> tuple[str, int]:
        packed = int.from_bytes(data[at : at + size])
        is_negative = packed < sign_bit
        packed = sign_bit - 1 - packed if is_negative else packed - sign_bit
        number = 0
        unit = 1
        for width, base in groups:
            number += (packed % (1 << width)) * unit
            packed >>= width
            unit *= base
        digits = str(number).zfill(scale + 1)
        text = f"{digits[:-scale]}.{digits[-scale:]}" if scale else digits
        sign = "-" if is_negative and number else ""
        return sign + text, at + size

    return read


def date(data: bytes, at: int) -> tuple[str, int]:
    """Read a DATE, of which any part may be 0."""
    packed = int.from_bytes(data[at : at + 3], "little")
    return f"{packed >> 9:04}-{packed >> 5 & 15:02}-{packed & 31:02}", at + 3


def clock_text(packed: int) -> str:
    """Format hours that are followed by 6 bits of minutes and 6 bits of seconds."""
    return f"{packed >> 12:02}:{packed >> 6 & 63:02}:{packed & 63:02}"


def datetime_text(packed: int) -> str:
    """Format the number year * 13 + month that is followed by 5 bits of the day and 17 bits of the time."""
    years, month = divmod(packed >> 22, 13)
    return f"{years:04}-{month:02}-{packed >> 17 & 31:02} {clock_text(packed & 0x1FFFF)}"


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

    def read(data: bytes, at: int) -> tuple[str, int]:
        packed = int.from_bytes(data[at : at + size]) - zero
        whole, fraction = divmod(abs(packed), 1 << 8 * fraction_bytes)
        is_zero_timestamp = kind == "timestamp" and packed == 0
        text = "0000-00-00 00:00:00" if is_zero_timestamp else text_of(whole)
        if digits:
            text += "." + str(fraction).zfill(2 * fraction_bytes)[:digits]
        sign = "-" if packed < 0 else ""
        return sign + text, at + size

    return read
