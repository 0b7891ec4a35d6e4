"""The clusters of Rafka and of Apache Kafka that the clients work on, and what an operator does to them."""

from contextlib import ExitStack, chdir, closing, contextmanager

import confluent_kafka
import pytest
from confluent_kafka.admin import NewTopic

from rafka.client import Admin, TopicPartition
from rafka.client.offsets import EARLIEST, EARLIEST_LOCAL, LATEST
from rafka.common.hosting.ports import steady_ports
from rafka.core.api.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequest,
    ReassignablePartition,
    ReassignableTopic,
)
from rafka.core.api.elect_leaders_request import ElectLeadersRequest
from rafka.core.api.metadata_request import MetadataRequest
from rafka.core.config.resource_types import BROKER
from tests.cli.command import in_process
from tests.cli.process import ROOT
from tests.clients.support import PATIENCE, admin_of, consumer_of, dotted, only, until
from tests.jvm.apache import kafka
from tests.jvm.differential.harness import Wire
from tests.process.cluster import ProcessCluster
from tests.process.restartable_broker import RestartableBroker

PROMPT_UPKEEP = {"log.cleaner.backoff.ms": "200", "log.retention.check.interval.ms": "200"}
"""The settings that make a broker do in seconds what it would do within minutes."""
KAFKA_SETTINGS = PROMPT_UPKEEP | {
    "log.cleaner.enable": "true",
    "log.cleaner.dedupe.buffer.size": "4000000",
    "log.initial.task.delay.ms": "0",
    "producer.id.expiration.check.interval.ms": "200",
    "group.initial.rebalance.delay.ms": "0",
    "transaction.state.log.num.partitions": "1",
    "transaction.state.log.replication.factor": "1",
    "transaction.state.log.min.isr": "1",
    "transaction.max.timeout.ms": "86400000",
    "auto.leader.rebalance.enable": "false",
}
RAFKA_SETTINGS = PROMPT_UPKEEP | {"transaction.max.timeout.ms": "86400000"}


class Site:
    """A running cluster, for a `with` statement.

    has_store: whether it is Rafka with an object store, and can therefore have tiered and diskless topics.
    """

    def __init__(self, bootstrap, *, is_kafka=False, has_store=False):
        self.bootstrap, self.is_kafka, self.has_store = bootstrap, is_kafka, has_store
        self.logs = {}
        """The acknowledged contents of its aged topics, by name."""

    def __enter__(self):
        self.admin = Admin(self.bootstrap)
        return self

    def __exit__(self, *error):
        self.admin.close()

    def run(self, *words):
        """Run a command of Rafka's command line on this cluster."""
        done = in_process(*words, "--bootstrap", self.bootstrap)
        assert done.returncode == 0, done.stdout + done.stderr

    def _ask(self, request, version=None, address=None):
        with closing(Wire(address or self.bootstrap)) as wire:
            return wire.ask(request, version)

    def _addresses(self):
        return [f"{broker.host}:{broker.port}" for broker in self._ask(MetadataRequest(topics=[])).brokers]

    def _partitions(self, address=None):
        """Return the partitions of each topic, as one broker knows them."""
        topics = self._ask(MetadataRequest(topics=None), address=address).topics
        return {topic.name: sorted(topic.partitions, key=lambda one: one.partition_index) for topic in topics}

    def _await_on_all_brokers(self, condition, what):
        for address in self._addresses():
            until(lambda address=address: condition(self._partitions(address)), what)

    def create(self, topics, partitions=1, **config):
        """Create topics with a replica on every broker."""
        config = {name: str(value) for name, value in dotted(config).items()}
        replicas = 1 if "diskless.enable" in config else len(self._addresses())
        admin = admin_of(self.bootstrap)
        for topic in topics:
            only(admin.create_topics([NewTopic(topic, partitions, replicas, config=config)]))
        self._await_on_all_brokers(lambda known: known.keys() >= set(topics), f"{topics} exist")
        self._await_leaders(topics)

    def _await_leaders(self, topics):
        """Wait until the leaders serve. Kafka announces a leader before that."""
        self.admin.list_offsets(dict.fromkeys(self.partitions_of(topics), LATEST))

    def partitions_of(self, topics):
        known = self._partitions()
        return [TopicPartition(topic, index) for topic in topics for index in range(len(known[topic]))]

    def delete(self, topics):
        for topic in topics:
            self.admin.delete_topic(topic)
        self._await_on_all_brokers(lambda known: known.keys().isdisjoint(topics), f"{topics} are gone")

    def alter(self, topic, **config):
        self.admin.alter_configs(topic, {name: str(value) for name, value in dotted(config).items()})

    @contextmanager
    def throttled(self, quota, bytes_per_s):
        """Give every client a quota until the block ends."""
        self.admin.alter_client_quotas({"client-id": None}, {quota: bytes_per_s})
        try:
            yield
        finally:
            self.admin.alter_client_quotas({"client-id": None}, {quota: None})

    def start_of(self, topic):
        return self._offset(topic, EARLIEST)

    def local_start_of(self, topic):
        return self._offset(topic, EARLIEST_LOCAL)

    def end_of(self, topic):
        return self._offset(topic, LATEST)

    def _offset(self, topic, time):
        (found,) = self.admin.list_offsets({TopicPartition(topic, 0): time}).values()
        return found.offset

    def records_of(self, topics, isolation="read_uncommitted"):
        """Return the messages that librdkafka reads from all partitions of these topics."""
        settings = {
            "isolation_level": isolation,
            "enable_partition_eof": True,
            "fetch_wait_max_ms": 10,
        }
        unfinished, messages = {(place.topic, place.partition) for place in self.partitions_of(topics)}, []
        with closing(consumer_of(self.bootstrap, "unused", **settings)) as consumer:
            consumer.assign([confluent_kafka.TopicPartition(*place, EARLIEST) for place in unfinished])
            while unfinished:
                message = consumer.poll(PATIENCE)
                assert message is not None, f"{unfinished} cannot be read to the end"
                if message.error() is None:
                    messages.append(message)
                else:
                    assert message.error().code() == confluent_kafka.KafkaError._PARTITION_EOF, (
                        message.error()
                    )
                    unfinished.discard((message.topic(), message.partition()))
        return messages

    def change_leaders(self, topics):
        """Hand every partition of these topics that has several replicas to the next of them."""
        known, wanted = self._partitions(), {}
        for topic in topics:
            for partition in known[topic]:
                others = [node for node in partition.replica_nodes if node != partition.leader_id]
                if others:
                    wanted[topic, partition.partition_index] = [*others, partition.leader_id]
        moves = [
            ReassignableTopic(
                name=topic, partitions=[ReassignablePartition(partition_index=index, replicas=replicas)]
            )
            for (topic, index), replicas in wanted.items()
        ]
        self._ask(AlterPartitionReassignmentsRequest(topics=moves), 0)

        def have_changed(known):
            if all(
                known[topic][index].leader_id == replicas[0] for (topic, index), replicas in wanted.items()
            ):
                return True
            self._ask(ElectLeadersRequest(topic_partitions=None))
            return False

        self._await_on_all_brokers(have_changed, "the leaders have changed")
        self._await_leaders(topics)

    def expire_producers(self, topics):
        """Let the brokers forget every producer without an open transaction, as they do after a day without a write."""
        places = self.partitions_of(topics)

        def are_forgotten():
            return all(one.start_offset is not None for one in self.admin.describe_producers(places))

        self.admin.alter_configs("", {"producer.id.expiration.ms": "1"}, BROKER)
        until(are_forgotten, "the producers have expired")
        self.admin.alter_configs("", {"producer.id.expiration.ms": None}, BROKER)
        for broker in self._ask(MetadataRequest(topics=[])).brokers:
            until(
                lambda broker=broker: self._expiration_ms(broker.node_id) != "1", "producers are kept again"
            )

    def _expiration_ms(self, node_id):
        return self.admin.describe_configs(str(node_id), BROKER)["producer.id.expiration.ms"].value


