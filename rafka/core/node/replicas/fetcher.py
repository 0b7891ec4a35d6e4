"""Replicates from one leader, with one Fetch in flight for all partitions that this fetcher follows there.

    idle        no partition to fetch, or a backoff
    appending   a large response takes several turns
    syncing     the last response is not durable yet, so a Fetch would acknowledge less than it could
    in flight   the leader responds at once if it has records, otherwise after replica.fetch.wait.max.ms

The next Fetch acknowledges the last response, and is sent as soon as that is durable in every partition
(`core/replication/follower.py` explains why not earlier). A log whose sync takes longer than SYNC_WAIT_NS does not
delay the others: its partition leaves the session until the sync completes.

The leader's fetch session (KIP-227) stores each partition's position, so a request lists only changes. After a failed
request the fetcher starts a new session with a full fetch. A partition with an error or a rejected response is left
out for replica.fetch.backoff.ms, and a leader that does not respond is retried after the same time. A new leader that
has not yet seen its election will do so shortly, and commits nothing until it is fetched from: its backoff starts at
SOON_MS and doubles up to the setting. A throttled replica that is far behind is left out while the quota is spent
(`core/replication/throttle.py`).

A Fetch that has all partitions and lists no change may offer the leader a longer wait. The fetcher then interrupts
it if a partition is added or changes its leader epoch (`core/node/datapath/idle_followers.py`).

A partition's `following` is its follower state, which checks and appends the records, and may ask for an action such as
a truncation. Its `near_ns` is when the replica was last close to the leader's end. A log is added to `out.moved` to
have the node look at it again.

Sources: KIP-73, KIP-227; Kafka's `AbstractFetcherThread`, `FetchSessionHandler`, `RemoteLeaderEndPoint`.
"""

from collections import deque
from collections.abc import Callable

from rafka.core.api.fetch_request import (
    FetchRequest,
    FetchTopic,
    ForgottenTopic,
    ReplicaState,
)
from rafka.core.api.fetch_response import FetchResponse, PartitionData
from rafka.core.api.list_offsets_request import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from rafka.core.api.list_offsets_response import ListOffsetsResponse
from rafka.core.backoff import Backoff
from rafka.core.errors import ErrorCode
from rafka.core.events import Answered, PeerEvent
from rafka.core.fetch_parts import blank_fetch_partition
from rafka.core.machine import Address, Outbox, bind
from rafka.core.node.channels import Channel
from rafka.core.node.partitions import Partitions
from rafka.core.record.batch import HEADER_BYTES, size_at
from rafka.core.replication.fetch_session import FINAL_EPOCH
from rafka.core.replication.follower import (
    FetchVerified,
    FollowerAction,
    FollowerState,
    RejectResponse,
    RestartAt,
    TruncateTo,
)
from rafka.core.replication.leader import LiveBrokers
from rafka.core.replication.partition import Partition
from rafka.core.replication.throttle import Throttle
from rafka.core.scheduler import Account
from rafka.core.script import run
from rafka.core.shape import field, mutable, value
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now, TopicIdPartition, Uuid
from rafka.core.work_costs import APPENDED_BATCH_NS
from rafka.speedups import hot

SYNC_WAIT_NS = 500 * MS
SOON_MS = 10
BATCHES_A_STEP = 200
"""The work that one step may spend on a response, which is called its share.

Each batch costs one unit, and one more for every BATCH_BYTES of its size. Each partition costs PARTITION_BATCHES.
"""
PARTITION_BATCHES = 2
BATCH_BYTES = 16 << 10
INT32_MAX = (1 << 31) - 1
LATEST, EARLIEST_LOCAL = -1, -4
"""The special timestamps of ListOffsets for the log end, and for the first offset on the leader's disk."""

SessionPosition = tuple[int, int, int, int]
"""A partition's position in the session: fetch offset, last fetched epoch, leader epoch and log start offset."""
_OUTDATED: SessionPosition = (-1, -1, -1, -1)
"""Equals no position, so that the next request lists the partition again."""

