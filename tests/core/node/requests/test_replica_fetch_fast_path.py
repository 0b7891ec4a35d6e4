"""Followers get the same responses from the fast path of Fetch as from the general path, and store the same logs."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rafka.core.api.delete_records_request import (
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsTopic,
)
from rafka.core.log import appender, roll
from rafka.core.node.datapath.fetch import FetchHandler
from rafka.core.node.replicas.fetcher import ReplicaFetcher
from rafka.core.node.requests import fetch
from rafka.core.record.batch import Header
from tests.core.node.brokers import Cluster
from tests.core.node.requests.test_fetch_fast_path import mostly
from tests.core.node.requests.test_produce import producing
from tests.core.node.test_plain import made
from tests.core.node.world import WALL_MS

pytestmark = pytest.mark.pure
TOPICS = [{}, {}, {"cleanup_policy": "compact"}, {"segment_ms": "500"}, {"flush": "os"}]
LIMITS = [{}, {}, {"replica_fetch_max_bytes": "100"}, {"replica_fetch_min_bytes": "150"}]


class ReplicatedTopic:
    """Three brokers with a topic of two partitions, and the steps that a test can take with them."""

    def __init__(self, configs, limits):
        self.cluster = Cluster(compares=False, **limits)
        self.cluster.topic("t", (1, 2, 3), (1, 3, 2), **configs)
        self.clients = {node_id: self.cluster[node_id].connect() for node_id in (1, 2, 3)}

    def send(self, index, request, version=None):
        if (leader := self.cluster.image("t", index).leader) >= 0:
            self.clients[leader].send(request, version)

    def produce(self, index, count):
        records = made([b"value"] * count, WALL_MS + self.cluster.mono_ns // 1_000_000, key=b"k")
        self.send(index, producing("t", records, index=index), 9)

    def write_in_transaction(self, index, _number):
        """Append a transactional batch at the leader. It bypasses Produce, which would need a coordinator."""
        leader = self.cluster.image("t", index).leader
        partition = self.cluster[leader].partition("t", index) if leader >= 0 else None
        if partition is not None and partition.following is None:
            ids = {"producer_id": partition.log.log_end_offset, "producer_epoch": 0, "base_sequence": 0}
            view = memoryview(bytearray(made([b"v"], key=b"k", transactional=True, **ids)))
            self.cluster[leader].node.partitions.append(
                partition, [(view, Header(view))], self.cluster[leader].now
            )

    def trim(self, index, offset):
        partition = DeleteRecordsPartition(partition_index=index, offset=offset)
        topic = DeleteRecordsTopic(name="t", partitions=[partition])
        self.send(index, DeleteRecordsRequest(topics=[topic], timeout_ms=1000))

    def cut(self, _index, node_id):
        """Let a broker no longer reach broker 1, or reach it again."""
        self.cluster.cuts ^= {(node_id, 1)}

    def depose(self, _index, node_id):
        self.cluster.depose(node_id)

    def state(self):
        self.cluster.run()
        return [
            (
                broker.ends("t", index),
                broker.values("t", index),
                broker.partition("t", index).log.written_chain,
            )
            for broker in self.cluster.up()
            for index in (0, 1)
        ], [client.answers() for client in self.clients.values()]


steps = st.tuples(
    mostly("produce", "write_in_transaction", "trim", "cut", "depose"),
    st.integers(0, 1),
    st.integers(1, 3),
    mostly(-1, 0, 0, 600),
)


@settings(max_examples=20)
@given(st.sampled_from(TOPICS), st.sampled_from(LIMITS), st.lists(steps, min_size=8, max_size=20))
def test_whatever_happens_to_a_partition_its_followers_see_no_difference(configs, limits, program):
    def history(monkeypatch):
        seen, answered = [], ReplicaFetcher.answered

        def record_response(fetcher, event, now):
            seen.append((now, getattr(event, "body", None)))
            answered(fetcher, event, now)

        monkeypatch.setattr(ReplicaFetcher, "answered", record_response)
        topic = ReplicatedTopic(configs, limits)
        for method, index, number, wait_ms in [("produce", 0, 1, 0), *program, ("produce", 1, 1, 1200)]:
            getattr(topic, method)(index, number)
            if wait_ms >= 0:
                topic.cluster.wait(wait_ms, step=300)
                seen.append(topic.state())
        return seen

    with pytest.MonkeyPatch.context() as monkeypatch:
        with_fast_paths = history(monkeypatch)
    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(FetchHandler, "_try_follower", lambda *_: False)
        monkeypatch.setattr(appender, "append_plain", lambda *_: False)
        assert with_fast_paths == history(monkeypatch)


def test_followers_that_keep_up_never_need_the_general_paths(monkeypatch):
    topic = ReplicatedTopic({}, {})
    for number in range(6):
        if number == 2:
            monkeypatch.setattr(FetchHandler, "_take", None)
            monkeypatch.setattr(roll, "segment_for", None)
        topic.produce(number % 2, 1)
        topic.cluster.wait(1200, step=300)
    assert {broker.ends("t", index) for broker in topic.cluster.up() for index in (0, 1)} == {(0, 3, 3)}


def test_a_log_with_transactions_is_copied_without_the_general_path_of_fetch(monkeypatch):
    topic = ReplicatedTopic({}, {})
    for number in range(3):
        if number == 1:
            monkeypatch.setattr(FetchHandler, "_take", None)
        topic.write_in_transaction(0, 1)
        topic.cluster.wait(1200, step=300)
    assert {broker.ends("t", 0) for broker in topic.cluster.up()} == {(0, 3, 3)}


def test_followers_return_to_the_fast_path_after_more_changed_partitions_than_a_turn_allows(monkeypatch):
    topic = ReplicatedTopic({}, {})
    monkeypatch.setattr(fetch, "FAST_PARTITIONS_A_TURN", 1)
    for indexes in ([0, 1], [0, 1], [0], [1]):
        if len(indexes) == 1:
            monkeypatch.setattr(FetchHandler, "_take", None)
        for index in indexes:
            topic.produce(index, 1)
        topic.cluster.wait(1200, step=300)
    assert {broker.ends("t", index) for broker in topic.cluster.up() for index in (0, 1)} == {(0, 3, 3)}
