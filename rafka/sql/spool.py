"""A topic's records in a file of JSON lines, and the SELECT that shows that file as the topic's table."""

from collections.abc import Container, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

from rafka.core.record.reader import RecordRow
from rafka.core.record.schema_id import schema_id_of
from rafka.serdes.errors import Unreadable
from rafka.serdes.plain import JSON
from rafka.serdes.serde import Serde
from rafka.sql.columns import ValueShape, literal, quoted

_LINE = "{p: 'INTEGER', o: 'BIGINT', t: 'BIGINT', k: 'VARCHAR', h: 'MAP(VARCHAR, VARCHAR)', v: 'VARCHAR', f: 'JSON'}"
"""Partition, offset, time, key, headers, the value as text, and its fields."""
_OWN_COLUMNS = {
    "_partition": "line.p",
    "_offset": "line.o",
    "_time": "epoch_ms(line.t) AT TIME ZONE 'UTC'",
    "_key": "line.k",
    "_headers": "line.h",
    "_value": "coalesce(line.v, line.f::VARCHAR)",
}
_LATEST_TIME = 253_402_300_799_999
_LINE_BYTES_LEAST = 1 << 20


def _text(data: bytes | None) -> str | None:
    return None if data is None else data.decode(errors="backslashreplace")


class TopicSpool:
    """mentioned: the query's columns; `_headers` is kept only if it is one. registry: reads the wire format.

    rows: how many the file has. undecoded: how many values had a schema's id, but were left as text.
    """

    def __init__(self, path: Path, mentioned: Container[str], registry: Serde[Any] | None) -> None:
        self._path = path
        self._registry = registry
        self._wants_headers = "_headers" in mentioned
        self._wants_text = self._shows_text = "_value" in mentioned
        self._shape = ValueShape()
        self._longest = _LINE_BYTES_LEAST
        self.rows = self.undecoded = 0
        self.clear()

    def clear(self) -> None:
        """Forget the rows, and keep the columns."""
        self._path.write_bytes(b"")
        self.rows = 0

    def add(self, partition: int, rows: Iterable[RecordRow]) -> None:
        """Append records. Raises RegistryUnavailable."""
        lines = [self._line(partition, row) for row in rows]
        if lines:
            self._longest = max(self._longest, *map(len, lines))
            self.rows += len(lines)
            with self._path.open("ab") as file:
                file.write(b"\n".join([*lines, b""]))

    def _line(self, partition: int, row: RecordRow) -> bytes:
        key, value, headers, time, offset = row
        line: dict[str, Any] = {"p": partition, "o": offset, "t": time if 0 <= time <= _LATEST_TIME else None}
        if key is not None:
            line["k"] = self._key(key)
        if self._wants_headers:
            line["h"] = {name: _text(content) for name, content in headers}
        if value is not None:
            self._add_value(line, value)
        return JSON.encode(line)

    def _key(self, key: bytes) -> str | None:
        if self._registry and schema_id_of(key):
            with suppress(Unreadable):
                return _spelled(self._registry.decode(key))
        return _text(key)

    def _add_value(self, line: dict[str, Any], data: bytes) -> None:
        is_framed = data[:1] == b"\0" and bool(schema_id_of(data))
        try:
            value = (self._registry if is_framed and self._registry else JSON).decode(data)
        except ValueError:
            self.undecoded += is_framed
            value, is_framed = None, False
        if type(value) is dict:
            self._shape.add(value)
            line["f"] = value
            if not self._wants_text:
                return
        else:
            self._shows_text = True
        line["v"] = _spelled(value) if is_framed else _text(data)

    @property
    def has_more_fields(self) -> bool:
        """Whether some fields have no column, and are only in `_value`."""
        return self._shape.has_more_fields

    def select(self, *, has_untyped_nulls: bool = False) -> str:
        """Return the query for the table. has_untyped_nulls: a field that has been only null is not text."""
        columns = dict(_OWN_COLUMNS)
        taken = set(columns)
        if not self._wants_headers:
            del columns["_headers"]
        if not (self._shows_text or self.has_more_fields):
            del columns["_value"]
        for field, shape in self._shape.fields.items():
            name = field
            while name.lower() in taken:  # SQL does not tell `id` from `ID`
                name += "_"
            taken.add(name.lower())
            columns[name] = (
                "NULL" if has_untyped_nulls and shape.kind is None else _extraction(field, shape.sql())
            )
        return (
            f"SELECT {', '.join(f'{source} AS {quoted(name)}' for name, source in columns.items())} "  # noqa: S608
            f"FROM read_json({literal(str(self._path))}, format = 'newline_delimited', columns = {_LINE}, "
            f"maximum_object_size = {2 * self._longest}, hive_partitioning = false) AS line"
        )


def _spelled(value: Any) -> str | None:
    return value if value is None or isinstance(value, str) else JSON.encode(value).decode()


def _extraction(field: str, kind: str) -> str:
    pointer = literal("/" + field.replace("~", "~0").replace("/", "~1"))
    if kind == "JSON":
        return f"nullif(line.f -> {pointer}, 'null')"
    if kind.startswith("STRUCT") or kind.endswith("[]"):
        return f"json_transform(line.f -> {pointer}, {literal(JSON.encode(kind).decode())})"
    return f"CAST(line.f ->> {pointer} AS {kind})"
