"""Keys and values as the console shows them: decoded, and with masked fields removed.

Filters, pages and downloads see a record only in this form, so none of them can reveal a masked field.
"""

import asyncio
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
from rafka.schemas.errors import RegistryError
from rafka.schemas.worker import CPU_S, MEMORY_BYTES, in_worker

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
QUICK_BYTES = 16 << 10
"""Before a larger record, other requests get a turn."""
LARGE_BYTES = 256 << 10
"""A larger record is decoded, masked and filtered in a worker."""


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
RecordFilter = Callable[[ShownRecord], bool]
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
        self._formats = ("auto", "auto", "auto") if masks else (key_format, value_format, "text")

    async def record(self, partition: int, row: RecordRow) -> ShownRecord:
        """Decode a record. The contents of a large one have their text, but no `data`."""
        record = await self.select(partition, row, None)
        assert record is not None
        return record

    async def key(self, data: bytes | None) -> RecordContent:
        return (await self.record(0, (data, None, (), 0, 0))).key

    async def select(self, partition: int, row: RecordRow, wanted: RecordFilter | None) -> ShownRecord | None:
        """Like `record`, if it passes a filter that can be pickled. Raises RafkaError."""
        key_format, value_format, header_format = self._formats
        parts = [await self._part(row[0], key_format), await self._part(row[1], value_format)]
        for name, data in row[2]:
            is_masked = self.masks and (name.casefold() in self.masks or EXCEPTION_TEXT.fullmatch(name))
            parts.append(None if is_masked else await self._part(data, header_format))
        size = sum(len(one.text if isinstance(one, RecordContent) else one.data) for one in parts if one)
        names = [name for name, _ in row[2]]
        empty = ShownRecord(partition, row[4], row[3], NULL, NULL, [], len(row[0] or "") + len(row[1] or ""))
        if size <= LARGE_BYTES:
            if size > QUICK_BYTES:
                await asyncio.sleep(0)  # one compressed batch may hold many
            return _shown(empty, names, parts, self.masks, wanted)
        try:
            return await in_worker(_shown_as_text, empty, names, parts, self.masks, wanted)
        except RegistryError as error:
            why = f"needs over {CPU_S:g} s or {MEMORY_BYTES >> 20} MiB to decode"
            if wanted is not None:
                place = f"offset {empty.offset} of partition {partition}"
                raise RafkaError(f"The record at {place} {why}: search before or after it.") from error
            plain: list[_Part] = [
                None if self.masks else _undecoded(one, f"the record {why}") for one in parts
            ]
            return _shown(empty, names, plain, (), None)

    async def _part(self, data: bytes | None, form: str) -> "_Part":
        """Decode only what needs the registry."""
        if data is None:
            return NULL
        if form != "schema" and not (form == "auto" and schema_id_of(data)):
            return _Encoded(data, form)
        try:
            return await self._by_schema(data)
        except (ValueError, RecursionError, RafkaError) as error:
            return _undecoded(_Encoded(data, form), str(error))


class _Encoded(NamedTuple):
    data: bytes
    form: str


_Part = RecordContent | _Encoded | None
"""A key, a value or a header on its way to be shown; None: it is hidden whole."""


def _shown(
    empty: ShownRecord,
    names: list[str],
    parts: list[_Part],
    masks: Collection[str],
    wanted: RecordFilter | None,
) -> ShownRecord | None:
    key, value, *headers = (_content(one, masks) for one in parts)
    record = empty._replace(key=key, value=value, headers=list(zip(names, headers, strict=True)))
    return record if wanted is None or wanted(record) else None


def _shown_as_text(
    empty: ShownRecord,
    names: list[str],
    parts: list[_Part],
    masks: Collection[str],
    wanted: RecordFilter | None,
) -> ShownRecord | None:
    """Run in a worker. Parsed values would take as long to copy back as to parse."""
    if (record := _shown(empty, names, parts, masks, wanted)) is None:
        return None
    key, value = (one._replace(data=None) for one in (record.key, record.value))
    headers = [(name, one._replace(data=None)) for name, one in record.headers]
    return record._replace(key=key, value=value, headers=headers)


def _content(part: _Part, masks: Collection[str]) -> RecordContent:
    if part is None:
        return MASKED
    if isinstance(part, _Encoded):
        try:
            part = _DECODERS[part.form](part.data)
        except (ValueError, RecursionError) as error:
            part = _undecoded(part, str(error))
    return _masked(part, masks) if masks and part.kind != NULL.kind else part


def _undecoded(part: _Part, problem: str) -> RecordContent:
    if isinstance(part, _Encoded):
        return _plain(part.data)._replace(problem=problem or "the bytes are not in this format")
    return part or MASKED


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
