"""The committed records of the partitions that the engine reads: inputs and changelogs.

A feed keeps whole batches as they arrive and decodes one at a time. A partition is fetched only while its feed holds
less than its share of `buffer_bytes`, which is all the back-pressure that there is on the way in.
"""

from collections import deque
from collections.abc import Sequence
from typing import Final

from rafka.client.batches.fetcher import FETCH_GRACE_MS, FETCH_LANE
from rafka.client.errors import RETRIABLE, BrokerError, ClientError
from rafka.client.network.link import InFlightRequest
from rafka.client.network.network_client import NetworkClient
from rafka.client.offsets import TopicPartition
from rafka.core.api.fetch_request import FetchPartition, FetchRequest, FetchTopic
from rafka.core.api.fetch_response import FetchResponse, PartitionData
from rafka.core.errors import CorruptRecord, ErrorCode
from rafka.core.record.batch import LENGTH_OVERHEAD, check, size_at
from rafka.core.record.compression import Codecs
from rafka.core.record.isolation import BatchFilter
from rafka.core.record.reader import RecordRow, rows_of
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


class PartitionFeed:
    """One partition. position: the offset after what was taken; end: the highest offset known to be readable."""

    def __init__(
        self, place: TopicPartition, topic_id: Uuid, position: int, end: int, codecs: Codecs
    ) -> None:
        self.place = place
        self.topic_id = topic_id
        self.position = self.next_fetch = position
        self.end = end
        self.buffered_bytes = 0
        self.break_reason = ""
        """Why the feed cannot go on from its position; "" while it can."""
        self.heard_ms = 0
        """For a changelog, the wall-clock time at which the broker last told its end; 0 for an input."""
        self.failures = 0
        self.retry_at = MonoNs(0)
        self._codecs = codecs
        self._batches: deque[memoryview] = deque()
        self._rows: list[RecordRow] = []
        self._taken = 0

    @property
    def has_records(self) -> bool:
        """Whether something is buffered."""
        return bool(self._rows or self._batches)

    @property
    def is_behind(self) -> bool:
        """Whether the broker has records that are not here yet."""
        return self.next_fetch < self.end

    def peek(self, count: int) -> list[RecordRow]:
        """Return up to `count` of the next records, all of one batch. Raises ClientError for a corrupt one."""
        while not self._rows and self._batches:
            self._decode(self._batches.popleft())
        return self._rows[self._taken : self._taken + count]

    def advance(self, count: int) -> None:
        """Consume records that `peek` has returned."""
        self._taken += count
        self.position = self._rows[self._taken - 1][OFFSET] + 1
        if self._taken == len(self._rows):
            self._rows, self._taken = [], 0
        self._skip_gap()

    def add(self, data: PartitionData) -> None:
        """Buffer the response to a fetch at `next_fetch`. Raises CorruptRecord."""
        self.end = max(self.end, data.last_stable_offset)
        self.failures = 0
        assert isinstance(data.records, bytes | bytearray | memoryview | None), (
            "what is received is one buffer"
        )
        content = memoryview(bytes(data.records or b""))  # a view would keep the whole response alive
        hidden, at = BatchFilter(data.aborted_transactions), 0
        while len(content) - at >= LENGTH_OVERHEAD:
            end = at + size_at(content, at)[1]
            if end > len(content):
                break
            header = check(content, at)
            if not hidden.skips(header) and header.last_offset >= self.next_fetch:
                self._batches.append(content[at:end])
                self.buffered_bytes += end - at
            self.next_fetch, at = max(self.next_fetch, header.last_offset + 1), end
        self._skip_gap()

    def _decode(self, batch: memoryview) -> None:
        self.buffered_bytes -= len(batch)
        try:
            rows = rows_of(batch, self._codecs)
        except CorruptRecord as error:
            raise ClientError(f"{self.place} at offset {self.position}: {error}") from error
        if rows and rows[0][OFFSET] < self.position:
            rows = [row for row in rows if row[OFFSET] >= self.position]
        self._rows = rows
        self._skip_gap()

    def _skip_gap(self) -> None:
        """Pass the markers and aborted records behind the last record."""
        if not self.has_records:
            self.position = self.next_fetch


