"""The state of a Fetch that has no response yet, and of one attempt to read its partitions.

An attempt over many partitions is divided over several turns of the event loop, so its first results may be out of
date at its end. They may still be sent, because a faster response would have said the same, provided that their
slices (byte ranges of segment files) still exist. But an outdated result must not make the fetch wait, or make a
fetch session skip the partition.
"""

from enum import Enum, auto
from typing import TYPE_CHECKING, Final

from rafka.core.api.fetch_request import FetchPartition, FetchRequest
from rafka.core.api.fetch_response import PartitionData
from rafka.core.client_identity import ClientIdentity
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.log.segment import BatchLocation
from rafka.core.node.datapath.fetch_results import (
    PartitionRead,
    empty_partition,
    refused_partition,
    with_diverging_epoch,
)
from rafka.core.node.datapath.loaded_replies import SliceLoad
from rafka.core.replication.fetch_context import FetchContext, SessionEntry, SessionKey
from rafka.core.replication.leader import SILENCE_NS
from rafka.core.replication.partition import Partition
from rafka.core.scheduler import Account
from rafka.core.shape import field, mutable
from rafka.core.types import ConnId, Now, Ticket
from rafka.speedups import hot

if TYPE_CHECKING:
    from rafka.core.log.tiered.chunk import ReadWindow
    from rafka.core.node.security.authorization.records import RecordAccess

IDS_FROM = 13
"""The first version of Fetch that names topics by id."""
REPLICA_STATE_FROM = 15
"""The first version of Fetch that has the follower's id in `replica_state`."""
NEWEST_WORK = 9
"""The work of taking a log's newest batches, in units of the work of looking at a partition that has none."""
SLOW_WORK = 29
"""The work of any other read, or of an error."""
SLICE_WORK = 3
"""The work of sending one more slice of a partition."""


class FetchState(Enum):
    """What a fetch is doing or waiting for. `fetch.py` lists the transitions."""

    READING = auto()
    """An attempt is running. No fetch stays in this state between two events."""
    PARKED = auto()
    """It waits for a change in one of its partitions."""
    MARKED = auto()
    """It waits for the end of this turn, to be read again."""
    POSTPONED = auto()
    """It waits at the scheduler, to be read again."""
    PACED = auto()
    """It waits in the queue of the fetches that have many partitions and no session."""
    GATHERING = auto()
    """It lets many loads from the object store proceed, without being read again after each of them."""
    DIVIDED = auto()
    """It waits for the turn that continues its attempt."""
    LOOKING_UP = auto()
    """It waits for searches on disk."""
    ENDED = auto()
    """It has been answered, or its connection has closed."""


# Looking a member up in its Enum takes hundreds of instructions, so the fetch path uses these names.
READING: Final = FetchState.READING
PARKED: Final = FetchState.PARKED
MARKED: Final = FetchState.MARKED
POSTPONED: Final = FetchState.POSTPONED
PACED: Final = FetchState.PACED
GATHERING: Final = FetchState.GATHERING
DIVIDED: Final = FetchState.DIVIDED
LOOKING_UP: Final = FetchState.LOOKING_UP
ENDED: Final = FetchState.ENDED


