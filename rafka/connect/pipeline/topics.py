"""The settings of a topic as a source and as a sink, and the conversion between its bytes and records."""

import re
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Literal

import attrs

from rafka.client.reports.pipelines import STATUS_TOPIC
from rafka.connect.errors import RejectedRecord, SettingError
from rafka.connect.pipeline.registry import RegistryFormat, RegistrySettings, check_registry
from rafka.connect.records import ConnectRecord, EncodedRecord, RecordOrigin, from_json, to_bytes, to_json
from rafka.connect.settings import ByteSize, check_range

TOPIC_NAME = re.compile(r"(?!\.\.?$)[\w.-]{1,249}", re.ASCII)
NAME_RULE = "a topic's name has up to 249 letters, digits, '.', '_' and '-'"
RESERVED = re.compile(rf"connect-.+-offsets|{STATUS_TOPIC}")
STREAM_HEADER = "rafka.connect.topic"
"""Carries a record's `topic` through the one topic between two connectors."""
PLACEHOLDER = "{topic}"
DataFormat = Literal["auto", "bytes", "text", "json", "registry"]


@attrs.frozen(kw_only=True)
class TopicSourceSettings:
    topic: tuple[str, ...]
    """A topic, or a list of them."""
    start: Literal["earliest", "latest"] = "earliest"
    """Where a new pipeline begins."""
    format: DataFormat | None = None
    """How values are read; by default as the sink prefers."""
    key_format: DataFormat | None = None
    """How keys are read."""
    registry: RegistrySettings | None = None
    """For the format registry: url, and user and password, or token."""

    def __attrs_post_init__(self) -> None:
        if not self.topic or not all(map(TOPIC_NAME.fullmatch, self.topic)):
            raise SettingError("topic", NAME_RULE)
        check_registry(self.registry, self.format, self.key_format)


@attrs.frozen(kw_only=True)
class TopicSinkSettings:
    topic: str = PLACEHOLDER
    """The topic. {topic} in it stands for the name that the source or a route gives each record."""
    format: DataFormat = "auto"
    """How values are written. With auto, bytes and text stay as they are, and the rest is JSON."""
    key_format: DataFormat = "auto"
    """How keys are written."""
    registry: RegistrySettings | None = None
    """For the format registry, which writes by the latest schema of TOPIC-value or TOPIC-key."""
    partitions: int | None = None
    """The partitions of a topic that has to be created; by default the broker's num.partitions."""
    compact: bool = False
    """Whether a topic that has to be created keeps only the last record of each key."""
    max_record: ByteSize = ByteSize(1_000_000)
    """A larger record is rejected."""

    def __attrs_post_init__(self) -> None:
        if not TOPIC_NAME.fullmatch(self.topic.replace(PLACEHOLDER, "x")):
            raise SettingError("topic", f"{NAME_RULE}, and may contain {PLACEHOLDER}")
        check_range("partitions", 1 if self.partitions is None else self.partitions, 1, 100_000)
        check_range("max_record", self.max_record, 10_000, 64 << 20)
        check_registry(self.registry, self.format, self.key_format)


def _text(data: bytes) -> str:
    try:
        return data.decode()
    except UnicodeDecodeError as error:
        raise RejectedRecord("it is not text in UTF-8") from error


def _likeliest(data: bytes) -> Any:
    """Read a JSON object as that, other text as text, and the rest as bytes."""
    if data.startswith(b"{"):
        with suppress(RejectedRecord):
            return from_json(data)
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data


def _json_bytes(content: object) -> bytes | None:
    return to_bytes(to_json(from_json(content) if isinstance(content, bytes) else content))


READERS: dict[str, Callable[[bytes], Any]] = {
    "auto": _likeliest,
    "bytes": bytes,
    "text": _text,
    "json": from_json,
}


class TopicDecoder:
    """Makes records of what a consumer has read. preferred: the sink's format; is_link: see STREAM_HEADER."""

    def __init__(self, settings: TopicSourceSettings, preferred: str, *, is_link: bool = False) -> None:
        readers = READERS | (
            {"registry": RegistryFormat(settings.registry).read} if settings.registry else {}
        )
        self._value = readers[settings.format or preferred]
        self._key = readers[settings.key_format or ("bytes" if preferred == "bytes" else "auto")]
        self._is_link = is_link

    def __call__(self, read: RecordOrigin) -> ConnectRecord:
        """Raises RejectedRecord."""
        topic, headers = read.topic, read.headers
        if self._is_link and headers and headers[-1][0] == STREAM_HEADER:
            topic, headers = (headers[-1][1] or b"").decode(errors="replace"), headers[:-1]
        key = None if read.key is None else self._key(read.key)
        value = None if read.value is None else self._value(read.value)
        return ConnectRecord(value, key, topic, headers, read.timestamp, origin=read)


class TopicEncoder:
    """Makes records ready for a producer. fallback: the `topic` of a record that has none."""

    def __init__(self, settings: TopicSinkSettings, fallback: str, *, is_link: bool = False) -> None:
        self._settings = settings
        self._fallback = fallback
        self._is_link = is_link
        self._registry = RegistryFormat(settings.registry) if settings.registry else None

    def _bytes(
        self, content: object, form: DataFormat, topic: str, part: Literal["key", "value"]
    ) -> bytes | None:
        if content is None:
            return None
        if form == "registry":
            assert self._registry is not None
            return self._registry.write(content, topic, part)
        return _json_bytes(content) if form == "json" else to_bytes(content)

    def __call__(self, record: ConnectRecord) -> EncodedRecord:
        """Raises RejectedRecord."""
        stream, headers = record.topic or self._fallback, record.headers
        topic = self._settings.topic.replace(PLACEHOLDER, stream)
        if not TOPIC_NAME.fullmatch(topic):
            raise RejectedRecord(f"{topic[:80]!r} cannot be its topic: {NAME_RULE}")
        if RESERVED.fullmatch(topic):
            raise RejectedRecord(f"its topic would be {topic}, which holds a pipeline's own state")
        if self._is_link:
            headers = (*headers, (STREAM_HEADER, to_bytes(stream)))
        key = self._bytes(record.key, self._settings.key_format, topic, "key")
        value = self._bytes(record.value, self._settings.format, topic, "value")
        size = len(key or b"") + len(value or b"") + sum(4 * len(n) + len(v or b"") + 10 for n, v in headers)
        if size > self._settings.max_record:
            raise RejectedRecord(
                f"its {size:,} bytes are more than max_record ({self._settings.max_record:,})"
            )
        if key is None and self._settings.compact:
            raise RejectedRecord("it has no key, which a compacted topic needs")
        partition = None if self._is_link else record.partition
        return EncodedRecord(topic, key, value, headers, record.timestamp, partition)
