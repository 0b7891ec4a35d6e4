"""The records of a share group, and the ways to acknowledge them."""

from enum import IntEnum

from rafka.core.shape import value


class AcknowledgeKind(IntEnum):
    """Kafka's acknowledge types. GAP is for acquired offsets without a record, such as transaction markers."""

    GAP = 0
    ACCEPT = 1
    RELEASE = 2
    REJECT = 3
    RENEW = 4
    RETURN = 100
    """Rafka's own type, for a job that a worker has not started. The delivery does not count."""
    RUN_ALONE = 101
    """Rafka's own type, for a suspect that a worker is about to start (`suspects.py`). The record stays locked."""


@value
class ShareRecord:
    """A record that is locked for one member of a share group. It has the fields of a `ConsumerRecord`, and one
    more.
    """

    topic: str
    partition: int
    offset: int
    timestamp: int
    key: bytes | None
    value: bytes | None
    headers: tuple[tuple[str, bytes | None], ...]
    delivery_count: int
    """The number of times that the record has been delivered, starting at 1."""
