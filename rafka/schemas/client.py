"""A client for any registry with Confluent's API, which also converts keys and values to and from JSON."""

import ssl
from base64 import b64encode
from collections.abc import Iterable
from contextlib import suppress
from copy import copy
from typing import Any, NamedTuple, Self
from urllib.parse import quote
from uuid import UUID

import attrs
import httpx2

from rafka.core.errors import RafkaError
from rafka.core.record.schema_id import PREFIX_BYTES, schema_id_of, schema_prefix
from rafka.formats.json_fields import json_object
from rafka.formats.strict_json import dump_json, load_json
from rafka.schemas import operations
from rafka.schemas.cache import ExpiringCache
from rafka.schemas.content import SchemaContent, SchemaReference, resolve
from rafka.schemas.errors import RegistryCode, RegistryError
from rafka.schemas.source import SchemaSource
from rafka.schemas.worker import batch_in_worker, in_worker
from rafka.tls.https import default_context_for

TIMEOUT_S = 35.0
RESPONSE_BYTES_MAX = 32 << 20
SCHEMA_S = 300.0
RECENT_S = 1.0
"""The time for which an error, or an answer that can change, is reused."""


class DecodedRecord(NamedTuple):
    """A key or value as JSON. kind: AVRO, JSON or PROTOBUF."""

    schema_id: int
    kind: str
    value: Any


@attrs.frozen(eq=False)
class SchemaValue:
    """A key or value that is yet to be serialized: the arguments of `RegistryClient.encode`."""

    value: Any
    schema_id: int
    message: str | None


def subject_path(subject: str) -> str:
    """Return the path of a subject, whatever characters its name has."""
    name = quote(subject, safe="")
    return f"/subjects/{name if name.strip('.') else name.replace('.', '%2E')}"


