"""The settings of a topic as a source and as a sink, and the conversion between its bytes and records.

Rafka's own headers say more about a record. A "table header" declares the column types and the primary key of a row in
plain JSON. A "generation header" lets a source find the rows that are gone from its table. A "link" is the one topic
between a pipeline's two connectors, in which each record's last header has its own topic name ("stream") and its types.
"""

import re
from bisect import bisect_left
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from itertools import repeat
from math import inf
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

import attrs

from rafka.client.reports.pipelines import STATUS_TOPIC
from rafka.common.formats.datatypes import DataType
from rafka.common.formats.table_header import TABLE_HEADER, TableHeader, header_for_rows, table_header
from rafka.connect.errors import RejectedRecord, SettingError
from rafka.connect.pipeline.field_types import runs_without_wrappers
from rafka.connect.pipeline.registry import REGISTRY_FORMATS, RegistrySettings, check_registry
from rafka.connect.records import (
    GENERATION_HEADER,
    ConnectRecord,
    EncodedRecord,
    RecordHeaders,
    RecordOrigin,
    from_json,
    from_json_each,
    to_bytes,
    to_json,
    to_json_each,
)
from rafka.connect.runs import (
    ConnectRun,
    Rejections,
    class_column,
    convert_runs,
    is_constant,
    mapped,
    raw_runs,
    runs_of,
    split,
)
from rafka.connect.settings import ByteSize, check_range
from rafka.connect.typed.conversions import converted_each
from rafka.connect.typed.embedded import read_embedded, write_embedded
from rafka.connect.typed.link import LinkReading, link_reading, link_writing
from rafka.connect.typed.view_keys import view_key, with_decimals_of_key
from rafka.serdes.schemas.wire import ID_HEADERS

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


def _read_each(form: str, parts: list[bytes]) -> list[Any]:
    """Read keys or values in a format without types. Raises RejectedRecord."""
    if form == "json":
        return from_json_each(parts)
    if form == "auto" and min(parts).startswith(b"{") and max(parts).startswith(b"{"):  # then all begin so
        with suppress(RejectedRecord):
            return from_json_each(parts)
    return list(map(READERS[form], parts))


class UnchangedFields(dict[str, Any]):
    """A decoded JSON object that remembers its original bytes, so that it can be written again byte for byte.

    A transform that changes the object returns a plain dict, which is encoded anew.
    """

    __slots__ = ("data",)
    data: bytes


def _remembering(content: Any, data: bytes) -> Any:
    if isinstance(content, dict):
        content = UnchangedFields(content)
        content.data = data
    return content


