"""The consumer's fetch requests and the handling of their responses.

Each leader has one fetch in flight, for all partitions with buffer space. Fetches have their own lane, because a broker
delays them until there are records. A response is used only if the partition's fetch offset is unchanged.
"""

from collections.abc import Iterable

from rafka.client.consumer.completed_fetch import epochs_of, records_from
from rafka.client.consumer.partition import AssignedPartition
from rafka.client.errors import RETRIABLE, BrokerError, ClientError, known
from rafka.client.network.link import InFlightRequest
from rafka.client.network.network_client import NetworkClient
from rafka.client.offsets import TopicPartition
from rafka.client.settings import ConsumerSettings
from rafka.core.api.fetch_request import FetchPartition, FetchRequest, FetchTopic
from rafka.core.api.fetch_response import FetchResponse, PartitionData
from rafka.core.errors import CorruptRecord, ErrorCode
from rafka.core.record.compression import Codecs
from rafka.core.types import Now

FETCH_LANE = "fetch"
FETCH_GRACE_MS = 30_000
"""The time added to `fetch_max_wait_ms` for the timeout of a fetch."""


class ConsumerFetcher:
    """Fills the buffers of assigned partitions. error: for the next poll to raise."""

    def __init__(self, cluster: NetworkClient, consuming: ConsumerSettings, codecs: Codecs) -> None:
        self.cluster = cluster
        self.consuming = consuming
        self.error: ClientError | None = None
        self._codecs = codecs
        self._fetches: dict[
            int, tuple[InFlightRequest, dict[TopicPartition, tuple[AssignedPartition, FetchPartition]]]
        ] = {}
        """By node: the fetch under way, and its request for each partition."""

    def fetch(self, states: Iterable[AssignedPartition], now: Now) -> None:
        """Send a fetch to each leader that has none in flight.

        A leader is skipped while one of its partitions has a full buffer, as in Kafka's consumer. A fetch for the
        others could wait for long, and the buffer could not be refilled meanwhile.
        """
        wanted: dict[int, list[AssignedPartition]] = {}
        full: set[int] = set()
        for state in states:
            if state.is_paused or state.next_fetch is None or state.retry_at > now.mono:
                continue
            leader = self.cluster.topology.leader(*state.place)
            if len(state.records) >= self.consuming.max_poll_records:
                full.add(leader)
            elif leader < 0:
                self.cluster.refresh()
                state.failed(self.cluster, now)
            elif leader not in self._fetches:
                wanted.setdefault(leader, []).append(state)
        for node, asked in wanted.items():
            if node not in full:
                self._fetch_from(node, asked, now)

    def _fetch_from(self, node: int, states: list[AssignedPartition], now: Now) -> None:
        consuming = self.consuming
        topics: dict[str, FetchTopic] = {}
        asked: dict[TopicPartition, tuple[AssignedPartition, FetchPartition]] = {}
        for state in states:
            name, partition = state.place
            assert state.next_fetch is not None
            topic = topics.get(name)
            if topic is None:
                topic = FetchTopic(topic=name, topic_id=self.cluster.topology.topic_id(name))
                topics[name] = topic
            topic.partitions.append(
                FetchPartition(
                    partition=partition,
                    current_leader_epoch=self.cluster.topology.epoch(name, partition),
                    fetch_offset=state.next_fetch,
                    partition_max_bytes=consuming.max_partition_fetch_bytes,
                )
            )
            asked[state.place] = (state, topic.partitions[-1])
        request = FetchRequest(
            max_wait_ms=consuming.fetch_max_wait_ms,
            min_bytes=consuming.fetch_min_bytes,
            max_bytes=consuming.fetch_max_bytes,
            isolation_level=consuming.isolation,
            topics=list(topics.values()),
        )
        timeout_ms = max(
            self.cluster.settings.request_timeout_ms, consuming.fetch_max_wait_ms + FETCH_GRACE_MS
        )
        call = self.cluster.ask(request, self, now, node=node, lane=FETCH_LANE, timeout_ms=timeout_ms)
        self._fetches[node] = call, asked

    def answered(self, call: InFlightRequest, now: Now) -> None:
        """Handle a fetch response, or its loss."""
        assert call.node is not None
        fetched, asked = self._fetches.pop(call.node)
        assert fetched is call
        answer = call.answer
        code = known(answer.error_code) if isinstance(answer, FetchResponse) else ErrorCode.NONE
        if code and code not in RETRIABLE:
            self.error = BrokerError(code, f"a fetch from node {call.node}")
        if not isinstance(answer, FetchResponse) or code:
            self.cluster.refresh()
            for state, _ in asked.values():
                state.failed(self.cluster, now)
            return
        for topic in answer.responses:
            name = self.cluster.topology.name_of(topic.topic, topic.topic_id)
            for data in topic.partitions:
                found = asked.get(TopicPartition(name, data.partition_index))
                if found is not None:
                    self._take(*found, data, now)

    def _take(self, state: AssignedPartition, asked: FetchPartition, data: PartitionData, now: Now) -> None:
        if state.next_fetch != asked.fetch_offset:
            return  # a revocation, a seek or another leader's response came first
        code = known(data.error_code)
        if code == ErrorCode.OFFSET_OUT_OF_RANGE and not state.records:
            state.clear_position(None, ignores_committed=True)
        elif code == ErrorCode.OFFSET_OUT_OF_RANGE:
            state.failed(self.cluster, now)  # the application reads the buffered records first
        elif code in RETRIABLE:
            self.cluster.refresh()
            state.failed(self.cluster, now)
        elif code:
            state.failed(self.cluster, now)
            self.error = BrokerError(code, str(state.place))
        else:
            self._take_records(state, asked, data, now)

    def _take_records(
        self, state: AssignedPartition, asked: FetchPartition, data: PartitionData, now: Now
    ) -> None:
        state.high_watermark = data.high_watermark
        content, offset = data.records, asked.fetch_offset
        if content is None or not len(content):
            return
        assert isinstance(content, bytes | bytearray | memoryview), "what is received is one buffer"
        try:
            records, after = records_from(
                memoryview(content), offset, self._codecs, data.aborted_transactions
            )
        except CorruptRecord as error:
            state.failed(self.cluster, now)
            self.error = ClientError(f"{state.place} at {offset}: {error}")
            return
        state.add_fetched(records, offset, after)
        state.note_epochs(epochs_of(memoryview(content), offset, after), asked.current_leader_epoch)