class RegistryClient:
    """Use it in `async with`. The methods raise RegistryError.

    url: may hold user:password@. token: a bearer token instead. tls: by default the system's certificates are trusted.
    """

    def __init__(self, url: str, *, token: str = "", tls: ssl.SSLContext | None = None) -> None:
        try:
            parsed = httpx2.URL(url)
        except httpx2.InvalidURL:
            parsed = httpx2.URL()
        if (
            parsed.scheme not in ("http", "https")
            or not parsed.host
            or parsed.query
            or parsed.fragment
            or "@" in parsed.path
        ):
            raise RafkaError(
                "a registry's URL is http[s]://[user:password@]host[:port], with the login percent-encoded"
            )
        if not (token.isascii() and token.isprintable()) or " " in token:
            raise RafkaError("the registry's token has spaces, line ends or characters outside ASCII")
        self.url = str(parsed.copy_with(userinfo=b"")).rstrip("/")
        """Without the login."""
        basic = b64encode(f"{parsed.username}:{parsed.password}".encode()).decode()
        self._authorization = f"Bearer {token}" if token else f"Basic {basic}" if parsed.userinfo else ""
        trust = tls or default_context_for(self.url)
        self._http = httpx2.AsyncClient(verify=trust, timeout=TIMEOUT_S, trust_env=False)
        self._answers: ExpiringCache[bytes | RegistryError] = ExpiringCache()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._http.aclose()

    @property
    def has_login(self) -> bool:
        return bool(self._authorization)

    def authorized_by(self, authorization: str) -> Self:
        """Return a client on the same connections that sends another Authorization header."""
        other = copy(self)
        other._authorization = authorization  # noqa: SLF001 – of this class
        return other

    async def request(self, method: str, path: str, json: object = None, *, keep_s: float = 0) -> Any:
        """Return a response's JSON. keep_s: the time for which the same request gets the same answer."""
        body = b"" if json is None else dump_json(json)
        key = self._authorization, method, path, body
        if not keep_s or (answer := self._answers.get(key)) is None:
            try:
                answer = await self._send(method, path, body)
                self._answers.put(key, answer, len(body) + len(answer), keep_s)
            except RegistryError as error:
                answer = copy(error)  # without the traceback
                self._answers.put(key, answer, len(body), min(keep_s, RECENT_S))
        if isinstance(answer, RegistryError):
            raise copy(answer)
        try:
            return load_json(answer)
        except ValueError:
            raise self._failure("does not answer with JSON") from None

    async def get(self, path: str) -> Any:
        return await self.request("GET", path)

    async def source(self, schema_id: int) -> SchemaSource:
        """Return a schema with all that it references."""
        return await self._source_at(f"/schemas/ids/{schema_id}")

    async def source_of_guid(self, guid: UUID) -> SchemaSource:
        """Like `source`, for a schema's GUID."""
        return await self._source_at(f"/schemas/guids/{guid}")

    async def _source_at(self, location: str) -> SchemaSource:
        async def content(path: str) -> SchemaContent:
            answer = await self.request("GET", path, keep_s=SCHEMA_S)
            return SchemaContent.from_json(json_object(answer, "The registry's answer"))

        async def fetch(reference: SchemaReference) -> SchemaContent:
            return await content(
                f"{subject_path(reference.subject)}/versions/{reference.version}?deleted=true"
            )

        return await resolve(await content(location), fetch)

    async def decode(self, data: bytes) -> DecodedRecord | None:
        """Decode a key or value; None if it does not start with a schema id."""
        if (schema_id := schema_id_of(data)) is None:
            return None
        source = await self.source(schema_id)
        return DecodedRecord(
            schema_id, source.kind, await in_worker(operations.decode, source, data[PREFIX_BYTES:])
        )

    async def encode(self, value: Any, schema_id: int, message: str | None = None) -> bytes:
        """Serialize a JSON value. message: the name of a Protobuf message, by default the schema's first."""
        data = await in_worker(operations.encode, await self.source(schema_id), value, message)
        return schema_prefix(schema_id) + data

    async def decode_batch(self, items: Iterable[bytes]) -> dict[bytes, DecodedRecord]:
        """Decode many keys or values at a fraction of the cost. Use `decode` for those that the result lacks."""
        ids = {data: schema_id for data in items if (schema_id := schema_id_of(data)) is not None}
        sources = await self._sources(ids.values())
        calls = {data: (sources[one], data[PREFIX_BYTES:]) for data, one in ids.items() if one in sources}
        values = await batch_in_worker(operations.decode, calls)
        return {data: DecodedRecord(ids[data], sources[ids[data]].kind, one) for data, one in values.items()}

    async def encode_batch(self, items: list[SchemaValue]) -> dict[SchemaValue, bytes]:
        """Serialize many values at a fraction of the cost. Use `encode` for those that the result lacks."""
        sources = await self._sources(one.schema_id for one in items)
        calls = {
            at: (sources[one.schema_id], one.value, one.message)
            for at, one in enumerate(items)
            if one.schema_id in sources
        }
        encoded = await batch_in_worker(operations.encode, calls)
        return {items[at]: schema_prefix(items[at].schema_id) + data for at, data in encoded.items()}

    async def _sources(self, ids: Iterable[int]) -> dict[int, SchemaSource]:
        """Return the schemas up to the first failure, which may have taken TIMEOUT_S."""
        sources = {}
        with suppress(RegistryError):
            for schema_id in dict.fromkeys(ids):
                sources[schema_id] = await self.source(schema_id)
        return sources

    async def _send(self, method: str, path: str, body: bytes) -> bytes:
        headers = {
            b"content-type": b"application/vnd.schemaregistry.v1+json",
            b"accept-encoding": b"identity",
        }
        if self._authorization:
            headers[b"authorization"] = self._authorization.encode("latin-1")
        content = bytearray()
        try:
            async with self._http.stream(method, self.url + path, content=body, headers=headers) as response:
                async for chunk in response.aiter_raw():
                    content += chunk
                    if len(content) > RESPONSE_BYTES_MAX:
                        raise self._failure(f"answers with more than {RESPONSE_BYTES_MAX >> 20} MiB")
        except (httpx2.HTTPError, httpx2.InvalidURL, ssl.SSLError) as error:
            raise self._failure(f"cannot be reached: {str(error) or type(error).__name__}") from error
        if not response.is_success:
            raise self._refusal(response.status_code, bytes(content))
        return bytes(content)

    def _refusal(self, status: int, content: bytes) -> RegistryError:
        if status == 401:
            return self._failure("refuses the login: check the user and password, or the token")
        with suppress(ValueError):
            match load_json(content):
                case {"error_code": int(code), "message": str(message)} if status in (code, code // 100):
                    return RegistryError(code, message[:10_000])
        return self._failure(f"answers with status {status}")

    def _failure(self, problem: str) -> RegistryError:
        return RegistryError(RegistryCode.UNREACHABLE, f"The schema registry at {self.url} {problem}.")
