"""Writes to and reads from the replicas of a cluster in memory, and damages them."""

from rafka.core.api.fetch_request import FetchPartition, FetchRequest, FetchTopic
from rafka.core.api.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from rafka.core.config.resource_types import TOPIC
from rafka.core.errors import ErrorCode
from rafka.core.record.builder import Record, build_batch
from rafka.sim.clients import requests
from tests.core.node.brokers import WiredBrokers

FIRST_SEGMENT = "t-0/00000000000000000000.log"
FETCHERS = 12
"""Each fetcher stands for one leader of a large cluster. With twelve, the offered wait is two seconds."""


def produced(topic, *values, acks=-1, index=0, timeout_ms=1500, **producer):
    batch = build_batch([Record(None, value) for value in values], timestamp=5, **producer)
    return requests.produce(
        batch, topic.name, index=index, topic_id=topic.topic_id, acks=acks, timeout_ms=timeout_ms
    )


def deletion(offset, timeout_ms=60_000):
    """A request to delete the records of t-0 before an offset."""
    return requests.delete_records("t", offset, timeout_ms=timeout_ms)


def outcome(answers):
    (response,) = answers.values()
    (topic,) = response.responses
    (result,) = topic.partition_responses
    return ErrorCode(result.error_code), result.base_offset


class Producer:
    """A producer that is connected to one broker."""

    def __init__(self, cluster, node_id):
        self.cluster = cluster
        self.client = cluster[node_id].connect()

    def send(self, topic, *values, **how):
        self.client.send(produced(topic, *values, **how))
        self.cluster.run()

    def told(self):
        answers = self.client.answers()
        return outcome(answers) if answers else None

    def ask(self, topic, *values, **how):
        self.send(topic, *values, **how)
        return self.told()


def fetched(topic, offset, epoch=-1, wait_ms=0, indexes=(0,)):
    wanted = [
        FetchPartition(
            partition=index, fetch_offset=offset, current_leader_epoch=epoch, partition_max_bytes=1 << 20
        )
        for index in indexes
    ]
    return FetchRequest(
        max_wait_ms=wait_ms,
        min_bytes=1,
        max_bytes=1 << 20,
        topics=[FetchTopic(topic_id=topic.topic_id, partitions=wanted)],
    )


def with_an_unreplicated_record():
    """Broker 1 leads, and the others cannot hear it: they lack its last record."""
    cluster = WiredBrokers()
    topic = cluster.topic("t", [1, 2, 3])
    producer = Producer(cluster, 1)
    assert producer.ask(topic, b"kept") == (ErrorCode.NONE, 0)
    cluster.cuts = {(2, 1), (3, 1)}
    cluster.wait(600)
    producer.send(topic, b"lost", timeout_ms=60_000)
    return cluster, topic


def set_minimum(cluster, topic, least) -> None:
    step = AlterableConfig(name="min.insync.replicas", config_operation=0, value=least)
    resource = AlterConfigsResource(resource_type=TOPIC, resource_name=topic.name, configs=[step])
    (answer,) = cluster.controlled.ask(IncrementalAlterConfigsRequest(resources=[resource])).responses
    assert answer.error_code == 0


def flip(broker, at=70):
    """Let a bit of the first segment rot."""
    log = broker.partition().log
    broker.disk.files[log.segments[0].file].data[at] ^= 1


def three_have(*values):
    """Three brokers that can give up a replica, and a topic in which these were produced."""
    cluster = WiredBrokers()
    topic = cluster.topic("t", [1, 2, 3])
    producer = Producer(cluster, 1)
    for value in values:
        assert producer.ask(topic, value)[0] == ErrorCode.NONE
    return cluster, topic


class Watched(WiredBrokers):
    """Broker 1 leads the topic "t", and the cluster keeps the fetches that the other two send."""

    def __init__(self, *, ignores_offers=False, **settings):
        self.fetches = []
        self.ignores_offers = ignores_offers
        super().__init__(**{"num_replica_fetchers": str(FETCHERS)} | settings)
        self.t = self.topic("t", *[[1, 2, 3]] * 4 * FETCHERS)
        self.wait(1_500)
        self.fetches.clear()

    def carry(self, broker):
        for ask in broker.asks:
            if isinstance(ask.request, FetchRequest):
                self.fetches.append(ask.request)
                if self.ignores_offers:
                    ask.request.idle_wait_ms = 0
        return super().carry(broker)

    def fetches_in(self, ms):
        self.fetches.clear()
        self.wait(ms, step=250)
        return len(self.fetches)