class _HeaderFacts(NamedTuple):
    """What a record's headers say about it."""

    headers: RecordHeaders
    """Those that are left without Rafka's own."""
    link: LinkReading | None
    table: TableHeader | None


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
    """Decodes the records that a consumer has read.

    `preferred` is the sink's format, which applies unless the settings name one. `is_link` says that the topic
    joins two connectors (see `typed/link.py`), and `is_copy` that the records go on to another topic. With
    `types_protobuf`, Protobuf messages get a `value_schema`. With `types_rows`, a row with a table header gets the
    types and the key that the header declares. `opens_wrappers` is for a sink that does not take types.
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
        opens_wrappers: bool = False,
    ) -> None:
        self._registry = _registry_format(
            settings.registry,
            types_protobuf=types_protobuf,
            decodes_connect_types=settings.decode_connect_types,
        )
        self._formats = {
            "value": settings.format or preferred,
            "key": settings.key_format or ("bytes" if preferred == "bytes" else "auto"),
        }
        self._dropped_headers = {
            ID_HEADERS[side]
            for side, form in self._formats.items()
            if self._registry and form in REGISTRY_FORMATS
        }
        """A schema's id describes the bytes that are read, not those that will be written."""
        self._keeps_table_header = is_copy and preferred == "bytes"
        """Only an unchanged copy keeps the header, which would be wrong after a transform."""
        self._reads_view_keys = bool(self._registry and types_rows and not settings.key_format)
        """The key of a view in Avro needs no setting, because its table header announces it."""
        self._is_link = is_link
        self._is_copy = is_copy
        self._types_rows = types_rows
        self._opens_wrappers = opens_wrappers

    def __call__(self, read: RecordOrigin) -> ConnectRecord:
        """Decode one record. Raises RejectedRecord."""
        return self._decode_run(*raw_runs([read]))[0].first()

    def runs(self, polled: Sequence[RecordOrigin], rejected: Rejections) -> list[ConnectRun]:
        """Decode records, each of which is numbered by its index."""
        runs = raw_runs(polled)
        if self._reads_view_keys:
            runs = [part for run in runs for part in split(run, map(self._has_view_key, run.origins))]
        return convert_runs(self._decode_run, runs, rejected)

    def _has_view_key(self, read: RecordOrigin) -> bool:
        # The registry's wire format begins with a zero byte.
        if not (self._reads_view_keys and (read.key or b"").startswith(b"\0")):
            return False
        table = table_header(read.headers)
        return table is not None and table.key is not None

    def _read_side(
        self, parts: list[Any], origins: list[RecordOrigin], side: str, form: str
    ) -> tuple[list[Any], list[Any]]:
        """Return the keys or the values of a run, and their types."""
        if parts[0] is None:
            return parts, parts
        if form in READERS:
            contents = _read_each(form, parts)
            return list(map(_remembering, contents, parts)) if self._is_copy else contents, [None] * len(
                parts
            )
        if self._registry and form in REGISTRY_FORMATS:
            typed = map(partial(self._registry.read, side), parts, origins)
        else:
            typed = map(read_embedded, parts)
        typed_contents, types = zip(*typed, strict=True)
        return list(typed_contents), list(types)

    def _facts_of(self, headers: RecordHeaders) -> _HeaderFacts:
        headers = tuple(header for header in headers if header[0] not in self._dropped_headers)
        if link := link_reading(headers[-1]) if self._is_link and headers else None:
            headers = headers[:-1]
        if self._keeps_table_header:
            return _HeaderFacts(headers, link, None)
        table = table_header(headers)
        own = (GENERATION_HEADER, TABLE_HEADER) if table else (GENERATION_HEADER,)
        headers = tuple(header for header in headers if header[0] not in own)
        return _HeaderFacts(headers, link, table if self._types_rows else None)

    def _decode_run(self, raw: ConnectRun) -> list[ConnectRun]:
        key_format = "registry" if self._has_view_key(raw.origins[0]) else self._formats["key"]
        keys, key_types = self._read_side(raw.keys, raw.origins, "key", key_format)
        values, value_types = self._read_side(raw.values, raw.origins, "value", self._formats["value"])
        facts = mapped(self._facts_of, raw.headers)
        columns: Iterable[list[Any]] = (
            ([fact] * len(raw) for fact in facts[0])
            if is_constant(raw.headers)
            else map(list, zip(*facts, strict=True))
        )
        headers, links, tables = columns
        typings = (key_types, value_types, links, tables)
        runs = []
        for run in split(
            raw.replace(keys=keys, values=values, headers=headers),
            class_column(keys),
            class_column(values),
            *(map(id, cells) for cells in typings if any(cells)),
        ):
            index = bisect_left(raw.numbers, run.numbers[0])
            run.key_schema, run.value_schema = key_types[index], value_types[index]
            if link := links[index]:
                _apply_link(run, link)
            if table := tables[index]:
                _apply_table(run, table)
            runs += runs_without_wrappers(run) if self._opens_wrappers else [run]
        return runs


def _apply_link(run: ConnectRun, link: LinkReading) -> None:
    """Give a new run the topic and the types that its link header names."""
    run.topic = link.stream
    if isinstance(run.keys[0], dict):
        run.keys, run.key_schema = converted_each(link.key.convert, run.keys), link.key.type
    if isinstance(run.values[0], dict):
        run.values, run.value_schema = converted_each(link.value.convert, run.values), link.value.type


