"""Keys and values as the console shows them: decoded, and with masked fields removed.

Filters, pages and downloads see a record only in this form, so none of them can reveal a masked field.
"""

import html
import json
import re
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from typing import NamedTuple
from urllib.parse import unquote

from rafka.client.reports.dead_letters import EXCEPTION_TEXT
from rafka.core.errors import RafkaError
from rafka.core.record.reader import RecordRow
from rafka.core.record.schema_id import schema_id_of

FORMATS = {
    "auto": "Detect",
    "text": "Text",
    "json": "JSON",
    "schema": "Avro or Protobuf, by schema id",
    "protobuf": "Protobuf without a schema",
    "msgpack": "MessagePack",
    "hex": "Hex",
}
SCHEMA_KINDS = {"AVRO": "Avro", "JSON": "JSON Schema", "PROTOBUF": "Protobuf"}
MASK = "•••••"
BINARY = re.compile(rb"[\x00-\x08\x0e-\x1a]")
HEX_DUMP = re.compile(r"(?:[0-9a-f]{2} )++[0-9a-f]{2}")
MSGPACK_CONTAINERS = frozenset((*range(0x80, 0xA0), *range(0xDC, 0xE0)))
PROTOBUF_DEPTH_MAX = 16
ESCAPE = re.compile(r"\\++(?:u([0-9a-fA-F]{4}))?")
ESCAPE_DEPTH_MAX = 6


class RecordContent(NamedTuple):
    """kind: the format's name; data: the value for filters; is_json: whether `text` is JSON."""

    kind: str
    text: str
    data: object
    is_json: bool = False
    problem: str = ""
    """Why the bytes are not shown in the chosen format."""


class ShownRecord(NamedTuple):
    partition: int
    offset: int
    timestamp: int
    key: RecordContent
    value: RecordContent
    headers: list[tuple[str, RecordContent]]
    size: int


SchemaDecoder = Callable[[bytes], Awaitable[RecordContent]]
NULL = RecordContent("null", "", None)
MASKED = RecordContent("masked", MASK, MASK)


class ContentDecoder:
    """Decodes the records of a topic. masks: case-folded names of fields and headers."""

    def __init__(
        self, by_schema: SchemaDecoder, masks: Collection[str], key_format: str, value_format: str
    ) -> None:
        self.masks = masks
        self._by_schema = by_schema
        # Other formats would show the bytes of a masked field without its name.
        self._key_format, self._value_format = ("auto", "auto") if masks else (key_format, value_format)

    async def record(self, partition: int, row: RecordRow) -> ShownRecord:
        key, value, headers, timestamp, offset = row
        shown = [(name, await self._header(name, data)) for name, data in headers]
        contents = await self.key(key), await self._content(value, self._value_format)
        return ShownRecord(partition, offset, timestamp, *contents, shown, len(key or "") + len(value or ""))

    async def key(self, data: bytes | None) -> RecordContent:
        return await self._content(data, self._key_format)

    async def _header(self, name: str, data: bytes | None) -> RecordContent:
        if not self.masks:
            return await self._content(data, "text")
        if name.casefold() in self.masks or EXCEPTION_TEXT.fullmatch(name):
            return MASKED
        return await self._content(data, "auto")

    async def _content(self, data: bytes | None, form: str) -> RecordContent:
        if data is None:
            return NULL
        try:
            if form == "schema" or (form == "auto" and schema_id_of(data)):
                content = await self._by_schema(data)
            else:
                content = _DECODERS[form](data)
        except (ValueError, RecursionError, RafkaError) as error:
            content = _plain(data)._replace(problem=str(error) or "the bytes are not in this format")
        return _masked(content, self.masks) if self.masks else content


def structured(kind: str, data: object) -> RecordContent:
    """Return the content for a value that JSON can hold."""
    return RecordContent(kind, json.dumps(data, ensure_ascii=False), data, is_json=True)


def _detected(data: bytes) -> RecordContent:
    content = _plain(data)
    try:
        if content.kind == "text" and content.text.lstrip("\ufeff \t\r\n").startswith(("{", "[")):
            return _json(data)
        if content.kind == "hex" and data[0] in MSGPACK_CONTAINERS:
            return _msgpack(data)
    except (ValueError, RecursionError):
        pass
    return content


