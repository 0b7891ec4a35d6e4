"""Avro, Protobuf and JSON Schema through a schema registry, in Confluent's wire format."""

import asyncio
import json
import ssl
import time
from collections.abc import Awaitable, Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import cache, partial
from typing import Any, TypeVar

from rafka.core.errors import RafkaError
from rafka.core.record.schema_id import PREFIX_BYTES, schema_id_of, schema_prefix
from rafka.serdes.errors import RegistryUnavailable, Unreadable, Unwritable
from rafka.serdes.serde import Serde

try:
    import msgspec

    from rafka.schemas.client import RegistryClient, subject_path
    from rafka.schemas.errors import RegistryCode, RegistryError
    from rafka.schemas.source import AVRO, JSON, PROTOBUF, SchemaSource
    from rafka.serdes.schema_data import reader_of, writer_of
except ModuleNotFoundError as error:
    from rafka.hosting.extras import missing_extra

    raise ModuleNotFoundError(missing_extra(error, "streams", "schemas"), name=error.name) from None

T = TypeVar("T")
PAUSE_MAX_S = 5.0
UNKNOWN_MAX = 10_000
_Document = str | Mapping[str, Any]


class SchemaRegistry:
    """Makes serdes for any registry with Confluent's API. Each schema is fetched once, when a record needs it.

    url: may hold user:password@. token: a bearer token instead. patience_s: how long a registry that is away is
    waited for. unknown_s: how long an id that it does not know is not asked for again.
    record: a dataclass, an attrs class or a msgspec struct to read values as; by default plain values.
    The subject of a topic is TOPIC-value or TOPIC-key.
    """

    def __init__(
        self,
        url: str,
        *,
        token: str = "",
        tls: ssl.SSLContext | None = None,
        patience_s: float = 30,
        unknown_s: float = 0,
    ) -> None:
        self._url, self._token, self._tls, self._patience_s = url, token, tls, patience_s
        self._sources: dict[int, SchemaSource] = {}
        self._unknown_s = unknown_s
        self._unknown_until: dict[int, float] = {}

    def any_format(self, record: type | None = None) -> Serde[Any]:
        """Return the serde that reads each record by its own schema, and writes by the subject's latest."""
        return self._serde(None, None, record)

    def avro(self, schema: _Document, record: type | None = None) -> Serde[Any]:
        """Return the serde that registers and writes an Avro schema, and resolves what it reads into it."""
        return self._serde(SchemaSource(AVRO, _text(schema)), None, record)

    def protobuf(self, schema: str, record: type | None = None, *, message: str | None = None) -> Serde[Any]:
        """Return the serde that registers the text of a .proto file and writes a message, by default its first."""
        return self._serde(SchemaSource(PROTOBUF, schema), message, record)

    def json_schema(self, schema: _Document, record: type | None = None) -> Serde[Any]:
        """Return the serde that registers a JSON Schema, and checks what it writes against it."""
        return self._serde(SchemaSource(JSON, _text(schema)), None, record)

    def _serde(self, own: SchemaSource | None, message: str | None, record: type | None) -> Serde[Any]:
        try:
            write = own and writer_of(own, message)
        except Exception as error:  # on malformed input the libraries raise errors of every kind
            raise ValueError(f"The schema is not valid: {error}") from error
        reader = cache(lambda schema_id: reader_of(self._source(schema_id), own))

        def decode(data: bytes) -> Any:
            if (schema_id := schema_id_of(data)) is None:
                raise Unreadable("the bytes do not start with a zero and the id of a schema")
            try:
                value = reader(schema_id)(data[PREFIX_BYTES:])
                return msgspec.convert(value, record) if record else value
            except (RegistryUnavailable, Unreadable):
                raise
            except Exception as error:
                raise Unreadable(f"the data of schema {schema_id}: {_reason(error)}") from error

        @cache
        def bound(subject: str) -> tuple[bytes, Callable[[Any], bytes]]:
            schema_id = self._id_in(subject, own)
            return schema_prefix(schema_id), write or writer_of(self._source(schema_id), message)

        def encode(subject: str, value: Any) -> bytes:
            prefix, write_data = bound(subject)
            try:
                return prefix + write_data(value)
            except Exception as error:
                raise Unwritable(
                    f"the value does not fit the schema of {subject}: {_reason(error)}"
                ) from error

        return Serde("registry", _needs_a_topic, decode, lambda subject: partial(encode, subject))

    def _source(self, schema_id: int) -> SchemaSource:
        if self._unknown_until.get(schema_id, 0) > time.monotonic():
            raise Unreadable(f"the registry has no schema {schema_id}")
        if schema_id not in self._sources:
            try:
                self._sources[schema_id] = self._ask(lambda client: client.source(schema_id))
            except RegistryError as error:
                if error.code == RegistryCode.SCHEMA_NOT_FOUND or schema_id >> 31:
                    if len(self._unknown_until) >= UNKNOWN_MAX:
                        self._unknown_until.clear()
                    self._unknown_until[schema_id] = time.monotonic() + self._unknown_s
                    raise Unreadable(f"the registry has no schema {schema_id}") from None
                raise RegistryUnavailable(f"The registry refuses schema {schema_id}: {error}") from None
        return self._sources[schema_id]

    def _id_in(self, subject: str, own: SchemaSource | None) -> int:
        """Register a schema in a subject, or find the subject's latest."""
        path = f"{subject_path(subject)}/versions"
        try:
            if own is None:
                return int(self._ask(lambda client: client.get(f"{path}/latest"))["id"])
            body = {"schemaType": own.kind, "schema": own.text}
            return int(self._ask(lambda client: client.request("POST", path, body))["id"])
        except RegistryError as error:
            advice = "" if own else " Register a schema for it, or name the format to write."
            raise Unwritable(f"the registry refuses the subject {subject}: {error}{advice}") from None

    def _ask(self, question: Callable[[RegistryClient], Awaitable[T]]) -> T:
        """Wait for an answer, in a thread of its own since the caller's may have an event loop."""

        async def ask() -> T:
            async with RegistryClient(self._url, token=self._token, tls=self._tls) as client:
                return await question(client)

        deadline, pause_s = time.monotonic() + self._patience_s, 0.1
        while True:
            try:
                with ThreadPoolExecutor(1) as pool:
                    return pool.submit(asyncio.run, ask()).result()
            except RegistryError as error:
                if error.status < 500 and error.status != 429:
                    raise
                if time.monotonic() + pause_s > deadline:
                    raise RegistryUnavailable(str(error)) from None
            except RafkaError as error:  # a malformed URL or token
                raise RegistryUnavailable(str(error)) from None
            time.sleep(pause_s)
            pause_s = min(2 * pause_s, PAUSE_MAX_S)


def _text(schema: _Document) -> str:
    return schema if isinstance(schema, str) else json.dumps(schema)


def _reason(error: Exception) -> str:
    return str(error) or type(error).__name__


def _needs_a_topic(_: object) -> bytes:
    raise Unwritable("a registry's format depends on the topic: call serde.encoder(topic)(value)")
