"""The form in which a session hands over the usual Produce: one object to the node and back, instead of a dozen.

Nearly every Produce is *plain*: it is for partitions of one topic, and differs from the previous request only in
those partitions and their batches. The repeated fields are decoded once into a shared `PlainHead`. The request is a
`PlainProduce`. The session creates it as its slot in the response queue; the node takes it as an event, fills in the
offsets and returns it in `Acknowledge`. A response with errors is an ordinary `Reply`. Only the decoding and encoding
differ from those of a `Requested`: the same code validates and appends both.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, ClassVar

from rafka.core.shape import value
from rafka.core.types import ConnId, Uuid
from rafka.speedups import hot

if TYPE_CHECKING:
    from rafka.core.append import AppendOptions

PRODUCE = 0
PLAIN_FROM = 7
"""The first version of Produce that may be plain: in earlier ones zstd is refused."""
PLAIN_PARTITIONS_MAX = 2000
"""The most partitions of a plain produce."""

PlainBatch = tuple[int, memoryview]
"""A partition's index, and a writable view of its records, which the node owns."""
PlainResult = tuple[int, int, int, int]
"""A partition's index, the batch's base offset, its log append time or -1, and the log start offset."""


@hot
@value
class PlainHead:
    """The fields of a Produce besides its partitions."""

    api_version: int
    client_id: str | None
    acks: int
    """1 or -1."""
    timeout_ms: int
    topic: str
    """Empty from version 13 on."""
    topic_id: Uuid
    """All zeros before version 13."""
    is_built_here: bool = False
    """Whether this broker has built the batches, so that their CRCs need no check."""
    transactional_id: str | None = None
    options: "AppendOptions | None" = None
    """None for a Kafka client."""


@hot
class PlainProduce:
    """A plain Produce, the counterpart of `Requested`. The node fills in `results`."""

    __slots__ = ("batches", "conn", "correlation", "head", "results")
    __match_args__ = ("conn", "correlation", "head", "batches")

    api_key: ClassVar[int] = PRODUCE

    conn: ConnId
    correlation: int
    head: PlainHead
    batches: list[PlainBatch]
    results: list[PlainResult]
    """One for each batch, in the same order."""

    @property
    def size_bytes(self) -> int:
        """The size of all its records."""
        return sum([len(records) for _, records in self.batches])


@hot
@value
class Acknowledge:
    """Tell the sessions that the batches of these produces are committed. They are in the order of their arrival."""

    produces: Sequence[PlainProduce]