def with_store(directory):
    """Return Rafka's settings for an object store in a new directory."""
    directory.mkdir()
    return RAFKA_SETTINGS | {
        "remote.storage.url": str(directory),
        "remote.log.manager.task.interval.ms": "200",
        "produce.commit.interval.ms": "10",
        "diskless.upload.interval.ms": "500",
    }


@contextmanager
def rafka_cluster(directory):
    settings = with_store(directory / "store") | {"auto.leader.rebalance.enable": "false"}
    with (
        ProcessCluster(directory / "nodes", settings) as cluster,
        Site(cluster.addresses()[1], has_store=True) as site,
    ):
        yield site


@contextmanager
def rafka_broker(directory, settings):
    """Yield a single broker that has not started yet."""
    directory.mkdir(exist_ok=True)
    broker = RestartableBroker(directory, settings)
    try:
        yield broker
        broker.still_alive()
    finally:
        broker.end()


def serve(broker, source=ROOT):
    """Start a broker from the source of some version, and return its address."""
    with chdir(source), pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", str(source))
        return broker.serve("auto")


@contextmanager
def kafka_cluster(directory, node_count):
    """Run Apache Kafka. The first node is also the controller, and has its files in the directory `1`."""
    common = "".join(f"{name}={value}\n" for name, value in KAFKA_SETTINGS.items())
    controller_port, *ports = steady_ports(1 + node_count)
    with ExitStack() as stack:
        for node_id, port in enumerate(ports, 1):
            settings = common
            if node_id > 1:
                settings += (
                    f"node.id={node_id}\nprocess.roles=broker\nlisteners=PLAINTEXT://127.0.0.1:{port}\n"
                )
            (directory / str(node_id)).mkdir()
            stack.enter_context(kafka(directory / str(node_id), (port, controller_port), settings))
        site = stack.enter_context(Site(f"127.0.0.1:{ports[0]}", is_kafka=True))
        until(lambda: len(site.admin.describe_cluster().brokers) == node_count, "all brokers are known")
        yield site
