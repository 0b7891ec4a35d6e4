"""Retention and compaction over all partitions of a node, from the moment it serves until it is asked to end.

Every log.retention.check.interval.ms, expired segments are deleted and idle producers are forgotten
(producer.id.expiration.ms). The cleaner compacts one log at a time, the dirtiest; if none is due it waits for
log.cleaner.backoff.ms. A log with corrupt data or a disk error is reported and skipped until the next start; a full
disk causes a retry. A failure in one log does not affect the others.

The cleaner's search also rolls the compacted logs whose deadlines would otherwise wait for an append (`log/roll.py`).

The coordinators' logs are compacted long before their segments are full (`coordinators/log_growth.py`). These *early
cleanings* run one at a time beside the others, so that a large topic does not hold them up.

A log's *horizon* is the time at which its compacted part next has tombstones or markers to remove. Features such as
tiered storage can hold records back: retention stops at `removable_offset`, and compaction at `compactable_offset`.

Sources: Kafka's `LogManager.cleanupLogs`, `LogCleaner.CleanerThread`, `LogCleanerManager.grabFilthiestCompactedLog`.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from rafka.core.errors import DISK_FULL, CorruptRecord, StorageError
from rafka.core.log import roll
from rafka.core.log.compaction.horizon import load_horizon, needs_horizon
from rafka.core.log.log import Log
from rafka.core.machine import Alarm, Outbox, bind
from rafka.core.metadata.image import Image
from rafka.core.metadata.topics.names import REMOTE_EXTENTS
from rafka.core.node.coordinators.log_growth import COMPACTED_TOPICS, CoordinatorLogs
from rafka.core.node.partitions import Partitions
from rafka.core.node.script_pool import ScriptPool
from rafka.core.record.compression import Codecs
from rafka.core.replication.partition import Partition
from rafka.core.script import StartedScript, run
from rafka.core.shape import field, mutable
from rafka.core.sweep import Sweep
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now

if TYPE_CHECKING:
    from rafka.core.log.compaction.cleaner import Cleaned, EarlyRemoval, LogToClean, Uncleanable

    Cleaning = tuple[Log, StartedScript[Cleaned | Uncleanable | None]]

FIRST_MS = 30_000
"""The delay of the first retention check, as in Kafka, unless the interval is shorter."""
LOGS_AT_ONCE = 8
"""The number of logs that retention works on at once; each costs two syncs."""
LOG_NS, SEGMENT_NS, PRODUCER_NS = 4_000, 700, 150
"""The estimated CPU time of looking at a log, and at each of its segments and producers."""
ROLLS_AT_ONCE = 64
"""The number of overdue logs that one survey rolls; each costs several syncs."""
BUSY_BACKOFF_MS = 500
"""The cleaner's pause, if it is shorter than log.cleaner.backoff.ms, while a log is about to become cleanable."""
EARLY_INFO_BYTES_MIN = 1 << 20
"""A smaller early cleaning is logged at the debug level, because a busy coordinator has one every few seconds."""


