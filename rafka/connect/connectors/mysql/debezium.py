"""Describes MySQL's columns as Debezium does.

An `Encoding` is a column's Kafka Connect schema, with the conversion of its values into that schema's payloads.

Sources: Debezium's BinlogValueConverters and BinlogDefaultValueConverter.
"""

import re
from collections.abc import Iterable
from typing import Any, NamedTuple

import attrs

from rafka.connect.connectors.debezium import encodings
from rafka.connect.connectors.debezium.encodings import INT16, INT32, INT64, STRING, Encoding
from rafka.connect.connectors.debezium.records import COMMON_SOURCE_FIELDS, DebeziumColumn
from rafka.connect.connectors.debezium.settings import DebeziumSettings
from rafka.connect.connectors.mysql.cells import is_zero_date
from rafka.connect.connectors.mysql.columns import SYMBOL
from rafka.connect.connectors.mysql.server import WHERE, MysqlServer
from rafka.connect.connectors.mysql.statements import TableName
from rafka.connect.connectors.mysql.values import FLOAT, INTEGER_BYTES, MysqlColumn, short_float
from rafka.connect.typed.conversions import MISFITS
from rafka.connect.typed.logical import TIME

SOURCE = encodings.struct_of(
    "io.debezium.connector.mysql.Source",
    {
        **COMMON_SOURCE_FIELDS,
        "table": STRING.optional_schema(),
        "server_id": INT64.schema(),
        "gtid": STRING.optional_schema(),
        "file": STRING.schema(),
        "pos": INT64.schema(),
        "row": INT32.schema(),
        "thread": INT64.optional_schema(),
        "query": STRING.optional_schema(),
    },
)
DECLARATIONS = f"""
SELECT column_name, column_type, is_nullable = 'YES', column_default, extra FROM information_schema.columns {WHERE}
"""
DATES = ("date", "datetime", "timestamp")
MARIADB_NUMBER = re.compile(r"[-+\d.e]+|b'[01]+'")


class _Declaration(NamedTuple):
    """What the catalogue says about a column. The defaults are for a column that has been dropped since."""

    type: str = ""
    is_nullable: bool = True
    default: str | None = None
    extra: str = ""


def debezium_columns(
    server: MysqlServer, table: TableName, columns: Iterable[MysqlColumn], settings: DebeziumSettings
) -> dict[str, DebeziumColumn]:
    """Describe a table's columns, with the defaults and the constraints that the catalogue has now."""
    declarations = {name: _Declaration(*rest) for name, *rest in server.rows(DECLARATIONS, *table)}
    described = {}
    for column in columns:
        declaration = declarations.get(column.name, _Declaration())
        encoding = _encoding(column, declaration.type, settings)
        if column.type in DATES:
            encoding = _with_zero_dates(encoding, None if declaration.is_nullable else encoding.zero)
        default = _default(column, declaration, encoding, is_mariadb=server.is_mariadb)
        described[column.name] = DebeziumColumn(encoding, bool(declaration.is_nullable), default)
    return described


def _encoding(column: MysqlColumn, declared_type: str, settings: DebeziumSettings) -> Encoding:
    time_mode = "connect" if settings.time_precision_mode == "connect" else "adaptive_time_microseconds"
    match column.type:
        case "tinyint":
            return INT16
        case "smallint":
            return INT32 if column.is_unsigned else INT16
        case "mediumint":
            return INT32
        case "int":
            return INT64 if column.is_unsigned else INT32
        case "bigint" if column.is_unsigned and settings.bigint_unsigned_handling_mode == "precise":
            return encodings.decimal("precise", 20, 0)
        case "bigint":
            return INT64.after(_wrapped_around) if column.is_unsigned else INT64
        # FLOAT(M,D) is written as a double, with the exact value of the stored 32-bit float.
        case "float" if "," in declared_type:
            return encodings.DOUBLE.after(lambda number: FLOAT.unpack(FLOAT.pack(number))[0])
        case "float":
            return encodings.FLOAT
        case "double":
            return encodings.DOUBLE
        case "decimal":
            return encodings.decimal(settings.decimal_handling_mode, column.size, column.scale)
        case "bit":
            return encodings.bits(column.size, is_padded=True)
        case "year":
            return Encoding("int32", f"{TIME}Year")
        case "date":
            return encodings.date(time_mode)
        case "time":
            return encodings.time_of_day(time_mode, column.size)
        case "datetime":
            return encodings.timestamp(time_mode, column.size)
        case "timestamp":
            return encodings.zoned_timestamp(column.size)
        case "enum" | "set":
            # A snapshot and the log must give the same key, so both prefer the catalogue's symbols.
            symbols = SYMBOL.findall(declared_type or column.symbols)
            escaped = [symbol.replace("''", "'").replace(",", "\\,") for symbol in symbols]
            return encodings.enum(escaped, "Enum" if column.type == "enum" else "EnumSet")
        case "json":
            return encodings.DOCUMENT
        case "binary" | "varbinary" | "blob":
            return encodings.binary(settings)
        case "geometry":
            return (encodings.POINT if declared_type == "point" else encodings.geometry()).after(_shape)
        case "vector":
            return encodings.FLOAT_VECTOR.after(_vector)
        case _:
            return STRING


def _wrapped_around(unsigned: int) -> int:
    """Return the signed 64-bit number with the same bits."""
    return unsigned - 2**64 if unsigned >= 2**63 else unsigned


def _shape(stored: bytes) -> dict[str, Any]:
    """Split a geometry as MySQL stores it: four bytes of SRID, and then the well-known binary."""
    return {"wkb": stored[4:], "srid": int.from_bytes(stored[:4], "little") or None}


def _vector(stored: bytes) -> list[float]:
    return [short_float(number) for (number,) in FLOAT.iter_unpack(stored)]


def _with_zero_dates(encoding: Encoding, replacement: Any) -> Encoding:
    """Return an encoding that writes `replacement` for MySQL's zero dates, such as 0000-00-00."""
    return attrs.evolve(
        encoding, convert=lambda date: replacement if is_zero_date(date) else encoding.convert(date)
    )


def _default(column: MysqlColumn, declaration: _Declaration, encoding: Encoding, *, is_mariadb: bool) -> Any:
    """Return a column's default as a payload. Debezium ignores all expressions except CURRENT_TIMESTAMP."""
    literal = declaration.default
    if literal is None:
        return None
    if column.type in DATES and literal.upper().startswith("CURRENT_TIMESTAMP"):
        return encoding.zero
    if "DEFAULT_GENERATED" in declaration.extra or column.type == "json":
        return None
    if is_mariadb and not MARIADB_NUMBER.fullmatch(literal):  # MariaDB shows a default as SQL
        quoted = SYMBOL.fullmatch(literal)
        if quoted is None:
            return None
        literal = quoted[1].replace("''", "'")
    if column.type == "timestamp" and not is_zero_date(literal):
        encoding = encodings.zoned_timestamp(0)  # Debezium does not pad a default's fraction
    try:
        return encoding.convert(_value_of_literal(column, literal))
    except MISFITS:
        return None


def _value_of_literal(column: MysqlColumn, literal: str) -> Any:
    if column.type in (*INTEGER_BYTES, "year"):
        return int(literal)
    if column.type in ("float", "double"):
        return float(literal)
    if column.type == "bit":
        return int(literal.strip("b'"), 2)
    if column.type in ("binary", "varbinary", "blob"):
        return bytes.fromhex(literal[2:]) if literal.startswith("0x") else literal.encode()
    return literal
