"""Fetches a mirror's partitions from one broker of the source cluster, in a fetch session (KIP-227).

Each partition has a `PartitionCopier`, which says where to fetch and appends the records. A copier's `problem` is its
last failure. Its `history` checks that the source still has the records that were copied before.

Only one request is in flight. On a link with high latency the size of a response therefore decides the throughput,
and a single partition may fill it. On a link with little bandwidth a large response would time out. So the size
limit doubles while well-filled responses come quickly, and halves after a slow one.
"""

from collections.abc import Callable
from typing import Final

from rafka.core.api.fetch_request import FetchPartition, FetchRequest, FetchTopic, ForgottenTopic
from rafka.core.api.fetch_response import FetchResponse, PartitionData
from rafka.core.api.list_offsets_request import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from rafka.core.api.list_offsets_response import ListOffsetsResponse
from rafka.core.config.setting import INT32_MAX
from rafka.core.errors import ErrorCode, code_of
from rafka.core.events import Answered, PeerEvent
from rafka.core.grouping import grouped
from rafka.core.machine import Address
from rafka.core.node.mirrors.copier import BACKOFF_NS, PartitionCopier
from rafka.core.node.mirrors.source import IF_RESTORED, SourceCluster
from rafka.core.node.request_group import RequestGroup
from rafka.core.shape import field, mutable
from rafka.core.time_units import MS
from rafka.core.types import Now, TopicIdPartition

WAIT_MS: Final = 500
SESSION_MS: Final = 10_000
"""The time between full fetches. A session does not report that an idle source has deleted records from its store."""
SOON_MS: Final = 10
"""The shorter `max_wait_ms` of a fetch that leaves out a partition which will soon be ready again.

Such a partition is replicating its last records, reading its log for a history check, or in a `_RangeLookup`.
"""
TIMEOUT_MS: Final = 30_000
FIRST_BYTES: Final = 1 << 20
LEAST_BYTES: Final = 64 << 10
QUICK_MS, SLOW_MS = 2_000, 6_000
"""A response that takes less than QUICK_MS may double the size limit. One that takes more than SLOW_MS halves it."""
IDS_FROM: Final = 13
"""The first version of Fetch that names topics by id."""
EARLIEST, LATEST = -2, -1


