"""The committed records of the partitions that the engine reads: inputs and changelogs.

A feed keeps whole batches as they arrive and decodes one at a time. A partition is fetched only while its feed holds
less than its share of `buffer_bytes`, which is all the back-pressure that there is on the way in.
"""

from collections import deque
from collections.abc import Sequence
from typing import Final, NamedTuple

from rafka.client.batches.fetch import FetchLimits
from rafka.client.batches.fetcher import FETCH_GRACE_MS, BatchFetcher
from rafka.client.batches.reader import BatchReader
from rafka.client.network.link import InFlightRequest
from rafka.client.network.network_client import MS, NetworkClient
from rafka.client.offsets import Position, TopicPartition
from rafka.core.api.fetch_response import PartitionData
from rafka.core.record.compression import Codecs
from rafka.core.types import MonoNs, Now, Uuid

READ_COMMITTED: Final = 1
PARTITION_BYTES_MAX: Final = 2 << 20
BRIEF_WAIT_MS: Final = 10
"""The wait of a fetch that leaves out a full feed, which will soon want the connection."""
TOMBSTONE_MS: Final = 86_400_000
"""The default of delete.retention.ms. A copy that is older may never see that a key was deleted."""
TIME: Final = 3
OFFSET: Final = 4
"""Fields of a RecordRow."""
NEVER: Final = -(1 << 60)
"""A local time before all others."""
_ARRIVALS_MAX: Final = 4096


class Arrival(NamedTuple):
    """The records before offset `end` were heard of at a local time. None of them existed at `complete_before`."""

    end: int
    at: int
    complete_before: int


class PartitionFeed(BatchReader):
    """One partition. end: the highest offset known to be readable."""

    def __init__(
        self, place: TopicPartition, topic_id: Uuid, position: int, end: int, codecs: Codecs
    ) -> None:
        super().__init__(place, codecs, Position(position))
        self.topic_id = topic_id
        self.end = end
        self.break_reason = ""
        """Why the feed cannot go on from its position; "" while it can."""
        self.heard_ms = 0
        """For a changelog, the wall-clock time at which the broker last told its end; 0 for an input."""
        self.served = MonoNs(0)
        """When a response last had records for it."""
        self.is_diverged = False
        """Whether a changelog has lost records that were taken."""
        self.is_read_ahead = False
        """Whether records that were taken wait to be processed."""
        self._arrivals: deque[Arrival] = deque()
        self._answered_at = self._checked_at = NEVER
        self._unstable: tuple[int, int] | None = None
        """A high watermark that open transactions kept from being read, and the local time that it stands for."""

    @property
    def complete_at(self) -> int:
        """The local time up to which all that was written to the partition has been taken."""
        return self.arrival(self.position).complete_before if self.position < self.end else self._checked_at

    def arrival(self, offset: int) -> Arrival:
        """Return how the record at an offset, which was not taken yet, was heard of."""
        while self._arrivals and self._arrivals[0].end <= self.position:
            self._arrivals.popleft()
        known = (one for one in self._arrivals if offset < one.end)
        return next(known, None) or Arrival(self.end, self._answered_at, NEVER)

    def note_answer(self, high_watermark: int, at: int) -> None:
        """Note a response that `add` has taken. It may be old, but was asked for after the one before it."""
        arrivals, self.end = self._arrivals, max(self.end, self.next_fetch)
        if self.end > (arrivals[-1].end if arrivals else -1):
            before = arrivals.pop().complete_before if len(arrivals) >= _ARRIVALS_MAX else self._checked_at
            arrivals.append(Arrival(self.end, at, before))
        if self._unstable is None or self._unstable[0] <= self.end:
            self._checked_at = self._unstable[1] if self._unstable else self._checked_at
            self._unstable = high_watermark, self._answered_at
        if high_watermark <= self.end:
            self._checked_at, self._unstable = self._answered_at, None
        self._answered_at = at

    @property
    def is_behind(self) -> bool:
        """Whether the broker has records that are not here yet."""
        return self.next_fetch < self.end

    def add(self, data: PartitionData, leader_epoch: int = -1) -> None:
        """Note the end too."""
        self.end = max(self.end, data.last_stable_offset)
        super().add(data, leader_epoch)

    def truncate(self, end: Position) -> None:
        """Read an input again from where its log diverges. A copy of a changelog cannot go back."""
        if self.heard_ms and end.offset < self.position:
            self.is_diverged, self.break_reason = True, f"{self.place} was truncated to offset {end.offset}"
        elif self.is_read_ahead and end.offset < self.position:
            self.break_reason = f"{self.place} was truncated to offset {end.offset}"
        self.end = min(self.end, end.offset)
        self._arrivals.clear()
        super().truncate(end)


class FeedFetcher(BatchFetcher[PartitionFeed]):
    """Fills feeds. error: a refusal that no retry would change."""

    def __init__(self, cluster: NetworkClient, buffer_bytes: int, wait_ms: int) -> None:
        super().__init__(cluster, wait_ms + min(cluster.settings.request_timeout_ms, FETCH_GRACE_MS))
        self.due: MonoNs | None = None
        """The time at which the next feed may try again."""
        self._buffer_bytes = self._share = buffer_bytes
        self._wait_ms = wait_ms
        self._held: list[InFlightRequest] | None = None

    def hold(self) -> None:
        """Leave the feeds alone until `release`."""
        self._held = []

    def release(self, now: Now) -> None:
        """Take the responses that have come since `hold`."""
        held, self._held = self._held or [], None
        for call in held:
            self.answered(call, now)

    def answered(self, call: InFlightRequest, now: Now) -> None:
        if self._held is None:
            super().answered(call, now)
        else:
            self._held.append(call)

    def tick(self, feeds: Sequence[PartitionFeed], now: Now) -> None:
        """Fetch the feeds that have room."""
        self._share = share = min(max(self._buffer_bytes // (2 * len(feeds) or 1), 1), PARTITION_BYTES_MAX)
        for feed in feeds:
            if self._cluster.topology.topic_id(feed.place.topic) != feed.topic_id:
                feed.break_reason = f"topic {feed.place.topic} was deleted and created again"
        # A broker sends a batch above the limit only for the first partition with records, so they take turns.
        intact = sorted((feed for feed in feeds if not feed.break_reason), key=lambda feed: feed.served)
        brief_ms = min(BRIEF_WAIT_MS, self._wait_ms)
        wait_ms = brief_ms if any(feed.retry_at > now.mono for feed in feeds) else self._wait_ms
        self.fetch(
            intact,
            FetchLimits(share, min(share * len(feeds), 1 << 30), READ_COMMITTED, wait_ms),
            now,
            brief_ms,
        )
        self.due = min((feed.retry_at for feed in feeds if feed.retry_at > now.mono), default=None)

    def _is_full(self, reader: PartitionFeed) -> bool:
        return reader.buffered_bytes >= self._share

    def _out_of_range(self, reader: PartitionFeed, leader_epoch: int, now: Now) -> None:  # noqa: ARG002
        reader.break_reason = f"{reader.place} has no offset {reader.next_fetch}"

    def _take(self, reader: PartitionFeed, data: PartitionData, leader_epoch: int, now: Now) -> None:
        if reader.heard_ms and not data.error_code:
            if now.wall - reader.heard_ms >= TOMBSTONE_MS:
                reader.break_reason = f"{reader.place} was not read for a day"
                return
            reader.heard_ms = now.wall
        if data.records:
            reader.served = now.mono
        super()._take(reader, data, leader_epoch, now)
        if not data.error_code and not reader.heard_ms:
            reader.note_answer(data.high_watermark, now.mono // MS)
