"""Finds the coordinators' logs that have outgrown their live state, and rolls them so that they can be compacted.

A coordinator replays its whole log at each start and failover, and the active segment is never compacted. With
segment.bytes alone, a partition would collect 100 MiB of superseded records. So a log is rolled and compacted as
soon as it is *overgrown*: its dirty part, including the active segment, exceeds both a small allowance and
min.cleanable.dirty.ratio. The ratio keeps the cleaner's work proportional to the writes when the live state is large.

Each replica does this for its own log. `node/log_manager.py` runs the cleanings. `__share_group_state` is not
compacted; its shards prune it (`coordinator/share/shard.py`).
"""

from typing import Final

from rafka.core.log import roll
from rafka.core.log.log import Log
from rafka.core.metadata.image import Image
from rafka.core.metadata.topics.names import CONSUMER_OFFSETS, REMOTE_EXTENTS, TRANSACTION_STATE
from rafka.core.node.partitions import Partitions
from rafka.core.replication.partition import Partition
from rafka.core.shape import field, mutable
from rafka.core.types import Now, TopicIdPartition

COMPACTED_TOPICS: Final = (CONSUMER_OFFSETS, TRANSACTION_STATE, REMOTE_EXTENTS)
NODE_ALLOWANCE_BYTES: Final = 512 << 10
"""The dirty bytes that a node's logs may have together. Each gets an equal share, within the next two limits."""
LOG_ALLOWANCE_BYTES_MIN: Final = 8 << 10
LOG_ALLOWANCE_BYTES_MAX: Final = 64 << 10
ROLL_INTERVAL_NS: Final = 5_000_000_000
"""The pause between two rounds of rolls. Each round makes the journal sync all logs that it has entries for."""
URGENT_BYTES: Final = 1 << 20
"""With this many dirty bytes in overgrown logs, the next round does not wait for ROLL_INTERVAL_NS."""
HELD_BYTES_MAX: Final = 1 << 20
"""How much a log's clean part may grow by the markers and tombstones that are kept for an absent replica."""


@mutable(repr=False)
class CoordinatorLogs:
    """The local logs of the coordinators' compacted topics."""

    partitions: Partitions
    _next_roll_at: int = 0
    _clean_bytes_at_absence: dict[TopicIdPartition, int] = field(factory=dict)
    """For each log with a replica outside the ISR, the size of its clean part when a cleaning first noticed that."""

    def with_records(self) -> list[Partition]:
        """Return the partitions whose logs are compacted and not empty."""
        return [
            partition
            for topic in COMPACTED_TOPICS
            for partition in (self.partitions.by_name(topic) or {}).values()
            if partition.log.segment_count and partition.log.config.cleanup_compact
        ]

    def overgrown(self) -> list[Partition]:
        """Return the partitions whose logs are overgrown."""
        partitions = self.with_records()
        share_bytes = NODE_ALLOWANCE_BYTES // max(len(partitions), 1)
        allowance_bytes = min(max(share_bytes, LOG_ALLOWANCE_BYTES_MIN), LOG_ALLOWANCE_BYTES_MAX)
        return [partition for partition in partitions if _is_overgrown(partition.log, allowance_bytes)]

    def is_busy(self, now: Now) -> bool:
        """Return whether a log is overgrown, or was so recently that it may soon be again."""
        return now.mono < self._next_roll_at or bool(self.overgrown())

    def waits_for_replica(self, partition: Partition, clean_bytes: int, image: Image) -> bool:
        """Return whether a cleaning should keep obsolete markers and tombstones for a replica outside the ISR.

        A replica that has missed one must copy the whole log again. Followers keep them too, since they may lead by
        the time that the replica returns. The limit is in bytes, because a failover replays whatever is kept.
        """
        key = partition.log.identity
        if not _has_absent_replica(key, image):
            return False
        return clean_bytes <= self._clean_bytes_at_absence.setdefault(key, clean_bytes) + HELD_BYTES_MAX

    def end_waits(self, image: Image) -> None:
        """Make the logs whose replicas have all returned due for a cleaning, which removes what was kept for them."""
        for key in [key for key in self._clean_bytes_at_absence if not _has_absent_replica(key, image)]:
            partition = (self.partitions.by_id(key[0]) or {}).get(key[1])
            if partition is not None and partition.log.erasure.is_rewriting:
                continue  # the running cleaning would replace the horizon
            del self._clean_bytes_at_absence[key]
            if partition is not None:
                partition.log.compaction.delete_horizon_ms = 0

    def roll_overgrown(self, now: Now) -> None:
        """Roll the overgrown logs, if a round is due.

        A log whose last rolled segment is still dirty is left alone, so that segments do not pile up while an open
        transaction or a failure keeps the cleaner away.
        """
        logs = [partition.log for partition in self.overgrown()]
        is_urgent = sum(log.dirty_bytes for log in logs) >= URGENT_BYTES
        is_round_due = is_urgent or now.mono >= self._next_roll_at
        for log in logs:
            has_dirty_rolled = (
                log.segment_count > 1 and log.compaction.first_dirty_offset < log.last_base_offset
            )
            if is_round_due and not has_dirty_rolled and roll.roll_if_possible(log, now):
                self._next_roll_at = now.mono + ROLL_INTERVAL_NS
            roll.finish_roll(log, now)


def _has_absent_replica(key: TopicIdPartition, image: Image) -> bool:
    topic = image.topic_by_id(key[0])
    state = None if topic is None else topic.partitions[key[1]]
    return state is not None and len(state.isr) < len(state.replicas)


def _is_overgrown(log: Log, allowance_bytes: int) -> bool:
    return log.dirty_bytes > max(allowance_bytes, log.size_bytes * log.config.min_cleanable_dirty_ratio)
