"""Decodes the column values ("cells") in the binary log's row events into the raw form that `values.py` defines.

Each reader takes the bytes `data` and the offset `at` as its last arguments, and returns the value and the offset
after it. The arguments before those describe the column, and are bound by `table_maps.py`.
"""

import struct
import time
from base64 import encodebytes
from collections.abc import Callable, Sequence
from decimal import Decimal
from functools import partial
from json.encoder import encode_basestring
from typing import Any, TypeAlias

CellReader: TypeAlias = Callable[[bytes, int], tuple[Any, int]]
DIGIT_BYTES = (0, 1, 1, 2, 2, 3, 3, 4, 4, 4)
"""The number of bytes that hold a group of 0 to 9 digits of a DECIMAL."""
JSON_NUMBERS = {kind: struct.Struct(f"<{code}") for kind, code in enumerate("hHiIqQd", 5)}
"""The formats of the numbers in binary JSON, by type code: 5 to 10 are integers of 16 to 64 bits, and 11 is a
double.
"""
JSON_LITERALS = ("null", "true", "false")
JSON_LITERAL, JSON_STRING = 4, 12
"""Type codes of binary JSON. Below these, 0 and 1 are small and large objects, and 2 and 3 small and large arrays."""
DECIMAL, DATE, TIME, MOMENTS = 246, 10, 11, (7, 12)
"""MySQL's codes of column types, as binary JSON uses them for SQL values. MOMENTS are TIMESTAMP and DATETIME."""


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
    whole = precision - scale
    widths = [
        digit_count for digit_count in (whole % 9, *[9] * (whole // 9 + scale // 9), scale % 9) if digit_count
    ]
    groups = [(8 * DIGIT_BYTES[digit_count], 10**digit_count) for digit_count in reversed(widths)]
    size = sum(DIGIT_BYTES[digit_count] for digit_count in widths)
    sign_bit = 1 << 8 * size - 1

    def read(data: bytes, at: int) -> tuple[str, int]:
        packed = int.from_bytes(data[at : at + size])
        is_negative = packed < sign_bit
        packed = sign_bit - 1 - packed if is_negative else packed - sign_bit
        number, unit = 0, 1
        for width, base in groups:
            number += (packed & (1 << width) - 1) * unit
            packed >>= width
            unit *= base
        digits = str(number).zfill(scale + 1)
        text = f"{digits[:-scale]}.{digits[-scale:]}" if scale else digits
        return "-" + text if is_negative and number else text, at + size

    return read


def date(data: bytes, at: int) -> tuple[str, int]:
    """Read a DATE, of which any part may be 0."""
    packed = int.from_bytes(data[at : at + 3], "little")
    return f"{packed >> 9:04}-{packed >> 5 & 15:02}-{packed & 31:02}", at + 3


def _clock(packed: int) -> str:
    return f"{packed >> 12:02}:{packed >> 6 & 63:02}:{packed & 63:02}"


def _date_and_clock(packed: int) -> str:
    years, month = divmod(packed >> 22, 13)
    return f"{years:04}-{month:02}-{packed >> 17 & 31:02} {_clock(packed & 0x1FFFF)}"


def _since_epoch(seconds: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(seconds))


def time_reader(kind: str, digits: int) -> CellReader:
    """Return the reader of a TIME, DATETIME or TIMESTAMP column with `digits` fractional digits.

    The seconds and their fraction are read as one number, because the fraction of a negative TIME counts backwards.
    """
    size, text_of = {"time": (3, _clock), "datetime": (5, _date_and_clock), "timestamp": (4, _since_epoch)}[
        kind
    ]
    fraction_bytes = (digits + 1) // 2
    size += fraction_bytes
    # TIME and DATETIME are stored with an offset of half their range, which acts as a sign bit.
    zero = 0 if kind == "timestamp" else 1 << 8 * size - 1

    def read(data: bytes, at: int) -> tuple[str, int]:
        packed = int.from_bytes(data[at : at + size]) - zero
        whole, fraction = divmod(abs(packed), 1 << 8 * fraction_bytes)
        text = text_of(whole) if packed or zero else "0000-00-00 00:00:00"
        if digits:
            text += "." + str(fraction).zfill(2 * fraction_bytes)[:digits]
        return "-" + text if packed < 0 else text, at + size

    return read


def document(count_bytes: int, data: bytes, at: int) -> tuple[bytes, int]:
    """Read MySQL's binary JSON to text without spaces."""
    content, end = counted(count_bytes, data, at)
    return (_json(content[0], content, 1) if content else "null").encode(errors="surrogateescape"), end


def _json(value_type: int, data: bytes, at: int) -> str:
    if value_type < JSON_LITERAL:
        is_object = value_type < 2
        offset_bytes = 4 if value_type & 1 else 2
        return _json_container(is_object, offset_bytes, data, at)
    if value_type == JSON_LITERAL:
        return JSON_LITERALS[data[at]]
    if value_type in JSON_NUMBERS:
        return _json_number(JSON_NUMBERS[value_type].unpack_from(data, at)[0])
    if value_type == JSON_STRING:
        return _json_string(_json_bytes(data, at))
    return _json_opaque(data[at], _json_bytes(data, at + 1))


def _json_number(number: float) -> str:
    """The server writes a float without an exponent from 1e-15 to below 1e15, and beyond if it has a fraction."""
    if isinstance(number, int) or not number:
        return repr(number)
    digits = Decimal(repr(number))
    if -15 <= digits.adjusted() < 15 or (digits.adjusted() == 15 and number % 1):
        return f"{digits:f}"
    return f"{digits.normalize():e}".replace("e+", "e")


def _json_string(data: bytes) -> str:
    return encode_basestring(data.decode(errors="surrogateescape"))


def _json_bytes(data: bytes, at: int) -> bytes:
    """Read bytes that are prefixed with their length as a varint of 7 bits a byte."""
    size = shift = 0
    while True:
        size |= (data[at] & 127) << shift
        at, shift = at + 1, shift + 7
        if data[at - 1] < 128:
            return data[at : at + size]


def _json_container(is_object: bool, width: int, data: bytes, start: int) -> str:
    """Return a binary JSON object or array as text.

    The count and the size are followed by the entries of the keys, and then those of the values. A value that is
    small enough is stored in its entry; otherwise the entry holds its offset.
    """
    offset = partial(integer, width, False, data)
    count, names = offset(start)[0], start + 2 * width
    entries = names + count * (width + 2) if is_object else names
    parts = []
    for number in range(count):
        value_type = data[entry := entries + number * (width + 1)]
        # Literals and 16-bit integers (codes 4 to 6) fit into any entry, and 32-bit integers (7, 8) into a large
        # one.
        is_inline = JSON_LITERAL <= value_type <= (8 if width == 4 else 6)
        text = _json(value_type, data, entry + 1 if is_inline else start + offset(entry + 1)[0])
        if is_object:
            at, end = offset(names + number * (width + 2))
            name = data[start + at : start + at + integer(2, False, data, end)[0]]
            text = f"{_json_string(name)}:{text}"
        parts.append(text)
    return f"{{{','.join(parts)}}}" if is_object else f"[{','.join(parts)}]"


def _json_opaque(column_type: int, content: bytes) -> str:
    """Return a value of SQL inside a document, as the server prints it."""
    if column_type == DECIMAL:
        return str(decimal_reader(content[0], content[1])(content, 2)[0])
    if column_type not in (DATE, TIME, *MOMENTS):
        return encode_basestring(f"base64:type{column_type}:{encodebytes(content).decode().rstrip()}")
    packed = int.from_bytes(content, "little", signed=True)
    whole, fraction = divmod(abs(packed), 1 << 24)
    if column_type == DATE:
        return f'"{_date_and_clock(whole)[:10]}"'
    if column_type == TIME:
        sign = "-" if packed < 0 else ""
        text = sign + _clock(whole)
    else:
        text = _date_and_clock(whole)
    return f'"{text}.{fraction:06}"'
