"""The fast path of Produce: one object from the session to the log and back, instead of a dozen.

Nearly every Produce carries one batch for one partition, and differs from the previous request only in that batch.
The repeated fields are decoded once into a shared `PlainHead`. The request is a `PlainProduce`: the
session creates it as its slot in the response queue, and the node takes it as an event, fills in the offsets and
returns it in `Acknowledge`. An unusual request, or one for a partition in an unusual state, is served as a `Requested`
with the same result (tests/core/node/test_plain.py compares both paths).
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, ClassVar

from rafka.core.shape import value
from rafka.core.types import ConnId, Uuid

if TYPE_CHECKING:
    from rafka.core.append import AppendOptions

PRODUCE = 0
PLAIN_FROM = 7
"""The first version of Produce that may be plain: in earlier ones zstd is refused."""


@value
class PlainHead:
    """The fields of a Produce besides its batch.

    acks: 1 or -1; topic: "" from version 13; topic_id: zeros before version 13.
    is_built_here: this broker has built the batch, so its CRC needs no check. options: None for a Kafka client.
    """

    api_version: int
    client_id: str | None
    acks: int
    timeout_ms: int
    topic: str
    topic_id: Uuid
    index: int
    is_built_here: bool = False
    transactional_id: str | None = None
    options: "AppendOptions | None" = None


class PlainProduce:
    """The fast path's counterpart of `Requested`.

    records: a writable view that the node owns. base_offset, log_start_offset, log_append_time_ms (-1: the records
    keep their own times): filled in by the node.
    """

    __slots__ = (
        "base_offset",
        "conn",
        "correlation",
        "head",
        "log_append_time_ms",
        "log_start_offset",
        "records",
    )
    __match_args__ = ("conn", "correlation", "head", "records")

    api_key: ClassVar[int] = PRODUCE

    conn: ConnId
    correlation: int
    head: PlainHead
    records: memoryview
    base_offset: int
    log_start_offset: int
    log_append_time_ms: int


@value
class Acknowledge:
    """The batches of `produces`, in the order in which they came, are committed: tell each session."""

    produces: Sequence[PlainProduce]
