"""Fetches and buffers the committed records of the partitions that the engine reads: inputs and changelogs.

A feed is the buffer of one partition. It keeps whole batches as they arrive, and decodes one at a time. A partition
is fetched only while its feed holds less than its share of `buffer_bytes`. There is no other back-pressure on
input.

The feed of an input also tracks up to which local time (milliseconds of the monotonic clock) it has seen everything
that was written to the partition. This is how the engine tells an idle partition from one that is only slow to
read.
"""

from collections import deque
from collections.abc import Sequence
from typing import Final, NamedTuple

from rafka.client.batches.fetch import FetchLimits, batches_in
from rafka.client.batches.fetcher import FETCH_GRACE_MS, BatchFetcher
from rafka.client.batches.reader import BatchReader
from rafka.client.network.link import InFlightRequest
from rafka.client.network.network_client import NetworkClient
from rafka.client.offsets import READ_COMMITTED, Position, TopicPartition
from rafka.core.api.fetch_response import PartitionData
from rafka.core.record.compression import Codecs
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now, Uuid

PARTITION_BYTES_MAX: Final = 2 << 20
BRIEF_WAIT_MS: Final = 10
"""The maximum wait of a fetch that leaves out a full feed. It is short, since that feed will soon need a fetch."""
RESTING_WAIT_MS: Final = 3_000
"""The wait of a fetch whose empty response would tell the engine nothing. A new task may have to wait for it."""
TOMBSTONE_MS: Final = 86_400_000
"""The default of delete.retention.ms. An older copy of a changelog may have missed a tombstone for good."""
TIME: Final = 3
"""The index of the timestamp in a RecordRow."""
OFFSET: Final = 4
"""The index of the offset in a RecordRow."""
NEVER: Final = -(1 << 60)
"""A local time before all others."""
_ARRIVALS_MAX: Final = 4096


class Arrival(NamedTuple):
    """When the feed learned of a range of offsets, which begins where the previous arrival ends."""

    end: int
    """The offset after the range."""
    at: int
    """The local time of the fetch response that showed the range to be readable."""
    complete_before: int
    """A local time at which none of the range's records existed yet."""


class _UnstableEnd(NamedTuple):
    """A high watermark that may not be readable yet, because of open transactions."""

    high_watermark: int
    checked_at: int
    """Every record that was written before this local time lies below the high watermark."""


class PartitionFeed(BatchReader):
    """The fetched records of one input or changelog partition that have not been taken yet."""

    def __init__(
        self,
        place: TopicPartition,
        topic_id: Uuid,
        position: int,
        end: int,
        codecs: Codecs,
        leader_epoch: int = -1,
    ) -> None:
        super().__init__(place, codecs, Position(position, leader_epoch))
        self.topic_id = topic_id
        self.end = end
        """The offset up to which the partition is known to be readable."""
        self.break_reason = ""
        """Why the feed cannot continue from its position. Empty while it can."""
        self.heard_ms = 0
        """For a changelog, the wall-clock time of the last successful fetch. It is 0 for an input, and only then."""
        self.served = MonoNs(0)
        """When a fetch response last had records for this feed."""
        self.is_diverged = False
        """Whether the local copy of the changelog has records that were truncated away or aborted since."""
        self.copy_end = 0
        """For a changelog that has been mirrored, the offset at which its local copy ends."""
        self.commit_end = 0
        """For a changelog, where it ended when the task last committed, if that happened in another cluster."""
        self.is_commit_aborted = False
        """Whether the record before `commit_end` belongs to a transaction that is aborted in this cluster."""
        self.lost = range(0)
        """The offsets of an input that were taken and then truncated away, until the engine has reported them."""
        self.is_read_ahead = False
        """Whether records were taken from the feed that still wait in a channel to be processed."""
        self._arrivals: deque[Arrival] = deque()
        self._answered_at = NEVER
        """The local time of the last fetch response."""
        self._checked_at = NEVER
        """Every record that was written before this local time lies below `end`."""
        self._unstable: _UnstableEnd | None = None

    @property
    def is_changelog(self) -> bool:
        """Whether the feed restores a store. Otherwise it is an input of a task."""
        return self.heard_ms != 0

    @property
    def complete_at(self) -> int:
        """The local time up to which every record written to the partition has been taken from the feed."""
        return self.arrival(self.position).complete_before if self.position < self.end else self._checked_at

    def arrival(self, offset: int) -> Arrival:
        """Return the arrival that covers an offset. The offset must not have been taken yet."""
        while self._arrivals and self._arrivals[0].end <= self.position:
            self._arrivals.popleft()
        covering = (arrival for arrival in self._arrivals if offset < arrival.end)
        return next(covering, None) or Arrival(self.end, self._answered_at, NEVER)

    def note_answer(self, high_watermark: int, at: int) -> None:
        """Update the arrivals after `add` has taken a fetch response at the local time `at`.

        The response may have been delayed, so it does not prove anything about the time `at`. But it was requested
        after the previous response came, so it covers everything that was written before then.
        """
        arrivals = self._arrivals
        self.end = max(self.end, self.next_fetch)
        if self.end > (arrivals[-1].end if arrivals else -1):
            # To bound the memory, the newest arrival is extended once there are too many.
            complete_before = (
                arrivals.pop().complete_before if len(arrivals) >= _ARRIVALS_MAX else self._checked_at
            )
            arrivals.append(Arrival(self.end, at, complete_before))
        # Records of open transactions are written but not readable. The time of a response counts only once the
        # readable end has reached that response's high watermark.
        if self._unstable is not None and self._unstable.high_watermark <= self.end:
            self._checked_at = self._unstable.checked_at
            self._unstable = None
        if high_watermark <= self.end:
            self._checked_at = self._answered_at
            self._unstable = None
        elif self._unstable is None:
            self._unstable = _UnstableEnd(high_watermark, self._answered_at)
        self._answered_at = at

    @property
    def is_behind(self) -> bool:
        """Whether the broker has records that are not here yet."""
        return self.next_fetch < self.end

    def add(self, data: PartitionData, leader_epoch: int = -1) -> None:
        """Buffer the batches of a fetch response, and raise `end` to its last stable offset.

        A failover aborts a committed transaction if the mirror has not copied its marker. The records keep their
        offsets, so only the response's aborted transactions show the loss.
        """
        if any(aborted.first_offset < self.copy_end for aborted in data.aborted_transactions or ()):
            self.is_diverged = True
            self.break_reason = f"the local copy of {self.place} may have records of an aborted transaction"
            return
        self.end = max(self.end, data.last_stable_offset)
        start = self.next_fetch
        super().add(data, leader_epoch)
        if start < self.commit_end <= self.next_fetch:
            self.is_commit_aborted = any(
                batch.is_hidden and not batch.header.is_control
                for batch in batches_in(data.records, start, data.aborted_transactions, data.high_watermark)
                if batch.header.last_offset + 1 == self.commit_end
            )

    def truncate(self, end: Position) -> None:
        """Handle a log truncation by fetching again from `end`.

        The feed breaks if records beyond `end` were already restored into a store, or may be waiting in a channel.
        """
        if end.offset < self.position:
            if self.is_changelog:
                self.is_diverged = True
            else:
                self.lost = range(end.offset, self.position)
            if self.is_changelog or self.is_read_ahead:
                self.break_reason = f"{self.place} was truncated to offset {end.offset}"
        self.end = min(self.end, end.offset)
        self._arrivals.clear()
        super().truncate(end)


