"""A cluster of real controllers and light brokers, and what an operator or a failure does to it."""

from collections import defaultdict
from collections.abc import Callable, Iterable
from functools import partial

from bench.scale_model.broker import RETRY_NS, LightBroker
from bench.scale_model.network import Network
from bench.scale_model.real_node import RealNode, voters_of
from rafka.core.api.alter_partition_request import (
    AlterPartitionRequest,
    BrokerState,
    PartitionData,
    TopicData,
)
from rafka.core.api.create_topics_request import CreatableTopic, CreateTopicsRequest
from rafka.core.api.create_topics_response import CreateTopicsResponse
from rafka.core.api.metadata_request import MetadataRequest
from rafka.core.api_rules import API_KEYS
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.metadata.image import NO_LEADER, Image, PartitionImage
from rafka.core.metadata.topics.creation import PARTITIONS_MAX
from rafka.core.node.routing.bulk import BULK_ARRAYS
from rafka.core.node.startup import Stage
from rafka.core.time_units import MS
from rafka.core.types import TopicIdPartition

RACKS = 10
REPLICAS = 3
CLIENT, REAL_BROKER, FIRST_CONTROLLER = -1, 100_000, 100_001
REQUEST_TIMEOUT_MS = 30_000


class ModelCluster:
    """Three real controllers and any number of light brokers, which are numbered from 1.

    `cpu_ns` reads the CPU clock that times the controllers' turns. With a constant clock, a run is deterministic.
    """

    def __init__(self, cpu_ns: Callable[[], int], settings: dict[str, str] | None = None) -> None:
        self.network = Network()
        self._controller_ids = [FIRST_CONTROLLER + number for number in range(3)]
        self._real_node = partial(
            RealNode,
            self.network,
            voters=voters_of(self._controller_ids),
            overrides=settings or {},
            cpu_ns=cpu_ns,
        )
        self.controllers = [self._real_node(node_id) for node_id in self._controller_ids]
        self.network.hosts.update({controller.node_id: controller for controller in self.controllers})
        self.brokers: dict[int, LightBroker] = {}
        self.wrongly_fenced: set[int] = set()
        """The brokers that a controller has fenced while they ran and sent heartbeats."""
        for controller in self.controllers:
            controller.on_commit = self._find_wrongly_fenced
        self.network.run_until(lambda: self.active is not None and bool(self.image.features))

    @property
    def active(self) -> RealNode | None:
        """The active controller, if there is one."""
        running = (controller for controller in self.controllers if controller.is_up)
        return next((controller for controller in running if controller.node.quorum.is_active), None)

    @property
    def image(self) -> Image:
        """The newest metadata that a running controller has."""
        images = (controller.node.image for controller in self.controllers if controller.is_up)
        return max(images, key=lambda image: image.offset)

    def _find_wrongly_fenced(self, image: Image) -> None:
        for node_id, broker in self.brokers.items():
            if broker.is_up and not (broker.is_fenced or broker.is_leaving):
                registration = image.brokers[node_id]
                if registration.fenced and registration.epoch == broker.broker_epoch:
                    self.wrongly_fenced.add(node_id)

    def launch_broker(self, node_id: int) -> LightBroker:
        """Start a broker, on the disk of its previous run if it had one."""
        broker = LightBroker(self.network, node_id, f"rack-{node_id % RACKS}", self._controller_ids)
        broker.start(self.brokers.get(node_id))
        self.brokers[node_id] = broker
        return broker

    def start_brokers(self, node_ids: Iterable[int]) -> None:
        """Start brokers at the same moment, and wait until they are all unfenced."""
        started = [self.launch_broker(node_id) for node_id in node_ids]
        self.network.run_until(lambda: not any(broker.is_fenced for broker in started))

    def start_real_broker(self) -> RealNode:
        """Start a real broker, and wait until it serves. It hosts none of the existing partitions."""
        broker = self.network.hosts[REAL_BROKER] = self._real_node(REAL_BROKER)
        self.network.run_until(lambda: broker.node.startup.stage is Stage.SERVING)
        return broker

    def list_all_topics(self) -> Message | None:
        """Ask the real broker for the metadata of all topics, as a client."""
        responses: list[Message | None] = []
        request = MetadataRequest(topics=None)
        self.network.call(CLIENT, REAL_BROKER, "client", request, 2 * REQUEST_TIMEOUT_MS, responses.append)
        self.network.run_until(lambda: bool(responses))
        return responses[0]

    def create_topics(self, partitions: int, per_topic: int) -> None:
        """Create topics of three replicas in requests as large as a broker forwards, one after another."""
        names = [f"topic-{number}" for number in range(partitions // per_topic)]
        per_request = min(PARTITIONS_MAX // per_topic, BULK_ARRAYS[API_KEYS["CreateTopics"]][0].size)
        for first in range(0, len(names), per_request):
            topics = [
                CreatableTopic(name=name, num_partitions=per_topic, replication_factor=REPLICAS)
                for name in names[first : first + per_request]
            ]
            response = self._ask(CreateTopicsRequest(topics=topics, timeout_ms=REQUEST_TIMEOUT_MS))
            assert isinstance(response, CreateTopicsResponse), "the request has failed"
            assert not any(topic.error_code for topic in response.topics), response.topics[0]

    def _ask(self, request: Message) -> Message | None:
        responses: list[Message | None] = []
        self.brokers[1].ask_controller("admin", request, REQUEST_TIMEOUT_MS, responses.append)
        self.network.run_until(lambda: bool(responses))
        return responses[0]

    def kill_brokers(self, node_ids: Iterable[int]) -> None:
        """Kill brokers, and wait until the controller has fenced them all."""
        killed = list(node_ids)
        for node_id in killed:
            self.network.kill(node_id)
        self.network.run_until(lambda: all(self.image.brokers[node_id].fenced for node_id in killed))

    def shut_down(self, node_id: int) -> None:
        """Stop a broker in a controlled way."""
        broker = self.brokers[node_id]
        broker.leave()
        self.network.run_until(lambda: not broker.is_up)

    def kill_active_controller(self) -> None:
        """Kill the active controller, and wait until another one has taken over."""
        assert self.active is not None
        self.network.kill(self.active.node_id)
        self.network.run_until(lambda: self.active is not None)

    def replicas_on(self, node_ids: Iterable[int]) -> list[TopicIdPartition]:
        """Return the partitions that have a replica on any of these brokers."""
        wanted = set(node_ids)
        return [
            (topic.topic_id, partition.index)
            for topic in self.image.topics.values()
            for partition in topic.partitions
            if not wanted.isdisjoint(partition.replicas)
        ]

    def partition(self, key: TopicIdPartition) -> PartitionImage:
        """Return a partition's committed state."""
        return self.image.topics_by_id[key[0]].partitions[key[1]]

    def expand_isrs(self, keys: list[TopicIdPartition]) -> None:
        """Have the partitions' leaders take all replicas back into their ISRs, each leader in a request of its own."""
        by_leader: dict[int, list[TopicIdPartition]] = defaultdict(list)
        for key in keys:
            assert self.partition(key).leader != NO_LEADER
            by_leader[self.partition(key).leader].append(key)
        waiting = set(by_leader)
        for leader_id, led in by_leader.items():
            self._expand(leader_id, led, waiting)
        self.network.run_until(lambda: not waiting)
        assert all(len(self.partition(key).isr) == REPLICAS for key in keys)

    def _expand(self, leader_id: int, keys: list[TopicIdPartition], waiting: set[int]) -> None:
        topics = []
        for key in keys:
            partition = self.partition(key)
            members = [
                BrokerState(broker_id=node_id, broker_epoch=self.brokers[node_id].broker_epoch)
                for node_id in partition.replicas
            ]
            change = PartitionData(
                partition_index=partition.index,
                leader_epoch=partition.leader_epoch,
                partition_epoch=partition.partition_epoch,
                new_isr_with_epochs=members,
            )
            topics.append(TopicData(topic_id=key[0], partitions=[change]))
        leader = self.brokers[leader_id]

        def answered(response: Message | None) -> None:
            if response is None or response.error_code == ErrorCode.NOT_CONTROLLER:
                self.network.after(RETRY_NS, partial(self._expand, leader_id, keys, waiting))
            else:
                waiting.remove(leader_id)

        request = AlterPartitionRequest(broker_id=leader_id, broker_epoch=leader.broker_epoch, topics=topics)
        leader.ask_controller("alter-partition", request, REQUEST_TIMEOUT_MS, answered)

    def elect_preferred_leaders(self, keys: list[TopicIdPartition]) -> None:
        """Make the controller's periodic election due, and wait until it has reached these partitions."""
        assert self.active is not None
        self.active.node.control.controller._balance_at = self.network.time_ns  # noqa: SLF001 – saves five idle minutes
        self.network.run_until(
            lambda: all(partition.leader == partition.replicas[0] for partition in map(self.partition, keys))
        )

    def settle(self) -> None:
        """Wait until all running nodes have the whole metadata log, and no controller writes a snapshot."""

        def is_settled() -> bool:
            end_offset = self.image.offset + 1
            running = [controller.node for controller in self.controllers if controller.is_up]
            return all(
                node.image.offset + 1 == end_offset and not node.quorum.snapshotter.is_saving
                for node in running
            ) and all(broker.fetch_offset >= end_offset for broker in self.brokers.values() if broker.is_up)

        self.network.run_until(is_settled)

    def idle(self, seconds: int) -> None:
        """Let time pass."""
        self.network.run_for(seconds * 1000 * MS)
