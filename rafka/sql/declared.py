"""The types that a record's schema or table header declares, and whether a continuous query can follow them.

One-time and continuous queries take their column types from the same declarations. A one-time query widens a column
until all records fit. A continuous query cannot, because its state was computed with the types of its creation.
"""

from collections.abc import Iterable
from decimal import Decimal, InvalidOperation
from hashlib import blake2b
from typing import Any, NamedTuple

from duckdb.sqltypes import DuckDBPyType

from rafka.client.views import SourceSchemas, ViewSource
from rafka.core.errors import RafkaError
from rafka.formats.datatypes import DataType
from rafka.formats.table_header import KINDS_LOST_IN_JSON, TableHeader
from rafka.sql.carriers import Columns
from rafka.sql.columns import scalar_type
from rafka.sql.records import read_json, typed_scalar

_ALSO_HOLDS = {
    "decimal": {"DECIMAL", "BIGINT"},
    "hugeint": {"BIGINT"},
    "double": {"DECIMAL", "BIGINT"},
    "timestamp": {"DATE"},
    "timestamp_ns": {"DATE", "TIMESTAMP"},
    "timestamp with time zone": {"TIMESTAMPTZ"},
    "time with time zone": {"TIMETZ"},
    "time_ns": {"TIME"},
    "timestamptz_ns": {"TIMESTAMPTZ"},
}
"""For the id of a column's type, the results of `scalar_type` that fit the column, besides the id itself."""


class RowSchema(NamedTuple):
    """What a record declares about its value."""

    names: tuple[str, ...]
    """The names of all fields."""
    type: DataType
    """A struct of those fields whose types are known."""

    @classmethod
    def of(cls, declaration: TableHeader | DataType | None) -> "RowSchema | None":
        if isinstance(declaration, TableHeader):
            return cls(tuple(declaration.columns), declaration.row_type)
        return cls(tuple(declaration.by_name), declaration) if declaration and declaration.fields else None

    @property
    def fingerprint(self) -> str:
        fields = [(name, field.kind, field.has_zone) for name, field in self.type.fields]
        return blake2b(repr((self.names, fields)).encode(), digest_size=8).hexdigest()


def with_header_types(value: dict[str, Any], data: bytes, header: TableHeader) -> dict[str, Any]:
    """Return the fields of a JSON value with the types of its header. `data` is the value before parsing."""
    typed, exact = value.copy(), None
    for name, declared in header.row_type.fields:
        if declared.kind not in KINDS_LOST_IN_JSON and declared.kind != "float64":
            continue
        field = value.get(name)
        if declared.kind == "decimal" and type(field) in (int, float):
            exact = exact or read_json(data, is_exact=True)
            field = str(exact[name])
        if isinstance(field, str):
            try:
                typed[name] = typed_scalar(field, declared)
            except ValueError:  # the header is wrong, and the field stays text
                continue
    return typed


class SchemaWatch:
    """Compares the schemas of a source's records with the columns that a continuous query reads from it.

    `created_ms` is the time of the query's creation, and `named` are the fields that the query mentions by name.
    """

    def __init__(
        self,
        source: ViewSource,
        columns: Columns,
        known: SourceSchemas,
        created_ms: int,
        named: Iterable[str],
    ) -> None:
        self._topic, self._created_ms = source.topic, created_ms
        self._known_fingerprints, self._named = set(known.fingerprints), set(named)
        self._types = {
            field: columns[name]
            for name, field in source.fields.items()
            if name in columns and field in known.fields
        }
        self._scales = {
            field: int(str(kind).rstrip(")").rpartition(",")[2])
            for field, kind in self._types.items()
            if kind.id == "decimal"
        }
        self._accepted: set[RowSchema] = set()
        self.key_fields = {source.fields.get(name, name) for name in known.key}
        """The fields that the query takes to identify a row of the source, if it relies on any."""

    def check_key(self, key: str | None) -> None:
        """Raise RafkaError if a record's key, given as text, has a field beyond those that identified a row so far."""
        try:
            fields = read_json((key or "").encode())
        except ValueError:
            return
        if isinstance(fields, dict) and (added := fields.keys() - self.key_fields):
            raise self._stop(min(added), "has become part of the key")

    def check(self, value: dict[str, Any], schema: RowSchema, time: int) -> None:
        """Raise RafkaError if the query cannot follow the record's schema, and ValueError if only this value is bad."""
        # An older record may lack a column that was added later, and so may a producer that was known at the creation.
        if time >= self._created_ms and schema not in self._accepted:
            if schema.fingerprint not in self._known_fingerprints:
                self._check_columns(schema)
            self._accepted.add(schema)
        for field, scale in self._scales.items():
            if _would_round(value.get(field), scale):
                declared = schema.type.by_name.get(field)
                if declared and (declared.scale or 0) > scale:
                    raise self._stop(field, f"now has {declared.scale} decimal places instead of {scale}")
                raise ValueError(
                    f"{field} has more than {scale} decimal places: declare its type with --column"
                )

    def _check_columns(self, schema: RowSchema) -> None:
        for field, kind in self._types.items():
            if field not in schema.names and field in self._named:
                raise self._stop(field, "has been dropped or renamed")
            declared = schema.type.by_name.get(field)
            if declared and not _holds(kind, new_type := scalar_type(declared)):
                raise self._stop(field, f"now has the type {new_type} instead of {kind}")

    def _stop(self, field: str, change: str) -> RafkaError:
        return RafkaError(
            f"the column {field} of {self._topic} {change}: drop the query, and create it again"
        )


def _holds(column: DuckDBPyType, new_type: str | None) -> bool:
    if new_type is None or column.id == "varchar":  # this includes JSON
        return True
    return new_type == column.id.upper() or new_type in _ALSO_HOLDS.get(column.id, ())


def _would_round(number: Any, scale: int) -> bool:
    if not isinstance(number, str | Decimal):
        return False
    try:
        _, digits, exponent = Decimal(number).as_tuple()
    except InvalidOperation:
        return False  # the cast reports it
    return isinstance(exponent, int) and exponent < -scale and any(digits[exponent + scale :])
