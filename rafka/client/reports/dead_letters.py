"""The headers by which a dead letter names its origin.

Sources: KIP-1191 (share groups), KIP-298 (Connect), KIP-1034 (Streams), Spring's `KafkaHeaders`.
"""

import re
from typing import NamedTuple

from rafka.core.record.reader import Headers

QUEUE_NAME = re.compile(r"(?:^|[._-])(?:dlq|dlt|dead[._-]?letters?)(?:$|[._-])", re.IGNORECASE)
TOPIC_NAME = re.compile(rb"(?!\.\.?$)[\w.-]{1,249}")
REDRIVE_GROUP_PREFIX = "rafka-redrive."
"""With a queue's name, the group whose offsets say which letters the console has sent back."""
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
    topic: str
    partition: int
    offset: int
    consumer: str
    reason: str
    prefix: str


def origin_of(headers: Headers) -> LetterOrigin | None:
    """Return the origin of a dead letter; None if its headers do not name one. Of repeated headers the first counts."""
    found = dict(reversed(headers))
    for prefix, names in CONVENTIONS.items():
        topic, *numbers, consumer, reason = (found.get(prefix + name) or b"" for name in names)
        if prefix == SPRING_PREFIX:  # it writes numbers in binary
            numbers = [b"%d" % int.from_bytes(one) if 0 < len(one) <= 8 else b"" for one in numbers]
        if TOPIC_NAME.fullmatch(topic) and all(one.isdigit() and len(one) < 19 for one in numbers):
            texts = (one[:500].decode(errors="replace") for one in (topic, consumer, reason))
            return LetterOrigin(
                next(texts), int(numbers[0]), int(numbers[1]), next(texts), next(texts), prefix
            )
    return None