@hot
class DelayedFetch:
    """A Fetch request that has not been answered yet."""

    __slots__ = (
        "account",
        "conn",
        "context",
        "correlation",
        "doubted_ns",
        "hides_fillers",
        "is_native",
        "missing",
        "pending_lookups",
        "places",
        "replica_id",
        "request",
        "seeks_replica",
        "state",
        "ticket",
        "until_ns",
        "uses_ids",
        "version",
    )

    @hot
    def __init__(
        self, event: Requested, request: FetchRequest, context: FetchContext, until_ns: int, account: Account
    ) -> None:
        self.state: FetchState = READING
        self.account = account
        self.conn: ConnId = event.conn
        self.correlation = event.correlation
        self.version = event.api_version
        self.uses_ids = event.api_version >= IDS_FROM
        self.is_native = False
        """Whether the fetch comes from a session of Rafka's native text protocol."""
        self.hides_fillers = False
        """Whether fillers must be left out of the response.

        A filler is a batch that some clients cannot read: one that compaction or an erasure has emptied, or the
        marker with which a mirror's failover resets the producers (`log/erasure/consumer_view.py`).
        """
        self.seeks_replica = False
        """Whether the client names its rack, and the broker may recommend a replica there."""
        self.request = request
        replica = request.replica_state
        self.replica_id = replica.replica_id if self.version >= REPLICA_STATE_FROM else request.replica_id
        """The follower's id; negative for a consumer."""
        self.context = context
        context.is_follower = self.replica_id >= 0
        self.places: dict[SessionKey, BatchLocation | ErrorCode] = {}
        """The results of the finished lookups, which search a segment file for the batch at the fetch offset."""
        self.pending_lookups = 0
        """The number of lookups that are queued or running."""
        self.until_ns = until_ns
        """The monotonic time at which the fetch stops waiting for records."""
        self.doubted_ns: int | None = None
        """When a partition's log was first found to end before the fetch offset; see `beyond_end`."""
        self.missing: dict[SessionKey, None] | None = None
        """The partitions that were missing or denied on arrival; None before the first attempt."""
        self.ticket = Ticket(0)
        """Non-zero while the fetch is in the purgatory."""

    @hot
    def identify(self, client: ClientIdentity) -> None:
        """Note in which form the client needs its batches.

        Followers need them as they are stored. So do mirrors and the commands that compare logs, which fetch as
        consumers. Those use topic ids, and name no other software than Rafka in ApiVersions.
        Other clients that are new enough for topic ids do name their software (KIP-511).
        """
        self.is_native = client.listener.is_native
        is_rafka = self.is_native or (self.uses_ids and client.software[0] in ("unknown", "rafka"))
        self.hides_fillers = self.replica_id < 0 and not is_rafka

    @hot
    def poll(self, cuts: int, now: Now | None) -> None:
        """Wake the session's idle partitions that have changed without a notification.

        `cuts` is `Outbox.cuts`, the number of times that any log was shortened. `now` is given only at the first
        attempt, when a follower's fetch also counts as its progress report.
        """
        self.context.poll(cuts, self.request.replica_state.replica_epoch, now)

    def denied_topics(self, access: "RecordAccess", now: Now) -> dict[str | bytes, ErrorCode]:
        """Return the topics that the client may not read, and wake their entries."""
        context = self.context
        denied = access.fetch_refusals(self.conn, context.topics(), now, is_follower=context.is_follower)
        if denied:
            for entry in context.entries():
                if entry.key[0] in denied:
                    entry.wake()
        return denied

    def beyond_end(
        self, partition: Partition, requested: FetchPartition, attempt: "FetchAttempt"
    ) -> PartitionData:
        """Answer a consumer whose fetch offset is beyond the end of the leader's log.

        The consumer may have read from a newer leader that this broker has not heard of. OFFSET_OUT_OF_RANGE would
        then make it give up a correct position. So the fetch waits until later fetches of the followers prove that
        this broker still leads, or until the followers have been silent for too long.
        """
        leading, now = partition.leading, attempt.at
        if leading is not None:
            if self.doubted_ns is None:
                self.doubted_ns, self.until_ns = now.mono, max(self.until_ns, now.mono + SILENCE_NS)
            if leading.proven_ns <= self.doubted_ns:
                # A diskless partition (`stored`) gets the proof from a commit to the object store instead.
                if leading.stored is not None and leading.stored.doubted_ns <= self.doubted_ns:
                    leading.stored.doubt(now)
                attempt.is_doubtful = attempt.is_doubtful or not leading.may_have_successor(now)
                return refused_partition(requested.partition, ErrorCode.NOT_LEADER_OR_FOLLOWER)
        epoch = requested.last_fetched_epoch
        diverging_epoch = (
            partition.consumer_diverging_epoch(epoch, requested.fetch_offset) if epoch >= 0 else None
        )
        return with_diverging_epoch(
            empty_partition(partition, requested), diverging_epoch or ErrorCode.OFFSET_OUT_OF_RANGE
        )


