"""Spools a topic's records to a file of JSON lines, and builds the SELECT that presents this file as the topic's
table.

The table's columns are inferred while the records are written (see `columns.py`).

The `_shape` holds the types inferred so far. A record's "table header" declares the types of its JSON fields. A
"carrier" converts a field whose type the user has declared to text that DuckDB casts exactly.

A *trait* is a fact about a captured column that its type does not show, such as its collation. A *conversion* gives a
`char(n)` or `interval` column its meaning where the query computes with it (`conversions.py`). A record is the tuple
(key, value, headers, timestamp, offset).
"""

import re
from collections import Counter
from collections.abc import Collection, Container, Iterable, Iterator, Sequence
from functools import partial
from itertools import repeat
from pathlib import Path
from typing import Any

import attrs
from duckdb import DuckDBPyConnection

from rafka.client.views import SourceSchemas, ViewSource
from rafka.common.formats.column_traits import TableTraits, Trait
from rafka.common.formats.datatypes import DataType
from rafka.common.formats.table_header import TableHeader, table_header
from rafka.common.formats.units import counted
from rafka.core.record.reader import Headers, RecordRow
from rafka.serdes.schemas.wire import SchemaData
from rafka.sql.carriers import Columns, carrier_of, column_carrier, uncarried
from rafka.sql.column_reader import column, field_reader, in_halves, object_type, read_all_fields
from rafka.sql.columns import FIELDS_MAX, ValueShape, literal, quoted
from rafka.sql.conversions import CONVERSIONS, ColumnUses
from rafka.sql.declared import RowSchema, columns_with_header_types, with_header_types
from rafka.sql.records import (
    KEY_TYPES,
    OWN_TYPES,
    SchemaReaders,
    encode,
    framed,
    key_text,
    looks_like_object,
    read_json,
    spelled,
    text_of,
)

_LINE = (
    "{p: 'INTEGER', o: 'BIGINT', t: 'BIGINT', k: 'VARCHAR', h: 'MAP(VARCHAR, VARCHAR)', v: 'VARCHAR', f: 'JSON', "
    "d: 'JSON', e: 'JSON'}"
)
"""The fields of a line in the file.

They are the partition, offset, time, key, headers, the value as text, the value's fields, the fields whose
types were declared, and an error for each of those that its type cannot hold.
"""
_USUAL_LINE = object_type("fdpotkh", omit_defaults=True)
"""A struct with one field for each letter. It lacks v and e, since `_usual_lines` takes only objects that fit."""
_OWN_COLUMNS = {
    "_partition": "line.p",
    "_offset": "line.o",
    "_time": "epoch_ms(line.t) AT TIME ZONE 'UTC'",
    "_key": "line.k",
    "_headers": "line.h",
    "_value": "coalesce(line.v, line.f::VARCHAR)",
}
_LAST_OF_KEY = (
    " WHERE line.k IS NOT NULL QUALIFY row_number() OVER (PARTITION BY line.p, line.k ORDER BY line.o DESC) = 1"
    " AND (line.v IS NOT NULL OR line.f IS NOT NULL)"
)
_BLOB = re.compile(r'("[^"]*")|BLOB')
"""Matches a quoted field name (group 1), so that it can be skipped, or the type BLOB."""
_NULL = '"NULL"'
"""DuckDB's type of an untyped NULL."""
_LATEST_TIME = 253_402_300_799_999
"""The end of the year 9999 in ms. A later timestamp becomes NULL."""
_LINE_BYTES_LEAST = 1 << 20
_STRING_KINDS = ("decimal", "date", "time", "timestamp")
_MISFIT_ADVICE = "Choose a type that holds all its values with --column, if need be VARCHAR"
_LOSSES = {
    "value": " with a schema id and no columns: give --registry, with the registry that has the schema",
    "object": " that cannot be read as JSON, and so without columns: see _value",
    "key": " that the format of keys cannot read, and so NULL",
}
"""The end of the warning for each kind of data that could not be read. It follows a count, such as "3 values"."""


