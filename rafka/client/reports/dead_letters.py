"""Finds the original record of a dead letter (a record in a dead-letter topic) from its headers.

Sources: KIP-1191 (share groups), KIP-298 (Connect), KIP-1034 (Streams), Spring's `KafkaHeaders`.
"""

import re
from typing import NamedTuple

from rafka.core.record.reader import Headers

QUEUE_NAME = re.compile(r"(?:^|[._-])(?:dlq|dlt|dead[._-]?letters?)(?:$|[._-])", re.IGNORECASE)
"""Matches the names that dead-letter topics usually have."""
TOPIC_NAME = re.compile(rb"(?!\.\.?$)[\w.-]{1,249}")
REDRIVE_GROUP_PREFIX = "rafka-redrive."
"""With a dead-letter topic's name, it names the group whose offsets say which records the console has resent."""
SHARE_PREFIX = "__dlq.errors."
SPRING_PREFIX = "kafka_dlt-"
CONVENTIONS = {
    SHARE_PREFIX: ("topic", "partition", "offset", "group", "message"),
    "__connect.errors.": ("topic", "partition", "offset", "connector.name", "exception.message"),
    "__streams.errors.": ("topic", "partition", "offset", "", "message"),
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
