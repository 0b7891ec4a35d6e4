"""Reads the same facts from every kind of dead letter: the program, the error, and the failed record's position.

Most programs put these facts into headers. A view writes them as JSON in the letter's value.

Sources: KIP-1191 (share groups), KIP-298 (Connect), KIP-1034 (Streams), Spring's `KafkaHeaders`.
"""

import json
import re
from enum import Enum, auto
from typing import NamedTuple

from rafka.client.offsets import TopicPartition
from rafka.core.record.builder import Record
from rafka.core.record.reader import Headers, RecordRow
from rafka.core.tenant.names import name_beside, prefix_of, visible_name

QUEUE_NAME = re.compile(r"(?:^|[._-])(?:dlq|dlt|dead[._-]?letters?)(?:$|[._-])", re.IGNORECASE)
"""Matches the names that dead-letter topics usually have."""
QUEUE_SETTING = "errors.deadletterqueue.topic.name"
"""The setting in which a share group names its dead-letter topic."""
QUEUE_ENABLED = "errors.deadletterqueue.group.enable"
"""The topic setting that allows share groups to use the topic as a dead-letter queue."""
TOPIC_NAME = re.compile(rb"(?!\.\.?$)[\w.-]{1,249}")
REDRIVE_GROUP_PREFIX = "rafka-redrive."
"""With a dead-letter topic's name, it names the group whose offsets say which letters were redriven."""
SHARE_PREFIX = "__dlq.errors."
CONNECT_PREFIX = "__connect.errors."
WITHHELD_NOTE = "withheld.timestamp"
"""After CONNECT_PREFIX, the header of a letter that leaves out its record. It has the record's timestamp."""
STREAMS_PREFIX = "__streams.errors."
SPRING_PREFIX = "kafka_dlt-"
TRACEBACK_PREFIX = "__worker.errors."
TRACEBACKS_SUFFIX = ".tracebacks"
"""With a queue's name, it names the topic in which workers store the exceptions of its letters."""
VIEW_FORMAT = "view"
"""Stands in place of a prefix for the letters of a view."""
VIEW_SUFFIX = "-failed"
"""With a view's name, it names the view's dead-letter topic."""
TEXT_MAX = 500
"""The length at which a program's name and an error are cut."""
CONVENTIONS = {
    SHARE_PREFIX: ("topic", "partition", "offset", "group", "message"),
    CONNECT_PREFIX: ("topic", "partition", "offset", "connector.name", "exception.message"),
    STREAMS_PREFIX: ("topic", "partition", "offset", "", "message"),
    SPRING_PREFIX: (
        "original-topic",
        "original-partition",
        "original-offset",
        "original-consumer-group",
        "exception-message",
    ),
}
"""By prefix, the headers for the fields of a LetterOrigin."""
EXCEPTION_TEXT = re.compile(r"(?:__(?:connect|streams|worker)\.errors\.|kafka_).*(?:message|stacktrace)")
"""The headers with an exception's text, which often quotes the record."""


class LetterOrigin(NamedTuple):
    """The record that a dead letter stands for, who gave up on it and why, and the prefix of the headers that say
    so.
    """

    topic: str
    partition: int
    offset: int
    consumer: str
    reason: str
    prefix: str

    @property
    def topic_partition(self) -> TopicPartition:
        return TopicPartition(self.topic, self.partition)


class LetterContent(Enum):
    """How a dead letter's key and value relate to those of the record at its origin."""

    COPY = auto()
    """They are the same, or the application has written the letter itself and chosen what to send again."""
    TRUNCATED = auto()
    """They may be cut short or left out."""
    INTERMEDIATE = auto()
    """They are a result of a topology's earlier steps. One record can have several such letters."""
    REPORT = auto()
    """They only describe the failure."""


class DeadLetter(NamedTuple):
    """A record of a dead-letter topic, with the facts that it states."""

    queue: TopicPartition
    key: bytes | None
    value: bytes | None
    headers: Headers
    timestamp: int
    offset: int
    convention: str = ""
    """A key of CONVENTIONS, or VIEW_FORMAT. It is empty if the letter's format is unknown."""
    program: str = ""
    """The name of the program that has given up, if the letter states it."""
    error: str = ""
    origin: LetterOrigin | None = None
    """None if the failed record was never in a topic, like a line of a file or a row that a view has computed."""

    @property
    def id(self) -> tuple[int, int]:
        """The letter's partition and offset in its queue."""
        return self.queue.partition, self.offset

    @property
    def content(self) -> LetterContent:
        headers = dict(self.headers)
        if self.convention == VIEW_FORMAT:
            return LetterContent.REPORT
        if self.convention == SHARE_PREFIX and self.key is None and self.value is None:
            return LetterContent.TRUNCATED
        if self.convention == CONNECT_PREFIX and f"{CONNECT_PREFIX}truncated.from" in headers:
            return LetterContent.TRUNCATED
        if self.convention == CONNECT_PREFIX and CONNECT_PREFIX + WITHHELD_NOTE in headers:
            return LetterContent.TRUNCATED
        if self.convention == STREAMS_PREFIX:
            exception = headers.get(f"{STREAMS_PREFIX}exception")
            if f"{STREAMS_PREFIX}step" in headers or exception == b"DroppedRecord":
                return LetterContent.INTERMEDIATE
            # A topology leaves out a value that is too large, and gives an empty key to a letter that needs a key.
            if self.value is None or self.key == b"":
                return LetterContent.TRUNCATED
        return LetterContent.COPY