def _plain(data: bytes) -> RecordContent:
    try:
        text = data.decode()
    except UnicodeDecodeError:
        return _hex(data)
    return _hex(data) if BINARY.search(data) else RecordContent("text", text, text)


def _text(data: bytes) -> RecordContent:
    text = data.decode(errors="backslashreplace")
    return RecordContent("text", text, text)


def _hex(data: bytes) -> RecordContent:
    text = data.hex(" ")
    return RecordContent("hex", text, text)


def _json(data: bytes) -> RecordContent:
    text = data.decode().removeprefix("\ufeff")
    return RecordContent("JSON", text, json.loads(text), is_json=True)


def _msgpack(data: bytes) -> RecordContent:
    import msgpack

    def convert(item: object) -> object:
        if isinstance(item, msgpack.Timestamp):
            return item.to_unix()
        return _plain(item).text if isinstance(item, bytes) else str(item)

    found = msgpack.unpackb(
        data,
        strict_map_key=False,
        object_pairs_hook=lambda pairs: {convert(name): one for name, one in pairs},
    )
    return structured("MessagePack", json.loads(json.dumps(found, default=convert)))


def _protobuf(data: bytes) -> RecordContent:
    return structured("Protobuf", _protobuf_fields(data, 0))


def _protobuf_fields(data: bytes, depth: int) -> dict[str, object]:
    """Return a message by field number, as `protoc --decode_raw` reads it. Raises ValueError."""
    from google.protobuf.empty_pb2 import Empty
    from google.protobuf.message import DecodeError
    from google.protobuf.unknown_fields import UnknownFieldSet

    try:
        fields = UnknownFieldSet(Empty.FromString(data))
    except DecodeError as error:
        raise ValueError("the bytes are not a Protobuf message") from error
    found: dict[str, list[object]] = {}
    for field in (fields[index] for index in range(len(fields))):
        item: object = field.data if isinstance(field.data, int) else "(group)"
        if isinstance(field.data, bytes):
            content = _plain(field.data)
            item = content.text
            if depth < PROTOBUF_DEPTH_MAX and (content.kind == "hex" or not content.text.isprintable()):
                with suppress(ValueError):
                    item = _protobuf_fields(field.data, depth + 1)
        found.setdefault(str(field.field_number), []).append(item)
    return {number: items if len(items) > 1 else items[0] for number, items in found.items()}


_DECODERS = {
    "auto": _detected,
    "text": _text,
    "json": _json,
    "protobuf": _protobuf,
    "msgpack": _msgpack,
    "hex": _hex,
}


def _masked(content: RecordContent, names: Collection[str]) -> RecordContent:
    """Replace masked fields. Bytes that cannot be decoded, and a text that names such a field, are hidden whole."""

    def walk(data: object) -> object:
        if isinstance(data, dict):
            return {name: MASK if name.casefold() in names else walk(one) for name, one in data.items()}
        if isinstance(data, list):
            return [walk(one) for one in data]
        return MASK if isinstance(data, str) and _may_hold(data, names) else data

    if content.is_json:
        with suppress(RecursionError):
            return structured(content.kind, walk(content.data))
    return content if content.kind == "text" and walk(content.text) != MASK else MASKED


def _may_hold(text: str, names: Collection[str]) -> bool:
    """Return whether a text is a hex dump or has one of the names, also behind the escapes of JSON, URLs or XML."""
    if HEX_DUMP.fullmatch(text.casefold()):
        return True
    for _ in range(ESCAPE_DEPTH_MAX):
        folded = text.casefold()
        if any(name in folded for name in names):
            return True
        plain = ESCAPE.sub(lambda found: chr(int(found[1], 16)) if found[1] else "", text)
        plain = plain.encode("utf-16", "surrogatepass").decode("utf-16", "replace")  # joins surrogate pairs
        try:
            plain = html.unescape(unquote(plain))
        except ValueError:  # a character's number has thousands of digits
            return True
        if plain == text:
            return False
        text = plain
    return True
