"""One broker with an object store in memory, which answers at once unless it is stalled."""

from functools import cached_property
from types import SimpleNamespace

from rafka.client.reports.storage.description import StorageReport
from rafka.core.api.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from rafka.core.api.describe_storage_request import DescribeStorageRequest
from rafka.core.effects import StoreEffect
from rafka.core.metadata.features import PREVIOUS_RELEASE
from rafka.core.metadata.nodes.releases import release_record
from rafka.core.node.services import services_of
from rafka.core.record.builder import Record, build_batch
from rafka.core.store.extents import object_id_of
from rafka.core.store.owners import OWNERS
from rafka.sim.clients import requests
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.store import SimStore
from tests.core.node.datapath.fetching import Topic, rows, values
from tests.core.node.share.share_queue import Queue
from tests.core.node.topic_steps import alter
from tests.core.node.world import WALL_MS

VALUES = [b"%d" % offset for offset in range(12)]
LOCAL_START = 8
CHECK_MS = 100
SETTINGS = {
    "remote_storage_url": "s3://bucket",
    "remote_log_manager_task_interval_ms": str(CHECK_MS),
    "remote_log_chunk_bytes": "150",
    "remote_log_orphan_check_interval_ms": "10000",
    "log_retention_check_interval_ms": str(CHECK_MS),
}
TIERED = {
    "remote_storage_enable": "true",
    "retention_ms": "-1",
    "local_retention_bytes": "1",
    "segment_ms": "3500000",
    "file_delete_delay_ms": "0",
}
APART_MS = 1_000_000
FIRST_MS = WALL_MS - 11 * APART_MS


def time_of(offset):
    return FIRST_MS + APART_MS * offset


def empty_store():
    clock = SimpleNamespace(time_ns=0, at=lambda _, method, subject: method(subject))
    return SimStore(clock, RandomStream(1), SimpleNamespace(kinds={}))


class Tiered(Queue):
    """The topic "jobs". With `fill` it has three segments of four records; a chunk holds two of them."""

    want = Topic.want

    def __init__(self, topic=None, partitions=1, **settings):
        self.store = empty_store()
        self.stalled = None
        super().__init__(partitions=partitions, topic=TIERED | (topic or {}), **SETTINGS | settings)
        self.id = self.topic_id
        self.wait(CHECK_MS)

    def perform(self, effect):
        if not isinstance(effect, StoreEffect):
            super().perform(effect)
        elif effect.name.startswith(f"{OWNERS}/"):
            self.perform_in(self.marks, effect)
        elif self.stalled is not None:
            self.stalled.append(effect)
        else:
            self.perform_in(self.store, effect)

    def perform_in(self, store, effect):
        store.submit(effect, "host", self.disk, lambda: True, lambda one: self.server.handle(one, self.now))

    @cached_property
    def marks(self):
        """The part of the store that has the cluster's mark. It is kept apart, so that tests can count the rest."""
        return empty_store()

    def unstall(self):
        effects, self.stalled = self.stalled, None
        for effect in effects:
            self.perform(effect)
        self.run()

    @property
    def log(self):
        return self.node.partitions.find("jobs", 0).log

    @property
    def service(self):
        return services_of(self.node.context)["tiering"]

    def write(self, offset, index=0, **fields):
        batch = build_batch([Record(None, b"%d" % offset)], timestamp=time_of(offset), **fields)
        assert not self.admin.produce(batch, index)

    def fill(self):
        for offset in range(len(VALUES)):
            self.write(offset)
        self.wait(3 * CHECK_MS)
        return self

    def fetch(self, offset, **more):
        (row,) = rows(self.connect().ask(self.want((0, offset), **{"max_wait_ms": 50} | more), wait_ms=50))
        return row

    def read(self, offset=0, **more):
        """Return the values from an offset on, in a log with one record in each batch."""
        found = []
        while more_values := values(self.fetch(offset + len(found), **more)):
            found += more_values
        return found

    def listed(self, timestamp, topic="jobs"):
        found = self.connect().ask(requests.list_offset(topic, timestamp)).topics[0].partitions[0]
        return -found.error_code or found.offset

    def delete_before(self, offset):
        found = (
            self.connect()
            .ask(requests.delete_records("jobs", offset, timeout_ms=1000))
            .topics[0]
            .partitions[0]
        )
        return -found.error_code or found.low_watermark

    def alter(self, **changes):
        return alter(self.connect(), "jobs", **changes)


BATCH_BYTES = 69


def ends(world):
    return [object_id_of(name).end_offset for name in world.store.names]


def delete(world, name):
    return (
        world.connect().ask(DeleteTopicsRequest(topics=[DeleteTopicState(name=name)])).responses[0].error_code
    )


def report(world, **fields):
    return StorageReport({1: world.connect().ask(DescribeStorageRequest(**fields), wait_ms=10)})


def restart_with_empty_store(world):
    """Return the two parts of the old store."""
    old_store = world.store, world.marks
    world.store, world.marks = empty_store(), empty_store()
    world.boot()
    world.wait(300)
    return old_store


class Upgraded(Tiered):
    """A broker whose level of `rafka.release` is that of 0.2.0, as under a controller of the previous release."""

    def boot(self):
        super().boot()
        self.node.image.apply(release_record(200))

    def raise_level(self):
        self.node.image.apply(release_record(PREVIOUS_RELEASE))
        self.create("wakes-the-services")