@attrs.frozen
class SpoolFormat:
    """How to read a topic's records."""

    types: Columns = attrs.Factory(dict)
    """The types of the fields that the user or a view has declared."""
    key: str = "text"
    """The format of the keys."""
    is_view: bool = False
    """Whether the topic is a view. Then `types` are all of its columns, and each key's last record is a row."""
    traits: TableTraits | None = None
    """Those of a view. Other topics have theirs in their records."""
    uses: ColumnUses | None = None
    """How the query uses its columns. Without it, no column is converted."""
    only_columns: Collection[str] | None = None
    """The names, in lower case, of all columns that the query reads, if they are known. Others may be left empty."""


class TopicSpool:
    """The spool file of one topic, and the columns inferred from its records.

    `mentioned` has the column names in the query. Headers are kept only if `_headers` is among them.
    """

    def __init__(
        self, path: Path, mentioned: Container[str], schemas: SchemaReaders | None, form: SpoolFormat
    ) -> None:
        self._path = path
        self._mentioned = mentioned
        self._schemas = schemas
        self._form = form
        self._carriers = {name: carrier_of(kind) for name, kind in form.types.items()}
        self._column_carriers = {name: column_carrier(kind) for name, kind in form.types.items()}
        self._read_declared = field_reader(form.types, schemas)
        self._wants_headers = "_headers" in mentioned
        self._wants_text = self._shows_text = "_value" in mentioned
        """Whether the query names `_value`, and whether the table has that column: also if a value was no object."""
        self._shape = ValueShape()
        self._shape.add(dict.fromkeys(form.types))
        self._declared: set[RowSchema] = set()
        self._typed_strings: set[str] = set()
        """The fields that are strings in JSON, and to which a table header gives another type."""
        self._newest_schema: tuple[int, RowSchema, TableHeader | None] | None = None
        """The time, the schema and the table header of the newest record that declares its types."""
        self._key_fields: tuple[str, ...] | None = None
        """The fields that each sampled record's key has repeated from its value.

        It is None before the first record, and empty for good once a key has not done so.
        """
        self.may_have_current_rows = True
        """False once it is known that no table of the query has only the last record of each key."""
        self.keyless = 0
        """The number of records without a key, among those that were read or sampled."""
        self._partitions: set[int] = set()
        """The partitions that rows were read from."""
        self._misfit_fields: set[str] = set()
        """The declared fields of which a record had a value that the type cannot hold."""
        self._longest = _LINE_BYTES_LEAST
        """The size of the longest line, from which DuckDB's limit for one JSON object is set."""
        self._losses: Counter[str] = Counter()
        self.rows = 0
        """The number of rows in the file."""
        self.clear()

    def clear(self) -> None:
        """Forget the rows, and keep the columns."""
        self._path.write_bytes(b"")
        self.rows = 0

    def fix_types(self) -> None:
        """Freeze the columns' types, so that a running query keeps its meaning."""
        self._shape.fix()

    def learn(self, rows: Sequence[RecordRow]) -> None:
        """Infer columns from records without adding them as rows. Raises RegistryUnavailable."""
        losses = self._losses.copy()
        for row in rows:
            self._learn_key(row, self._line(0, row).get("f"))
        # These records are not rows, so only their schemas that could not be read still count as losses.
        self._losses = losses | Counter(value=self._losses["value"])

    @property
    def is_blank(self) -> bool:
        """Whether no record has shown any columns yet."""
        has_fields = self._shape.fields.keys() > self._form.types.keys()
        has_other_values = self._shows_text and not self._wants_text
        return not (self._form.is_view or self._declared or has_fields or has_other_values)

    def learn_table(self, header: TableHeader) -> None:
        """Take the columns and the key that a capture has declared for a table without rows."""
        key, row = encode(dict.fromkeys(header.key or ())), encode(dict.fromkeys(header.columns))
        self.learn([(key, row, (attrs.evolve(header, key=None).encode(),), 0, 0)])

    def _learn_key(self, row: RecordRow, fields: dict[str, Any] | None) -> None:
        """Note whether a record's key is an object that repeats some fields of its value, as in a captured table."""
        key, value, headers = row[:3]
        if key is None or value is None or self._key_fields == ():
            return
        try:
            key_object = read_json((key_text(key, headers, "json", self._schemas) or "").encode())
            value_object = read_json(encode(fields) if framed(value, headers) else value)
            is_repeated = all(value_object[name] == content for name, content in key_object.items())
        except (ValueError, TypeError, LookupError, AttributeError):
            self._key_fields = ()
            return
        is_usual = is_repeated and self._key_fields in (None, tuple(key_object))
        self._key_fields = tuple(key_object) if is_usual else ()

    def _traits(self) -> TableTraits | None:
        """Return the traits of the fields whose types the user has not declared."""
        if self._form.is_view or not self._newest_schema:
            return self._form.traits
        _, schema, header = self._newest_schema
        if (traits := header.traits if header else TableTraits.of(schema.type)) is None:
            return None
        open_decimals = [name for name, field in schema.type.fields if _is_open_decimal(field)]
        traits = traits.with_trait(Trait.RESPELLED, open_decimals)
        kept = {name: found for name, found in traits.fields.items() if name not in self._form.types}
        return attrs.evolve(traits, fields=kept)

    def _conversions(self) -> dict[str, str]:
        """Return the conversion of each column that the query needs one for."""
        traits, uses = self._traits(), self._form.uses
        if not traits or not uses:
            return {}
        conversions = {}
        for name, field in self._fields().items():
            conversion = uses.conversion_of(name, traits.fields.get(field, ()))
            kind = str(self._form.types.get(field) or self._shape.fields[field].sql())
            if conversion and kind == "VARCHAR":
                conversions[name] = conversion
        return conversions

    def schemas(self) -> SourceSchemas:
        """Return what the sampled records say about their fields and keys."""
        fields = {name for schema in self._declared for name in schema.names}
        columns = {field: name for name, field in self._fields().items()}
        key_fields = self._key_fields or ()
        key = [columns[field] for field in key_fields] if set(key_fields) <= columns.keys() else []
        fingerprints = sorted({schema.fingerprint for schema in self._declared})
        guesses = [
            [field, *path]
            for field, shape in self._shape.fields.items()
            if field in columns and field not in self._form.types
            for path in shape.guesses()
        ]
        inferred = sorted(columns.keys() - fields - self._form.types.keys())
        return SourceSchemas(
            sorted(fields), fingerprints, key, self._traits(), guesses, sorted(self._form.types), inferred
        )

    def add(self, partition: int, rows: Sequence[RecordRow]) -> None:
        """Append records. Raises RegistryUnavailable."""
        self._partitions.add(partition)
        lines = in_halves(
            partial(self._usual_lines, partition), lambda row: encode(self._line(partition, row)), rows
        )
        if self._key_fields is None and self._traits():  # all keys of a captured table have the same fields
            self.learn([row for row in rows if row[1] is not None][:1])
        if lines:
            self._longest = max(self._longest, *map(len, lines))
            self.rows += len(lines)
            with self._path.open("ab") as file:
                file.write(b"\n".join([*lines, b""]))

    def _is_wanted(self, field: str) -> bool:
        """Whether the query may read a field. Its column may have underscores appended (see `_fields`)."""
        columns = self._form.only_columns
        return columns is None or any(name.rstrip("_") == field.lower().rstrip("_") for name in columns)

    def _usual_lines(self, partition: int, rows: Sequence[RecordRow]) -> list[bytes]:
        """Do for usual records what `_line` does, but column by column (see `column_reader.py`)."""
        times = column(rows, 3)
        if self._wants_text or min(times) < 0 or max(times) > _LATEST_TIME:
            raise ValueError("the lines need more than the values' fields")
        decoded, objects = read_all_fields(rows, self._schemas, self._is_wanted)
        table = None if self._form.is_view else decoded.header
        cells = columns_with_header_types(decoded.cells, table) if table else decoded.cells
        carried: Iterable[Any] = repeat(None)
        if self._carriers:
            exact = self._read_declared(rows).cells
            texts = [carry(exact[name]) for name, carry in self._column_carriers.items()]
            carried = map(dict, map(zip, repeat(self._carriers), zip(*texts, strict=True)))
        keys = column(rows, 0)
        metadata = self._metadata(partition, rows, keys, times) if self._reads_metadata() else ()
        lines = list(map(encode, map(_USUAL_LINE, objects, carried, *metadata)))
        if len(lines) < len(rows):
            raise ValueError("the schema has no fields")

        # Nothing can fail from here on.
        self.keyless += keys.count(None)
        self._declare(
            RowSchema.of(decoded.schema_type or table), max(times), None if decoded.schema_type else table
        )
        if table:
            fields = table.row_type.fields
            self._typed_strings.update(name for name, declared in fields if declared.kind in _STRING_KINDS)
        self._shape.add_columns({name: cells[name] for name in cells if name not in self._carriers})
        return lines

    def _reads_metadata(self) -> bool:
        """Whether the query may need more of a record than its value. A key's format is always checked."""
        columns = self._form.only_columns
        if columns is None or self.may_have_current_rows or self._form.key != "text":
            return True
        return not _OWN_COLUMNS.keys().isdisjoint(columns)

    def _metadata(
        self, partition: int, rows: Sequence[RecordRow], keys: list[Any], times: list[int]
    ) -> tuple[Iterable[Any], ...]:
        """Return the columns p, o, t, k and h of usual records."""
        key_texts: Iterable[str | None]
        if self._form.key == "text" and not self._schemas and None not in keys:
            key_texts = map(bytes.decode, keys, repeat("utf-8"), repeat("backslashreplace"))
        else:
            key_texts = [
                None if row[0] is None else key_text(row[0], row[2], self._form.key, self._schemas)
                for row in rows
            ]
        headers: Iterable[Any] = repeat(None)
        if self._wants_headers:
            headers = [{name: text_of(content) for name, content in row[2]} for row in rows]
        return repeat(partition), column(rows, 4), times, key_texts, headers

    def _line(self, partition: int, row: RecordRow) -> dict[str, Any]:
        key, value, headers, time, offset = row
        line: dict[str, Any] = {"p": partition, "o": offset, "t": time if 0 <= time <= _LATEST_TIME else None}
        if key is None:
            self.keyless += 1
        else:
            try:
                line["k"] = key_text(key, headers, self._form.key, self._schemas)
            except ValueError:
                self._losses["key"] += 1
        if self._wants_headers:
            line["h"] = {name: text_of(content) for name, content in headers}
        if value is not None:
            self._add_value(line, value, headers)
        return line

    def _add_value(self, line: dict[str, Any], data: bytes, headers: Headers) -> None:
        with_schema = framed(data, headers)
        has_schema = with_schema is not None
        try:
            value = (
                self._by_schema(self._schemas, with_schema, line["t"])
                if with_schema and self._schemas
                else read_json(data)
            )
        except ValueError:
            if has_schema:
                self._losses["value"] += 1
            else:
                self._losses["object"] += 1 if looks_like_object(data) else 0
            value = None
            has_schema = False
        if type(value) is dict:
            self._add_fields(line, value, data, headers, has_schema=has_schema)
            if not self._wants_text:
                return
        else:
            self._shows_text = True
        line["v"] = spelled(value) if has_schema else text_of(data)

    def _add_fields(
        self, line: dict[str, Any], value: dict[str, Any], data: bytes, headers: Headers, *, has_schema: bool
    ) -> None:
        """Add an object's fields to its line, and widen the columns for them. `data` is the object before parsing."""
        may_have_header = not (has_schema or self._form.is_view)
        table = table_header(headers) if headers and may_have_header else None
        line["f"] = fields = value
        if table:
            self._declare(RowSchema.of(table), line["t"], table)
            fields = with_header_types(value, data, table)
            strings = {name: field for name, field in value.items() if type(field) is str}
            line["f"] = fields | strings  # DuckDB casts these from the record's spelling
            self._typed_strings.update(
                name
                for name, declared in table.row_type.fields
                if declared.kind in _STRING_KINDS and (name in strings or value.get(name) is None)
            )
        if self._carriers:
            self._carry(line, value if has_schema else read_json(data, is_exact=True))
            fields = {name: field for name, field in fields.items() if name not in self._carriers}
        self._shape.add(fields)

    def _by_schema(self, schemas: SchemaReaders, data: SchemaData, time: int | None) -> Any:
        value, declared = schemas.read(data)
        if declared is not None and declared.kind == "struct":
            self._declare(RowSchema.of(declared), time)
        return value

    def _declare(self, schema: RowSchema | None, time: int | None, header: TableHeader | None = None) -> None:
        if schema and (not self._newest_schema or (time or 0) >= self._newest_schema[0]):
            self._newest_schema = time or 0, schema, header
        if schema and schema not in self._declared:
            self._declared.add(schema)
            self._shape.declare(schema.type)

    def _carry(self, line: dict[str, Any], value: dict[str, Any]) -> None:
        """Add the declared fields to a line, as text that DuckDB casts exactly."""
        carried = line["d"] = {}
        for name, carry in self._carriers.items():
            try:
                carried[name] = None if value.get(name) is None else carry(value[name])
            except ValueError as error:
                self._misfit_fields.add(name)
                line.setdefault("e", {})[name] = (
                    f"{name} at offset {line['o']} of partition {line['p']}: {error}. {_MISFIT_ADVICE}"
                )

    def warnings(self) -> Iterator[tuple[str, str]]:
        """Yield warnings about data that the table does not show faithfully.

        Each is a name that identifies the warning, and the words that follow "TOPIC has".
        """
        for noun, count in (+self._losses).items():
            yield noun, counted(count, noun) + _LOSSES[noun]
        if self._shape.has_more_fields:
            yield "fields", f"fields that only _value shows; {FIELDS_MAX} get columns"
        for name, shape in self._shape.fields.items():
            if shape.is_mixed and name.lower() in self._mentioned:
                yield f"mixed {name}", f"values of unlike types in {name}, which is {shape.sql()}"

    def mixed_operand(self) -> tuple[str, str] | None:
        """Return a field that is text only because its values have unlike types, if the query computes with it.

        The second name is that of the nested field, or else the same.
        """
        for name, field in self._fields().items():
            if self._form.uses and name.lower() in self._mentioned and field not in self._form.types:
                for mixed in self._shape.fields[field].mixed_names(name):
                    if mixed.lower() in self._mentioned and self._form.uses.computes_with(mixed):
                        return field, mixed
        return None

    def lacks_used_data(self, *, is_latest: bool) -> bool:
        """Return whether the query uses the fields or the keys, and some of those could not be read."""
        uses_fields = any(name.lower() in self._mentioned for name in self._fields())
        uses_keys = is_latest or "_key" in self._mentioned
        lacks_fields = self._losses["value"] or self._losses["object"]
        return bool((uses_fields and lacks_fields) or (uses_keys and self._losses["key"]))

    def _built_in_names(self) -> list[str]:
        """Return the names of the built-in columns that the table shows, such as `_offset`."""
        is_shown = {
            "_headers": self._wants_headers,
            "_value": self._shows_text or self._shape.has_more_fields,
        }
        return [] if self._form.is_view else [name for name in _OWN_COLUMNS if is_shown.get(name, True)]

    def _fields(self) -> dict[str, str]:
        """Return the name of the field behind each column that comes from a field."""
        taken = set() if self._form.is_view else set(_OWN_COLUMNS)
        fields = {}
        for field in self._form.types if self._form.is_view else self._shape.fields:
            name = field
            while name.lower() in taken:  # SQL does not tell `id` from `ID`
                name += "_"
            taken.add(name.lower())
            fields[name] = field
        return fields

    def typed_strings(self) -> dict[str, str]:
        """Return the type of each column that would be text without table headers, by its name in lower case."""
        types = {
            name.lower(): self._shape.fields[field].sql(has_maps=True)
            for name, field in self._fields().items()
            if field in self._typed_strings and field not in self._form.types
        }
        types |= {
            name.lower(): CONVERSIONS[conversion].type for name, conversion in self._conversions().items()
        }
        return {name: kind for name, kind in types.items() if kind != "VARCHAR"}

    def source(self, topic: str, *, is_latest: bool, navigated: Container[str] = ()) -> ViewSource:
        """Return the table with the types that it has now, for a continuous query.

        A field that is declared as JSON stays JSON, so that later documents lose nothing, unless it is among the
        `navigated` names, which the query needs as structs.
        """
        built_in = OWN_TYPES | {"_key": KEY_TYPES[self._form.key]}
        fields = self._fields()
        declared = self._form.types
        columns = {name: built_in[name] for name in self._built_in_names()}
        for name, field in fields.items():
            if field in declared:
                columns[name] = str(declared[field])
            elif self._shape.fields[field].is_declared_json and name.lower() not in navigated:
                columns[name] = "JSON"
            else:
                columns[name] = self._shape.fields[field].sql(has_maps=True)
        return ViewSource(topic, columns, fields, self._form.key, is_latest, conversions=self._conversions())

    def select(
        self,
        *,
        has_untyped_nulls: bool = False,
        is_latest: bool = False,
        as_text: bool = False,
        navigated: Container[str] = (),
    ) -> str:
        """Return the query for the table.

        A field that has only ever been null is VARCHAR, or an untyped NULL with `has_untyped_nulls`. With
        `is_latest`, the table has only the last record of each key. With `as_text`, the `typed_strings` are
        VARCHAR. A value that does not fit its column's type fails the query, but only if the query uses it.
        `navigated` is as in `source`.
        """
        built_in = _OWN_COLUMNS | {"_key": f"CAST(line.k AS {KEY_TYPES[self._form.key]})"}
        columns = {name: built_in[name] for name in self._built_in_names()}
        for name, field in self._fields().items():
            if field in self._form.types:
                columns[name] = uncarried(f"line.d -> {_pointer(field)}", self._form.types[field])
                if field in self._misfit_fields:
                    columns[name] = _failing(f"line.e ->> {_pointer(field)}", columns[name])
            elif as_text and field in self._typed_strings:
                columns[name] = _extraction(_pointer(field), "VARCHAR")
            elif self._shape.fields[field].is_declared_json and name.lower() not in navigated:
                columns[name] = _extraction(_pointer(field), "JSON")
            else:
                kind = self._shape.fields[field].sql(_NULL if has_untyped_nulls else "VARCHAR")
                columns[name] = _extraction(_pointer(field), kind)
                if self._shape.fields[field].has_misfits:
                    error = (
                        f"{field} was taken for {kind}, but now has a value of another type. {_MISFIT_ADVICE}"
                    )
                    columns[name] = _failing(f"if(line.f IS NOT NULL, {literal(error)}, NULL)", columns[name])
        for name, conversion in () if as_text else self._conversions().items():
            columns[name] = CONVERSIONS[conversion].template.format(columns[name])
        select_list = ", ".join(f"{source} AS {quoted(name)}" for name, source in columns.items())
        return f"SELECT {select_list} {self._from_lines(is_latest=is_latest)}"

    def _from_lines(self, *, is_latest: bool) -> str:
        return (
            f"FROM read_json({literal(str(self._path))}, format = 'newline_delimited', columns = {_LINE}, "
            f"maximum_object_size = {2 * self._longest}, hive_partitioning = false) AS line"
        ) + (_LAST_OF_KEY if is_latest else "")

    def split_key(self, database: DuckDBPyConnection) -> tuple[str, int, int] | None:
        """Return a key that has a current row in several partitions, and two of those."""
        if len(self._partitions) < 2:
            return None
        return database.execute(
            f"SELECT k, min(p), max(p) FROM (SELECT line.k, line.p {self._from_lines(is_latest=True)})"
            " GROUP BY k HAVING count(*) > 1 ORDER BY k LIMIT 1"
        ).fetchone()

    @property
    def has_unread_schemas(self) -> bool:
        """Whether a value had a schema id, but no schema to read it with."""
        return bool(self._losses["value"])

    def has_outdated_records(self, database: DuckDBPyConnection) -> bool:
        """Return whether any record is not the current row of its key."""
        query = f"SELECT count(*) FROM (SELECT 1 {self._from_lines(is_latest=True)})"
        return database.execute(query).fetchone() != (self.rows,)


def _is_open_decimal(declared: DataType) -> bool:
    return declared.kind == "decimal" and declared.scale is None


def _pointer(field: str) -> str:
    """Return the JSON Pointer of a field, as an SQL literal."""
    return literal("/" + field.replace("~", "~0").replace("/", "~1"))


def _failing(error: str, value: str) -> str:
    """Return the SQL that raises the text `error` unless that is NULL, and otherwise gives `value`."""
    return f"CASE WHEN ({error}) IS NOT NULL THEN error({error}) ELSE {value} END"


def _extraction(pointer: str, kind: str) -> str:
    """Return the SQL that reads a field from a line as the type `kind`."""
    if kind == _NULL:
        return "NULL"
    if kind == "JSON":
        return f"nullif(line.f -> {pointer}, 'null')"
    if kind.startswith("STRUCT") or kind.endswith("[]"):
        # DuckDB's JSON reader does not resolve the escapes of a BLOB, so such fields are read as text, then cast.
        as_read = _BLOB.sub(lambda match: match[1] or "VARCHAR", kind)
        return f"CAST(json_transform(line.f -> {pointer}, {literal(encode(as_read).decode())}) AS {kind})"
    return f"CAST(line.f ->> {pointer} AS {kind})"
