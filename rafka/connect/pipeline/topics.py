"""The settings of a topic as a source and as a sink, and the conversion between its bytes and records.

Rafka's own headers say more about a record. A "table header" declares the column types and the primary key of a row in
plain JSON. A "generation header" lets a source find the rows that are gone from its table. A "link" is the one topic
between a pipeline's two connectors, in which each record's last header has its own topic name ("stream") and its types.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from itertools import repeat
from math import inf
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Literal, TypeAlias

import attrs

from rafka.client.reports.pipelines import STATUS_TOPIC
from rafka.connect.errors import RejectedRecord, SettingError
from rafka.connect.pipeline.registry import REGISTRY_FORMATS, RegistrySettings, check_registry
from rafka.connect.pipeline.runs import in_runs
from rafka.connect.records import (
    GENERATION_HEADER,
    ConnectRecord,
    EncodedRecord,
    RecordOrigin,
    encoded_records,
    from_json,
    from_json_each,
    to_bytes,
    to_json,
    to_json_each,
    untyped_records,
)
from rafka.connect.settings import ByteSize, check_range
from rafka.connect.typed.conversions import converted
from rafka.connect.typed.embedded import read_embedded, write_embedded
from rafka.connect.typed.link import link_reading, link_writing
from rafka.connect.typed.view_keys import view_key, with_decimals_of_key
from rafka.formats.datatypes import DataType
from rafka.formats.table_header import TABLE_HEADER, header_for_rows, table_header
from rafka.schemas.wire import ID_HEADERS

if TYPE_CHECKING:
    from rafka.connect.pipeline.registry_format import RegistryFormat

TOPIC_NAME = re.compile(r"(?!\.\.?$)[\w.-]{1,249}", re.ASCII)
NAME_RULE = "a topic's name has up to 249 letters, digits, '.', '_' and '-'"
RESERVED = re.compile(rf"connect-.+-offsets|{STATUS_TOPIC}")
PLACEHOLDER = "{topic}"
DataFormat = Literal["auto", "bytes", "text", "json", "connect", "registry", "avro", "json-schema"]
AS_THEY_ARE = ("auto", "bytes", "text")
"""The formats that write bytes and text unchanged."""
RECORD_BYTES = ByteSize(1_000_000)
RECORD_BYTES_MAX = 64 << 20
TOPICS_KEPT = 2000
"""The size of the cache of checked topic names."""
_Headers: TypeAlias = tuple[tuple[str, bytes | None], ...]
_PartReader: TypeAlias = Callable[[bytes, RecordOrigin], tuple[Any, DataType | None]]


@attrs.frozen(kw_only=True)
class TopicSourceSettings:
    """The settings of a [source] whose type is "topic"."""

    topic: tuple[str, ...]
    """A topic, or a list of them."""
    start: Literal["earliest", "latest"] = "earliest"
    """Where a new pipeline begins."""
    format: DataFormat | None = None
    """How values are read; by default as the sink prefers."""
    key_format: DataFormat | None = None
    """How keys are read."""
    registry: RegistrySettings | None = None
    """The schema registry: `url`, and optionally `ca`, and `user` and `password` or `token`."""
    decode_connect_types: bool = True
    """For the formats of a registry: whether the dates and times of Kafka Connect and Debezium are decoded."""

    def __attrs_post_init__(self) -> None:
        if not self.decode_connect_types and self.registry is None:
            raise SettingError(
                "decode_connect_types", "it needs a registry: for JSON, set it on the transform unwrap"
            )
        if not self.topic or not all(map(TOPIC_NAME.fullmatch, self.topic)):
            raise SettingError("topic", NAME_RULE)
        check_registry(self.registry, self.format, self.key_format)


@attrs.frozen(kw_only=True)
class TopicSinkSettings:
    """The settings of a [sink] whose type is "topic"."""

    topic: str = PLACEHOLDER
    """The topic. {topic} in it stands for the name that the source or a route gives each record."""
    format: DataFormat = "auto"
    """How values are written. With auto, bytes and text stay as they are, and the rest is JSON."""
    key_format: DataFormat = "auto"
    """How keys are written."""
    registry: RegistrySettings | None = None
    """The schema registry: `url`, and optionally `ca`, and `user` and `password` or `token`."""
    partitions: int | None = None
    """The partitions of a topic that has to be created; by default the broker's num.partitions."""
    compact: bool | None = None
    """Whether a new topic is compacted, as by default a table's is. With false, a table's rows may expire."""
    max_record: ByteSize = RECORD_BYTES
    """The largest record, up to 64 MiB, which is the default for a database source. That can need nine times a row's
    size in memory.
    """

    def __attrs_post_init__(self) -> None:
        if not TOPIC_NAME.fullmatch(self.topic.replace(PLACEHOLDER, "x")):
            raise SettingError("topic", f"{NAME_RULE}, and may contain {PLACEHOLDER}")
        check_range("partitions", 1 if self.partitions is None else self.partitions, 1, 100_000)
        check_range("max_record", self.max_record, 10_000, RECORD_BYTES_MAX)
        check_registry(self.registry, self.format, self.key_format)