def _apply_table(run: ConnectRun, table: TableHeader) -> None:
    """Give a new run the types and the keys that its table header declares."""
    run.value_schema = run.value_schema or table.row_type
    if table.key is not None:
        run.keys = list(map(view_key, run.keys, repeat(table)))
        run.values = list(map(with_decimals_of_key, run.values, run.keys, repeat(table)))


def _header_bytes(headers: Iterable[tuple[str, bytes | None]]) -> int:
    """Return an upper bound: a character has at most 4 bytes in UTF-8, and each of the two lengths at most 5."""
    return sum(4 * len(name) + len(content or b"") + 10 for name, content in headers)


class TopicEncoder:
    """Encodes records for a producer, and chooses their topics.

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
        # Raw bytes come from a source that does not parse them, so they are parsed here for a structured format.
        if isinstance(contents[0], bytes) and (declared is None or declared.kind != "bytes"):
            if form == "registry" and side == "key":
                contents = [content.decode(errors="replace") for content in contents]
            else:
                contents = _read_each("json" if form in ("json", "registry") else "auto", contents)
        if form == "json":
            return [to_bytes(to_json(content)) for content in contents]
        if self._registry is None or form == "connect":
            return [to_bytes(write_embedded(content, declared)) for content in contents]
        return self._registry.write(form, contents, declared, f"{topic}-{side}")

    def _table_header(self, run: ConnectRun) -> tuple[str, bytes] | None:
        """Return the header that keeps the types of rows which are written as plain JSON."""
        is_plain_json = self._settings.format in ("auto", "json") and isinstance(run.values[0], dict)
        if self._is_link or not (is_plain_json and self.adds_table_headers) or run.value_schema is None:
            return None
        return header_for_rows(run.value_schema, run.key_schema)

    def __call__(self, record: ConnectRecord) -> EncodedRecord:
        """Encode one record. Raises RejectedRecord."""
        (run,) = self._encode_run(*runs_of([record]))
        return EncodedRecord(
            run.topic, run.keys[0], run.values[0], run.headers[0], record.timestamp, run.partition
        )

    def runs(self, runs: Iterable[ConnectRun], rejected: Rejections) -> list[ConnectRun]:
        """Return runs with the topics, bytes and headers with which they are written."""
        return convert_runs(self._encode_run, runs, rejected)

    def _encode_run(self, run: ConnectRun) -> list[ConnectRun]:
        settings = self._settings
        keys, values, headers = run.keys, run.values, run.headers
        topic = self.topic_of(stream := run.topic or self._fallback)
        link_headers: RecordHeaders = ()
        if self._is_link:
            link = link_writing(
                stream,
                run.key_schema if self._has_types and isinstance(keys[0], dict) else None,
                run.value_schema if self._has_types and isinstance(values[0], dict) else None,
            )
            keys, values = converted_each(link.key, keys), converted_each(link.value, values)
            link_headers = (link.header,)
        keys = self._bytes_each(keys, run.key_schema, settings.key_format, topic, "key")
        values = self._bytes_each(values, run.value_schema, settings.format, topic, "value")
        table = self._table_header(run)

        def completed(own: RecordHeaders, content_bytes: int) -> RecordHeaders:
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
        all_headers = (*headers[0], *link_headers, *filter(None, [table]))
        is_small = largest + _header_bytes(all_headers) < min(settings.max_record, RECORD_BYTES) // 2
        if is_small and is_constant(headers):
            headers = [completed(headers[0], largest)] * len(run)
        else:
            sizes = (len(key or b"") + len(value or b"") for key, value in zip(keys, values, strict=True))
            headers = list(map(completed, headers, sizes))
        if keys[0] is None and settings.compact:
            raise RejectedRecord("it has no key, which a compacted topic needs")
        partition = None if self._is_link else run.partition
        return [run.replace(topic=topic, partition=partition, keys=keys, values=values, headers=headers)]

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
