"""The fast path of Produce: one object from the session to the log and back, instead of a dozen.

Nearly every Produce is *plain*: it carries one batch for one partition, and differs from the previous request only
in that batch. The repeated fields are decoded once into a shared `PlainHead`. The request is a `PlainProduce`. The
session creates it as its slot in the response queue; the node takes it as an event, fills in the offsets and
returns it in `Acknowledge`. An unusual request, or one for a partition in an unusual state, is served as a
`Requested` with the same result (tests/core/node/test_plain.py compares both paths).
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
    """The fields of a Produce besides its batch."""

    api_version: int
    client_id: str | None
    acks: int
    """1 or -1."""
    timeout_ms: int
    topic: str
    """Empty from version 13 on."""
    topic_id: Uuid
    """All zeros before version 13."""
    index: int
    is_built_here: bool = False
    """Whether this broker has built the batch, so that its CRC needs no check."""
    transactional_id: str | None = None
    options: "AppendOptions | None" = None
    """None for a Kafka client."""


class PlainProduce:
    """A Produce on the fast path, the counterpart of `Requested`. The node fills in the last three fields."""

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
    """A writable view of the batch, which the node owns."""
    base_offset: int
    log_start_offset: int
    log_append_time_ms: int
    """-1 if the records keep their own timestamps."""


@value
class Acknowledge:
    """Tell the sessions that the batches of these produces are committed. They are in the order of their arrival."""

    produces: Sequence[PlainProduce]
