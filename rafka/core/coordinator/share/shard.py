"""One shard of the share coordinator, which stores the delivery state for the leaders of share partitions.

A share partition is one topic partition as one share group consumes it. The group coordinator initializes and
deletes its state. The partition's leader reads the state, which fences earlier leaders, and then writes changes. A
request is decided on the state that includes all uncommitted writes, and is answered after they are committed.

The topic is not compacted. Instead, a share partition gets a new snapshot after a number of updates, or when its
snapshot has become old (a cold snapshot). Pruning then deletes the records before the oldest current snapshot.
Both happen periodically, and also whenever the log has grown well beyond the live state, because a start or a failover
replays all that is not pruned.

Sources: KIP-932; Kafka's `ShareCoordinatorShard`.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final

from rafka.core.api.delete_records_request import (
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsTopic,
)
from rafka.core.api.delete_records_response import DeleteRecordsResponse
from rafka.core.api.initialize_share_group_state_request import PartitionData as InitializeData
from rafka.core.api.read_share_group_state_request import PartitionData as ReadData
from rafka.core.api.read_share_group_state_response import StateBatch
from rafka.core.api.write_share_group_state_request import PartitionData as WriteData
from rafka.core.client_identity import ClientIdentity
from rafka.core.coordinator.shard import MetadataChange, ShardCall, ShardDecision, ShardRecord
from rafka.core.coordinator.share.messages import (
    DELETE_STATE,
    READ_STATE,
    SUMMARIZE_STATE,
    StateApi,
    state_api_of,
    state_entries,
)
from rafka.core.coordinator.share.records import (
    StoredShareState,
    share_key_of,
    snapshot_record,
    state_after,
    update_record,
)
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.machine import Alarms
from rafka.core.message import Message
from rafka.core.metadata.image import Image
from rafka.core.metadata.topics.names import SHARE_GROUP_STATE
from rafka.core.record.marker import ProducerIdAndEpoch, TransactionMarker
from rafka.core.shape import field, mutable, value
from rafka.core.share.partition import ShareError
from rafka.core.share.state import (
    ACKNOWLEDGED,
    ARCHIVED,
    NO_START_OFFSET,
    SharePartitionKey,
    StateRange,
    combine,
    combine_into,
    state_ranges,
)
from rafka.core.types import MonoNs, Now, Offset

DELIVERY_COUNT_MAX: Final = 1 << 14
"""The highest delivery count that is accepted. It leaves a leader room to count further in 16 bits."""
COLD_SNAPSHOT_BYTES: Final = 512 << 10
"""The size from which further cold snapshots go into another batch."""
EARLY_PRUNE_RECORDS: Final = 64
"""The log is pruned early once it has grown by this many records, and two more for each share partition."""
EARLY_SNAPSHOT_DELAY_MS: Final = 5000
"""The time from such growth to the cold snapshots, which limits how often a busy log is pruned."""
EARLY_PRUNE_DELAY_MS: Final = 500
"""The time that those snapshots get to be committed."""
_ABSENT: Final = StoredShareState(-1, 0, 0, NO_START_OFFSET, -1, [])
"""Stands for the state of a share partition that is not initialized. Compared by identity."""


@value
class ShareCoordinatorSettings:
    """The settings `share.coordinator.*` that a shard obeys."""

    updates_per_snapshot: int
    cold_snapshot_interval_ms: int
    prune_interval_ms: int


@mutable(repr=False)
class ShareShard:
    """The `Shard` of partition `index` of __share_group_state."""

    index: int
    settings: ShareCoordinatorSettings
    image: Image
    states: dict[SharePartitionKey, StoredShareState] = field(factory=dict)
    """The committed states."""
    _pending: dict[SharePartitionKey, list[tuple[ShardRecord, StoredShareState | None]]] = field(factory=dict)
    """The uncommitted records of each share partition, each with the state that it leads to."""
    _records: list[ShardRecord] = field(factory=list)
    """The records of the decision in progress."""
    _snapshot_offsets: dict[SharePartitionKey, int] = field(factory=dict)
    """The log offset of each share partition's latest snapshot."""
    _end_offset: int = 0
    """The offset after the last applied record."""
    _cold_before: int = 0
    """The end offset at the last round of cold snapshots."""
    _records_since_round: int = 0
    """The number of records that were applied since that round."""
    _is_pruning_early: bool = False
    """Whether a round of cold snapshots for an early pruning is scheduled or in progress."""
    _pruned_before: int = 0
    """The log start offset after the last successful pruning."""
    _timers: Alarms[Callable[[Now], ShardCall | None]] = field(factory=Alarms)

    def apply(
        self, record: ShardRecord, offset: Offset, producer: ProducerIdAndEpoch | None, now: Now
    ) -> None:
        """Apply a committed record."""
        del producer
        self._end_offset = offset + 1
        self._records_since_round += 1
        has_grown = self._records_since_round > EARLY_PRUNE_RECORDS + 2 * len(self.states)
        if has_grown and not self._is_pruning_early:
            self._is_pruning_early = True
            self._schedule(self._snapshot_all, EARLY_SNAPSHOT_DELAY_MS, now)
        key = share_key_of(record)
        if key is None:
            return
        self._forget_pending(key, record)
        before = self.states.get(key)
        state = state_after(record, before)
        if state is None:
            self.states.pop(key, None)
            self._snapshot_offsets.pop(key, None)
        elif state is not before:
            self.states[key] = state
            if state.updates == 0:
                self._snapshot_offsets[key] = offset

    def apply_marker(self, marker: TransactionMarker, now: Now) -> None:
        """Ignore a marker: no transaction writes share state."""

    def write_failed(self, decision: ShardDecision, now: Now) -> None:
        """Forget the records of a failed write, so that later decisions do not build on them."""
        del now
        for record in decision.records:
            key = share_key_of(record)
            assert key is not None
            self._forget_pending(key, record)

    def ended(self) -> Sequence[Reply]:
        """Return no replies, since no request is parked."""
        return ()

    # ---- requests ----------------------------------------------------------------------------------

    def handle(self, event: Requested, client: ClientIdentity, now: Now) -> ShardDecision:
        """Decide a request of any of the five APIs."""
        del client
        request: Any = event.body
        api = state_api_of(request)
        results = [
            (
                topic_id,
                self._decide(api, SharePartitionKey(request.group_id, topic_id, data.partition), data, now),
            )
            for topic_id, data in state_entries(request)
        ]
        records, self._records = self._records, []
        return ShardDecision(records, [Reply(event.conn, event.correlation, api.response(results))])

    def _decide(self, api: StateApi, key: SharePartitionKey, data: Message, now: Now) -> Message:
        state = self._latest(key)
        error = _invalid(key, data) or _fenced(data, state) or self._unknown(key)
        if error is not None:
            return api.result(partition=key.partition, error_code=error.code, error_message=error.message)
        if isinstance(data, ReadData):
            return self._read(key, state, data, now)
        if api is SUMMARIZE_STATE:
            return _summary(key, state)
        if isinstance(data, WriteData):
            self._write(key, state, data, now)
        elif isinstance(data, InitializeData):
            self._initialize(key, state, data, now)
        elif api is DELETE_STATE and state is not _ABSENT:
            self._snapshot(key, None, now)
        return api.result(partition=key.partition)

    def _unknown(self, key: SharePartitionKey) -> ShareError | None:
        topic = self.image.topic_by_id(key.topic_id)
        if topic is None or key.partition >= len(topic.partitions):
            return ShareError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        return None

    def _initialize(
        self, key: SharePartitionKey, state: StoredShareState, data: InitializeData, now: Now
    ) -> None:
        is_repeated = data.start_offset in (NO_START_OFFSET, state.snapshot_start_offset)
        if is_repeated and state is not _ABSENT and state.state_epoch == data.state_epoch:
            return  # a late duplicate must not erase what was acknowledged since
        complete = -1 if data.start_offset == NO_START_OFFSET else 0
        fresh = StoredShareState(
            state.snapshot_epoch, data.state_epoch, state.leader_epoch, data.start_offset, complete, []
        )
        self._snapshot(key, fresh._replace(placed_offset=data.start_offset) if data.is_placed else fresh, now)

    def _read(self, key: SharePartitionKey, state: StoredShareState, data: ReadData, now: Now) -> Message:
        """Return a share partition's state. A higher leader epoch is stored, which fences the earlier leaders."""
        if data.leader_epoch > state.leader_epoch:
            state = state._replace(leader_epoch=data.leader_epoch)
            rewound = _without_lost_records(state, data)
            if rewound is None:
                self._update(key, state, [], now)
            else:
                state = rewound
                self._snapshot(key, state, now)  # an update cannot remove ranges
        return READ_STATE.result(
            partition=key.partition,
            state_epoch=state.state_epoch,
            start_offset=state.start_offset,
            state_batches=[StateBatch(**state_range._asdict()) for state_range in state.ranges],
        )

    def _write(self, key: SharePartitionKey, state: StoredShareState, data: WriteData, now: Now) -> None:
        # The start offset never goes back. At the same start offset, the larger count is the newer one.
        start, complete = max(
            (state.start_offset, state.delivery_complete_count),
            (data.start_offset, data.delivery_complete_count),
        )
        changed = combine(state_ranges(data.state_batches), start)
        ranges = combine_into(state.ranges, changed, start)
        after = state._replace(start_offset=start, delivery_complete_count=complete, ranges=ranges)
        if after != state:
            # Writes can be reordered. One without an epoch may concern records of any epoch.
            log_epoch = max(state.log_epoch, data.log_epoch) if data.log_epoch >= 0 else -1
            self._update(key, after._replace(log_epoch=log_epoch), changed, now)

    # ---- records -----------------------------------------------------------------------------------

    def _latest(self, key: SharePartitionKey) -> StoredShareState:
        """Return the state including uncommitted writes, or `_ABSENT`."""
        pending = self._pending.get(key)
        return (pending[-1][1] if pending else self.states.get(key)) or _ABSENT

    def _update(
        self, key: SharePartitionKey, state: StoredShareState, changed: list[StateRange], now: Now
    ) -> None:
        if state.updates >= self.settings.updates_per_snapshot:
            self._snapshot(key, state, now)
        else:
            self._append(key, update_record(key, state, changed), state._replace(updates=state.updates + 1))

    def _snapshot(self, key: SharePartitionKey, state: StoredShareState | None, now: Now) -> None:
        if state is not None:
            state = state._replace(
                snapshot_epoch=(state.snapshot_epoch + 1) % (1 << 31),
                updates=0,
                snapshot_start_offset=state.start_offset,
            )
        self._append(key, snapshot_record(key, state, now.wall), state)

    def _append(self, key: SharePartitionKey, record: ShardRecord, state: StoredShareState | None) -> None:
        self._records.append(record)
        self._pending.setdefault(key, []).append((record, state))

    def _forget_pending(self, key: SharePartitionKey, record: ShardRecord) -> None:
        if others := [write for write in self._pending.pop(key, ()) if write[0] is not record]:
            self._pending[key] = others

    # ---- clean-up ----------------------------------------------------------------------------------

    def started(self, now: Now) -> None:
        """Start the timers."""
        self._schedule(self._remove_deleted_topics, 0, now)
        self._schedule(self._snapshot_cold, self.settings.cold_snapshot_interval_ms, now)
        self._schedule(self._prune, self.settings.prune_interval_ms, now)

    def metadata_changed(self, change: MetadataChange, now: Now) -> ShardDecision:
        """Leave deleted topics to a timer. Timers run only once the broker's metadata has caught up."""
        if change.deleted_topics:
            self._schedule(self._remove_deleted_topics, 0, now)
        return ShardDecision()

    def deadline(self) -> MonoNs | None:
        """Return when `tick` is next due; never while the log is empty."""
        return self._timers.next() if self._end_offset > self._pruned_before else None

    def tick(self, now: Now) -> ShardDecision:
        """Run the clean-up that is due."""
        calls = [call for timer in self._timers.pop_due(now.mono) if (call := timer(now)) is not None]
        records, self._records = self._records, []
        return ShardDecision(records, calls=calls)

    def answered(self, call: ShardCall, response: Message | None, now: Now) -> ShardDecision:
        """Take the result of pruning. After a failure the next round prunes again."""
        del call, now
        if isinstance(response, DeleteRecordsResponse) and not response.topics[0].partitions[0].error_code:
            self._pruned_before = response.topics[0].partitions[0].low_watermark
        return ShardDecision()

    def _schedule(self, timer: Callable[[Now], ShardCall | None], delay_ms: int, now: Now) -> None:
        self._timers.set(timer, MonoNs(now.mono + delay_ms * 1_000_000))

    def _first_needed_offset(self) -> int:
        return min(self._snapshot_offsets.values(), default=self._end_offset)

    def _remove_deleted_topics(self, now: Now) -> None:
        self._schedule(self._remove_deleted_topics, self.settings.prune_interval_ms, now)
        for key in [*self.states, *self._pending]:
            if self.image.topic_by_id(key.topic_id) is None and self._latest(key) is not _ABSENT:
                self._snapshot(key, None, now)

    def _snapshot_all(self, now: Now) -> None:
        """Begin a round in which every snapshot counts as cold, unless a periodic round has come first."""
        if self._is_pruning_early:
            self._cold_before = self._end_offset
            self._snapshot_cold(now)

    def _snapshot_cold(self, now: Now) -> None:
        """Write new snapshots for the share partitions whose last one is older than the previous round.

        This lets `_prune` delete the log up to them. Nothing is written if that part of the log has only one record
        for each share partition.
        """
        has_garbage = self._end_offset - self._first_needed_offset() > len(self.states)
        size_bytes = 0
        for key, offset in self._snapshot_offsets.items():
            if has_garbage and offset < self._cold_before and key not in self._pending:
                self._snapshot(key, self.states[key], now)
                size_bytes += sum(len(part or b"") for part in self._records[-1])
                if size_bytes >= COLD_SNAPSHOT_BYTES:
                    self._schedule(self._snapshot_cold, 1000, now)
                    return
        self._cold_before = self._end_offset
        self._schedule(self._snapshot_cold, self.settings.cold_snapshot_interval_ms, now)
        self._records_since_round = 0
        if self._is_pruning_early:
            self._is_pruning_early = False
            self._schedule(self._prune, min(EARLY_PRUNE_DELAY_MS, self.settings.prune_interval_ms), now)

    def _prune(self, now: Now) -> ShardCall | None:
        """Ask this broker to delete the records before the oldest snapshot that is still needed."""
        self._schedule(self._prune, self.settings.prune_interval_ms, now)
        offset = self._first_needed_offset()
        if offset <= self._pruned_before:
            return None
        partition = DeleteRecordsPartition(partition_index=self.index, offset=offset)
        topic = DeleteRecordsTopic(name=SHARE_GROUP_STATE, partitions=[partition])
        return ShardCall(self.image.node_id, DeleteRecordsRequest(topics=[topic], timeout_ms=10_000), self)


