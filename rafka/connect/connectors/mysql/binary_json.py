"""Converts MySQL's binary JSON, as the binary log has it, to the text that the server prints, without spaces.

A document is a type code followed by a value. The functions take the document's bytes, and the offset of a value.
"""

import struct
from base64 import encodebytes
from decimal import Decimal
from json.encoder import encode_basestring

from rafka.connect.connectors.mysql.cells import clock_text, counted, datetime_text, decimal_reader

JSON_NUMBERS = {kind: struct.Struct(f"<{code}") for kind, code in enumerate("hHiIqQd", 5)}
"""The formats of the numbers in binary JSON, by type code: 5 to 10 are integers of 16 to 64 bits, and 11 is a
double.
"""
JSON_LITERALS = ("null", "true", "false")
JSON_LITERAL, JSON_STRING = 4, 12
"""Type codes of binary JSON. Below these, 0 and 1 are small and large objects, and 2 and 3 small and large arrays."""
DECIMAL, DATE, TIME, MOMENTS = 246, 10, 11, (7, 12)
"""MySQL's codes of column types, as binary JSON uses them for SQL values. MOMENTS are TIMESTAMP and DATETIME."""


def document(count_bytes: int, data: bytes, at: int) -> tuple[bytes, int]:
    """Read MySQL's binary JSON to text without spaces."""
    content, end = counted(count_bytes, data, at)
    text = _json(content[0], content, 1) if content else "null"
    return text.encode(errors="surrogateescape"), end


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
        at = at + 1
        shift = shift + 7
        if data[at - 1] < 128:
            return data[at : at + size]


def _json_container(is_object: bool, width: int, data: bytes, start: int) -> str:
    """Return a binary JSON object or array as text.

    The count and the size are followed by the entries of the keys, and then those of the values. A value that is
    small enough is stored in its entry; otherwise the entry holds its offset from `start`. `width` is the size of the
    count, the size and each offset.
    """
    count = _unsigned(data, start, width)
    key_entries = start + 2 * width
    key_entry_bytes = width + 2 if is_object else 0  # an offset and a length
    value_entries = key_entries + count * key_entry_bytes
    value_entry_bytes = 1 + width  # a type code, and an offset or a value
    parts = []
    for index in range(count):
        text = _json_member(data, start, value_entries + index * value_entry_bytes, width)
        if is_object:
            key_entry = key_entries + index * key_entry_bytes
            key_start = start + _unsigned(data, key_entry, width)
            key_end = key_start + _unsigned(data, key_entry + width, 2)
            text = f"{_json_string(data[key_start:key_end])}:{text}"
        parts.append(text)
    members = ",".join(parts)
    return "{" + members + "}" if is_object else f"[{members}]"


def _json_member(data: bytes, container_start: int, entry: int, width: int) -> str:
    value_type = data[entry]
    fits_entry = value_type in JSON_NUMBERS and JSON_NUMBERS[value_type].size <= width
    if fits_entry or value_type == JSON_LITERAL:
        return _json(value_type, data, entry + 1)
    return _json(value_type, data, container_start + _unsigned(data, entry + 1, width))


def _unsigned(data: bytes, at: int, size: int) -> int:
    return int.from_bytes(data[at : at + size], "little")


def _json_opaque(column_type: int, content: bytes) -> str:
    """Return a value of SQL inside a document, as the server prints it."""
    if column_type == DECIMAL:
        return str(decimal_reader(content[0], content[1])(content, 2)[0])
    if column_type not in (DATE, TIME, *MOMENTS):
        return encode_basestring(f"base64:type{column_type}:{encodebytes(content).decode().rstrip()}")
    packed = int.from_bytes(content, "little", signed=True)
    whole, fraction = divmod(abs(packed), 1 << 24)
    if column_type == DATE:
        return f'"{datetime_text(whole)[:10]}"'
    if column_type == TIME:
        sign = "-" if packed < 0 else ""
        text = sign + clock_text(whole)
    else:
        text = datetime_text(whole)
    return f'"{text}.{fraction:06}"'