_LEADER_BEHIND = (
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.UNKNOWN_LEADER_EPOCH,
    ErrorCode.UNKNOWN_TOPIC_ID,
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
)
"""Errors of a leader whose metadata is older than its follower's."""
_SESSION_LOST = (
    ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
    ErrorCode.INVALID_FETCH_SESSION_EPOCH,
    ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR,
)


@value
class ReplicaFetchSettings:
    """The settings replica.fetch.* and replica.socket.timeout.ms."""

    wait_max_ms: int = 500
    min_bytes: int = 1
    partition_max_bytes: int = 1 << 20
    response_max_bytes: int = 10 << 20
    backoff_ms: int = 1_000
    timeout_ms: int = 30_000
    idle_wait_max_ms: int = 0


@hot
@value
class FetchedRecords:
    """One partition's data in a fetch response."""

    records: memoryview
    high_watermark: int
    log_start_offset: int


@value
class _Remainder:
    """The records of one partition that did not fit into a turn's share, and are appended in the next turn."""

    partition: Partition
    following: FollowerState
    given: FetchedRecords
    offset: int
    """The log end offset after the records before them."""


class Truncation:
    """A running truncation of a follower's log."""

    __slots__ = ("given", "is_restart", "partition")

    def __init__(
        self, partition: Partition, *, is_restart: bool, given: FetchedRecords | None = None
    ) -> None:
        self.partition = partition
        self.is_restart = is_restart
        """Whether the whole log is discarded, to start again at another offset."""
        self.given = given
        """The records to append afterwards. They cannot be fetched again if the leader's log starts inside their
        first batch.
        """


@hot
class _FetchEntry:
    """One partition of a Fetch: the follower state and position at the time of the request."""

    __slots__ = ("following", "key", "offset", "partition", "told", "version")

    @hot
    def __init__(self, partition: Partition, following: FollowerState) -> None:
        self.partition = partition
        self.following = following
        self.version = partition.version
        self.key = partition.topic_id, partition.index
        self.offset, epoch = following.position()
        self.told: SessionPosition = (
            self.offset,
            epoch,
            following.leader_epoch,
            partition.log.log_start_offset,
        )
        """The position that the request reports to the leader."""

    @property
    @hot
    def is_current(self) -> bool:
        """Whether the partition still has the follower state that the request was built for."""
        return self.partition.following is self.following

    @property
    @hot
    def is_same(self) -> bool:
        """Whether the next Fetch can reuse this entry: the partition is unchanged and has no quota."""
        partition, log = self.partition, self.partition.log
        return (
            partition.version == self.version
            and partition.following is self.following
            and log.log_end_offset == self.offset
            and log.log_start_offset == self.told[3]  # the log start offset that the leader was told
            and not log.is_truncating
            and log.config.follower_quota is None
        )


class _OffsetLookup:
    """A query for the leader's end offset and then its start offset, by two ListOffsets requests."""

    __slots__ = ("asked", "end", "fetcher", "is_restart", "start", "wanted")

    def __init__(self, fetcher: "ReplicaFetcher", entry: _FetchEntry, *, is_restart: bool = False) -> None:
        self.fetcher = fetcher
        self.wanted = entry
        self.is_restart = is_restart
        """Whether the leader has none of the local records, so that the log must restart at the leader's start."""
        self.start = self.end = -1
        self.asked = LATEST
        """The special timestamp of the request in flight."""

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Pass a ListOffsets result to the fetcher."""
        self.fetcher.offset_listed(self, event, now)


class _Interruption:
    """An empty Fetch, which makes the leader respond to the Fetch before it."""

    __slots__ = ()

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Ignore the result. If the connection has failed, the interrupted Fetch has failed too."""