def _without_lost_records(state: StoredShareState, log: ReadData) -> StoredShareState | None:
    """Return the state without the offsets whose records a new leader's log has lost, or None if there are none.

    After a repair, a power failure or an unclean election, new records get these offsets, and must be delivered.
    """
    if state.log_epoch < 0 or log.log_end_offset < 0:
        return None
    later_starts = (start.start_offset for start in log.epoch_starts if start.leader_epoch > state.log_epoch)
    surviving_end = min(later_starts, default=log.log_end_offset)
    ranges = [
        state_range._replace(last_offset=min(state_range.last_offset, surviving_end - 1))
        for state_range in state.ranges
        if state_range.first_offset < surviving_end
    ]
    if state.start_offset <= surviving_end and ranges == state.ranges:
        return None
    complete = sum(
        last + 1 - first
        for first, last, delivery_state, _ in ranges
        if delivery_state in (ACKNOWLEDGED, ARCHIVED)
    )
    return state._replace(
        start_offset=min(state.start_offset, surviving_end), delivery_complete_count=complete, ranges=ranges
    )


def _invalid(key: SharePartitionKey, data: Message) -> ShareError | None:
    numbers = [key.partition]
    if isinstance(data, ReadData | WriteData):
        numbers.append(data.leader_epoch)
    if isinstance(data, InitializeData | WriteData):
        numbers.append(data.state_epoch)
    if min(numbers) < 0:
        return ShareError(ErrorCode.INVALID_REQUEST, "The partition index and the epochs cannot be negative.")
    batches = data.state_batches if isinstance(data, WriteData) else []
    if not all(
        0 <= batch.delivery_count <= DELIVERY_COUNT_MAX and batch.last_offset < 1 << 62 for batch in batches
    ):
        return ShareError(ErrorCode.INVALID_REQUEST, "A delivery count or an offset is out of range.")
    return None


def _fenced(data: Message, state: StoredShareState) -> ShareError | None:
    if isinstance(data, ReadData | WriteData):
        if state is _ABSENT:
            return ShareError(ErrorCode.INVALID_REQUEST, "The share partition is not initialized.")
        if data.leader_epoch < state.leader_epoch:
            return ShareError(ErrorCode.FENCED_LEADER_EPOCH)
    # A writer with a larger state epoch has the state of a deleted group of the same name.
    if isinstance(data, WriteData) and data.state_epoch != state.state_epoch:
        return ShareError(ErrorCode.FENCED_STATE_EPOCH)
    if isinstance(data, InitializeData) and data.state_epoch < state.state_epoch:
        return ShareError(ErrorCode.FENCED_STATE_EPOCH)
    return None


def _summary(key: SharePartitionKey, state: StoredShareState) -> Message:
    return SUMMARIZE_STATE.result(
        partition=key.partition,
        state_epoch=state.state_epoch,
        leader_epoch=state.leader_epoch,
        start_offset=state.start_offset,
        delivery_complete_count=state.delivery_complete_count,
        is_placed=state.is_placed,
    )
