"""Keeps partition readers (`reader.py`) filled: it checks their positions with each new leader, and then fetches.

At most one such check and one fetch are in flight to each leader. Fetches use a connection of their own, because a
broker delays them until there are records. A response is used only if its reader is still at the fetched offset.

The check, or *validation*, detects a truncated log (KIP-320). An `EpochQuery` asks the new leader where the leader
epoch of the last `fetched` record ends. A reader's `place` is its topic and partition.
"""

from collections.abc import Callable, Iterable
from typing import Final, Generic, TypeVar

from rafka.client.batches.fetch import FetchLimits, FetchPosition, fetch_request, fetch_results
from rafka.client.batches.reader import BatchReader, EpochQuery, epoch_request
from rafka.client.errors import RETRIABLE, BrokerError, ClientError, Unsupported
from rafka.client.network.link import InFlightRequest
from rafka.client.network.network_client import NetworkClient
from rafka.client.offsets import TopicPartition
from rafka.core.api.fetch_request import FetchRequest
from rafka.core.api.fetch_response import FetchResponse, PartitionData
from rafka.core.api.offset_for_leader_epoch_response import OffsetForLeaderEpochResponse
from rafka.core.errors import ErrorCode
from rafka.core.types import MonoNs, Now
from rafka.speedups import hot

R = TypeVar("R", bound=BatchReader)

FETCH_LANE: Final = "fetch"
FETCH_GRACE_MS: Final = 30_000
"""The time added to a fetch's wait for its timeout."""
REFRESHES_MAX: Final = 8
"""The metadata refreshes to wait for if a position has a newer leader epoch than the metadata.

After that, the epoch is assumed to come from another log, such as a deleted topic of the same name.
"""
_UNLIMITED: Final = 1 << 62


def back_off(reader: BatchReader, cluster: NetworkClient, now: Now) -> None:
    """Delay a reader's next request, for longer with each failure."""
    reader.failures += 1
    cluster.note_retry(cluster.failure or f"{reader.place} cannot be read from its leader", reader.failures)
    reader.retry_at = MonoNs(now.mono + cluster.backoff_ns(reader.failures))


