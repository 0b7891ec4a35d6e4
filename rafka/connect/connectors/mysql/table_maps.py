"""Parses TABLE_MAP events, and the row events that they describe.

In the binary log, a TABLE_MAP event with the table's columns precedes each statement's rows. With
`binlog_row_metadata = FULL` it includes the names, signedness, character sets, ENUM and SET symbols, and the key as
they were at that moment. So the source needs no schema history.

MariaDB's events do not identify JSON, UUID and INET columns. If such a column is dropped while the source is behind,
its earlier values are delivered as plain text or bytes.
"""

import struct
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache, partial
from typing import Any, NamedTuple

from rafka.connect.connectors.mysql import cells
from rafka.connect.connectors.mysql.binary_json import document
from rafka.connect.connectors.mysql.binlog import PARTIAL_UPDATE, BinlogEvent, inflated, packed_integer
from rafka.connect.connectors.mysql.values import (
    INTEGER_BYTES,
    PACKED_BYTES,
    UNICODE,
    CharacterSets,
    MysqlColumn,
    column_traits,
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
# The type numbers of the optional metadata fields at the end of a TABLE_MAP event.
SIGNS = 1
CHARSETS = 2
NAMES = 4
SETS = 5
ENUMS = 6
KEY = 8
PREFIXED_KEY = 9
SYMBOL_CHARSETS = 10
OPS: tuple[ChangeOp, ...] = ("c", "u", "d")
ROW_EVENTS = {first + index: op for first in (23, 30, 166, 169) for index, op in enumerate(OPS)}
"""The operation of each row event type. There are four families of three types: versions 1 and 2, and MariaDB's
compressed form of each.
"""
WITH_EXTRAS = (30, 31, 32, 169, 170, 171)
"""The row events of version 2, which have an extra data block."""
FIRST_COMPRESSED = 166
ID_BYTES = 6
"""The size of the table id that begins an event. Two bytes of flags follow it."""
NAMES_OFFSET = ID_BYTES + 2


class UnreadableRows(Exception):
    """The log lacks what is needed to read a change."""


class Collation(NamedTuple):
    charset: str
    name: str


class ServerDialect(NamedTuple):
    """What decoding needs to know about the server."""

    is_mariadb: bool
    collations: Mapping[int, Collation]
    """By their numbers."""
    charsets: CharacterSets


@lru_cache(1000)
def mapped_name(body: bytes) -> tuple[str, str, int]:
    """Return the database and the name in a table's map, and their end."""
    schema, position = cells.counted(1, body, NAMES_OFFSET)
    name, position = cells.counted(1, body, position + 1)
    return schema.decode(), name.decode(), position + 1


def _bitmap(count: int, data: bytes, position: int) -> tuple[int, int]:
    end = position + (count + 7) // 8
    return int.from_bytes(data[position:end], "little"), end


def _integers(data: bytes) -> list[int]:
    numbers = []
    position = 0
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
        type_parameters = parameters[:size]
        parameters = parameters[size:]
        if name == "char":
            name = SYMBOLIC.get(type_parameters[0], name)
        yield name, type_parameters


def _metadata_fields(body: bytes, position: int) -> dict[int, bytes]:
    """Return the optional metadata at the end of a TABLE_MAP event, by the type number of each field."""
    fields = {}
    while position < len(body):
        field_type = body[position]
        fields[field_type], position = _string(body, position + 1)
    return fields


def _key_indices(fields: Mapping[int, bytes]) -> list[int]:
    if fields.get(KEY):
        return _integers(fields[KEY])
    indices_and_prefix_lengths = _integers(fields.get(PREFIXED_KEY, b""))
    return indices_and_prefix_lengths[::2]


def _bits_highest_first(data: bytes) -> Iterator[bool]:
    for byte in data:
        for bit in reversed(range(8)):
            yield bool(byte & (1 << bit))


class _ColumnMetadata:
    """Hands the optional metadata to the columns in order. A field has entries only for certain column types."""

    def __init__(
        self,
        fields: Mapping[int, bytes],
        column_count: int,
        dialect: ServerDialect,
        logged_by: tuple[int, ...],
    ) -> None:
        self._dialect = dialect
        self.collation_names: dict[str, str] = {}
        """The collation of each column so far that has one."""
        self._types_with_sign = NUMERIC | {"year"} if logged_by >= YEAR_HAS_SIGN_SINCE else NUMERIC
        self._unsigned_flags = _bits_highest_first(fields.get(SIGNS, b""))
        self._text_collations = _collations(fields, CHARSETS, column_count)
        self._symbol_collations = _collations(fields, SYMBOL_CHARSETS, column_count)
        self._symbols = {
            "enum": _symbol_lists(fields.get(ENUMS, b"")),
            "set": _symbol_lists(fields.get(SETS, b"")),
        }

    def next_column(
        self, name: str, kind: str, parameters: bytes, hint: str
    ) -> tuple[MysqlColumn, cells.CellReader]:
        """Return the full description of the next column, and the reader of its values."""
        dialect = self._dialect

        def with_collation(numbers: Iterator[int]) -> MysqlColumn:
            charset, self.collation_names[name] = dialect.collations[next(numbers)]
            return MysqlColumn(name, kind, charset=charset)

        if kind in self._symbols:
            column = with_collation(self._symbol_collations)
            return _symbolic(column, parameters[1], next(self._symbols[kind]), dialect.charsets)
        has_collation = kind in (*BINARY, "vector") or (kind == "geometry" and dialect.is_mariadb)
        if has_collation:
            column = with_collation(self._text_collations)
            return _counted(column, parameters, dialect.charsets, hint)
        if kind in self._types_with_sign:
            return _plain(MysqlColumn(name, kind, is_unsigned=next(self._unsigned_flags)), parameters)
        return _plain(MysqlColumn(name, kind), parameters)


class TableMap:
    """A parsed TABLE_MAP event, which can decode the table's row events. The constructor raises UnreadableRows.

    `hints` has MariaDB's column types by name, for the types that its log does not tell apart. `logged_by` is the
    version of the server that wrote the event.
    """

    def __init__(
        self, body: bytes, dialect: ServerDialect, hints: Mapping[str, str], logged_by: tuple[int, ...]
    ) -> None:
        _, _, position = mapped_name(body)
        type_codes, position = _string(body, position)
        parameters, position = _string(body, position)
        nullable_bits, position = _bitmap(len(type_codes), body, position)
        fields = _metadata_fields(body, position)
        if NAMES not in fields:
            raise UnreadableRows("it was logged without binlog_row_metadata = FULL")
        encoded_names, _ = _strings(fields[NAMES], 0, len(type_codes))
        names = [name.decode() for name in encoded_names]
        self.key = [names[index] for index in _key_indices(fields)]
        self.columns: list[MysqlColumn] = []
        self._readers: list[cells.CellReader] = []
        metadata = _ColumnMetadata(fields, len(names), dialect, logged_by)
        for name, (kind, type_parameters) in zip(names, _types(type_codes, parameters), strict=True):
            column, reader = metadata.next_column(name, kind, type_parameters, hints.get(name, ""))
            self.columns.append(column)
            self._readers.append(reader)
        self.traits = {
            name: column_traits(
                metadata.collation_names.get(name), is_nullable=bool(nullable_bits >> index & 1)
            )
            for index, name in enumerate(names)
        }

    def images(self, event: BinlogEvent) -> Iterator[list[Any]]:
        """Yield an event's rows in raw form; for an update, each before and after. Raises UnreadableRows."""
        if event.kind == PARTIAL_UPDATE:
            raise UnreadableRows("it was logged with binlog_row_value_options = PARTIAL_JSON")
        data = event.body
        position = NAMES_OFFSET
        readers = self._readers
        if event.kind in WITH_EXTRAS:
            position += int.from_bytes(data[position : position + 2], "little")
        count, position = packed_integer(data, position)
        all_columns = (1 << len(readers)) - 1
        images_per_row = 2 if ROW_EVENTS[event.kind] == "u" else 1
        for _ in range(images_per_row):
            present, position = _bitmap(count, data, position)
            if present & all_columns != all_columns:
                raise UnreadableRows("it was logged without binlog_row_image = FULL")
        if event.kind >= FIRST_COMPRESSED:
            data = inflated(data[position:])
            position = 0
        while position < len(data):
            row, position = cells.raw_row(readers, data, position)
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
        if kind == "text" and hint == "json":
            kind = "json"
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
            return column, partial(document if column.type == "json" else cells.counted, parameters[0])
        case "date" | "year":
            return column, cells.date if column.type == "date" else cells.year
        case _:
            return column, partial(cells.integer, INTEGER_BYTES[column.type], not column.is_unsigned)
