"""Parses TABLE_MAP events, and the row events that they describe.

In the binary log, a TABLE_MAP event with the table's columns precedes each statement's rows. With
`binlog_row_metadata = FULL` it includes the names, signedness, character sets, ENUM and SET symbols, and the key as
they were at that moment. So the source needs no schema history.

MariaDB's events do not identify JSON, UUID and INET columns. If such a column is dropped while the source is behind,
its earlier values are delivered as plain text or bytes.
"""

import struct
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from rafka.connect.connectors.mysql import cells
from rafka.connect.connectors.mysql.binlog import PARTIAL_UPDATE, BinlogEvent, inflated, packed_integer
from rafka.connect.connectors.mysql.values import (
    INTEGER_BYTES,
    PACKED_BYTES,
    UNICODE,
    CharacterSets,
    MysqlColumn,
)
from rafka.connect.connectors.sql.changes import ChangeOp

TYPES = {
    1: ("tinyint", 0), 2: ("smallint", 0), 3: ("int", 0), 4: ("float", 1), 5: ("double", 1), 8: ("bigint", 0),
    9: ("mediumint", 0), 10: ("date", 0), 13: ("year", 0), 15: ("varchar", 2), 16: ("bit", 2), 17: ("timestamp", 1),
    18: ("datetime", 1), 19: ("time", 1), 242: ("vector", 1), 245: ("json", 1), 246: ("decimal", 2), 252: ("text", 1),
    254: ("char", 2), 255: ("geometry", 1),
}  # fmt: skip
"""For each type code in the log: the type's name, and the size of its parameters in bytes."""
SYMBOLIC = {247: "enum", 248: "set"}
"""The log gives these the type code of "char", and their real code in the first byte of the parameters."""
BINARY = {"char": "binary", "varchar": "varbinary", "text": "blob"}
NUMERIC = {*INTEGER_BYTES, "float", "double", "decimal"}
YEAR_HAS_SIGN_SINCE = (8, 0, 22)
"""The first version of MySQL that logs a sign bit for a YEAR column. MariaDB (10 and up) always logs one."""
SIGNS, CHARSETS, NAMES, SETS, ENUMS, KEY, PREFIXED_KEY, SYMBOL_CHARSETS = 1, 2, 4, 5, 6, 8, 9, 10
"""The type numbers of the optional metadata fields at the end of a TABLE_MAP event."""
OPS: tuple[ChangeOp, ...] = ("c", "u", "d")
ROW_EVENTS = {first + index: op for first in (23, 30, 166, 169) for index, op in enumerate(OPS)}
"""The operation of each row event type. There are four families of three types: versions 1 and 2, and MariaDB's
compressed form of each.
"""
WITH_EXTRAS, FIRST_COMPRESSED = (30, 31, 32, 169, 170, 171), 166
"""The row events of version 2, which have an extra data block; and the first type code of the compressed ones."""
ID_BYTES, NAMES_OFFSET = 6, 8
"""The size of the table id that begins an event, and of that id together with the flags after it."""


class UnreadableRows(Exception):
    """The log lacks what is needed to read a change."""


class ServerDialect(NamedTuple):
    """What decoding needs to know about the server."""

    is_mariadb: bool
    collations: Mapping[int, str]
    """The character set of each collation, by the collation's number."""
    charsets: CharacterSets


def mapped_name(body: bytes) -> tuple[str, str, int]:
    """Return the database and the name in a table's map, and their end."""
    schema, position = cells.counted(1, body, NAMES_OFFSET)
    name, position = cells.counted(1, body, position + 1)
    return schema.decode(), name.decode(), position + 1


def _integers(data: bytes) -> list[int]:
    numbers, position = [], 0
    while position < len(data):
        number, position = packed_integer(data, position)
        numbers.append(number)
    return numbers


def _string(data: bytes, position: int) -> tuple[bytes, int]:
    size, position = packed_integer(data, position)
    return data[position : position + size], position + size