@mutable(repr=False)
class Lookup:
    """A search on disk for the batch at one partition's fetch offset; see `lookups.py`."""

    key: SessionKey
    partition: Partition
    offset: int
    generation: int
    """The log's generation when the fetch offset was found to be valid."""
    verified_for: int
    """See `Partition.lookup`."""
    check_bytes: int
    """An estimate of the bytes that must be checked for corruption first."""


@hot
@mutable
class FetchAttempt:
    """One pass over the partitions of a fetch, and the results so far."""

    at: Now
    """The time of the attempt's latest turn."""
    is_first: bool
    """Whether this is the first attempt of its fetch."""
    denied: dict[str | bytes, ErrorCode] | None
    """The topics that the client may not read."""
    entries: list[SessionEntry]
    limit_bytes: int = 0
    """The most records that the response may have, apart from a first batch that is larger."""
    work: int = 0
    """The work that the attempt has done in this turn."""
    position: int = 0
    """The number of entries that have been read or skipped."""
    is_divided: bool = False
    """Whether the attempt takes more than one turn."""
    rows: list[PartitionRead] = field(factory=list)
    """The result for each partition that has been read."""
    size_bytes: int = 0
    is_urgent: bool = False
    """Whether the response must leave at once, as for an error or a diverging epoch."""
    lookups: list[Lookup] = field(factory=list)
    """The partitions whose records have room in the response, but must first be looked up on disk."""
    reserved_bytes: int = 0
    """An estimate of the size of those records."""
    is_doubtful: bool = False
    """Whether a partition awaits proof that this node still leads it. The fetch is then retried soon."""
    loads: list[SliceLoad] | None = None
    """The results whose records must be read into memory before the response is sent; None if there are none."""
    window: "ReadWindow | None" = None
    """Limits how many partitions load records from the object store at a time; None if no partition needs any."""

    def load(self, partition: Partition, data: PartitionData) -> None:
        """Have a partition's slices read into memory before the response leaves."""
        self.loads = self.loads or []
        self.loads.append(SliceLoad(partition, data))

    def load_without_fillers(
        self, partition: Partition, data: PartitionData, offset: int, version: int
    ) -> None:
        """Like `load`, and leave out the fillers. `offset` and `version` are those of the fetch."""
        from rafka.core.log.erasure.consumer_view import ConsumerView

        readable_end = data.high_watermark if data.aborted_transactions is None else data.last_stable_offset
        self.loads = self.loads or []
        self.loads.append(
            SliceLoad(partition, data, ConsumerView(partition.log, offset, readable_end, version))
        )

    def gathering_ns(self, fetch: DelayedFetch, now: Now) -> int:
        """Return how long the fetch should pause for its loads from the object store; 0 or less if not at all.

        Errors and local records never wait for the store, and records from the store wait for one pause at most.
        """
        window = self.window
        if window is None or self.lookups or self.size_bytes > (window.ready_bytes if self.is_first else 0):
            return 0
        pause_ns = window.pause_ns
        if not pause_ns or any(row.is_refused for row in self.rows):
            return 0
        # As in Kafka, a read from the store may outlast the client's wait. Otherwise the number of fetches, each of
        # which looks at all partitions, would grow with the number of partitions.
        if self.is_first and fetch.request.max_wait_ms > 0:
            fetch.until_ns = max(fetch.until_ns, now.mono + pause_ns)
        return min(pause_ns, fetch.until_ns - now.mono)

    def is_outdated(self, fetch: DelayedFetch) -> bool:
        """Return whether a partition has changed since it was read or skipped."""
        return any(row.has_changed for row in self.rows) or len(fetch.context.awake()) > len(self.rows)

    def drop_stale_slices(self) -> None:
        """Withdraw the records whose files were truncated, replaced or deleted. The client asks for them again."""
        for row in self.rows:
            if row.size_bytes and row.partition is not None and isinstance(row.data.records, list):
                log = row.partition.log
                if log.generation != row.generation or log.log_start_offset > row.entry.wanted.fetch_offset:
                    row.data.records, row.size_bytes = b"", 0
        if self.loads is not None:
            self.loads = [load for load in self.loads if load.data.records]
