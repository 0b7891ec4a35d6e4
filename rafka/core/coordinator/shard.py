"""The two interfaces that a coordinator implements to run on `node/coordinators/runtime.py`.

A coordinator keeps its state in an internal topic. A `Shard` is the state of one partition: it decides and applies,
and knows nothing of logs, replicas or leadership. The `Coordinator` creates shards and knows the shapes of its
requests and responses. The runtime calls a shard in this order:

    apply, apply_marker               for the whole log
    started                           again when the node begins to serve, if that is later
    handle, tick, metadata_changed    each returns a decision, whose write ends in one of:
        apply, apply_marker           once it is committed, in log order
        write_failed                  otherwise
    ended                             when the broker stops leading the partition

Durable state changes only in `apply` and `apply_marker`, so a failed write needs no rollback. In return, a shard does
not see its uncommitted writes, and must track them itself if a later decision depends on them.
Source: Kafka's `CoordinatorShard`.
"""

from collections.abc import Mapping, Sequence
from typing import Protocol, TypeVar

from rafka.core.client_identity import ClientIdentity
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.message import Message
from rafka.core.note_limit import LimitedNote
from rafka.core.record.marker import ProducerIdAndEpoch, TransactionMarker
from rafka.core.shape import value
from rafka.core.types import MonoNs, Now, Offset

ShardRecord = tuple[bytes, bytes | None]
"""A record's key, and its value or None for a tombstone."""
ShardParts = Mapping[int, object] | list[tuple[int, object]]
"""Request bodies by partition index; as pairs if a partition may get several."""


def check_interval_ns(interval_ms: int, index: int) -> int:
    """Return the interval of a periodic check in the shard of partition `index`.

    The interval is shortened by up to a tenth, depending on the index, so that shards that started together do not
    all run their checks in the same turn of the event loop.
    """
    return interval_ms * 1_000 * (1_000 - index % 100)


class ShardCaller(Protocol):
    """The part of a shard that waits for another broker."""

    def answered(self, call: "ShardCall", response: Message | None, now: Now) -> "ShardDecision":
        """Decide on the result of a call. The runtime does not call this after the shard has ended.

        A response of None means that the call failed, and may or may not have been executed.
        """


@value
class ShardCall:
    """A request that a shard sends to a broker, which may be the local broker."""

    node_id: int
    request: Message
    owner: ShardCaller
    """Receives the response."""
    context: object = None
    """Any value that helps the owner to match the response with its own state."""


class ShardPartition(Protocol):
    """The partition of a shard. While the shard serves, this broker is its leader in `leader_epoch`."""

    index: int
    leader_epoch: int


@value
class ShardDecision:
    """At most one batch to append, and the replies to send once it is committed."""

    records: Sequence[ShardRecord] = ()
    replies: Sequence[Reply] = ()
    producer: ProducerIdAndEpoch | None = None
    """Set if the records are part of this producer's transaction."""
    marker: TransactionMarker | None = None
    """A marker to append. A decision with a marker has no records."""
    calls: Sequence[ShardCall] = ()
    """Sent once the batch is committed, and not at all if the write fails."""
    notes: Sequence[LimitedNote] = ()
    """Logged once the batch is committed, and not at all if the write fails."""


@value
class MetadataChange:
    """The topics and brokers whose committed metadata has changed. The image already has the new state."""

    deleted_topics: Sequence[str] = ()
    changed_topics: Sequence[str] = ()
    """Topics with new partitions, replicas, leaders, in-sync replicas or settings."""
    changed_brokers: Sequence[int] = ()


class Shard(Protocol):
    """The state machine of one partition of a coordinator's topic."""

    def apply(
        self, record: ShardRecord, offset: Offset, producer: ProducerIdAndEpoch | None, now: Now
    ) -> None:
        """Apply a committed record to the state. This method must never raise.

        `producer` is set if the record is part of that producer's transaction.
        """

    def apply_marker(self, marker: TransactionMarker, now: Now) -> None:
        """Apply a committed transaction marker to the state."""

    def started(self, now: Now) -> None:
        """Start or restart the timers. Metadata changes from before the first call are not reported."""

    def handle(self, event: Requested, client: ClientIdentity, now: Now) -> ShardDecision:
        """Decide a request. The shard may also park the request, that is, keep it and reply in a later decision."""

    def deadline(self) -> MonoNs | None:
        """Return when `tick` is next due."""

    def tick(self, now: Now) -> ShardDecision:
        """Decide on the timers that are due."""

    def metadata_changed(self, change: MetadataChange, now: Now) -> ShardDecision:
        """Decide on a change of the cluster's metadata."""

    def write_failed(self, decision: ShardDecision, now: Now) -> None:
        """Learn that a decision will not be applied to this shard. The runtime fails its replies."""

    def ended(self) -> Sequence[Reply]:
        """Stop serving, and return error replies for all parked requests."""


S_co = TypeVar("S_co", bound=Shard, covariant=True)


class Coordinator(Protocol[S_co]):
    """The stateless part of a coordinator."""

    topic: str
    name: str
    """A plural noun for its state in log output, such as "groups"."""
    write_timeout_ms: int
    """How long replies wait for a write to be replicated."""

    def new_shard(self, partition: ShardPartition, /) -> S_co:
        """Create an empty shard."""

    def split(self, event: Requested, partition_count: int) -> ShardParts:
        """Return the request body for each partition that a request concerns."""

    def merge(self, request: object, responses: Sequence[object]) -> object:
        """Merge the responses to a request that was broadcast, or that has no part or several."""

    def needs_stable_read(self, request: object) -> bool:
        """Whether a request is decided only after the writes pending at its arrival have ended."""

    def reveals_pending_writes(self, response: object) -> bool:
        """Whether a response shows volatile state, and is held until the pending writes are committed."""

    def unavailable_response(self, event: Requested, code: ErrorCode) -> object:
        """Return the error response to a request that reached no shard."""

    def failed_response(self, response: object, code: ErrorCode) -> object:
        """Return the error response for a failed or timed-out write. It may modify `response`."""
