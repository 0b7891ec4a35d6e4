"""The data after a schema's id, as Python's own values: times are datetimes, and 64-bit integers are numbers."""

import json
from collections.abc import Callable
from datetime import UTC, date, datetime, time
from decimal import Decimal
from typing import Any
from uuid import UUID

import fastavro
import msgspec
from google.protobuf.json_format import MessageToDict

from rafka.schemas.avro import AvroSchema
from rafka.schemas.avro_json import json_of_datum
from rafka.schemas.json_schema import JsonSchema
from rafka.schemas.protobuf import ProtobufSchema
from rafka.schemas.source import AVRO, PROTOBUF, SchemaSource
from rafka.serdes.plain import JSON

NATIVE_TYPES = (bytes, datetime, date, time, Decimal, UUID)


def reader_of(source: SchemaSource, wanted: SchemaSource | None) -> Callable[[bytes], Any]:
    """Return the reader of a schema's data. wanted: an Avro schema into which the data is resolved."""
    if source.kind == AVRO:
        written, resolved = AvroSchema(source), None
        if wanted is not None and wanted.kind == AVRO:
            resolved = fastavro.parse_schema(json.loads(AvroSchema(wanted).canonical()))
        return lambda data: written.read(data, written.codec, resolved)
    if source.kind == PROTOBUF:
        schema = ProtobufSchema(source)
        return lambda data: _of_message(schema.message_of(data))
    return JSON.decode


def writer_of(source: SchemaSource, message: str | None) -> Callable[[Any], bytes]:
    """Return what checks a value against a schema and writes it."""
    if source.kind == AVRO:
        avro = AvroSchema(source)
        return lambda value: avro.encode(
            json_of_datum(_listed(msgspec.to_builtins(value, builtin_types=NATIVE_TYPES))), None
        )
    schema = ProtobufSchema(source) if source.kind == PROTOBUF else JsonSchema(source)
    return lambda value: schema.encode(JSON.decode(JSON.encode(value)), message)


def _listed(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _listed(one) for name, one in value.items()}
    return [_listed(one) for one in value] if isinstance(value, list | tuple) else value


def _of_message(message: Any) -> Any:
    name = message.DESCRIPTOR.full_name
    if name == "google.protobuf.Timestamp":
        return message.ToDatetime(UTC)
    if message.DESCRIPTOR.file.name == "google/protobuf/wrappers.proto":
        return message.value
    if name.startswith("google.protobuf."):
        return MessageToDict(message, descriptor_pool=message.DESCRIPTOR.file.pool)
    return {field.name: _of_field(message, field) for field in message.DESCRIPTOR.fields}


def _of_field(message: Any, field: Any) -> Any:
    content = getattr(message, field.name)
    if field.message_type and field.message_type.GetOptions().map_entry:
        entry = field.message_type.fields_by_name["value"]
        return {key: _of_item(entry, content[key]) for key in sorted(content)}  # a map's own order varies
    if field.is_repeated:
        return [_of_item(field, one) for one in content]
    return None if field.has_presence and not message.HasField(field.name) else _of_item(field, content)


def _of_item(field: Any, item: Any) -> Any:
    if field.message_type:
        return _of_message(item)
    if field.enum_type and item in field.enum_type.values_by_number:
        return field.enum_type.values_by_number[item].name
    return item
