"""Finds the original record of a dead letter (a record in a dead-letter topic) from its headers.

Sources: KIP-1191 (share groups), KIP-298 (Connect), KIP-1034 (Streams), Spring's `KafkaHeaders`.
"""

import re
from enum import Enum, auto
from typing import NamedTuple

from rafka.core.record.reader import Headers, RecordRow

QUEUE_NAME = re.compile(r"(?:^|[._-])(?:dlq|dlt|dead[._-]?letters?)(?:$|[._-])", re.IGNORECASE)
"""Matches the names that dead-letter topics usually have."""
QUEUE_SETTING = "errors.deadletterqueue.topic.name"
"""The setting in which a share group names its dead-letter topic."""
QUEUE_ENABLED = "errors.deadletterqueue.group.enable"
"""The topic setting that allows share groups to use the topic as a dead-letter queue."""
TOPIC_NAME = re.compile(rb"(?!\.\.?$)[\w.-]{1,249}")
REDRIVE_GROUP_PREFIX = "rafka-redrive."
"""With a dead-letter topic's name, it names the group whose offsets say which records the console has resent."""
SHARE_PREFIX = "__dlq.errors."
CONNECT_PREFIX = "__connect.errors."
STREAMS_PREFIX = "__streams.errors."
SPRING_PREFIX = "kafka_dlt-"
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
EXCEPTION_TEXT = re.compile(r"(?:__(?:connect|streams)\.errors\.|kafka_).*(?:message|stacktrace)")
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


class LetterContent(Enum):
    """How a dead letter's key and value relate to those of the record at its origin."""

    COPY = auto()
    """They are the same, or the application has written the letter itself and chosen what to send again."""
    TRUNCATED = auto()
    """They may be cut short or left out."""
    INTERMEDIATE = auto()
    """They are a result of a topology's earlier steps. One record can have several such letters."""


def content_of(letter: RecordRow, origin: LetterOrigin) -> LetterContent:
    """Return what a dead letter holds."""
    key, value = letter[:2]
    headers = dict(letter[2])
    if origin.prefix == SHARE_PREFIX and key is None and value is None:
        return LetterContent.TRUNCATED
    if origin.prefix == CONNECT_PREFIX and f"{CONNECT_PREFIX}truncated.from" in headers:
        return LetterContent.TRUNCATED
    if origin.prefix == STREAMS_PREFIX:
        exception = headers.get(f"{STREAMS_PREFIX}exception")
        if f"{STREAMS_PREFIX}step" in headers or exception == b"DroppedRecord":
            return LetterContent.INTERMEDIATE
        # A topology leaves out a value that is too large, and gives an empty key to a letter that needs a key.
        if value is None or key == b"":
            return LetterContent.TRUNCATED
    return LetterContent.COPY


def origin_of(headers: Headers) -> LetterOrigin | None:
    """Return the origin of a dead letter; None if its headers do not name one. Of repeated headers the first counts."""
    values = dict(reversed(headers))
    for prefix, names in CONVENTIONS.items():
        topic, *numbers, consumer, reason = (values.get(prefix + name) or b"" for name in names)
        if prefix == SPRING_PREFIX:  # it writes numbers in binary
            numbers = [b"%d" % int.from_bytes(number) if 0 < len(number) <= 8 else b"" for number in numbers]
        if TOPIC_NAME.fullmatch(topic) and all(number.isdigit() and len(number) < 19 for number in numbers):
            topic_name, consumer_name, reason_text = (
                text[:500].decode(errors="replace") for text in (topic, consumer, reason)
            )
            partition, offset = map(int, numbers)
            return LetterOrigin(topic_name, partition, offset, consumer_name, reason_text, prefix)
    return None