def _strings(data: bytes, position: int, count: int) -> tuple[list[bytes], int]:
    strings = []
    for _ in range(count):
        string, position = _string(data, position)
        strings.append(string)
    return strings, position


def _symbol_lists(data: bytes) -> Iterator[list[bytes]]:
    position = 0
    while position < len(data):
        count, position = packed_integer(data, position)
        symbols, position = _strings(data, position, count)
        yield symbols


def _collations(fields: Mapping[int, bytes], field: int, count: int) -> Iterator[int]:
    """Yield the collation of each text column.

    The metadata field `field` has a default collation with exceptions. If it is absent, the next field lists them
    all.
    """
    if field not in fields:
        return iter(_integers(fields.get(field + 1, b"")))
    usual, *pairs = _integers(fields[field])
    others = dict(zip(pairs[::2], pairs[1::2], strict=True))
    return (others.get(position, usual) for position in range(count))


def _types(numbers: bytes, parameters: bytes) -> Iterator[tuple[str, bytes]]:
    for number in numbers:
        if number not in TYPES:
            raise UnreadableRows(f"a column is compressed, or has an old or unknown type ({number})")
        name, size = TYPES[number]
        type_parameters, parameters = parameters[:size], parameters[size:]
        yield SYMBOLIC.get(type_parameters[0], name) if name == "char" else name, type_parameters


class TableMap:
    """A parsed TABLE_MAP event, which can decode the table's row events. The constructor raises UnreadableRows.

    `hints` has MariaDB's column types by name, for the types that its log does not tell apart. `logged_by` is the
    version of the server that wrote the event.
    """

    def __init__(
        self, body: bytes, dialect: ServerDialect, hints: Mapping[str, str], logged_by: tuple[int, ...]
    ) -> None:
        numbers, position = _string(body, mapped_name(body)[2])
        parameters, position = _string(body, position)
        # Skip the bitmap of nullable columns.
        position += (len(numbers) + 7) // 8
        fields = {}
        while position < len(body):
            fields[body[position]], end = _string(body, position + 1)
            position = end
        if NAMES not in fields:
            raise UnreadableRows("it was logged without binlog_row_metadata = FULL")
        names = [name.decode() for name in _strings(fields[NAMES], 0, len(numbers))[0]]
        key = _integers(fields.get(KEY, b"")) or _integers(fields.get(PREFIXED_KEY, b""))[::2]
        self.key = [names[position] for position in key]
        self.columns: list[MysqlColumn] = []
        self._readers: list[cells.CellReader] = []
        # One bit for each numeric column, the highest bit first. A set bit means unsigned.
        unsigned_flags = (bool(byte << bit & 128) for byte in fields.get(SIGNS, b"") for bit in range(8))
        types_with_sign = NUMERIC | {"year"} if logged_by >= YEAR_HAS_SIGN_SINCE else NUMERIC
        text_collations, symbol_collations = (
            _collations(fields, field, len(names)) for field in (CHARSETS, SYMBOL_CHARSETS)
        )
        symbols = {"enum": _symbol_lists(fields.get(ENUMS, b"")), "set": _symbol_lists(fields.get(SETS, b""))}
        for name, (kind, type_parameters) in zip(names, _types(numbers, parameters), strict=True):
            column = MysqlColumn(name, kind, is_unsigned=kind in types_with_sign and next(unsigned_flags))
            if kind in symbols:
                column = column._replace(charset=dialect.collations[next(symbol_collations)])
                column, reader = _symbolic(column, type_parameters[1], next(symbols[kind]), dialect.charsets)
            elif kind in (*BINARY, "vector") or (kind == "geometry" and dialect.is_mariadb):
                column = column._replace(charset=dialect.collations[next(text_collations)])
                column, reader = _counted(column, type_parameters, dialect.charsets, hints.get(name, ""))
            else:
                column, reader = _plain(column, type_parameters)
            self.columns.append(column)
            self._readers.append(reader)

    def images(self, event: BinlogEvent) -> Iterator[list[Any]]:
        """Yield an event's rows in raw form; for an update, each before and after. Raises UnreadableRows."""
        if event.kind == PARTIAL_UPDATE:
            raise UnreadableRows("it was logged with binlog_row_value_options = PARTIAL_JSON")
        data, position, readers = event.body, NAMES_OFFSET, self._readers
        if event.kind in WITH_EXTRAS:
            position += int.from_bytes(data[position : position + 2], "little")
        count, position = packed_integer(data, position)
        bitmap_bytes, all_columns = (count + 7) // 8, (1 << len(readers)) - 1
        images_per_row = 2 if ROW_EVENTS[event.kind] == "u" else 1
        for _ in range(images_per_row):
            present, position = cells.integer(bitmap_bytes, False, data, position)
            if present & all_columns != all_columns:
                raise UnreadableRows("it was logged without binlog_row_image = FULL")
        if event.kind >= FIRST_COMPRESSED:
            data, position = inflated(data[position:]), 0
        while position < len(data):
            nulls, position = cells.integer(bitmap_bytes, False, data, position)
            row = []
            for read in readers:
                content = None
                if not nulls & 1:
                    content, position = read(data, position)
                row.append(content)
                nulls >>= 1
            yield row