def _text(data: bytes) -> str:
    try:
        return data.decode()
    except UnicodeDecodeError as error:
        raise RejectedRecord("it is not text in UTF-8") from error


def likeliest(data: bytes) -> Any:
    """Guess the format of data: return a JSON object as a dict, other UTF-8 as text, and anything else as bytes."""
    if data[:1] == b"{":
        with suppress(RejectedRecord):
            return from_json(data)
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data


READERS: dict[str, Callable[[bytes], Any]] = {
    "auto": likeliest,
    "bytes": bytes,
    "text": _text,
    "json": from_json,
}


def _read_each(form: str, parts: list[Any]) -> list[Any]:
    """Read keys or values, of which some may be None. Raises RejectedRecord."""
    present = [part for part in parts if part is not None]
    decoded = from_json_each(present) if form == "json" else list(map(READERS[form], present))
    if len(decoded) == len(parts):
        return decoded
    remaining = iter(decoded)
    return [None if part is None else next(remaining) for part in parts]


class UnchangedFields(dict[str, Any]):
    """A decoded JSON object that remembers its original bytes, so that it can be written again byte for byte.

    A transform that changes the object returns a plain dict, which is encoded anew.
    """

    __slots__ = ("data",)
    data: bytes


def _remembering(read: Callable[[bytes], Any], data: bytes, _origin: RecordOrigin) -> tuple[Any, None]:
    if isinstance(content := read(data), dict):
        content = UnchangedFields(content)
        content.data = data
    return content, None


def _registry_format(
    settings: RegistrySettings | None, *, types_protobuf: bool = False, decodes_connect_types: bool = True
) -> "RegistryFormat | None":
    if settings is None:
        return None
    from rafka.connect.pipeline.registry_format import RegistryFormat

    return RegistryFormat(
        settings, types_protobuf=types_protobuf, decodes_connect_types=decodes_connect_types
    )


class TopicDecoder:
    """Decodes the records that a consumer has read into ConnectRecords.

    `preferred` is the sink's format, which applies unless the settings name one. `is_link` says that the topic
    joins two connectors (see `typed/link.py`), and `is_copy` that the records go on to another topic. With
    `types_protobuf`, Protobuf messages get a `value_schema`. With `types_rows`, a row with a table header gets the
    types and the key that the header declares.
    """

    def __init__(
        self,
        settings: TopicSourceSettings,
        preferred: str,
        *,
        is_link: bool = False,
        is_copy: bool = False,
        types_protobuf: bool = False,
        types_rows: bool = False,
    ) -> None:
        registry = _registry_format(
            settings.registry,
            types_protobuf=types_protobuf,
            decodes_connect_types=settings.decode_connect_types,
        )
        self._id_headers: list[str] = []
        """The schema id headers to drop. They describe the bytes that are read, not those that will be written."""

        def reader(form: str, side: str) -> _PartReader:
            if registry and form in REGISTRY_FORMATS:
                self._id_headers.append(ID_HEADERS[side])
                return partial(registry.read, side)
            if form == "connect":
                return lambda data, _: read_embedded(data)
            read = READERS[form]
            return partial(_remembering, read) if is_copy else lambda data, _: (read(data), None)

        self._format = settings.format or preferred
        self._key_format = settings.key_format or ("bytes" if preferred == "bytes" else "auto")
        self._value, self._key = reader(self._format, "value"), reader(self._key_format, "key")
        self._view_key = (
            partial(registry.read, "key") if registry and types_rows and not settings.key_format else None
        )
        """Reads the key of a view in Avro, which needs no setting because its table header announces it."""
        self._is_link = is_link
        self._types_rows = types_rows
        self._keeps_table_header = is_copy and preferred == "bytes"
        """Only an unchanged copy keeps the header, which would be wrong after a transform."""
        self._is_untyped = not (is_link or is_copy) and {self._format, self._key_format} <= READERS.keys()

    def at_once(self, polled: Sequence[RecordOrigin]) -> list[ConnectRecord] | None:
        """Decode many records in one go, which is faster than one call for each.

        Returns None if any record is rejected or may have a type. The caller then decodes them one by one.
        """
        if not self._is_untyped:
            return None
        try:
            keys = _read_each(self._key_format, [consumed.key for consumed in polled])
            records = untyped_records(
                polled, keys, _read_each(self._format, [consumed.value for consumed in polled])
            )
            return [self._with_table_header(record) if record.headers else record for record in records]
        except RejectedRecord:
            return None

    def _with_table_header(self, record: ConnectRecord) -> ConnectRecord:
        """Return a record without Rafka's headers, and with what its table header declares. Raises RejectedRecord."""
        if self._keeps_table_header:
            return record
        if any(name == GENERATION_HEADER for name, _ in record.headers):
            record = attrs.evolve(
                record, headers=tuple(header for header in record.headers if header[0] != GENERATION_HEADER)
            )
        table = table_header(record.headers)
        if table is None:
            return record
        key = record.key
        value = record.value
        value_type = record.value_schema
        if self._types_rows:
            key = view_key(key, table)
            value_type = value_type or table.row_type
            value = with_decimals_of_key(value, key, table)
        headers = tuple(header for header in record.headers if header[0] != TABLE_HEADER)
        return attrs.evolve(record, key=key, value=value, headers=headers, value_schema=value_type)

    def _key_reader(self, read: RecordOrigin) -> _PartReader:
        # The registry's wire format begins with a zero byte.
        if self._view_key and (read.key or b"").startswith(b"\0"):
            table = table_header(read.headers)
            if table and table.key is not None:
                return self._view_key
        return self._key

    def __call__(self, read: RecordOrigin) -> ConnectRecord:
        """Decode one record. Raises RejectedRecord."""
        topic = read.topic
        headers = read.headers
        key, key_type = (None, None) if read.key is None else self._key_reader(read)(read.key, read)
        value, value_type = (None, None) if read.value is None else self._value(read.value, read)
        if self._id_headers and headers:
            headers = tuple(header for header in headers if header[0] not in self._id_headers)
        if self._is_link and headers and (link := link_reading(headers[-1])):
            topic = link.stream
            headers = headers[:-1]
            if isinstance(key, dict):
                key = converted(link.key.convert, key)
                key_type = link.key.type
            if isinstance(value, dict):
                value = converted(link.value.convert, value)
                value_type = link.value.type
        record = ConnectRecord(
            value,
            key,
            topic,
            headers,
            read.timestamp,
            None,
            read,
            value_schema=value_type,
            key_schema=key_type,
        )
        return self._with_table_header(record) if headers else record


