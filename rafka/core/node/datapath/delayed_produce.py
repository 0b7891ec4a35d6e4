"""The state of a Produce from its arrival to its response.

A request has one *part* for each partition. The same object carries the batch through validation, waits for its
commit, and holds its result.

A *plain* produce is one that its connection's session has recognised by its first bytes, and has not decoded in
full. A `PlainHead` has the fields before the batches, such as acks and the timeout.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.plain_produce import PlainHead, PlainProduce
from rafka.core.record.batch import Batch, Header
from rafka.core.record.stream import CpuSteps
from rafka.core.record.validate import BatchRejection
from rafka.core.replication.partition import Partition
from rafka.core.shape import field, mutable
from rafka.core.types import ZERO_UUID, Buffer, ConnId, Now, Ticket
from rafka.speedups import hot

if TYPE_CHECKING:
    from rafka.core.append import AppendOptions

IDS_FROM: Final = 13
"""The first version of Produce that names topics by id."""
NOT_LEADER: Final = BatchRejection(ErrorCode.NOT_LEADER_OR_FOLLOWER, "")
_WITH_LOG_START: Final = (
    ErrorCode.INVALID_RECORD,
    ErrorCode.INVALID_TIMESTAMP,
    ErrorCode.INVALID_PRODUCER_EPOCH,
    ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
    ErrorCode.UNKNOWN_PRODUCER_ID,
    ErrorCode.NOT_ENOUGH_REPLICAS,
    ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    ErrorCode.REQUEST_TIMED_OUT,
)
"""The errors whose response includes the log start offset."""

TopicParts = tuple[str | bytes, int]
"""A topic's name or id, and the number of its parts."""


@hot
@mutable(repr=False)
class Arrivals:
    """The produces that have begun to wait in the same turn with the same timeout. They share one timer."""

    on_complete: Callable[["DelayedProduce"], None]
    produces: list["DelayedProduce"] = field(factory=list)
    unanswered: int = 0
    ticket: Ticket = Ticket(0)
    """Their common number in the purgatory, which runs the timer."""


@hot
@mutable(repr=False)
class DelayedProduce:
    """A Produce that has no response yet."""

    conn: ConnId
    correlation: int
    head: PlainHead
    topics: list[TopicParts]
    plain: PlainProduce | None = None
    """The session's slot for the response, if the session has a template for one without errors."""
    parts: list["PartitionAppend"] = field(factory=list)
    """In the order of the request."""
    served: int = 0
    """The number of parts that have left the backlog."""
    unappended: int = 0
    """The number of parts that have been neither appended nor refused."""
    missing: int = 0
    """The number of parts that wait in their partitions."""
    arrivals: Arrivals | None = None
    """Its timer, from the last append to the response."""


@hot
@mutable(repr=False)
class Portion:
    """Consecutive parts of a request that are validated first, and then appended in one turn. Usually that is all."""

    produce: DelayedProduce
    room: int
    """How many more parts fit into the portion. A part whose log has no files yet counts several times."""
    parts: list["PartitionAppend"] = field(factory=list)
    steps: CpuSteps[None] | None = None
    """The validation of the last part, if that is still in progress."""
    grown_bytes: int = 0
    """By how much recompression has enlarged the batches, which stay in memory until the portion is complete."""


@hot
@mutable(repr=False)
class PartitionAppend:
    """One partition's part of a produce. It is a `CommitWaiter`."""

    request: DelayedProduce
    topic: str | bytes
    index: int
    records: Buffer | None
    """The bytes as they were sent, until the append."""
    options: "AppendOptions | None"
    partition: Partition | None = None
    """None if this node has no replica."""
    header: Header | None = None
    """The header as it was sent; None if it is unreadable."""
    batch: Batch | None = None
    """The batch to store, from its validation until its append."""
    rejection: BatchRejection | None = None
    is_waiting: bool = False
    is_repeat: bool = False
    """Whether the log already had the batch, so that `base_offset` is that of the original."""
    base_offset: int = -1
    log_append_time_ms: int = -1
    log_start_offset: int = -1

    def refuse(self, rejection: BatchRejection) -> None:
        """Make an error the result."""
        self.rejection = rejection
        self.base_offset = self.log_append_time_ms = self.log_start_offset = -1
        has_reached_log = self.header is not None or self.is_waiting
        if self.partition is not None and has_reached_log and rejection.error_code in _WITH_LOG_START:
            self.log_start_offset = self.partition.log.log_start_offset

    @hot
    def begin_wait(self) -> None:
        """Hold the response back until `committed` or `lost` is called."""
        self.is_waiting = True
        self.request.missing += 1

    @hot
    def committed(self, _now: Now, /) -> None:
        """See `CommitWaiter`."""
        self.is_waiting = False
        request = self.request
        request.missing -= 1
        if not request.missing and request.arrivals is not None:
            request.arrivals.on_complete(request)

    def lost(self, code: ErrorCode, now: Now, /) -> None:
        """See `CommitWaiter`."""
        self.conclude(BatchRejection(code, ""), now)

    def conclude(self, rejection: BatchRejection | None, now: Now) -> None:
        """End the wait, with an error or without one."""
        if rejection is not None:
            self.refuse(rejection)
        self.committed(now)


@hot
def from_plain(plain: PlainProduce) -> DelayedProduce:
    """Begin a request that its session has recognised by its prefix."""
    head = plain.head
    topic: str | bytes = head.topic_id if head.api_version >= IDS_FROM else head.topic
    produce = DelayedProduce(plain.conn, plain.correlation, head, [(topic, len(plain.batches))], plain)
    for index, records in plain.batches:
        produce.parts.append(PartitionAppend(produce, topic, index, records, head.options))
    produce.unappended = len(produce.parts)
    return produce


@hot
def from_decoded(event: Requested) -> DelayedProduce:
    """Begin a request that was decoded in full."""
    request = event.body
    assert isinstance(request, ProduceRequest)
    head = PlainHead(
        event.api_version,
        event.client_id,
        request.acks,
        request.timeout_ms,
        "",
        ZERO_UUID,
        transactional_id=request.transactional_id,
    )
    produce = DelayedProduce(event.conn, event.correlation, head, [])
    for topic_data in request.topic_data:
        topic: str | bytes = topic_data.topic_id if head.api_version >= IDS_FROM else topic_data.name
        produce.topics.append((topic, len(topic_data.partition_data)))
        for data in topic_data.partition_data:
            options = None if type(data) is PartitionProduceData else getattr(data, "options", None)
            if data.expected_offset >= 0:
                options = _at_offset(data.expected_offset)
            produce.parts.append(PartitionAppend(produce, topic, data.index, data.records, options))
    produce.unappended = len(produce.parts)
    return produce


def _at_offset(offset: int) -> "AppendOptions":
    from rafka.core.append import AppendOptions

    return AppendOptions(offset)
