"""Runs one share partition (a share group's view of a partition) on its leader, for one leader epoch.

The state machine's `version` grows with each change that must be stored, and `stored_version` is the last one that
the share coordinator has. A *pause* is the retry backoff for which a released record waits.

`persister` loads and stores the state. `cache` has the file positions of the batches from its `first_offset` to its
`end_offset`, which a *scan* of the log finds. The group may read up to the cache's `readable_end`.
"""

from collections.abc import Callable, Sequence
from typing import Final

from rafka.core.errors import ErrorCode
from rafka.core.node.share.batch_cache import BatchCache
from rafka.core.node.share.context import ShareContext
from rafka.core.node.share.dead_letters import DeadLetterWriter
from rafka.core.node.share.persister import StatePersister, delivery_rules
from rafka.core.replication.partition import Partition
from rafka.core.share.acknowledgements import AcknowledgedRange
from rafka.core.share.partition import Acquisition, DeliveryRules, FetchBudget, ShareError, SharePartition
from rafka.core.share.state import SharePartitionKey
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now, Ticket

RETRY_STEP_NS: Final = 20 * MS
"""How much later a pause may end, for every `RANGES_PER_STEP` ranges that wait."""
RANGES_PER_STEP: Final = 2000
UNCOUNTED_BYTES: Final = 1 << 31
"""The size that is reported while the log has more records than were scanned. It satisfies any min_bytes."""