@hot
class BatchFetcher(Generic[R]):
    """The base class of fetchers. A subclass sets when a reader is full, and handles an offset out of range."""

    def __init__(self, cluster: NetworkClient, timeout_ms: float) -> None:
        self.error: ClientError | None = None
        """A permanent error, for the client's machine to take and raise."""
        self._cluster = cluster
        self._timeout_ms = timeout_ms
        self._full_records = self._full_bytes = _UNLIMITED
        """A reader is full once it has buffered that many records, or that many bytes."""
        self._queries: dict[int, list[tuple[BatchReader, EpochQuery]]] = {}
        self._fetches: dict[int, tuple[dict[TopicPartition, BatchReader], list[FetchPosition]]] = {}
        self._full_readers: dict[int, list[BatchReader]] = {}
        """The readers that were full at the last `fetch`, by leader."""

    @hot
    def fetch(
        self, readers: Iterable[BatchReader], limits: FetchLimits, now: Now, brief_wait_ms: int | None = None
    ) -> None:
        """Send a fetch to each leader that has none in flight.

        A leader is skipped while one of its readers is full, as in Kafka's consumer. A fetch for the others could
        wait for long, and that reader could not be refilled meanwhile. If `brief_wait_ms` is given, such a leader
        gets a fetch with this wait instead.
        """
        readers_by_leader: dict[int, list[BatchReader]] = {}
        self._full_readers = {}
        for reader in self._validated(readers, now):
            if reader.is_paused or reader.retry_at > now.mono:
                continue
            name, index = reader.place
            leader = self._cluster.topology.leader(name, index)
            if self._is_full(reader):
                self._full_readers.setdefault(leader, []).append(reader)
            elif leader < 0:
                self._retry(reader, now)
            elif leader not in self._fetches:
                readers_by_leader.setdefault(leader, []).append(reader)
        for node, node_readers in readers_by_leader.items():
            if node not in self._full_readers:
                self._fetch_from(node, node_readers, limits, now)
            elif brief_wait_ms is not None:
                self._fetch_from(node, node_readers, limits._replace(wait_ms=brief_wait_ms), now)

    @property
    def is_waiting(self) -> bool:
        """Whether a fetch or a validation is in flight."""
        return bool(self._fetches or self._queries)

    @hot
    def has_new_room(self) -> bool:
        """Return whether a leader that had full readers at the last `fetch` has none now."""
        return bool(self._full_readers) and not all(map(self._has_full_reader, self._full_readers.values()))

    def _has_full_reader(self, readers: list[BatchReader]) -> bool:
        return any(map(self._is_full, readers))

    def answered(self, call: InFlightRequest, now: Now) -> None:
        """Handle a response, or its loss."""
        assert call.node is not None
        if isinstance(call.request, FetchRequest):
            self._take_fetch(call.node, call.answer, now)
        else:
            self._take_epochs(self._queries.pop(call.node), call, now)

    @hot
    def _is_full(self, reader: BatchReader) -> bool:
        return reader.buffered_records >= self._full_records or reader.buffered_bytes >= self._full_bytes

    def _out_of_range(self, reader: R, leader_epoch: int, now: Now) -> None:
        raise NotImplementedError

    def _retry(self, reader: BatchReader, now: Now) -> None:
        self._cluster.refresh()
        back_off(reader, self._cluster, now)

    def _fail(self, reader: BatchReader, error: ClientError, now: Now) -> None:
        self.error = error
        back_off(reader, self._cluster, now)

    # ---- fetching ------------------------------------------------------------------------------------

    @hot
    def _fetch_from(self, node: int, readers: list[BatchReader], limits: FetchLimits, now: Now) -> None:
        readers_by_place: dict[TopicPartition, BatchReader] = {}
        positions: list[FetchPosition] = []
        for reader in readers:
            readers_by_place[reader.place] = reader
            positions.append(reader.wanted(self._cluster.topology))
        self._fetches[node] = readers_by_place, positions
        request = fetch_request(positions, limits)
        self._cluster.ask(request, self, now, node=node, lane=FETCH_LANE, timeout_ms=self._timeout_ms)

    @hot
    def _take_fetch(self, node: int, answer: object, now: Now) -> None:
        readers, positions = self._fetches.pop(node)
        if isinstance(answer, FetchResponse):
            if answer.error_code and answer.error_code not in RETRIABLE:
                self.error = BrokerError(answer.error_code, f"a fetch from node {node}")
            # A direct call from compiled code would rule out an override.
            take: Callable[..., None] = self._take
            for position, data in fetch_results(positions, answer):
                reader = readers.pop(position.place, None)
                if reader is not None and reader.next_fetch == position.offset:
                    take(reader, data, position.leader_epoch, now)
            if answer.throttle_time_ms and not answer.error_code:
                return  # a throttled response omits partitions, and the connection pauses by itself
        for reader in readers.values():
            self._retry(reader, now)

    @hot
    def _take(self, reader: R, data: PartitionData, leader_epoch: int, now: Now) -> None:
        if data.error_code:
            self._take_error(reader, data.error_code, leader_epoch, now)
            return
        try:
            reader.add(data, leader_epoch)
        except ClientError as error:
            self._fail(reader, error, now)

    def _take_error(self, reader: R, code: int, leader_epoch: int, now: Now) -> None:
        if code == ErrorCode.OFFSET_OUT_OF_RANGE:
            self._out_of_range(reader, leader_epoch, now)
        elif code in RETRIABLE:
            self._retry(reader, now)
        else:
            self._fail(reader, BrokerError(code, str(reader.place), resource=reader.place.topic), now)

    # ---- validation ----------------------------------------------------------------------------------

    @hot
    def _validated(self, readers: Iterable[BatchReader], now: Now) -> list[BatchReader]:
        """Return the readers that need no validation, and start to validate the others."""
        topology = self._cluster.topology
        valid: list[BatchReader] = []
        by_leader: dict[int, list[tuple[BatchReader, EpochQuery]]] = {}
        for reader in readers:
            name, index = reader.place
            epoch = topology.epoch(name, index)
            if not reader.needs_validation(epoch):
                valid.append(reader)
            elif reader.retry_at <= now.mono:
                query, leader = reader.query(epoch), topology.leader(name, index)
                is_ahead_of_metadata = query.fetched.leader_epoch > epoch
                if is_ahead_of_metadata and reader.failures >= REFRESHES_MAX:
                    reader.forget_epochs()
                    valid.append(reader)
                elif is_ahead_of_metadata or leader < 0:
                    self._retry(reader, now)
                elif leader not in self._queries:
                    by_leader.setdefault(leader, []).append((reader, query))
        for leader, queries in by_leader.items():
            self._queries[leader] = queries
            self._cluster.ask(epoch_request([query for _, query in queries]), self, now, node=leader)
        return valid

    def _take_epochs(
        self, queries: list[tuple[BatchReader, EpochQuery]], call: InFlightRequest, now: Now
    ) -> None:
        topics = call.answer.topics if isinstance(call.answer, OffsetForLeaderEpochResponse) else []
        ends = {(topic.topic, end.partition): end for topic in topics for end in topic.partitions}
        for reader, query in queries:
            end = ends.get(reader.place)
            if reader.query(query.leader_epoch) != query:
                continue  # a seek or a late fetch response came in between
            if isinstance(call.error, Unsupported):
                reader.validated_epoch = query.leader_epoch
            elif end is None or end.error_code in RETRIABLE:
                self._retry(reader, now)
            elif end.error_code:
                self.error = BrokerError(end.error_code, str(reader.place))
                self._retry(reader, now)
            else:
                try:
                    reader.validate(query, end)
                except ClientError as error:
                    self._fail(reader, error, now)