@mutable(repr=False)
class SourceFetcher:
    """The fetch session with one broker of the source. It hands each response to the partitions' copiers."""

    source: SourceCluster
    address: Address
    on_answer: Callable[[int, Now], None]
    """Called after each response or failure, with the number of record bytes received."""
    copiers: dict[TopicIdPartition, PartitionCopier] = field(factory=dict)
    """The partitions to fetch, by the source's topic id and the partition index."""
    _asked: dict[TopicIdPartition, PartitionCopier] = field(factory=dict)
    """The partitions of the request in flight. Empty if there is none."""
    _told: dict[TopicIdPartition, tuple[int, int, int, int]] = field(factory=dict)
    """What the source's session holds for each partition: the result of `position`, and the byte limit."""
    looked_up: set[PartitionCopier] = field(factory=set)
    """The copiers that wait for a `_RangeLookup`."""
    _session_id: int = 0
    _session_epoch: int = 0
    _rest_until: int = 0
    """The monotonic time in nanoseconds before which no fetch is sent, after throttling or an error."""
    _size_bytes: int = FIRST_BYTES
    """The current size limit of a response."""
    _asked_ns: int = 0
    _renew_at: int = 0
    """The monotonic time in nanoseconds from which the next fetch is a full one."""

    def fetch(self, bytes_max: int, now: Now) -> None:
        """Send a Fetch, unless one is in flight or no partition is ready."""
        if self._asked or now.mono < self._rest_until:
            return
        ready = self._asked = {
            key: copier
            for key, copier in self.copiers.items()
            if copier.is_ready(now) and copier not in self.looked_up
        }
        if not ready:
            return
        if now.mono >= self._renew_at or any(
            key in self._told and (copier.problem or not copier.history.is_checked)
            for key, copier in ready.items()
        ):
            # An incremental fetch omits unchanged partitions, but these need an answer, so send a full fetch.
            self._session_epoch, self._told = 0, {}
            self._renew_at = now.mono + SESSION_MS * MS
        recent_ns = now.mono - WAIT_MS * MS
        expects_more_soon = any(
            copier.appended_ns > recent_ns or copier.history.is_reading
            for key, copier in self.copiers.items()
            if key not in ready
        )
        # A position is the fetch offset, the last fetched epoch, the source's leader epoch and the byte limit.
        positions = {key: (*copier.position(), bytes_max) for key, copier in ready.items()}
        changed = grouped(
            (topic_id, _fetch_partition(index, *position))
            for (topic_id, index), position in positions.items()
            if self._told.get((topic_id, index)) != position
        )
        forgotten = grouped(key for key in self._told if key not in positions)
        self._told = positions
        self._asked_ns = now.mono
        self._size_bytes = min(self._size_bytes, bytes_max)
        request = FetchRequest(
            max_wait_ms=SOON_MS if expects_more_soon or self.looked_up else WAIT_MS,
            min_bytes=1,
            max_bytes=self._size_bytes,
            session_id=self._session_id,
            session_epoch=self._session_epoch,
            topics=[
                FetchTopic(topic_id=topic_id, partitions=partitions)
                for topic_id, partitions in changed.items()
            ],
            forgotten_topics_data=[
                ForgottenTopic(topic_id=topic_id, partitions=partitions)
                for topic_id, partitions in forgotten.items()
            ],
        )
        self.source.send(self, self.address, "fetch", request, TIMEOUT_MS)

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Hand a response to the copiers that this fetcher still has."""
        asked = {key: copier for key, copier in self._asked.items() if self.copiers.get(key) is copier}
        self._asked = {}
        size_bytes = 0
        response = event.body if isinstance(event, Answered) and event.api_version >= IDS_FROM else None
        if not isinstance(response, FetchResponse):
            reason = "it must be Kafka 3.1 or later" if isinstance(event, Answered) else event.reason
            self._lose_session()
            for copier in asked.values():
                copier.fail(f"cannot fetch from {self.address[0]}:{self.address[1]}: {reason}", now)
            self.source.refresh(now)
        elif response.error_code:
            # A lost session is replaced at once. If a full fetch was refused, the next one waits.
            self._rest_until = 0 if self._session_epoch else now.mono + BACKOFF_NS
            self._lose_session()
        else:
            size_bytes = self._take(response, asked, now)
        took_ms = (now.mono - self._asked_ns) // MS
        if took_ms > SLOW_MS:
            self._size_bytes = max(self._size_bytes // 2, LEAST_BYTES)
        elif took_ms < QUICK_MS and 2 * size_bytes >= self._size_bytes:
            self._size_bytes *= 2
        self.on_answer(size_bytes, now)

    def _lose_session(self) -> None:
        self._begin_session(0)
        for copier in self.copiers.values():
            copier.history.interrupted()

    def _begin_session(self, session_id: int) -> None:
        self._session_id = session_id
        self._session_epoch = 1 if session_id else 0
        if not session_id:
            self._told = {}

    def _take(self, response: FetchResponse, asked: dict[TopicIdPartition, PartitionCopier], now: Now) -> int:
        """Advance the session, give each copier its part of the response, and return the number of record bytes."""
        if response.session_id == self._session_id and 0 < self._session_epoch < INT32_MAX:
            self._session_epoch += 1
        else:
            self._begin_session(response.session_id)
        self._rest_until = now.mono + response.throttle_time_ms * MS
        size_bytes = 0
        for topic in response.responses:
            for data in topic.partitions:
                key = topic.topic_id, data.partition_index
                if (copier := asked.get(key)) is None:
                    # This data is dropped, and the session would not send it again, so the next fetch is a full one.
                    self._session_epoch, self._told = 0, {}
                    continue
                if data.error_code:
                    self._refused(copier, data, now)
                    continue
                # The supervisor limits an exception in `received` to this partition.
                copier.node.supervisor.call("mirrors", copier.partition, copier.received, data, now)
                if isinstance(data.records, bytes | bytearray | memoryview) and data.records:
                    size_bytes += len(data.records)
                    self.copiers[key] = self.copiers.pop(key)  # a full fetch lists the others first
        # A partition that the response omits is unchanged. A throttled response omits all, and so proves nothing.
        if not response.throttle_time_ms:
            for copier in asked.values():
                copier.confirmed(now)
        return size_bytes

    def _refused(self, copier: PartitionCopier, data: PartitionData, now: Now) -> None:
        hint = IF_RESTORED if data.error_code == ErrorCode.UNKNOWN_LEADER_EPOCH else ""
        copier.fail(f"the source answers {code_of(data.error_code).name}{hint}", now)
        topic = self.source.by_id.get(copier.source.topic_id)
        if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE and topic is not None:
            _RangeLookup(self, copier, copier.partition.log.log_end_offset).ask(topic.name or "")
        else:
            self.source.refresh(now)


def _fetch_partition(
    index: int, offset: int, last_epoch: int, leader_epoch: int, bytes_max: int
) -> FetchPartition:
    return FetchPartition(
        partition=index,
        current_leader_epoch=leader_epoch,
        fetch_offset=offset,
        last_fetched_epoch=last_epoch,
        partition_max_bytes=bytes_max,
    )


@mutable(repr=False)
class _RangeLookup:
    """A pair of ListOffsets requests for the start and end of a partition at the source, after OFFSET_OUT_OF_RANGE.

    Retention may move the start again at any time, so the next fetch must follow soon. Both requests are therefore
    sent together, and fetches wait only `SOON_MS` at the source meanwhile.
    """

    fetcher: SourceFetcher
    copier: PartitionCopier
    own_end: int
    """The local log end offset when the lookup began."""
    _requests: RequestGroup[int] = field(factory=RequestGroup)
    _offsets: dict[int, int] = field(factory=dict)
    """The offsets that have been found, by the timestamp of their request: EARLIEST or LATEST."""

    def ask(self, topic: str) -> None:
        fetcher, copier = self.fetcher, self.copier
        fetcher.looked_up.add(copier)
        for timestamp in (EARLIEST, LATEST):
            lookup = ListOffsetsPartition(
                partition_index=copier.partition.index,
                current_leader_epoch=copier.source.leader_epoch,
                timestamp=timestamp,
            )
            request = ListOffsetsRequest(
                replica_id=-1, topics=[ListOffsetsTopic(name=topic, partitions=[lookup])]
            )
            asker = self._requests.expect(timestamp, self._answered)
            fetcher.source.send(asker, fetcher.address, "offsets", request)

    def _answered(self, timestamp: int, event: PeerEvent, now: Now) -> None:
        copier = self.copier
        response = event.body if isinstance(event, Answered) else None
        topics = response.topics if isinstance(response, ListOffsetsResponse) else []
        offsets = [
            partition.offset for topic in topics for partition in topic.partitions if not partition.error_code
        ]
        if offsets and offsets[0] >= 0:
            self._offsets[timestamp] = offsets[0]
        if self._requests:
            return
        self.fetcher.looked_up.remove(copier)
        is_wanted = self.fetcher.copiers.get((copier.source.topic_id, copier.partition.index)) is copier
        is_current = bool(copier.problem) and copier.partition.log.log_end_offset == self.own_end
        if is_wanted and is_current and EARLIEST in self._offsets and LATEST in self._offsets:
            copier.out_of_range(self._offsets[EARLIEST], self._offsets[LATEST], now)