class SharePartitionLeader:
    """Connects a share partition's state machine to its log, coordinator, timers and dead-letter topic.

    `on_change` is called whenever the parked requests in `waiters` may be able to continue.
    """

    def __init__(
        self,
        context: ShareContext,
        group_id: str,
        partition: Partition,
        on_change: Callable[["SharePartitionLeader"], None],
    ) -> None:
        self.key = SharePartitionKey(group_id, partition.topic_id, partition.index)
        self.partition = partition
        self.persister = StatePersister(
            context, self.key, partition.topic, partition.leader_epoch, self.advance
        )
        self.cache = BatchCache(context.out, partition, self.advance)
        self.waiters: dict[Ticket, None] = {}
        self._context = context
        self._on_change = on_change
        self._dead_letters: DeadLetterWriter | None = None

    @property
    def share(self) -> SharePartition | None:
        """The state machine, once it is loaded."""
        return self.persister.share

    @property
    def is_current(self) -> bool:
        """Whether the broker still leads in the epoch in which it read the state."""
        return self.partition.following is None and self.partition.leader_epoch == self.persister.leader_epoch

    @property
    def is_settled(self) -> bool:
        """Whether nothing is left to write."""
        if self.share is None:
            # If the state has been read (it has an epoch), its first start offset has yet to be stored.
            return self.persister.state_epoch < 0
        return self.share.version == self.share.stored_version and not self.share.dead_letters()

    def advance(self, now: Now) -> None:
        """Start the writes and the timer that the state calls for, and wake the waiters."""
        self._start_work(now)
        self._on_change(self)

    def close(self, error: ShareError) -> None:
        """Stop all work. The requests that are waiting get `error`."""
        self.persister.stop(error)
        self.cache.close()
        self._context.out.alarms.clear(self._expire_locks)
        self._context.out.alarms.clear(self._end_pauses)
        if self.share is not None:
            # Pauses and losses are not stored. The broker remembers them, in case it loads this share partition again.
            stored = [span for span in self.share.released() if span.version <= self.share.stored_version]
            self._context.remember_pauses(self.key, stored)
        if self._dead_letters is not None:
            self._dead_letters.stop()

    def prepare(
        self, max_records: int, rules: DeliveryRules, is_read_committed: bool, now: Now
    ) -> int | ShareError:
        """Return about how many bytes `acquire` can give in this turn, and scan the log if it has more."""
        share, cache = self.share, self.cache
        if share is not None:
            share.configure(rules, now.mono)
            self._set_retry_alarm(share)
        if cache.error is not None:
            code, cache.error = cache.error, None
            return ShareError(code)
        log = self.partition.log
        # Without a key, each attempt would count as a delivery until the records were archived.
        if log.is_offline or log.keyring.missing(log.config.encryption_key_ids):
            return ShareError(ErrorCode.KAFKA_STORAGE_ERROR)
        if share is None:
            return 0
        offset = share.next_offset()
        # The cache usually covers all unacknowledged offsets. Behind a record that pauses, these can lie too far
        # apart, so the cache is then only a window around the next offset to deliver.
        is_windowed = bool(rules.retry_backoff_ms) or cache.first_offset > share.start_offset
        if is_windowed and offset is not None:
            cache.move_to(offset, rules.max_record_locks)
        cache.refresh(share.start_offset, now, is_read_committed=is_read_committed)
        if offset is None:  # the limit of records in flight is reached
            return 0
        first_undelivered = share.end_offset
        needed_from = offset if is_windowed else max(offset, first_undelivered)
        cache.extend_to(needed_from + min(max_records, rules.max_record_locks), self._context.scans)
        is_scanned = offset < cache.end_offset
        # `is_at_hand` is false for a batch that must come from the object store, and begins to load it.
        if not is_scanned or not cache.is_at_hand(offset):
            return 0
        if cache.end_offset < cache.readable_end:
            return UNCOUNTED_BYTES
        # Offsets without a batch count as one byte, so that `acquire` is called and skips them.
        return max(cache.size_from(offset), 1)

    def deleted_offsets(self) -> range:
        """Return the deleted offsets that `acquire` will pass, from the first one that the group has not finished."""
        offset = None if self.share is None else self.share.next_offset()
        return range(0) if offset is None else range(offset, self.partition.log.earliest_offset)

    def acquire(self, budget: FetchBudget, now: Now) -> Acquisition:
        """Acquire records, after `prepare` has found some."""
        share, before = self.share, budget.records
        assert share is not None
        acquisition = share.acquire(budget, self.cache.batches, self.cache.end_offset, now.mono)
        self._context.counters.acquired += before - budget.records
        self.partition.log.traffic.fetched_bytes += sum(batch.size_bytes for batch in acquisition.batches)
        self._start_work(now)
        return acquisition

    def acknowledge(self, member_id: str, ranges: Sequence[AcknowledgedRange], now: Now) -> int | ShareError:
        """Apply acknowledgements; return the version that must be stored before they are confirmed."""
        share = self._configured(now)
        if share is None:
            return ShareError(
                ErrorCode.INVALID_RECORD_STATE, "The records were acquired from another leader."
            )
        start = share.start_offset
        if (error := share.acknowledge(member_id, ranges, now.mono)) is not None:
            return error
        for first, last, acknowledge_type in ranges:
            self._context.counters.acknowledged[acknowledge_type] += max(last + 1 - max(first, start), 0)
        self.advance(now)
        return share.version

    def release_member(self, member_id: str, now: Now) -> None:
        """Release the records that a member holds."""
        if (share := self._configured(now)) is not None:
            share.release_member(member_id, now.mono)
        self.advance(now)

    def _configured(self, now: Now) -> SharePartition | None:
        if self.share is not None:
            self.share.configure(delivery_rules(self._context.image, self.key.group_id), now.mono)
        return self.share

    def _expire_locks(self, now: Now) -> None:
        share = self._configured(now)
        assert share is not None
        self._context.counters.expired += share.expire_locks(now.mono)
        self.advance(now)

    def _end_pauses(self, now: Now) -> None:
        assert self.share is not None
        self.share.end_pauses(now.mono)
        self.advance(now)

    def _set_retry_alarm(self, share: SharePartition) -> None:
        if share.next_retry is not None:
            # Each alarm visits all ranges, so pauses that end close together share one.
            step_ns = RETRY_STEP_NS * (1 + len(share.in_flight.waiting) // RANGES_PER_STEP)
            rounded_up = share.next_retry + -share.next_retry % step_ns
            self._context.out.alarms.set(self._end_pauses, MonoNs(rounded_up))

    def _start_work(self, now: Now) -> None:
        share = self.share
        if share is not None and self.persister.error is None:
            if self._dead_letters is None:
                self._dead_letters = DeadLetterWriter(
                    self._context.brokers,
                    self._context,
                    self.key.group_id,
                    self.partition,
                    share,
                    self.advance,
                )
            self._dead_letters.advance(now)
            log, epoch = self.partition.log, self.persister.leader_epoch
            for change in share.take_changes():
                self._context.history.delivered(log, epoch, self.key.group_id, change, now)
            if share.next_expiry is not None:
                self._context.out.alarms.set(self._expire_locks, MonoNs(share.next_expiry))
            self._set_retry_alarm(share)
        self.persister.advance(self.partition.log, now)