def is_named_like_queue(topic: str) -> bool:
    """Return whether a topic's name suggests that it holds dead letters."""
    return bool(QUEUE_NAME.search(visible_name(topic))) and not topic.endswith(TRACEBACKS_SUFFIX)


def redrive_group(queue: str) -> str:
    """Return the group with a queue's progress. For a tenant's queue, the operator shares the tenant's group."""
    return prefix_of(queue) + REDRIVE_GROUP_PREFIX + visible_name(queue)


def record_bytes(record: "Record | DeadLetter") -> int:
    """Return the size of a key, a value and their headers."""
    header_bytes = sum(len(name) + len(content or b"") for name, content in record.headers)
    return len(record.key or b"") + len(record.value or b"") + header_bytes


def dead_letter(queue: TopicPartition, row: RecordRow) -> DeadLetter:
    """Read a record of a dead-letter topic. The facts that the record does not state stay empty."""
    letter = DeadLetter(queue, *row)
    origin = origin_of(letter.headers, queue.topic)
    values = dict(reversed(letter.headers))
    for prefix in [origin.prefix] if origin else CONVENTIONS:
        *_, program_header, error_header = CONVENTIONS[prefix]
        if origin or prefix + error_header in values:
            program = _text(values.get(prefix + program_header))
            error_parts = values.get(f"{prefix}exception"), values.get(prefix + error_header)
            error = ": ".join(_text(part) for part in error_parts if part)
            return letter._replace(convention=prefix, program=program, error=error, origin=origin)
    return _with_view_facts(letter) if queue.topic.endswith(VIEW_SUFFIX) else letter


def _with_view_facts(letter: DeadLetter) -> DeadLetter:
    try:
        report = json.loads(letter.value or b"")
    except (ValueError, RecursionError):
        return letter
    view = letter.queue.topic.removesuffix(VIEW_SUFFIX)
    origin = None
    match report:
        case {"error": str(error), "topic": str(topic), "partition": int(partition), "offset": int(offset)}:
            if (
                TOPIC_NAME.fullmatch(topic.encode(errors="replace"))
                and partition >= 0
                and 0 <= offset < 1 << 63
            ):
                topic = name_beside(letter.queue.topic, topic)
                origin = LetterOrigin(topic, partition, offset, view, error[:TEXT_MAX], VIEW_FORMAT)
        case {"error": str(error), "input": _}:
            pass
        case _:
            return letter
    return letter._replace(convention=VIEW_FORMAT, program=view, error=error[:TEXT_MAX], origin=origin)


def _text(header: bytes | None) -> str:
    return (header or b"")[:TEXT_MAX].decode(errors="replace")


def quoted_topic(headers: Headers, queue: str) -> str | None:
    """Return the topic whose record a dead letter or a worker's traceback may quote."""
    if origin := origin_of(headers, queue):
        return origin.topic
    topic = dict(headers).get(TRACEBACK_PREFIX + "topic")
    return name_beside(queue, _text(topic)) if topic else None


def origin_of(headers: Headers, queue: str = "") -> LetterOrigin | None:
    """Return the origin of a dead letter; None if its headers do not name one. Of repeated headers the first counts.

    A letter has the names that its tenant sees. If `queue` is a tenant's stored name, the origin's is one too.
    """
    values = dict(reversed(headers))
    for prefix, names in CONVENTIONS.items():
        topic, *numbers, consumer, reason = (values.get(prefix + name) or b"" for name in names)
        if prefix == SPRING_PREFIX:  # it writes numbers in binary
            numbers = [b"%d" % int.from_bytes(number) if 0 < len(number) <= 8 else b"" for number in numbers]
        if TOPIC_NAME.fullmatch(topic) and all(number.isdigit() and len(number) < 19 for number in numbers):
            partition, offset = map(int, numbers)
            source = name_beside(queue, _text(topic))
            return LetterOrigin(source, partition, offset, _text(consumer), _text(reason), prefix)
    return None