@mutable(repr=False)
class LogManager:
    """Schedules retention and compaction for the logs of one node."""

    out: Outbox
    partitions: Partitions
    codecs: Codecs
    retention_check_interval_ms: int
    cleaner_backoff_ms: int
    map_bytes: int
    """log.cleaner.dedupe.buffer.size."""
    producer_id_expiration_ms: int
    image: Image
    uncleanable: dict[Log, str] = field(factory=dict)
    """The logs that the cleaner skips, with the reason."""
    cleanings: int = 0
    """The number of successful compactions since the start."""
    rolls_quiet_logs: bool = True
    """Whether an old segment is rolled without an append. A test broker that imitates Kafka turns this off."""
    _pool: ScriptPool = field(init=False)
    _retention: Sweep[Partition] = field(init=False)
    _survey: Sweep[Partition] = field(init=False)
    """The pass over the compacted logs that looks for the dirtiest one. A `Sweep` spreads a pass over several
    turns.
    """
    _dirtiest: "LogToClean | None" = None
    """The best candidate of the running survey."""
    _rolls: int = 0
    """The number of logs that the running survey has rolled."""
    _cleaning: "Cleaning | None" = None
    _coordinator_logs: CoordinatorLogs = field(init=False)
    _early_cleaning: "Cleaning | None" = None
    _has_begun: bool = False
    _has_ended: bool = False

    def __attrs_post_init__(self) -> None:
        self.partitions.codecs = self.codecs
        self._pool = ScriptPool(self.out, LOGS_AT_ONCE)
        self._retention = Sweep(self.out, "retention", self._retain, self._schedule_retention)
        self._survey = Sweep(self.out, "compaction", self._consider, self._clean_dirtiest)
        self._coordinator_logs = CoordinatorLogs(self.partitions)

    @property
    def is_idle(self) -> bool:
        """Whether no retention or compaction is in progress."""
        is_sweeping = not (self._retention.is_idle and self._survey.is_idle)
        return (
            not is_sweeping and self._pool.is_idle and self._cleaning is None and self._early_cleaning is None
        )

    def begin(self, now: Now) -> None:
        """Schedule the first checks, once the node serves."""
        if not self._has_begun and not self._has_ended:
            self._has_begun = True
            self._later(self.check_retention, min(FIRST_MS, self.retention_check_interval_ms), now)
            self._later(self.start_cleaning, self.cleaner_backoff_ms, now)
            has_history = bool(self._coordinator_logs.with_records())
            self._later(self._start_early_cleaning, self._backoff_ms(is_busy=has_history), now)

    def end(self) -> None:
        """Schedule no more work, and cancel the compactions that are not swapping segments."""
        self._has_ended = True
        self.out.alarms.clear(self.check_retention)
        self.out.alarms.clear(self.start_cleaning)
        self.out.alarms.clear(self._start_early_cleaning)
        self._retention.cancel()
        self._survey.cancel()
        if _cancel(self._cleaning):
            self._cleaning = None
        if _cancel(self._early_cleaning):
            self._early_cleaning = None

    # ---- retention ---------------------------------------------------------------------------------

    def check_retention(self, now: Now) -> None:
        """Expire idle producers, and delete the segments that are past retention."""
        self._retention.begin(self.partitions, now)

    def _retain(self, partition: Partition, now: Now) -> int:
        """Apply retention to one partition. Return the estimated CPU time in nanoseconds, which paces the sweep."""
        log = partition.log
        cost_ns = LOG_NS + SEGMENT_NS * log.segment_count + PRODUCER_NS * len(log.producers)
        # The partition may have been closed since the sweep began.
        if self.partitions.of_log(log) is None:
            return cost_ns
        expiry_ms = self.out.expiry_clock.time(now)
        log.expire_producers(expiry_ms - self.producer_id_expiration_ms)
        watermark = min(partition.high_watermark, log.removable_offset)
        if log.is_all_deleted or log.expired_offset(watermark, expiry_ms) >= 0:
            self._pool.add(log.retain(watermark, now))
        return cost_ns

    def _schedule_retention(self, now: Now) -> None:
        self._later(self.check_retention, self.retention_check_interval_ms, now)

    # ---- compaction --------------------------------------------------------------------------------

    def start_cleaning(self, now: Now) -> None:
        """Compact the dirtiest log, unless a compaction is running."""
        if self._cleaning is None and not self._has_ended:
            self._survey.begin(
                [partition for partition in self.partitions if partition.log.config.cleanup_compact], now
            )

    def _consider(self, partition: Partition, now: Now) -> int:
        """Keep a partition's log as the candidate if it is the dirtiest so far. Return the CPU time, as `_retain`
        does.
        """
        log = partition.log
        if self.partitions.of_log(log) is not None and log.config.cleanup_compact:
            self._load_horizon(log)
            if (
                self.rolls_quiet_logs
                and self._rolls < ROLLS_AT_ONCE
                and roll.is_overdue(log, now.wall)
                and roll.roll_if_possible(log, now)
            ):
                self._rolls += 1
            roll.finish_roll(log, now)
        self._dirtiest = self._dirtier(log, self._dirtiest, now)
        return LOG_NS + SEGMENT_NS * log.segment_count

    def _load_horizon(self, log: Log) -> None:
        if needs_horizon(log):
            self._pool.add(load_horizon(log))

    def _dirtier(self, log: Log, best: "LogToClean | None", now: Now) -> "LogToClean | None":
        """Return the cleanable range of a log if it is due and dirtier than `best`, or else `best`."""
        from rafka.core.log.compaction.cleaner import dirtiest

        candidate = self._cleanable(log, now)
        if candidate is None:
            return best
        return dirtiest([candidate] if best is None else [best, candidate])

    def _cleanable(self, log: Log, now: Now) -> "LogToClean | None":
        """Return the cleanable range of a log, or None if the cleaner must leave the log alone."""
        from rafka.core.log.compaction.cleaner import survey

        partition = self.partitions.of_log(log)
        if partition is None or not log.config.cleanup_compact:
            return None
        # `replays` counts the readers that need all of the log's segments, such as a coordinator that is loading.
        if log.is_offline or log.replays or log.erasure.is_rewriting or log in self.uncleanable:
            return None
        expiry_ms = self.out.expiry_clock.time(now)
        return survey(log, min(partition.last_stable_offset, log.compactable_offset), expiry_ms)

    def _clean_dirtiest(self, now: Now) -> None:
        """Survey the chosen log again, because it may have changed since its turn, and compact it."""
        best, self._dirtiest = self._dirtiest, None
        rolls, self._rolls = self._rolls, 0
        candidate = None if best is None else self._dirtier(best.log, None, now)
        if candidate is None:
            self._later(self.start_cleaning, self._backoff_ms(is_busy=rolls > 0), now)
        else:
            self._cleaning = self._clean(candidate.due_part(), self._cleaned, now)

    def _clean(
        self,
        candidate: "LogToClean",
        on_done: "Callable[[Log, Cleaned | Uncleanable | None, Now], None]",
        now: Now,
    ) -> "Cleaning":
        from rafka.core.log.compaction.cleaner import clean

        log = candidate.log
        # Stop keeping tombstones and markers for followers that no longer make progress.
        log.removals.expire_holds(now.mono)
        expiry_ms = self.out.expiry_clock.time(now)
        script = clean(candidate, self.map_bytes, self.codecs, expiry_ms, self._early_removal(candidate))
        return log, run(script, self.out, bind(on_done, log), self.out.scheduler.task("compaction"))

    def _early_removal(self, candidate: "LogToClean") -> "EarlyRemoval":
        """Return what a log does not keep for delete.retention.ms.

        A coordinator would otherwise replay a day's markers, or a tombstone for each of a day's uploads of diskless
        topics. The tombstones of groups and transactional ids stay, because tools that read those topics need them.
        """
        from rafka.core.log.compaction.cleaner import NO_EARLY_REMOVAL, EarlyRemoval

        partition = self.partitions.of_log(candidate.log)
        assert partition is not None
        # A broker starts faster without the table of capabilities.
        from rafka.core.metadata.capabilities import kafka_node

        # A follower that has missed a marker must be able to copy the log anew, which Apache Kafka cannot.
        if partition.topic not in COMPACTED_TOPICS or kafka_node(self.image) is not None:
            return NO_EARLY_REMOVAL
        if self._coordinator_logs.waits_for_replica(partition, candidate.clean_bytes, self.image):
            return NO_EARLY_REMOVAL
        # REMOTE_EXTENTS is the internal topic that lists the uploaded objects.
        return EarlyRemoval(markers=True, tombstones=partition.topic == REMOTE_EXTENTS)

    def _cleaned(self, log: Log, result: "Cleaned | Uncleanable | None", now: Now) -> None:
        assert self._cleaning is not None, "a compaction is tracked until it ends"
        self._cleaning = None
        is_done = self._report(log, result, info_bytes_min=0)
        if not self._has_ended:
            self._later(self.start_cleaning, 0 if is_done else self.cleaner_backoff_ms, now)

    def _report(self, log: Log, result: "Cleaned | Uncleanable | None", *, info_bytes_min: int) -> bool:
        """Count and log the result of a cleaning, and return whether it has succeeded."""
        from rafka.core.log.compaction.cleaner import Cleaned, Uncleanable

        if isinstance(result, Cleaned):
            self.cleanings += 1
            before, after = result.bytes_before, result.bytes_after
            level = "info" if before >= info_bytes_min else "debug"
            self.out.note(level, "log cleaned", log=log.directory, bytes_before=before, bytes_after=after)
        elif isinstance(result, Uncleanable):
            self._give_up(log, result)
        return isinstance(result, Cleaned)

    def _give_up(self, log: Log, result: "Uncleanable") -> None:
        """Report a failed compaction, and skip the log from now on unless the cause was a full disk."""
        error = result.error
        self.out.note_failure("error", "log cannot be cleaned", error, log=log.directory, reason=str(error))
        is_full = isinstance(error, StorageError) and error.errno in DISK_FULL
        if isinstance(error, CorruptRecord):
            log.mark_damaged()
        if not is_full:
            self.uncleanable = {
                other_log: reason
                for other_log, reason in self.uncleanable.items()
                if not other_log.is_offline
            }
            self.uncleanable[log] = str(error)

    # ---- early compaction of the coordinators' logs ------------------------------------------------

    def _start_early_cleaning(self, now: Now) -> None:
        """Compact a coordinator's log that is ready for it. If there is none, roll those that are overgrown."""
        self._coordinator_logs.end_waits(self.image)
        candidate = self._early_candidate(now)
        if candidate is not None:
            self._early_cleaning = self._clean(candidate, self._cleaned_early, now)
            return
        self._coordinator_logs.roll_overgrown(now)
        is_busy = self._coordinator_logs.is_busy(now)
        for partition in self._coordinator_logs.with_records():
            log = partition.log
            is_busy = is_busy or needs_horizon(log)
            self._load_horizon(log)
        self._later(self._start_early_cleaning, self._backoff_ms(is_busy=is_busy), now)

    def _early_candidate(self, now: Now) -> "LogToClean | None":
        """Return the range of an overgrown log whose rolled segments are all cleanable, or of expired markers."""
        for partition in self._coordinator_logs.overgrown():
            candidate = self._cleanable(partition.log, now)
            rolled_end = partition.log.last_base_offset
            if candidate is not None and candidate.dirty_bytes and candidate.end_offset >= rolled_end:
                return candidate
        expiry_ms = self.out.expiry_clock.time(now)
        for partition in self._coordinator_logs.with_records():
            log = partition.log
            candidate = self._cleanable(log, now) if log.is_past_horizon(expiry_ms) else None
            if candidate is not None and candidate.has_expired:
                return candidate.due_part()
        return None

    def _cleaned_early(self, log: Log, result: "Cleaned | Uncleanable | None", now: Now) -> None:
        self._early_cleaning = None
        is_done = self._report(log, result, info_bytes_min=EARLY_INFO_BYTES_MIN)
        if not self._has_ended:
            self._later(self._start_early_cleaning, 0 if is_done else self.cleaner_backoff_ms, now)

    # ---- timers ------------------------------------------------------------------------------------

    def _backoff_ms(self, *, is_busy: bool) -> int:
        return min(BUSY_BACKOFF_MS, self.cleaner_backoff_ms) if is_busy else self.cleaner_backoff_ms

    def _later(self, alarm: Alarm, delay_ms: int, now: Now) -> None:
        self.out.alarms.set(alarm, MonoNs(now.mono + delay_ms * MS))


def _cancel(cleaning: "Cleaning | None") -> bool:
    """Cancel a cleaning unless it is swapping segments or about to be delivered. Return whether it was cancelled."""
    if cleaning is None:
        return False
    log, script = cleaning
    if script.finished or log.compaction.is_swapping:
        return False
    script.cancel()
    return True
