"""The steps of the benchmark. Each acts on a running cluster, and yields rows of the report."""

import os
import signal
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from nodes import ClusterNode, LargeCluster
from usage import Meter, Row

from rafka.cli.network.connection import BrokerConnection
from rafka.core.api.create_topics_request import CreatableTopic, CreateTopicsRequest
from rafka.core.api.create_topics_response import CreateTopicsResponse
from rafka.core.api.list_offsets_request import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from rafka.core.api.list_offsets_response import ListOffsetsResponse
from rafka.core.api.metadata_request import MetadataRequest, MetadataRequestTopic
from rafka.core.api.metadata_response import MetadataResponse, MetadataResponsePartition
from rafka.core.errors import ErrorCode, RafkaError

REPLICAS = 3
PARTITIONS_A_TOPIC = 1000
ANSWER_TIMEOUT_S = 120
LATEST = -1
QUIET_WAIT_S = 10
"""The longest wait for the work that follows a step. Idle nodes alone may keep a small machine busy."""
IDLE_LEAD_S = 10
IDLE_S = 15
"""The period of the slowest frequent task, the leaders' check for lagging followers."""
METADATA_REQUESTS = 10


@dataclass
class Steps:
    """The steps for one cluster. The first broker takes the benchmark's requests, and is restarted last."""

    cluster: LargeCluster
    partitions: int
    restarts: int
    """How many brokers the rolling restart includes."""

    @property
    def _topics(self) -> dict[str, int]:
        """The number of partitions by topic."""
        return {
            f"topic-{number}": min(PARTITIONS_A_TOPIC, self.partitions - first)
            for number, first in enumerate(range(0, self.partitions, PARTITIONS_A_TOPIC))
        }

    def create(self) -> Iterator[Row]:
        meter = Meter(self.cluster)
        for name, count in self._topics.items():
            self._create_topic(name, count, REPLICAS)
        self._wait_until_in_sync(self.cluster.brokers[0])
        self._wait_until_led()
        self._wait_until_quiet()
        yield meter.row("creating the topics")

    def idle(self) -> Iterator[Row]:
        time.sleep(IDLE_LEAD_S)
        meter = Meter(self.cluster)
        time.sleep(IDLE_S)
        yield meter.row("idle", is_rate=True)

    def metadata(self) -> Iterator[Row]:
        broker = self.cluster.brokers[0]
        one_topic = [MetadataRequestTopic(name=next(iter(self._topics)))]
        with _connect(broker) as connection:
            for step, topics in (("Metadata, one topic", one_topic), ("Metadata, all topics", None)):
                meter = Meter(self.cluster)
                for _ in range(METADATA_REQUESTS):
                    connection.call(MetadataRequest(topics=topics), MetadataResponse)
                yield meter.row(step, repeats=METADATA_REQUESTS, brokers=[broker])

    def failure(self) -> Iterator[Row]:
        observer, victim = self.cluster.brokers[0], self.cluster.brokers[-1]
        meter = Meter(self.cluster)
        victim.end(signal.SIGKILL)
        led_at = self._wait_for_partitions(observer, lambda state: state.leader_id not in (victim.id, -1))
        self._wait_until_quiet()
        yield meter.row("a broker's failure", remark=f"new leaders after {led_at - meter.began:.2f} s")
        meter = Meter(self.cluster)
        self.cluster.start_nodes([victim])
        in_sync_at = self._wait_until_in_sync(observer)
        self._wait_until_quiet()
        yield meter.row("that broker's return", remark=f"in sync after {in_sync_at - meter.began:.2f} s")

    def failover(self) -> Iterator[Row]:
        victim = self.cluster.active_controller()
        meter = Meter(self.cluster)
        victim.end(signal.SIGKILL)
        self.cluster.active_controller()
        self._create_topic("after-failover", 1, REPLICAS)
        remark = f"a topic was created after {time.monotonic() - meter.began:.2f} s"
        self._wait_until_quiet()
        yield meter.row("controller failover", remark=remark)
        self.cluster.start_nodes([victim])
        self._wait_until_quiet()

    def restart(self) -> Iterator[Row]:
        brokers = self.cluster.brokers[::-1][: self.restarts]
        meter = Meter(self.cluster)
        for broker in brokers:
            broker.end(signal.SIGTERM)
            self.cluster.start_nodes([broker])
            # The restarted broker knows its own departure, which another might not have seen yet.
            self._wait_until_in_sync(broker)
        remark = f"per restart, over {len(brokers)} of {len(self.cluster.brokers)} brokers"
        yield meter.row("rolling restart", repeats=len(brokers), remark=remark)

    def _create_topic(self, name: str, partitions: int, replicas: int) -> None:
        topic = CreatableTopic(name=name, num_partitions=partitions, replication_factor=replicas)
        request = CreateTopicsRequest(topics=[topic], timeout_ms=1000 * ANSWER_TIMEOUT_S)
        with _connect(self.cluster.brokers[0]) as connection:
            (result,) = connection.call(request, CreateTopicsResponse).topics
        # A broker repeats a forwarded request whose response is late, and the repeat then finds the topic.
        if result.error_code not in (ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS):
            raise RafkaError(f"{name} was not created: {ErrorCode(result.error_code).name}")

    def _wait_until_in_sync(self, observer: ClusterNode) -> float:
        return self._wait_for_partitions(observer, lambda state: len(state.isr_nodes) == REPLICAS)

    def _wait_for_partitions(
        self, observer: ClusterNode, condition: Callable[[MetadataResponsePartition], bool]
    ) -> float:
        """Wait until a broker's metadata shows that all partitions meet a condition, and return since when it does.

        Asking for one topic at a time keeps the cost of the polling low. The topics that meet the condition at the
        first request do not count towards the time.
        """
        met_at = 0.0
        with _connect(observer) as connection:
            for name, count in reversed(self._topics.items()):

                def is_met(name: str = name, count: int = count) -> bool:
                    states = _partitions_of(connection, name)
                    return len(states) == count and all(map(condition, states))

                if not met_at or not is_met():
                    self.cluster.wait_until(is_met)
                    met_at = time.monotonic()
        return met_at

    def _wait_until_led(self) -> None:
        """Wait until every leader serves the end offsets of its partitions."""
        brokers = {broker.id: broker for broker in self.cluster.brokers}
        pending = self._led_partitions()
        while pending:
            leader_id, topics = pending.popitem()
            with _connect(brokers[leader_id]) as connection:
                response = connection.call(
                    ListOffsetsRequest(replica_id=-1, topics=topics), ListOffsetsResponse
                )
            if any(result.error_code for topic in response.topics for result in topic.partitions):
                time.sleep(1)
                self.cluster.check()
                # The leaders may have moved, if the machine is so busy that a broker was fenced.
                led = self._led_partitions()
                pending = {node_id: led[node_id] for node_id in (*pending, leader_id) if node_id in led}

    def _led_partitions(self) -> dict[int, list[ListOffsetsTopic]]:
        """Return, by leader, the partitions that it leads."""
        led: dict[int, list[ListOffsetsTopic]] = defaultdict(list)
        with _connect(self.cluster.brokers[0]) as connection:
            for name in self._topics:
                by_leader: dict[int, list[ListOffsetsPartition]] = defaultdict(list)
                for state in _partitions_of(connection, name):
                    wanted = ListOffsetsPartition(partition_index=state.partition_index, timestamp=LATEST)
                    by_leader[state.leader_id].append(wanted)
                by_leader.pop(-1, None)
                for leader_id, partitions in by_leader.items():
                    led[leader_id].append(ListOffsetsTopic(name=name, partitions=partitions))
        return dict(led)

    def _wait_until_quiet(self) -> None:
        """Wait for a second in which the nodes use less than half of the machine."""
        for _ in range(QUIET_WAIT_S):
            cpu_before = self.cluster.cpu_s()
            time.sleep(1)
            if self.cluster.cpu_s() - cpu_before < (os.cpu_count() or 1) / 2:
                return


STEPS: dict[str, Callable[[Steps], Iterator[Row]]] = {
    "create": Steps.create,
    "idle": Steps.idle,
    "metadata": Steps.metadata,
    "failure": Steps.failure,
    "failover": Steps.failover,
    "restart": Steps.restart,
}
"""The steps in the order in which they run. The others need the topics of the first."""


def _connect(node: ClusterNode) -> BrokerConnection:
    return BrokerConnection(node.address, ANSWER_TIMEOUT_S)


def _partitions_of(connection: BrokerConnection, topic: str) -> list[MetadataResponsePartition]:
    request = MetadataRequest(topics=[MetadataRequestTopic(name=topic)], allow_auto_topic_creation=False)
    return connection.call(request, MetadataResponse).topics[0].partitions
