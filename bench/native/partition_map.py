"""The map of a large cluster. Its partitions are on two further brokers, which have only registered."""

import socket
import statistics
import time

from start import VERSIONS, ask

from rafka.core.api.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequest,
    ReassignablePartition,
    ReassignableTopic,
)
from rafka.core.api.alter_partition_reassignments_response import AlterPartitionReassignmentsResponse
from rafka.core.api.broker_heartbeat_request import BrokerHeartbeatRequest
from rafka.core.api.broker_heartbeat_response import BrokerHeartbeatResponse
from rafka.core.api.broker_registration_request import BrokerRegistrationRequest
from rafka.core.api.broker_registration_response import BrokerRegistrationResponse
from rafka.core.api.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreateTopicsRequest,
)
from rafka.core.api.create_topics_response import CreateTopicsResponse
from rafka.core.api.elect_leaders_request import ElectLeadersRequest, TopicPartitions
from rafka.core.api.elect_leaders_response import ElectLeadersResponse
from rafka.core.api.metadata_request import MetadataRequest
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.config.settings import Settings
from rafka.core.node.cluster.broker_lifecycle import registration_of
from rafka.core.types import Uuid

VERSIONS |= {
    AlterPartitionReassignmentsRequest: (45, 0),
    BrokerHeartbeatRequest: (63, 0),
    BrokerRegistrationRequest: (62, 3),
    CreateTopicsRequest: (19, 5),
    ElectLeadersRequest: (43, 2),
}
TOPICS, PARTITIONS = 100, 1000
OTHERS = [2, 3]
CHANGES = 20


def measure(broker, args) -> None:
    with (
        socket.create_connection(broker.kafka) as wire,
        socket.create_connection(broker.controller) as control,
    ):
        cluster_id = ask(wire, MetadataRequest(topics=[]), MetadataResponse).cluster_id
        for number in OTHERS:
            register(control, cluster_id, number, broker)
        for number in range(TOPICS):
            create(wire, f"many-{number}")
        print(
            f"{f'map of {TOPICS * PARTITIONS:,} partitions':28}{'median ms':>10}{'most ms':>9}{'broker ms':>11}"
        )
        show("Kafka, Metadata", broker, [lambda: metadata(wire)] * 2)
        show("native, LIST", broker, [lambda: listing(broker.client)] * args.rounds, 1000)
        maps = broker.client.follow_map("many-*")
        next(maps)
        change(wire, maps, CHANGES)  # the broker imports the handlers
        changes = [lambda index=index: change(wire, maps, index) for index in range(CHANGES)]
        show("native, a new leader", broker, changes, 10)
        maps.close()


def show(name: str, broker, runs, goal_ms: int = 0) -> None:
    before = broker.cpu_seconds()
    times = [1e3 * run() for run in runs]
    used = 1e3 * (broker.cpu_seconds() - before) / len(runs)
    median = statistics.median(times)
    verdict = f"   goal < {goal_ms}: {'met' if median < goal_ms else 'missed'}" if goal_ms else ""
    print(f"  {name:26}{median:10.1f}{max(times):9.1f}{used:11.1f}{verdict}", flush=True)


def register(control: socket.socket, cluster_id: str, number: int, broker) -> None:
    """Register a broker whose addresses are those of the real one, and have it unfenced."""
    names = {"PLAINTEXT": broker.kafka, "NATIVE": broker.native}
    settings = Settings.from_pairs(
        {
            "listeners": ",".join(f"{name}://{host}:{port}" for name, (host, port) in names.items()),
            "listener.security.protocol.map": ",".join(f"{name}:PLAINTEXT" for name in names),
        }
    )
    own = Uuid(b"%016d" % number)
    request = registration_of(settings, cluster_id, number, own, settings.listeners, own)
    answer = ask(control, request, BrokerRegistrationResponse)
    assert not answer.error_code, answer
    beat = BrokerHeartbeatRequest(broker_id=number, broker_epoch=answer.broker_epoch)
    beat.current_metadata_offset = answer.broker_epoch
    assert not ask(control, beat, BrokerHeartbeatResponse).is_fenced


def create(wire: socket.socket, name: str) -> None:
    places = [
        CreatableReplicaAssignment(partition_index=index, broker_ids=OTHERS) for index in range(PARTITIONS)
    ]
    topic = CreatableTopic(name=name, num_partitions=-1, replication_factor=-1, assignments=places)
    answer = ask(wire, CreateTopicsRequest(topics=[topic], timeout_ms=30_000), CreateTopicsResponse)
    assert not answer.topics[0].error_code, answer


def metadata(wire: socket.socket) -> float:
    began = time.perf_counter()
    answer = ask(wire, MetadataRequest(topics=None), MetadataResponse)
    assert sum(len(topic.partitions) for topic in answer.topics) >= TOPICS * PARTITIONS
    return time.perf_counter() - began


def listing(client) -> float:
    began = time.perf_counter()
    topics = client.partition_map("many-*").topics
    assert sum(topic.leaders.count(OTHERS[0]) for topic in topics.values()) == TOPICS * PARTITIONS
    return time.perf_counter() - began


def change(wire: socket.socket, maps, index: int) -> float:
    """Make a partition's other replica its leader; return the time from that request to the client's map."""
    order = ReassignablePartition(partition_index=index, replicas=OTHERS[::-1])
    request = AlterPartitionReassignmentsRequest(
        topics=[ReassignableTopic(name="many-0", partitions=[order])]
    )
    ask(wire, request, AlterPartitionReassignmentsResponse)
    time.sleep(0.05)
    began = time.perf_counter()
    election = ElectLeadersRequest(topic_partitions=[TopicPartitions(topic="many-0", partitions=[index])])
    answer = ask(wire, election, ElectLeadersResponse)
    assert not answer.replica_election_results[0].partition_result[0].error_code, answer
    while next(maps).topics["many-0"].leaders[index] != OTHERS[1]:
        pass
    return time.perf_counter() - began
