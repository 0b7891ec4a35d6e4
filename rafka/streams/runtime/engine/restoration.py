"""The restoration of one store from its changelog, for a task that starts and for a standby copy."""

from collections.abc import Callable, Sequence
from typing import Final

from rafka.client.positions import Continuity, Resumption
from rafka.core.record.reader import RecordRow
from rafka.streams.runtime.engine.feeds import OFFSET, TOMBSTONE_MS, PartitionFeed
from rafka.streams.runtime.engine.opening import PartitionExtent
from rafka.streams.runtime.engine.storage import ENTRY_BYTES, ChangelogCheckpoint, StateStorage, StateUpdate

_ALL: Final = 1 << 31


def is_usable(checkpoint: ChangelogCheckpoint, log: PartitionExtent, wall_ms: int) -> bool:
    """Return whether restoration can continue from a local copy.

    The copy must be of the same topic and within the log's offsets. Unless it lacks at most a transaction marker,
    it must also be so recent that no tombstone which it has missed can have been compacted away.
    """
    lacks_only_marker = log.end - checkpoint.offset <= 1
    is_recent = lacks_only_marker or wall_ms - checkpoint.wall_ms < TOMBSTONE_MS
    return checkpoint.topic_id == log.topic_id and log.start <= checkpoint.offset <= log.end and is_recent


def resumed_checkpoint(
    checkpoint: ChangelogCheckpoint, resumption: Resumption | None, log: PartitionExtent, wall_ms: int
) -> ChangelogCheckpoint | None:
    """Return the checkpoint from which restoration continues, or None if the local copy must be built again.

    A copy from another cluster is kept only if leader epochs prove that the log here has all its records.
    """
    if resumption is None or resumption.continuity not in (Continuity.INTACT, Continuity.UNVERIFIED):
        return None
    if resumption.continuity is Continuity.INTACT:
        checkpoint = checkpoint._replace(topic_id=log.topic_id)
    return checkpoint if is_usable(checkpoint, log, wall_ms) else None


def _logged_entries(rows: Sequence[RecordRow]) -> dict[bytes, bytes | None]:
    return {row[0]: row[1] for row in rows if row[0]}


class StoreRestoration:
    """Restores one store partition: gathers the records of a changelog feed in memory, and writes them in large
    batches.

    The store is complete once the feed has reached the offset `goal`.
    """

    def __init__(
        self,
        storage: StateStorage,
        feed: PartitionFeed,
        goal: int,
        wall_ms: int,
        entries_of: Callable[[Sequence[RecordRow]], dict[bytes, bytes | None]] = _logged_entries,
    ) -> None:
        self._entries_of = entries_of
        self.feed = feed
        feed.heard_ms = wall_ms
        self.start = feed.position
        self.goal = goal
        self.records_end = 0
        """The offset after the last committed record that was read."""
        self.size_bytes = 0
        self._storage = storage
        self._changes: dict[bytes, bytes | None] = {}

    @property
    def is_complete(self) -> bool:
        """Whether all records up to the goal were read."""
        return self.feed.position >= self.goal

    @property
    def is_written(self) -> bool:
        """Whether the storage has all that was read."""
        checkpoint = self._storage.checkpoints.get(self.feed.place)
        return checkpoint is not None and checkpoint.offset == self.feed.position

    def read(self, budget: int) -> int:
        """Take whole batches until they hold `budget` records; return how many they held."""
        count = 0
        feed = self.feed
        while count < budget and (rows := feed.peek(_ALL)):
            changes = self._entries_of(rows)
            self._changes |= changes
            content = sum(map(len, changes)) + sum(map(len, filter(None, changes.values())))
            self.size_bytes += len(changes) * ENTRY_BYTES + content
            self.records_end = rows[-1][OFFSET] + 1
            feed.advance(len(rows))
            count += len(rows)
        return count

    def write(self) -> None:
        """Write the gathered records, with a checkpoint at the feed's position.

        The checkpoint gets the time of the last fetch, but keeps its old time while the copy is behind the
        changelog's end.
        """
        feed = self.feed
        wall_ms = self.feed.heard_ms
        if feed.is_diverged:
            self._storage.drop(feed.place)
            return
        previous = self._storage.checkpoints.get(feed.place)
        if previous is not None and feed.position < feed.end:
            wall_ms = previous.wall_ms
        checkpoint = ChangelogCheckpoint(
            feed.topic_id, feed.position, wall_ms, feed.at(feed.position).leader_epoch
        )
        self._storage.write([StateUpdate(feed.place, self._changes, checkpoint)])
        self._changes = {}
        self.size_bytes = 0
