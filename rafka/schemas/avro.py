"""Avro schemas. Apache's library parses and compares them, and fastavro reads and writes their data."""

import json
import warnings
from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property
from io import BytesIO
from itertools import count
from typing import Any, Self

import fastavro
from avro.compatibility import ReaderWriterCompatibilityChecker, SchemaCompatibilityType, lookup_writer_field
from avro.name import Names
from avro.schema import RecordSchema, make_avsc_object

from rafka.formats.strict_json import load_json
from rafka.schemas.avro_json import datum_of, json_of_datum
from rafka.schemas.source import SchemaSource, compact_json

NAMED = ("record", "error", "enum", "fixed")
CONTENTS = {"array": "items", "map": "values"}


class AvroSchema:
    """See `ParsedSchema`."""

    def __init__(self, source: SchemaSource) -> None:
        self._text = source.text
        self._variants: dict[tuple[bool, bool], Any] = {}
        names = Names()
        with warnings.catch_warnings(action="ignore"):  # the specification allows unknown logical types
            for text in dict.fromkeys(text for _, text in source.dependencies):
                make_avsc_object(load_json(text), names)
            referenced = set(names.names)
            self.root: Any = make_avsc_object(load_json(source.text), names)
        self._records = [
            one
            for name, one in names.names.items()
            if name not in referenced and isinstance(one, RecordSchema)
        ]

    def text(self, *, normalize: bool) -> str:
        return compact_json(self._text, normalize=normalize)

    def canonical(self) -> str:
        return json.dumps(_expanded(self.root, set(), has_defaults=True), sort_keys=True)

    def check_defaults(self) -> None:
        """Raise ValueError if a default is not of its field's type. A reader that needs it would fail."""
        for record in self._records:
            for field in record.fields:
                if field.has_default:
                    where = f"the default of {record.fullname}.{field.name}"
                    datum_of(field.default, field.type, where, is_default=True)

    def problems_reading(self, writer: Self, *, is_lenient: bool) -> list[str]:  # noqa: ARG002 – for JSON Schema
        checker: Any = ReaderWriterCompatibilityChecker()  # type: ignore[no-untyped-call]
        return _explained(checker, self.root, writer.root, getattr(self.root, "name", "the value"), set())

    def encode(self, value: Any, message: str | None) -> bytes:  # noqa: ARG002 – for Protobuf
        out = BytesIO()
        fastavro.schemaless_writer(out, self.codec, datum_of(value, self.root, "$"))
        data = out.getvalue()
        if (
            self.root.type == "bytes"
            and (content := _counted(data)) is not None
            and _counted(content) is None
        ):
            return content
        return data

    def decode(self, data: bytes, *, names_branches: bool = False) -> Any:
        """names_branches: wrap the value of a union that has several types besides null, as `encode` takes it."""
        try:
            datum = self.read(data, self._variant(names_branches, has_times=True))
        except (OverflowError, ValueError):  # Python's years end at 9999
            datum = self.read(data, self._variant(names_branches, has_times=False))
        return json_of_datum(datum)

    def read(self, data: bytes, codec: Any, resolved: Any = None) -> Any:
        """Return fastavro's data. resolved: the reader's schema.

        Under the schema "bytes", Confluent's serializers leave out Avro's length. Data with it is stored too.
        """
        if self.root.type == "bytes" and _counted(data) is None:
            out = BytesIO()
            fastavro.schemaless_writer(out, "bytes", data)
            data = out.getvalue()
        return fastavro.schemaless_reader(BytesIO(data), codec, resolved)

    def _variant(self, names_branches: bool, *, has_times: bool) -> Any:
        if (key := (names_branches, has_times)) not in self._variants:
            plain = _expanded(self.root, set(), has_defaults=False)
            self._variants[key] = fastavro.parse_schema(
                _varied(plain, count() if names_branches else None, has_times)
            )
        return self._variants[key]

    @cached_property
    def codec(self) -> Any:
        """The schema as fastavro takes it."""
        # fastavro refuses some defaults that registries accept, and `datum_of` fills them in.
        return fastavro.parse_schema(_expanded(self.root, set(), has_defaults=False))


def _counted(data: bytes) -> bytes | None:
    """Return the bytes after a length, if that is exactly their number."""
    with suppress(EOFError, IndexError):
        stream = BytesIO(data)
        if fastavro.schemaless_reader(stream, "long", None) == len(data) - stream.tell():
            return stream.read()
    return None


def _varied(schema: Any, wrappers: Iterator[int] | None, has_times: bool) -> Any:
    """Return an expanded schema that reads the same bytes in another form.

    With wrappers, which numbers them, each branch of a union of several types becomes a record of one field.
    Without times, dates and times are Avro's numbers.
    """
    if isinstance(schema, list):
        branches = [_varied(one, wrappers, has_times) for one in schema]
        if wrappers is None or len(branches) - branches.count("null") <= 1:
            return branches
        return [one if one == "null" else _wrapped(one, next(wrappers)) for one in branches]
    if isinstance(schema, str):
        return schema
    if not has_times and schema["type"] in ("int", "long"):
        return schema["type"]
    result = dict(schema)
    if key := CONTENTS.get(schema["type"]):
        result[key] = _varied(schema[key], wrappers, has_times)
    if schema["type"] in ("record", "error"):
        result["fields"] = [
            one | {"type": _varied(one["type"], wrappers, has_times)} for one in schema["fields"]
        ]
    return result


def _wrapped(branch: Any, number: int) -> dict[str, Any]:
    name = branch
    if isinstance(branch, dict):
        name = branch["name" if branch["type"] in NAMED else "type"]
    return {"type": "record", "name": f"branch-{number}", "fields": [{"name": name, "type": branch}]}


def _expanded(schema: Any, defined: set[str], *, has_defaults: bool) -> Any:
    """Return a schema as JSON with full names, and with the types that it references written out."""

    def inner(part: Any) -> Any:
        return _expanded(part, defined, has_defaults=has_defaults)

    if schema.type == "union":
        return [inner(branch) for branch in schema.schemas]
    result = dict(schema.props)
    if schema.type in NAMED:
        if schema.fullname in defined:
            return schema.fullname
        defined.add(schema.fullname)
        result |= {"name": schema.fullname, "namespace": ""}
    if schema.type in ("record", "error"):
        result["fields"] = [
            (field.props if has_defaults else {}) | {"name": field.name, "type": inner(field.type)}
            for field in schema.fields
        ]
    elif key := CONTENTS.get(schema.type):
        result[key] = inner(result[key])
    return result if len(result) > 1 else schema.type


def _explained(checker: Any, reader: Any, writer: Any, path: str, seen: set[str]) -> list[str]:
    """Return the library's verdict with the names of the fields concerned, which its own messages lack."""
    result = checker.get_compatibility(reader, writer)
    if result.compatibility is SchemaCompatibilityType.compatible:
        return []
    found = []
    if reader.type == writer.type == "record" and reader.fullname not in seen:
        seen.add(reader.fullname)
        for field in reader.fields:
            if (written := lookup_writer_field(writer, field)) is not None:
                found += _explained(checker, field.type, written.type, f"{path}.{field.name}", seen)
            elif not field.has_default:
                found.append(
                    f"{path}.{field.name}: the writer lacks this field, so the reader needs a default "
                    "(READER_FIELD_MISSING_DEFAULT_VALUE)"
                )
    kinds = ", ".join(sorted({kind.name.upper() for kind in result.incompatibilities}))
    return found or [f"{path}: {'; '.join(sorted(result.messages))} ({kinds})"]
