"""The clients around a simulated application: one writes its input, the other waits for it and reads its output."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from rafka.client.admin import AdminMachine
from rafka.client.errors import BrokerError
from rafka.client.group.coordinator import CoordinatorClient
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.offset_lookup import list_offsets
from rafka.client.offsets import LATEST, TopicPartition
from rafka.client.producer.machine import ProducerMachine
from rafka.client.script import Sleep, Steps, persist
from rafka.client.settings import ClientSettings, ProducerSettings
from rafka.core.errors import ErrorCode
from rafka.core.record.reader import RecordRow
from rafka.core.time_units import MS
from rafka.core.types import Now
from rafka.net.compression import Compression
from rafka.sim.clients.library_driver import LibraryClient, User
from rafka.sim.clients.scripted_client import Wait
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.world import World
from rafka.streams.operators.operation import OutputRow
from rafka.streams.plan import TopologyPlan
from rafka.streams.runtime.engine.feeds import FeedFetcher, PartitionFeed
from rafka.streams.runtime.engine.offsets import committed_offsets

PATIENCE_MS: Final = 1 << 30
"""A timeout so long that it never expires in a run."""
LOOK_MS: Final = 40
"""The interval at which the auditor polls."""

InputRecords = Sequence[tuple[TopicPartition, OutputRow]]
TopicContents = dict[TopicPartition, list[RecordRow]]


def input_writer(
    world: World,
    settings: ClientSettings,
    records: InputRecords,
    chance: RandomStream,
    span_ms: int,
    bursts_ms: list[int],
) -> LibraryClient:
    """Return a client that writes records in order, in bursts that are spread over about `span_ms`.

    The client appends to `bursts_ms` how long each burst took to write. That is the most by which a later record
    can have overtaken an earlier one.
    """
    producing = ProducerSettings(
        linger_ms=0,
        batch_size=chance.one_of(200, 16_000),
        compression_type=chance.one_of("none", "none", "lz4"),
        delivery_timeout_ms=PATIENCE_MS,
        topic_timeout_ms=PATIENCE_MS,
        buffer_memory=1 << 40,
        allow_loss=True,
    )
    machine = ProducerMachine(settings, producing, chance, Compression())

    def user() -> User:
        deliveries, began_ns = [], world.time_ns
        for (topic, index), (key, value, headers, time) in records:
            sent = machine.send(
                topic, value, client.now, key=key, headers=headers, partition=index, timestamp=time
            )
            deliveries.append(sent)
            # A burst ends after one record in len(records) / 8 on average, which gives about eight bursts.
            if span_ms and chance.happens(8 / len(records)):
                yield from (delivery for delivery in deliveries if not delivery.is_done)
                bursts_ms.append((world.time_ns - began_ns) // MS)
                yield Wait(chance.below(span_ms // 4))
                began_ns = world.time_ns
        yield machine.close()
        bursts_ms.append((world.time_ns - began_ns) // MS)
        for delivery in deliveries:
            delivery.result()

    client = LibraryClient("writer", machine, user, world, chance)
    return client


class SimulationAuditor(AdminMachine):
    """The admin client that conducts a run: it creates the topics, waits for the application, and reads the
    results.
    """

    def __init__(self, settings: ClientSettings, chance: RandomStream) -> None:
        super().__init__(settings, chance)
        self._fetcher = FeedFetcher(self.cluster, 1 << 30, LOOK_MS)
        self._feeds: list[PartitionFeed] = []

    def set_up(self, partitions: Mapping[str, int], brokers: int, client: LibraryClient) -> User:
        """Create topics, and have the brokers create those of their coordinators."""
        while len(self.cluster.topology.addresses) < brokers:
            yield Wait(10)
            yield self.perform(lambda cluster: fetch_metadata([], cluster.topology), client.now, "the set-up")
        creations = [
            self.create_topic(name, client.now, partitions=count) for name, count in partitions.items()
        ]
        yield from creations
        # These two lookups only make the brokers create the topics of the transaction and group coordinators.
        yield self.describe_transaction("any", client.now)
        yield self.describe_group("any", client.now)
        for error in (creation.error for creation in creations):
            if error and not (
                isinstance(error, BrokerError) and error.code == ErrorCode.TOPIC_ALREADY_EXISTS
            ):
                raise error

    def await_application(self, plan: TopologyPlan) -> Steps[None]:
        """Wait until the committed offsets have reached the ends that all inputs have now."""
        group = CoordinatorClient(self.cluster, plan.application)
        partitions = yield from self._places(
            name for part in plan.subtopologies for name in part.input_topics
        )
        ends = yield from list_offsets(self.cluster, dict.fromkeys(partitions, LATEST))
        while True:
            committed = yield from group.persist(
                lambda: committed_offsets(group, partitions, require_stable=False)
            )
            if all(
                ends[partition].offset <= (committed[partition].offset if partition in committed else 0)
                for partition in partitions
            ):
                return
            yield Sleep(LOOK_MS)

    def read(self, names: Iterable[str]) -> Steps[TopicContents]:
        """Return the committed records of topics, once no transaction is open in them."""
        partitions = yield from self._places(names)
        ends = yield from list_offsets(self.cluster, dict.fromkeys(partitions, LATEST))
        topic_id = self.cluster.topology.topic_id
        feeds = [
            PartitionFeed(partition, topic_id(partition.topic), 0, ends[partition].offset, Compression())
            for partition in partitions
        ]
        self._feeds, contents = feeds, TopicContents({partition: [] for partition in partitions})
        while any(feed.is_behind for feed in feeds):
            yield Sleep(LOOK_MS // 4)
        self._feeds = []
        for feed in feeds:
            while rows := feed.peek(1 << 30):
                contents[feed.place] += rows
                feed.advance(len(rows))
        return contents

    def _places(self, names: Iterable[str]) -> Steps[list[TopicPartition]]:
        wanted, topology = list(names), self.cluster.topology
        self.cluster.track(wanted)
        while len(topology.counts(wanted)) < len(wanted):
            yield Sleep(LOOK_MS)
            yield from persist(lambda: fetch_metadata(wanted, topology))
        return [
            TopicPartition(name, index)
            for name, count in topology.counts(wanted).items()
            for index in range(count)
        ]

    def _tick(self, now: Now) -> None:
        self._fetcher.tick([feed for feed in self._feeds if feed.is_behind], now)