def _header_bytes(headers: Iterable[tuple[str, bytes | None]]) -> int:
    """Return an upper bound: a character has at most 4 bytes in UTF-8, and each of the two lengths at most 5."""
    return sum(4 * len(name) + len(content or b"") + 10 for name, content in headers)


def _column(records: Sequence[ConnectRecord], field: str) -> list[Any]:
    return list(map(attrgetter(field), records))


class TopicEncoder:
    """Encodes ConnectRecords for a producer, and chooses their topics.

    `fallback` stands in for the `topic` of a record that has none. `is_link` says that the topic joins two
    connectors, and `has_types` that it also carries the records' types (see `typed/link.py`).
    """

    def __init__(
        self, settings: TopicSinkSettings, fallback: str, *, is_link: bool = False, has_types: bool = False
    ) -> None:
        self._settings = settings
        self._fallback = fallback
        self._is_link = is_link
        self._has_types = has_types
        self._registry = _registry_format(settings.registry)
        self.adds_table_headers = True
        self.topic_bytes_max: Callable[[str], float] = lambda _: inf
        """Returns the size of the largest record that an existing topic takes."""
        self.topic_of = lru_cache(TOPICS_KEPT)(self._checked_topic)

    def _checked_topic(self, stream: str) -> str:
        topic = self._settings.topic.replace(PLACEHOLDER, stream)
        if not TOPIC_NAME.fullmatch(topic):
            raise RejectedRecord(f"{topic[:80]!r} cannot be its topic: {NAME_RULE}")
        if RESERVED.fullmatch(topic):
            raise RejectedRecord(f"its topic would be {topic}, which holds a pipeline's own state")
        return topic

    def _bytes_each(
        self, contents: list[Any], declared: DataType | None, form: DataFormat, topic: str, side: str
    ) -> list[Any]:
        """Encode keys or values of one class, as `side` says. `declared` is their type, if that is known."""
        kind = type(contents[0])
        if contents[0] is None or (kind is bytes and form in AS_THEY_ARE):
            return contents
        if form in (*AS_THEY_ARE, "json"):
            if kind is UnchangedFields:
                return [content.data for content in contents]
            if kind is dict:
                return to_json_each(contents)
        if form in AS_THEY_ARE:
            return list(map(to_bytes, contents))
        return [self._structured(content, declared, form, topic, side) for content in contents]

    def _structured(
        self, content: Any, declared: DataType | None, form: DataFormat, topic: str, side: str
    ) -> bytes | None:
        # Raw bytes come from a source that does not parse them, so they are parsed here for a structured format.
        is_raw = isinstance(content, bytes) and (declared is None or declared.kind != "bytes")
        if form == "json":
            return to_bytes(to_json(from_json(content) if is_raw else content))
        if is_raw and form == "registry":
            content = from_json(content) if side == "value" else content.decode(errors="replace")
        elif is_raw:
            content = likeliest(content)
        if self._registry is None or form == "connect":
            return to_bytes(write_embedded(content, declared))
        return self._registry.write(form, content, declared, f"{topic}-{side}")

    def _table_header(self, record: ConnectRecord) -> tuple[str, bytes] | None:
        """Return the header that keeps the types of a row which is written as plain JSON."""
        is_plain_json = self._settings.format in ("auto", "json") and isinstance(record.value, dict)
        if self._is_link or not (is_plain_json and self.adds_table_headers) or record.value_schema is None:
            return None
        return header_for_rows(record.value_schema, record.key_schema)

    def __call__(self, record: ConnectRecord) -> EncodedRecord:
        """Encode one record. Raises RejectedRecord."""
        return self._encode_run([record])[0]

    def each(self, records: Sequence[ConnectRecord]) -> Sequence[EncodedRecord | RejectedRecord]:
        """Return each record as it is written, or the reason to reject it."""
        # Types are compared by identity, which is faster, and tells apart those that differ only in their traits.
        kinds = [
            (
                record.topic,
                type(record.key),
                type(record.value),
                id(record.key_schema),
                id(record.value_schema),
            )
            for record in records
        ]
        return in_runs(self._encode_run, records, kinds)

    def _encode_run(self, run: Sequence[ConnectRecord]) -> list[EncodedRecord]:
        """Encode records that have the same topic and schemas, and keys and values of the same classes."""
        settings, first = self._settings, run[0]
        keys, values, headers = _column(run, "key"), _column(run, "value"), _column(run, "headers")
        topic = self.topic_of(stream := first.topic or self._fallback)
        partitions = repeat(None) if self._is_link else _column(run, "partition")
        link_headers: _Headers = ()
        if self._is_link:
            link = link_writing(
                stream,
                first.key_schema if self._has_types and isinstance(first.key, dict) else None,
                first.value_schema if self._has_types and isinstance(first.value, dict) else None,
            )
            keys = [converted(link.key, key) for key in keys] if link.key else keys
            values = [converted(link.value, value) for value in values] if link.value else values
            link_headers = (link.header,)
        keys = self._bytes_each(keys, first.key_schema, settings.key_format, topic, "key")
        values = self._bytes_each(values, first.value_schema, settings.format, topic, "value")
        table = self._table_header(first)

        def completed(own: _Headers, content_bytes: int) -> _Headers:
            """Check a record's size, and return its headers. The table header is left out where it has no room."""
            size = content_bytes + _header_bytes((*own, *link_headers))
            self._check_size(topic, size)
            if (
                table
                and not table_header(own)
                and size + _header_bytes([table]) <= self._bytes_max(topic, size)
            ):
                return (*own, table)
            return (*own, *link_headers)

        largest = sum(max(map(len, parts)) for parts in (keys, values) if parts[0] is not None)
        all_headers = (*first.headers, *link_headers, *filter(None, [table]))
        is_small = largest + _header_bytes(all_headers) < min(settings.max_record, RECORD_BYTES) // 2
        if is_small and headers.count(first.headers) == len(run):
            headers = [completed(first.headers, largest)] * len(run)
        else:
            sizes = (len(key or b"") + len(value or b"") for key, value in zip(keys, values, strict=True))
            headers = list(map(completed, headers, sizes))
        if first.key is None and settings.compact:
            raise RejectedRecord("it has no key, which a compacted topic needs")
        return encoded_records(
            zip(repeat(topic), keys, values, headers, _column(run, "timestamp"), partitions)
        )

    def _bytes_max(self, topic: str, size: int) -> float:
        """Return the limit for a record of about this size. The cluster is asked only about large records."""
        max_record = self._settings.max_record
        return max_record if size <= RECORD_BYTES // 2 else min(max_record, self.topic_bytes_max(topic))

    def _check_size(self, topic: str, size: int) -> None:
        max_record = self._settings.max_record
        if size > max_record:
            advice = f", so raise it, up to {RECORD_BYTES_MAX >> 20} MiB" * (max_record < RECORD_BYTES_MAX)
            raise RejectedRecord.plain(
                f"its {size:,} bytes are more than max_record ({max_record:,}){advice}"
            )
        if size > self._bytes_max(topic, size):
            raise RejectedRecord.plain(
                f"its {size:,} bytes are more than the topic {topic} takes, so run"
                f" `rafka topic config {topic} --set max.message.bytes={max_record + (1 << 16)}`"
            )
