"""Retention and compaction over all partitions of a node, from the moment it serves until it is asked to end.

Every log.retention.check.interval.ms, expired segments are deleted and idle producers are forgotten
(producer.id.expiration.ms). The cleaner compacts one log at a time, the dirtiest; if none is due it waits for
log.cleaner.backoff.ms. A log with corrupt data or a disk error is reported and skipped until the next start; a full
disk causes a retry. A failure in one log does not affect the others.

Sources: Kafka's `LogManager.cleanupLogs`, `LogCleaner.CleanerThread`, `LogCleanerManager.grabFilthiestCompactedLog`.
"""

from typing import TYPE_CHECKING

from rafka.core.errors import DISK_FULL, CorruptRecord, StorageError
from rafka.core.log.log import Log
from rafka.core.machine import Alarm, Outbox, bind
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
    from rafka.core.log.compaction.cleaner import Cleaned, LogToClean, Uncleanable

FIRST_MS = 30_000
"""The delay of the first retention check, as in Kafka, unless the interval is shorter."""
LOGS_AT_ONCE = 8
"""The number of logs that retention works on at once; each costs two syncs."""
LOG_NS, SEGMENT_NS, PRODUCER_NS = 4_000, 700, 150
"""The estimated CPU time of looking at a log, and at each of its segments and producers."""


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
    uncleanable: dict[Log, str] = field(factory=dict)
    """The logs that the cleaner skips, with the reason."""
    cleanings: int = 0
    """The number of successful compactions since the start."""
    _pool: ScriptPool = field(init=False)
    _retention: Sweep[Partition] = field(init=False)
    _survey: Sweep[Partition] = field(init=False)
    """The pass over the compacted logs that looks for the dirtiest one. A `Sweep` spreads a pass over several
    turns.
    """
    _dirtiest: "LogToClean | None" = None
    """The best candidate of the running survey."""
    _cleaning: "tuple[Log, StartedScript[Cleaned | Uncleanable | None]] | None" = None
    _has_begun: bool = False
    _has_ended: bool = False

    def __attrs_post_init__(self) -> None:
        self.partitions.codecs = self.codecs
        self._pool = ScriptPool(self.out, LOGS_AT_ONCE)
        self._retention = Sweep(self.out.alarms, self._retain, self._schedule_retention)
        self._survey = Sweep(self.out.alarms, self._consider, self._clean_dirtiest)

    @property
    def is_idle(self) -> bool:
        """Whether no retention or compaction is in progress."""
        is_sweeping = not (self._retention.is_idle and self._survey.is_idle)
        return not is_sweeping and self._pool.is_idle and self._cleaning is None

    def begin(self, now: Now) -> None:
        """Schedule the first checks, once the node serves."""
        if not self._has_begun and not self._has_ended:
            self._has_begun = True
            self._later(self.check_retention, min(FIRST_MS, self.retention_check_interval_ms), now)
            self._later(self.start_cleaning, self.cleaner_backoff_ms, now)

    def end(self) -> None:
        """Schedule no more work, and cancel a compaction unless it is swapping segments."""
        self._has_ended = True
        self.out.alarms.clear(self.check_retention)
        self.out.alarms.clear(self.start_cleaning)
        self._retention.cancel()
        self._survey.cancel()
        if self._cleaning is not None:
            log, cleaning = self._cleaning
            if not cleaning.finished and not log.is_swapping:  # a finished one is about to be delivered
                cleaning.cancel()
                self._cleaning = None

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
        log.expire_producers(now.wall - self.producer_id_expiration_ms)
        watermark = min(partition.high_watermark, log.removable_offset)
        if log.is_all_deleted or log.expired_offset(watermark, now.wall) >= 0:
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
        self._dirtiest = self._dirtier(partition.log, self._dirtiest, now)
        return LOG_NS + SEGMENT_NS * partition.log.segment_count

    def _dirtier(self, log: Log, best: "LogToClean | None", now: Now) -> "LogToClean | None":
        """Return the cleanable range of a log if it is due and dirtier than `best`, or else `best`."""
        from rafka.core.log.compaction.cleaner import dirtiest, survey

        partition = self.partitions.of_log(log)
        if partition is None or not log.config.cleanup_compact:
            return best
        if log.is_offline or log.replays or log.erasure.is_rewriting or log in self.uncleanable:
            return best
        candidate = survey(log, min(partition.last_stable_offset, log.compactable_offset), now.wall)
        return dirtiest([candidate] if best is None else [best, candidate])

    def _clean_dirtiest(self, now: Now) -> None:
        """Survey the chosen log again, because it may have changed since its turn, and compact it."""
        from rafka.core.log.compaction.cleaner import clean

        best, self._dirtiest = self._dirtiest, None
        candidate = None if best is None else self._dirtier(best.log, None, now)
        if candidate is None:
            self._later(self.start_cleaning, self.cleaner_backoff_ms, now)
        else:
            candidate.log.removals.expire_holds(now.mono)
            script = clean(candidate, self.map_bytes, self.codecs, now.wall)
            self._cleaning = candidate.log, run(script, self.out, bind(self._cleaned, candidate.log))

    def _cleaned(self, log: Log, result: "Cleaned | Uncleanable | None", now: Now) -> None:
        from rafka.core.log.compaction.cleaner import Cleaned, Uncleanable

        assert self._cleaning is not None, "a compaction is tracked until it ends"
        self._cleaning = None
        pause_ms = 0
        if isinstance(result, Cleaned):
            self.cleanings += 1
            before, after = result.bytes_before, result.bytes_after
            self.out.note("info", "log cleaned", log=log.directory, bytes_before=before, bytes_after=after)
        else:
            pause_ms = self.cleaner_backoff_ms
            if isinstance(result, Uncleanable):
                self._give_up(log, result)
        if not self._has_ended:
            self._later(self.start_cleaning, pause_ms, now)

    def _give_up(self, log: Log, result: "Uncleanable") -> None:
        """Report a failed compaction, and skip the log from now on unless the cause was a full disk."""
        error = result.error
        self.out.note("error", "log cannot be cleaned", log=log.directory, reason=str(error))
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

    def _later(self, alarm: Alarm, delay_ms: int, now: Now) -> None:
        self.out.alarms.set(alarm, MonoNs(now.mono + delay_ms * MS))
