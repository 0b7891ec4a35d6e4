"""The operations on schemas of any format, for `worker.in_worker`. Each raises RegistryError."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import lru_cache
from hashlib import sha256
from typing import Any

from rafka.formats.strict_json import JsonText, load_json
from rafka.schemas.errors import RegistryCode, RegistryError
from rafka.schemas.source import AVRO, JSON, KINDS, PROTOBUF, ParsedSchema, SchemaSource

MESSAGE_CHARACTERS_MAX = 1000
PROBLEMS_MAX = 20


def prepare(source: SchemaSource, normalize: bool) -> tuple[str, bytes]:
    """Check a schema. Return its text to store, and a fingerprint that is equal for all its spellings."""
    schema = _parse(source)
    with _refusing(RegistryCode.INVALID_SCHEMA, f"Invalid {source.kind} schema"):
        return schema.text(normalize=normalize), sha256(schema.canonical().encode()).digest()


def check_defaults(source: SchemaSource) -> None:
    """Check the defaults of an Avro schema."""
    from rafka.schemas.avro import AvroSchema

    schema = _parse(source)
    assert isinstance(schema, AvroSchema)
    with _refusing(
        RegistryCode.INVALID_SCHEMA, "Invalid AVRO schema (unless validateNewSchemas is set to false)"
    ):
        schema.check_defaults()


def problems(reader: SchemaSource, writer: SchemaSource, is_lenient: bool = False) -> list[str]:
    """Return the reasons that one schema cannot read all data of another."""
    if reader.kind != writer.kind:
        return [f"the reader's type is {reader.kind}, and the writer's is {writer.kind}"]
    with _refusing(RegistryCode.INVALID_SCHEMA, "The schemas cannot be compared"):
        found = _parse(reader).problems_reading(_parse(writer), is_lenient=is_lenient)
    return [one[:MESSAGE_CHARACTERS_MAX] for one in dict.fromkeys(found)][:PROBLEMS_MAX]


def encode(source: SchemaSource, value: Any, message: str | None = None) -> bytes:
    """Serialize a JSON value, without the schema's id."""
    with _refusing(RegistryCode.INVALID_DATA, "The data does not match its schema"):
        return _parse(source).encode(load_json(value.data) if isinstance(value, JsonText) else value, message)


def decode(source: SchemaSource, data: bytes) -> Any:
    """Return the bytes after a schema id as a JSON value."""
    with _refusing(RegistryCode.INVALID_DATA, "The data does not match its schema"):
        return _parse(source).decode(data)


def decode_with_branches(source: SchemaSource, data: bytes) -> Any:
    """Like `decode` for Avro, but a union of several types names its branch, so that `encode` gives the same data."""
    from rafka.schemas.avro import AvroSchema

    schema = _parse(source)
    assert isinstance(schema, AvroSchema)
    with _refusing(RegistryCode.INVALID_DATA, "The data does not match its schema"):
        return schema.decode(data, names_branches=True)


def check_message(source: SchemaSource, message: str) -> None:
    """Check that a name means one message of a Protobuf schema."""
    from rafka.schemas.protobuf import ProtobufSchema

    schema = _parse(source)
    assert isinstance(schema, ProtobufSchema)
    with _refusing(RegistryCode.INVALID_DATA, "Invalid message"):
        schema.indexes_of(message)


def serialized(source: SchemaSource) -> str:
    """Return a Protobuf schema as a FileDescriptorProto in base64."""
    from rafka.schemas.protobuf import ProtobufSchema

    schema = _parse(source)
    assert isinstance(schema, ProtobufSchema)
    return schema.serialized()


@lru_cache(maxsize=32)
def _parse(source: SchemaSource) -> ParsedSchema:
    with _refusing(RegistryCode.INVALID_SCHEMA, f"Invalid {source.kind} schema"):
        if source.kind == AVRO:
            from rafka.schemas.avro import AvroSchema

            return AvroSchema(source)
        if source.kind == JSON:
            from rafka.schemas.json_schema import JsonSchema

            return JsonSchema(source)
        if source.kind == PROTOBUF:
            from rafka.schemas.protobuf import ProtobufSchema

            return ProtobufSchema(source)
        raise ValueError(f"the types are {', '.join(KINDS)}")


@contextmanager
def _refusing(code: RegistryCode, summary: str) -> Iterator[None]:
    try:
        yield
    except (RegistryError, MemoryError, RecursionError):
        raise
    except ImportError as error:
        from rafka.hosting.extras import missing_extra

        raise RegistryError(500, missing_extra(error, "schemas")) from error
    except Exception as error:  # on malformed input the libraries raise errors of every kind
        reason = str(error)[:MESSAGE_CHARACTERS_MAX] or type(error).__name__
        raise RegistryError(code, f"{summary}: {reason}") from error