@hot
@mutable(repr=False)
class ReplicaFetcher:
    """Fetches records from the leader at `address`, and appends them to the local logs."""

    out: Outbox
    partitions: Partitions
    brokers: LiveBrokers
    settings: ReplicaFetchSettings
    throttle: Throttle
    leader_id: int
    address: Address
    channel: Channel
    on_truncated: Callable[[Truncation, object, Now], None]
    broker_epoch: int = -1
    """This broker's epoch; -1 while it is not registered."""
    idle_wait_ms: Callable[[], int] | None = None
    """Returns the wait to offer with a Fetch that reports nothing new, or 0 for no offer."""
    followed: dict[Partition, _FetchEntry | None] = field(factory=dict)
    """The last request entry of each partition; None: it has to be rebuilt."""
    is_asked: bool = False
    """Whether a Fetch is in flight."""
    _must_interrupt: bool = False
    """Whether the Fetch in flight has offered a longer wait, and has not been interrupted yet."""
    _busy: dict[Partition, None] = field(factory=dict)
    """Partitions with appended records that are not durable yet."""
    _patient_until: MonoNs = MonoNs(0)
    """Until when the next Fetch waits for the partitions in `_busy`."""
    _delayed: dict[Partition, MonoNs] = field(factory=dict)
    """The partitions that are left out of requests, each with the time at which it returns."""
    _early: dict[Partition, int] = field(factory=dict)
    """The last backoff, in ms, of partitions whose leader had not yet seen its election."""
    _rest_until: MonoNs = MonoNs(0)
    """The end of the backoff after a failed request."""
    _session_id: int = 0
    _session_epoch: int = 0
    _told: dict[TopicIdPartition, SessionPosition] = field(factory=dict)
    """The positions that the leader's fetch session holds."""
    _wanted: dict[TopicIdPartition, _FetchEntry] = field(factory=dict)
    """The entries of the Fetch in flight."""
    _unread: deque[tuple[_FetchEntry, PartitionData]] = field(factory=deque)
    """The partitions of the last response that have not had their turn."""
    _remainder: _Remainder | None = None
    """The rest of the partition at which the last step has ended, if it has not appended all its records."""
    _share: int = BATCHES_A_STEP
    """The units of work that are left in this step; see BATCHES_A_STEP."""
    _account: Account = field(init=False)
    """The scheduler's queue in which the steps of a response wait for replication's share of the thread."""

    def __attrs_post_init__(self) -> None:
        scheduler = self.out.scheduler
        self._account = scheduler.task(f"copying from broker {self.leader_id}", scheduler.replication)

    # ---- partitions ----------------------------------------------------------------------------------

    def follow(self, partition: Partition) -> None:
        """Start fetching a partition."""
        self.followed[partition] = None
        self._delayed.pop(partition, None)
        self._early.pop(partition, None)
        if self._must_interrupt:
            entry = self._wanted.get((partition.topic_id, partition.index))
            if entry is None or entry.partition is not partition or not entry.is_current:
                self._interrupt()

    def leave(self, partition: Partition) -> None:
        """Stop fetching a partition."""
        self.followed.pop(partition, None)
        self._delayed.pop(partition, None)
        self._early.pop(partition, None)
        self._busy.pop(partition, None)

    @hot
    def moved(self, partition: Partition) -> None:
        """Handle progress or a failure of a partition's log."""
        if partition in self._busy and (partition.following is None or _is_settled(partition)):
            del self._busy[partition]

    # ---- requests ------------------------------------------------------------------------------------

    @hot
    def tick(self, now: Now) -> None:
        """Go on with the last response, or send a Fetch if one is due. Called once per turn."""
        if self._is_appending:
            self._account.submit(self._read_on, now)
        if self.is_asked or self._is_appending or not self.followed or now.mono < self._rest_until:
            return
        if self._busy and now.mono < self._patient_until:
            return
        entries = self._ready(now)
        if not entries:
            return
        request = self._request(entries)
        is_unchanged = not request.topics and not request.forgotten_topics_data
        if is_unchanged and len(entries) == len(self.followed) and self.idle_wait_ms is not None:
            request.idle_wait_ms = self.idle_wait_ms()
            self._must_interrupt = request.idle_wait_ms > 0
        self.is_asked = True
        self.channel.send(self.out, self, self.address, request, self.settings.timeout_ms)

    def _interrupt(self) -> None:
        """Have the Fetch in flight answered, so that the next one can follow."""
        self._must_interrupt = False
        state = ReplicaState(replica_id=self.brokers.node_id, replica_epoch=self.broker_epoch)
        request = FetchRequest(replica_state=state, max_wait_ms=0, session_epoch=FINAL_EPOCH)
        self.channel.send(self.out, _Interruption(), self.address, request, self.settings.timeout_ms)

    def stop_appending(self) -> None:
        """Withdraw the step that waits at the scheduler, if there is one."""
        self.out.cancel(self._account, self._read_on)

    def close(self) -> None:
        """Leave the connection to another fetcher, whose responses must not queue behind a long wait."""
        self.stop_appending()
        if self._must_interrupt:
            self._interrupt()

    @hot
    def deadline(self, now: Now) -> MonoNs | None:
        """Return when the next tick is due. Call it directly after `tick`."""
        if self._is_appending:
            return now.mono
        if self.is_asked or not self.followed:
            return None
        if now.mono < self._rest_until:
            return self._rest_until
        if self._busy and now.mono < self._patient_until:
            return self._patient_until
        return min(self._delayed.values(), default=None)

    @hot
    def _ready(self, now: Now) -> list[_FetchEntry]:
        """Return the partitions to fetch now. There may be thousands, of which few have changed."""
        ready: list[_FetchEntry] = []
        for partition, previous_entry in self.followed.items():
            if previous_entry is not None and previous_entry.is_same:
                ready.append(previous_entry)
                continue
            following = self._fetchable(partition, previous_entry, now)
            if following is not None:
                entry = self.followed[partition] = _FetchEntry(partition, following)
                ready.append(entry)
                if following.leaders_watermark < 0 and entry.key in self._told:
                    # The old session would omit a high watermark that it sent to an earlier follower state.
                    self._session_epoch, self._told = 0, {}
        return ready

    @hot
    def _fetchable(
        self, partition: Partition, previous_entry: _FetchEntry | None, now: Now
    ) -> FollowerState | None:
        """Return a partition's follower state if it can be fetched now.

        `previous_entry` is the partition's entry in the previous Fetch, if that is still valid.
        """
        until = self._delayed.get(partition)
        if until is not None:
            if now.mono < until:
                return None
            del self._delayed[partition]
        following = partition.following
        if following is None or not following.is_ready:
            return None
        quota = partition.log.config.follower_quota
        if quota is None:
            return following
        if previous_entry is not None and self._told.get(previous_entry.key) == previous_entry.told:
            # The leader's session has this position, and omits a partition that has no new records.
            following.fetched_nothing(previous_entry.offset, now)
        until = self.throttle.spent_until(quota, partition.index, now)
        # Throttle only a replica that has been out of sync for a while: commits may wait for any other.
        if until is not None and now.mono - following.near_ns > self.brokers.lag_max_ns:
            self._delayed[partition] = until
            return None
        return following

    @hot
    def _request(self, ready: list[_FetchEntry]) -> FetchRequest:
        """Build a full Fetch, or an incremental one with the differences from the session."""
        positions: dict[TopicIdPartition, SessionPosition] = {}
        topics: dict[Uuid, FetchTopic] = {}
        self._wanted = {}
        for entry in ready:
            key = entry.key
            positions[key] = entry.told
            self._wanted[key] = entry
            if self._told.get(key) == entry.told:
                continue
            topic_id, index = key
            topic = topics.get(topic_id)
            if topic is None:
                topic = topics[topic_id] = FetchTopic(topic_id=topic_id)
            offset, epoch, leader_epoch, start = entry.told
            wanted = blank_fetch_partition()
            wanted.partition = index
            wanted.current_leader_epoch = leader_epoch
            wanted.fetch_offset = offset
            wanted.last_fetched_epoch = epoch
            wanted.log_start_offset = start
            wanted.partition_max_bytes = self.settings.partition_max_bytes
            wanted.verify = entry.following.asks_to_verify
            topic.partitions.append(wanted)
        forgotten: dict[Uuid, ForgottenTopic] = {}
        for key in self._told:
            if key not in positions:
                topic_id, index = key
                forgotten_topic = forgotten.setdefault(topic_id, ForgottenTopic(topic_id=topic_id))
                forgotten_topic.partitions.append(index)
        self._told = positions
        return FetchRequest(
            replica_state=ReplicaState(replica_id=self.brokers.node_id, replica_epoch=self.broker_epoch),
            max_wait_ms=self.settings.wait_max_ms,
            min_bytes=self.settings.min_bytes,
            max_bytes=self.settings.response_max_bytes,
            session_id=self._session_id,
            session_epoch=self._session_epoch,
            topics=list(topics.values()),
            forgotten_topics_data=list(forgotten.values()),
        )

    # ---- responses -----------------------------------------------------------------------------------

    @hot
    def answered(self, event: PeerEvent, now: Now) -> None:
        """Handle the leader's response, or the failure of the request."""
        self.is_asked = self._must_interrupt = False
        entries, self._wanted = self._wanted, {}
        if not isinstance(event, Answered):
            self._reset_session()
            self._back_off(now)
            return
        response = event.body
        assert isinstance(response, FetchResponse)
        if response.error_code:
            if response.error_code not in _SESSION_LOST or self._session_id == 0:
                self._back_off(now)
            self._reset_session()
            return
        if response.session_id:
            is_next = response.session_id == self._session_id and self._session_epoch < INT32_MAX
            self._session_epoch = self._session_epoch + 1 if is_next else 1
            self._session_id = response.session_id
        else:
            self._reset_session()
        for topic in response.responses:
            for data in topic.partitions:
                entry = entries.get((topic.topic_id, data.partition_index))
                if entry is not None:
                    self._unread.append((entry, data))
        self._account.submit(self._read_on, now)

    @property
    @hot
    def _is_appending(self) -> bool:
        return self._remainder is not None or bool(self._unread)

    @hot
    def _read_on(self, now: Now) -> None:
        """Handle one step's share of the response."""
        self._share = BATCHES_A_STEP
        remainder, self._remainder = self._remainder, None
        if (
            remainder is not None
            and remainder.partition.following is remainder.following
            and remainder.partition in self.followed
        ):
            self.append(
                remainder.partition, remainder.following, remainder.given, remainder.offset, now, is_rest=True
            )
        while self._unread and self._share > 0:
            entry, data = self._unread.popleft()
            self._share -= PARTITION_BATCHES
            if entry.is_current and entry.partition in self.followed:
                self._take(entry, data, now)
        self._account.spend((BATCHES_A_STEP - self._share) * APPENDED_BATCH_NS)
        self._patient_until = MonoNs(now.mono + SYNC_WAIT_NS)

    @hot
    def _take(self, entry: _FetchEntry, data: PartitionData, now: Now) -> None:
        """Handle one partition of a response: an error, a diverging epoch, or records."""
        partition, following = entry.partition, entry.following
        # With the leader's offsets, this error means that the follower has missed tombstones or markers, and must
        # copy the log again (`datapath/outdated_logs.py`).
        if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE and data.high_watermark >= 0:
            following.is_outdated = True
            self.followed[partition] = None
            self.out.moved.append(partition.log)
            return
        if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
            self._list_offsets(_OffsetLookup(self, entry), now)
            return
        if data.error_code:
            pause_ms = self.settings.backoff_ms
            if data.error_code in _LEADER_BEHIND:
                pause_ms = Backoff(SOON_MS, pause_ms).after(self._early.get(partition, 0))
                self._early[partition] = pause_ms
            self.delay(partition, now, pause_ms)
            return
        if not following.is_ready:
            return
        if data.diverging_epoch.end_offset >= 0:
            partition.once_committed = max(partition.once_committed, following.high_watermark)
            epoch = data.diverging_epoch
            self._act(partition, following.diverged(epoch.epoch, epoch.end_offset), now)
            return
        records = data.records if isinstance(data.records, bytes | bytearray | memoryview) else b""
        if (quota := partition.log.config.follower_quota) is not None:
            self.throttle.record(len(records), quota, partition.index, now)
        fetched = FetchedRecords(memoryview(records), data.high_watermark, data.log_start_offset)
        self.append(partition, following, fetched, entry.offset, now)

    @hot
    def append(
        self,
        partition: Partition,
        following: FollowerState,
        given: FetchedRecords,
        offset: int,
        now: Now,
        *,
        is_rest: bool = False,
    ) -> None:
        """Append records fetched at `offset`, or start the action that the follower needs first.

        `is_rest` says that the records are what an earlier turn has left of a response.
        """
        log, records = partition.log, self._share_of(given.records)
        end_before, is_partial = log.log_end_offset, len(records) < len(given.records)
        expected_bytes = log.size_bytes + len(records) if is_partial else -1
        if is_rest:
            outcome = following.received_rest(records, offset, now)
        else:
            outcome = following.received(records, offset, given.high_watermark, given.log_start_offset, now)
        # Only if every batch was appended: after a corrupt one, the rest would pass for a gap left by compaction.
        if is_partial and log.size_bytes == expected_bytes:
            rest = FetchedRecords(given.records[len(records) :], given.high_watermark, given.log_start_offset)
            self._remainder = _Remainder(partition, following, rest, log.log_end_offset)
        if log.log_end_offset > end_before:
            self._busy[partition] = None
            self.partitions.schedule_flush(partition)
            self.partitions.space.spend(log, len(records), now)
            # Move the partition to the end, so that the others come first when a request lists them again.
            self.followed[partition] = self.followed.pop(partition)
        elif len(records) and outcome is None:
            self.delay(partition, now)  # no batch could be appended
        self.out.moved.append(partition.log)
        if outcome is not None:
            self._act(partition, outcome, now, given)

    @hot
    def _share_of(self, records: memoryview) -> memoryview:
        """Return the first batches of `records` that fit into this turn's share, but at least one, and charge for
        them.
        """
        position = 0
        while len(records) - position >= HEADER_BYTES:
            size_bytes = size_at(records, position)[1]
            if not HEADER_BYTES <= size_bytes <= len(records) - position:
                break
            if position and self._share <= 0:
                return records[:position]
            self._share -= 1 + size_bytes // BATCH_BYTES
            position += size_bytes
        return records

    def _act(
        self, partition: Partition, outcome: FollowerAction, now: Now, given: FetchedRecords | None = None
    ) -> None:
        """Truncate the log, restart it, fetch again or reject the response, as the follower has decided."""
        from rafka.core.node.replicas.truncations import announce_cut

        # A log cannot be truncated while the node's shared journal still has its batches.
        if isinstance(outcome, TruncateTo | RestartAt) and not partition.log.leave_journal():
            self.delay(partition, now, SOON_MS)  # the next response will ask for the same truncation
        elif isinstance(outcome, TruncateTo):
            # The truncated batches are kept in files with this prefix, if there is one. That copy must succeed if
            # they were ever below the high watermark (`once_committed`).
            copy_prefix = announce_cut(self.out, partition, outcome.offset)
            is_committed = outcome.offset < partition.once_committed
            run(
                partition.log.truncate_to(outcome.offset, copy_prefix, needs_copy=is_committed),
                self.out,
                bind(self.on_truncated, Truncation(partition, is_restart=False)),
            )
        elif isinstance(outcome, RestartAt):
            following = partition.following
            assert following is not None
            if outcome.offset is None:
                entry = _FetchEntry(partition, following)
                self._list_offsets(_OffsetLookup(self, entry, is_restart=True), now)
                return
            # This is routine for a tiered log, whose older records are in the object store.
            level = "info" if partition.log.may_outlive_files else "warning"
            self.out.note(level, "log begins anew", log=partition.log.directory, offset=outcome.offset)
            truncation = Truncation(partition, is_restart=True, given=given)
            start = partition.log.log_start_offset
            # A restart that does not move the log forward discards records as a truncation does, so it is announced.
            is_cut = outcome.offset <= start < partition.log.log_end_offset
            copy_prefix = announce_cut(self.out, partition, start) if is_cut else None
            run(
                partition.log.restart_at(outcome.offset, copy_prefix, outcome.producers),
                self.out,
                bind(self.on_truncated, truncation),
            )
        elif isinstance(outcome, FetchVerified):
            # The next Fetch must list the partition, to ask the leader to verify the batches before it sends them.
            if (key := (partition.topic_id, partition.index)) in self._told:
                self._told[key] = _OUTDATED
        elif isinstance(outcome, RejectResponse):
            self.out.note(
                "error",
                "leader refused",
                log=partition.log.directory,
                leader=self.leader_id,
                reason=outcome.reason,
            )
            self.delay(partition, now)

    # ---- the leader's start and end offsets ----------------------------------------------------------

    def _list_offsets(self, lookup: _OffsetLookup, now: Now) -> None:
        partition = lookup.wanted.partition
        self.delay(partition, now)  # until both offsets are known
        requested = ListOffsetsPartition(
            partition_index=partition.index,
            current_leader_epoch=partition.leader_epoch,
            timestamp=lookup.asked,
        )
        topic = ListOffsetsTopic(name=partition.topic, partitions=[requested])
        request = ListOffsetsRequest(replica_id=self.brokers.node_id, topics=[topic])
        self.channel.send(self.out, lookup, self.address, request, self.settings.timeout_ms)

    def offset_listed(self, ends: _OffsetLookup, event: PeerEvent, now: Now) -> None:
        """Handle a ListOffsets result: ask for the start after the end, then act on both."""
        entry = ends.wanted
        if not entry.is_current or entry.partition not in self.followed or not isinstance(event, Answered):
            return
        response = event.body
        assert isinstance(response, ListOffsetsResponse)
        results = [result for topic in response.topics for result in topic.partitions]
        if len(results) != 1 or results[0].error_code or results[0].offset < 0:
            return
        if ends.asked == LATEST:
            ends.end, ends.asked = results[0].offset, EARLIEST_LOCAL
            self._list_offsets(ends, now)
            return
        ends.start = results[0].offset
        following = entry.following
        if entry.offset == entry.partition.log.log_end_offset and following.is_ready:
            self._delayed.pop(entry.partition, None)
            entry.partition.once_committed = max(entry.partition.once_committed, following.high_watermark)
            is_restart = ends.is_restart
            outcome = RestartAt(ends.start) if is_restart else following.out_of_range(ends.start, ends.end)
            if outcome == RestartAt(ends.start):
                # The new log lacks the earlier batches, so it takes the producers' state from the leader.
                outcome = RestartAt(ends.start, bytes(results[0].producer_snapshot))
            self._act(entry.partition, outcome, now)

    # ---- session and backoff -------------------------------------------------------------------------

    def _reset_session(self) -> None:
        """Drop the fetch session."""
        self._session_id = self._session_epoch = 0
        self._told = {}

    def _back_off(self, now: Now) -> None:
        self._rest_until = MonoNs(now.mono + self.settings.backoff_ms * MS)

    def delay(self, partition: Partition, now: Now, pause_ms: int | None = None) -> None:
        """Leave a partition out for a while; by default for replica.fetch.backoff.ms."""
        if partition in self.followed:
            self.followed[partition] = None
            pause_ms = self.settings.backoff_ms if pause_ms is None else pause_ms
            self._delayed[partition] = MonoNs(now.mono + pause_ms * MS)


@hot
def _is_settled(partition: Partition) -> bool:
    log = partition.log
    return log.is_offline or log.durable_offset == log.log_end_offset