class FeedFetcher:
    """Fills feeds, with one fetch in flight per leader. error: a refusal that no retry would change."""

    def __init__(self, cluster: NetworkClient, buffer_bytes: int, wait_ms: int) -> None:
        self.error: ClientError | None = None
        self.due: MonoNs | None = None
        """The time at which the next feed may try again."""
        self._cluster = cluster
        self._buffer_bytes = buffer_bytes
        self._wait_ms = wait_ms
        self._fetches: dict[int, dict[tuple[str, int], PartitionFeed]] = {}
        self._count = 0

    def fetch(self, feeds: Sequence[PartitionFeed], now: Now) -> None:
        """Send a fetch to each leader that has none in flight."""
        topology = self._cluster.topology
        share = min(max(self._buffer_bytes // (2 * len(feeds) or 1), 1), PARTITION_BYTES_MAX)
        wanted: dict[int, list[PartitionFeed]] = {}
        full: set[int] = set()
        for feed in feeds:
            leader = topology.leader(*feed.place)
            if topology.topic_id(feed.place.topic) != feed.topic_id:
                feed.break_reason = f"topic {feed.place.topic} was deleted and created again"
            elif feed.buffered_bytes >= share or feed.retry_at > now.mono:
                full.add(leader)
            elif leader < 0:
                self._failed(feed, now)
            elif leader not in self._fetches and not any(
                asked.get(feed.place) is feed for asked in self._fetches.values()
            ):
                wanted.setdefault(leader, []).append(feed)
        for node, some in wanted.items():
            self._fetch_from(
                node, some, share, min(BRIEF_WAIT_MS, self._wait_ms) if node in full else self._wait_ms, now
            )
        self.due = min((feed.retry_at for feed in feeds if feed.retry_at > now.mono), default=None)

    def _fetch_from(self, node: int, feeds: list[PartitionFeed], share: int, wait_ms: int, now: Now) -> None:
        self._count += 1
        # A broker sends a batch above the limit only for the first partition.
        first = self._count % len(feeds)
        topics: dict[str, FetchTopic] = {}
        for feed in feeds[first:] + feeds[:first]:
            name, index = feed.place
            topic = topics.setdefault(name, FetchTopic(topic=name, topic_id=feed.topic_id))
            topic.partitions.append(
                FetchPartition(
                    partition=index,
                    current_leader_epoch=self._cluster.topology.epoch(name, index),
                    fetch_offset=feed.next_fetch,
                    partition_max_bytes=share,
                )
            )
        request = FetchRequest(
            max_wait_ms=wait_ms,
            min_bytes=1,
            max_bytes=min(share * len(feeds), 1 << 30),
            isolation_level=READ_COMMITTED,
            topics=list(topics.values()),
        )
        timeout_ms = wait_ms + min(self._cluster.settings.request_timeout_ms, FETCH_GRACE_MS)
        self._cluster.ask(request, self, now, node=node, lane=FETCH_LANE, timeout_ms=timeout_ms)
        self._fetches[node] = {feed.place: feed for feed in feeds}

    def answered(self, call: InFlightRequest, now: Now) -> None:
        """Handle a fetch response, or its loss."""
        assert call.node is not None
        asked, answer = self._fetches.pop(call.node), call.answer
        if isinstance(answer, FetchResponse):
            if answer.error_code and answer.error_code not in RETRIABLE:
                self.error = BrokerError(answer.error_code, f"a fetch from node {call.node}")
            for topic in answer.responses:
                name = self._cluster.topology.name_of(topic.topic, topic.topic_id)
                for data in topic.partitions:
                    if (feed := asked.pop((name, data.partition_index), None)) is not None:
                        self._take(feed, data, now)
        for feed in asked.values():
            self._failed(feed, now)

    def _take(self, feed: PartitionFeed, data: PartitionData, now: Now) -> None:
        if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
            feed.break_reason = f"{feed.place} has no offset {feed.next_fetch}"
        elif data.error_code in RETRIABLE:
            self._failed(feed, now)
        elif data.error_code:
            self.error = BrokerError(data.error_code, str(feed.place), resource=feed.place.topic)
        elif feed.heard_ms and now.wall - feed.heard_ms >= TOMBSTONE_MS:
            feed.break_reason = f"{feed.place} was not read for a day"
        else:
            feed.heard_ms = feed.heard_ms and now.wall
            try:
                feed.add(data)
            except CorruptRecord as error:
                self.error = ClientError(f"{feed.place} at offset {feed.next_fetch}: {error}")

    def _failed(self, feed: PartitionFeed, now: Now) -> None:
        self._cluster.refresh()
        feed.failures += 1
        feed.retry_at = MonoNs(now.mono + self._cluster.backoff_ns(feed.failures))