class FeedFetcher(BatchFetcher[PartitionFeed]):
    """Sends the fetch requests that fill the feeds. Its `error` is a refusal that no retry would change."""

    def __init__(
        self, cluster: NetworkClient, buffer_bytes: int, wait_ms: int, rest_ms: int = 0, interval_ms: int = 0
    ) -> None:
        grace_ms = min(cluster.settings.request_timeout_ms, FETCH_GRACE_MS)
        super().__init__(cluster, max(wait_ms, rest_ms) + grace_ms)
        self.due: MonoNs | None = None
        """When the next feed that is backing off or pausing may be fetched again."""
        self._buffer_bytes = self._full_bytes = buffer_bytes
        self._wait_ms = wait_ms
        self._rest_ms = rest_ms
        """The wait of a fetch while the engine rests."""
        self._interval_ms = interval_ms
        self._paused_until = MonoNs(0)
        self._held: list[InFlightRequest] | None = None
        """The responses that were set aside since `hold`, or None if responses are handled at once."""

    def hold(self) -> None:
        """Set responses aside until `release`, because the feeds are being read outside the engine's lock."""
        self._held = []

    def release(self, now: Now) -> None:
        """Take the responses that have come since `hold`."""
        held = self._held or []
        self._held = None
        for call in held:
            self.answered(call, now)

    def answered(self, call: InFlightRequest, now: Now) -> None:
        if self._held is None:
            super().answered(call, now)
        else:
            self._held.append(call)

    def tick(self, feeds: Sequence[PartitionFeed], now: Now, *, is_resting: bool = False) -> None:
        """Fetch the feeds that have room. `is_resting` says that only a new record would give the engine work."""
        share = min(max(self._buffer_bytes // (2 * len(feeds) or 1), 1), PARTITION_BYTES_MAX)
        self._full_bytes = share
        for feed in feeds:
            if self._cluster.topology.topic_id(feed.place.topic) != feed.topic_id:
                feed.break_reason = f"topic {feed.place.topic} was deleted and created again"
        if now.mono < self._paused_until and not any(feed.is_behind for feed in feeds):
            self.due = self._paused_until
            return
        # A broker sends a batch above the limit only for the first partition with records, so they take turns.
        intact = sorted((feed for feed in feeds if not feed.break_reason), key=lambda feed: feed.served)
        brief_ms = min(BRIEF_WAIT_MS, self._wait_ms)
        wait_ms = max(self._rest_ms, self._wait_ms) if is_resting else self._wait_ms
        if any(feed.retry_at > now.mono for feed in feeds):
            wait_ms = brief_ms
        in_flight = len(self._fetches)
        self.fetch(
            intact,
            FetchLimits(share, min(share * len(feeds), 1 << 30), READ_COMMITTED, wait_ms),
            now,
            brief_ms,
        )
        if len(self._fetches) > in_flight:
            self._paused_until = MonoNs(now.mono + self._interval_ms * MS)
        self.due = min((feed.retry_at for feed in feeds if feed.retry_at > now.mono), default=None)

    def _out_of_range(self, reader: PartitionFeed, leader_epoch: int, now: Now) -> None:  # noqa: ARG002
        reader.break_reason = f"{reader.place} has no offset {reader.next_fetch}"

    def _take(self, reader: PartitionFeed, data: PartitionData, leader_epoch: int, now: Now) -> None:
        if reader.is_changelog and not data.error_code:
            if now.wall - reader.heard_ms >= TOMBSTONE_MS:
                reader.break_reason = f"{reader.place} was not read for a day"
                return
            reader.heard_ms = now.wall
        if data.records:
            reader.served = now.mono
        super()._take(reader, data, leader_epoch, now)
        if not data.error_code and not reader.is_changelog:
            reader.note_answer(data.high_watermark, now.mono // MS)