def _symbolic(
    column: MysqlColumn, size: int, symbols: Sequence[bytes], charsets: CharacterSets
) -> tuple[MysqlColumn, cells.CellReader]:
    """Return an ENUM or SET column with its symbols filled in, and the reader of its values."""
    texts = map(charsets.decoder(column.charset), symbols)
    column = column._replace(symbols=",".join("'" + symbol.replace("'", "''") + "'" for symbol in texts))
    if column.type == "enum":
        return column, partial(cells.enum_symbol, size, symbols)
    return column, partial(cells.set_symbols, size, symbols, ",".encode(UNICODE.get(column.charset, "ascii")))


def _counted(
    column: MysqlColumn, parameters: bytes, charsets: CharacterSets, hint: str
) -> tuple[MysqlColumn, cells.CellReader]:
    """Return a text or binary column with its exact type and size, and the reader of its length-prefixed values."""
    kind = BINARY.get(column.type, column.type) if column.charset == "binary" else column.type
    if column.type not in ("char", "varchar"):
        kind = hint if (kind, hint) == ("text", "json") else kind
        return column._replace(type=kind), partial(cells.counted, parameters[0])
    size = int.from_bytes(parameters, "little")
    if column.type == "char":
        size = (~parameters[0] & 0x30) << 4 | parameters[1]  # two bits of the length hide in the type
    column = column._replace(type=kind, size=size // charsets.widths[column.charset])
    if kind == "binary":
        exact_type = hint if PACKED_BYTES.get(hint) == size else kind
        return column._replace(type=exact_type), partial(cells.padded, size)
    length_bytes = 2 if size > 255 else 1
    return column, partial(cells.counted, length_bytes)


def _plain(column: MysqlColumn, parameters: bytes) -> tuple[MysqlColumn, cells.CellReader]:
    """Return any other column with its size filled in, and the reader of its values."""
    match column.type:
        case "decimal":
            return column._replace(size=parameters[0], scale=parameters[1]), cells.decimal_reader(*parameters)
        case "time" | "datetime" | "timestamp":
            return column._replace(size=parameters[0]), cells.time_reader(column.type, parameters[0])
        case "bit":
            size = parameters[0] + 8 * parameters[1]
            return column._replace(size=size), partial(cells.bits, (size + 7) // 8)
        case "float" | "double":
            return column, partial(cells.floating, struct.Struct("<" + column.type[0]))
        case "json" | "geometry":
            return column, partial(cells.document if column.type == "json" else cells.counted, parameters[0])
        case "date" | "year":
            return column, cells.date if column.type == "date" else cells.year
        case _:
            return column, partial(cells.integer, INTEGER_BYTES[column.type], not column.is_unsigned)
