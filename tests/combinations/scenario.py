"""A topic of given kinds on a simulated cluster, together with the model of its first partition."""

from rafka.client import make_producer
from rafka.client.erasure import erase_keys, erasure_status
from rafka.client.offsets import TopicPartition
from rafka.core.config.combinations import TopicKind, TopicState, with_implied
from rafka.core.config.resource_types import BROKER
from rafka.core.config.topic import kinds_in
from rafka.core.tenant.image import TENANT
from rafka.core.tenant.names import prefix_for
from rafka.sim.clients.scripted_client import Wait
from rafka.sim.world.cluster import PORT, cluster, current_broker
from rafka.sim.world.world import World
from tests.combinations.model import ABORTED, COMMITTED, OPEN, ModelRecord, PartitionModel
from tests.mirrors.pair import CODECS, SETTINGS, Site
from tests.mirrors.released_site import Installation, ReleasedSite

TENANT_PORT, NATIVE_PORT, TENANT_NATIVE_PORT = 9101, 7993, 7994
SETTLE_MS = 700
"""Long enough for the brokers to roll, upload, compact and delete segments."""
VALUE_PREFIX = b"confidential-"
BROKER_SETTINGS = SETTINGS | {
    "encryption.keys": "first=" + "a" * 64,
    "remote.storage.url": "s3://simulated",
    "remote.log.manager.task.interval.ms": "200",
    "produce.commit.interval.ms": "20",
    "log.retention.check.interval.ms": "200",
    "default.replication.factor": "1",
    "offsets.topic.replication.factor": "1",
    "transaction.state.log.replication.factor": "1",
    "transaction.state.log.min.isr": "1",
    "share.coordinator.state.topic.num.partitions": "1",
    "share.coordinator.state.topic.replication.factor": "1",
    "share.coordinator.state.topic.min.isr": "1",
    "group.initial.rebalance.delay.ms": "0",
    "group.share.heartbeat.interval.ms": "200",
    "group.share.min.heartbeat.interval.ms": "200",
}
SMALL_SEGMENTS = {"segment.ms": "100", "min.cleanable.dirty.ratio": "0.01"}
SETTINGS_OF = {
    TopicKind.COMPACTED: {"cleanup.policy": "compact,delete"},
    TopicKind.TIERED: {"remote.storage.enable": "true", "local.retention.bytes": "1"},
    TopicKind.DISKLESS: {"diskless.enable": "true"},
    TopicKind.ENCRYPTED: {"encryption.key": "first"},
    TopicKind.RECEIPTS: {"receipts": "on"},
    TopicKind.HELD: {"legal.hold": "no-erasure"},
}
NOT_IN_SETTINGS = {TopicKind.FORK, TopicKind.TENANT, TopicKind.BOUNDED}
BOUNDS = {"topic.ceilings": "retention.ms:2592000000,max.message.bytes:2000000"}
KEYS = [b"ada", b"eve", b"eve", b"eve", b"bob", b"joe", b"joe", b"sam"]
"""Each record gets a batch of its own, so a key that is erased leaves neighbouring batches without records."""


def with_listeners(pairs, address):
    ports = {"SHOP": TENANT_PORT, "NATIVE": NATIVE_PORT, "SHOPNATIVE": TENANT_NATIVE_PORT}
    listeners = [pairs["listeners"], *(f"{name}://{address}:{port}" for name, port in ports.items())]
    return pairs | {
        "listeners": ",".join(listeners),
        "listener.security.protocol.map": ",".join(
            f"{name}:PLAINTEXT" for name in ("PLAINTEXT", "CONTROLLER", *ports)
        ),
        "native.listeners": "NATIVE,SHOPNATIVE",
        "tenant.listeners": "SHOP:shop,SHOPNATIVE:shop",
    }


class Scenario:
    """The topic under test. An operation may move it to another name or cluster, and updates the model."""

    def __init__(self, kinds, state, nodes, *, is_released=False):
        """With `is_released`, the clusters begin with the brokers of the previous release."""
        self.nodes = nodes
        self._installations = {name: Installation() for name in ("east", "west") if is_released}
        self.world = World(1, {"east": self._boots("east")})
        self.kinds = with_implied(kinds)
        """The kinds that the topic must have now."""
        self.is_always_encrypted = TopicKind.ENCRYPTED in kinds
        self.site = self.east = self._started("east")
        """The cluster in which the topic is read. Its clients are the operator's."""
        self.west = None
        self.prefix = ""
        self.topic = "parent" if TopicKind.FORK in kinds else "orders"
        """The name that the topic's own clients use."""
        self.model = PartitionModel(has_been_compacted=TopicKind.COMPACTED in kinds)
        self._written = 0
        if TopicKind.TENANT in kinds:
            key = SETTINGS_OF[TopicKind.ENCRYPTED] if TopicKind.ENCRYPTED in kinds else {}
            self.site.admin("alter_configs", "shop", {"id": "new", **key}, kind=TENANT)
            self.prefix = prefix_for("shop", 1)
            self.settle()
        self.create(self.kinds - {TopicKind.HELD})  # a hold would forbid the state ERASED
        self._reach(state)
        if TopicKind.FORK in kinds:
            self.fork("orders")
        if TopicKind.HELD in kinds:
            # The previous release knows this kind of hold only as true.
            self.alter({"legal.hold": "true"} if is_released else SETTINGS_OF[TopicKind.HELD])
        if TopicKind.MIRRORED in kinds:
            self.mirror()
            self.site = self.west
        self.settle()

    def _boots(self, name):
        hosts = [f"{name}-{number + 1}" for number in range(self.nodes)]
        make_broker = self._installations[name].make_broker if self._installations else current_broker
        return cluster(
            hosts, BROKER_SETTINGS, f"{name}-cluster", listeners=with_listeners, make_broker=make_broker
        )

    def _started(self, name):
        installation = self._installations.get(name)
        site = ReleasedSite(self.world, name, installation) if installation else Site(self.world, name)
        site.serve()
        if TopicKind.BOUNDED in self.kinds:
            site.admin("alter_configs", "", BOUNDS, kind=BROKER)
        return site

    def _reach(self, state):
        if state is TopicState.UNWRITTEN:
            return
        self.write(KEYS)
        if state is TopicState.EXPIRED:
            self.alter({"retention.ms": "1"})
            self.site.until(lambda: self.clients.range(self.topic)[0] == self.model.end)
            self.settle()
            self.alter({"retention.ms": None})
            self.model.trim(self.model.end)
        elif state is TopicState.TRIMMED:
            self.clients.admin("delete_records", {TopicPartition(self.topic, 0): 2})
            self.model.trim(2)
        elif state is TopicState.OPEN_TRANSACTION:
            self.write([b"open"], OPEN)
            self.write([b"behind-open"])
        elif state is TopicState.ABORTED:
            self.write([b"aborted", b"aborted-too"], ABORTED)
            self.write([b"behind-aborted"])
        elif state is TopicState.ERASED:
            self.erase(b"joe")
        self.settle()

    @property
    def stored_name(self):
        return self.prefix + self.topic

    @property
    def clients(self):
        """The cluster as the topic's owner reaches it: a tenant has a listener of its own."""
        if not self.prefix:
            return self.site
        tenant_site = Site(self.world, self.site.name)
        tenant_site.servers = [f"{host.address}:{TENANT_PORT}" for host in tenant_site.hosts]
        return tenant_site

    @property
    def kafka_port(self):
        return TENANT_PORT if self.prefix else PORT

    @property
    def native_port(self):
        return TENANT_NATIVE_PORT if self.prefix else NATIVE_PORT

    @property
    def image(self):
        return self.site.nodes()[0].image

    def settle(self):
        self.world.pass_time(SETTLE_MS)

    # ---- steps that states and operations share ----------------------------------------------------

    def create(self, kinds):
        settings = dict(SMALL_SEGMENTS)
        for kind in TopicKind:
            settings |= SETTINGS_OF.get(kind, {}) if kind in kinds else {}
        replicas = 2 if self.nodes == 3 and TopicKind.DISKLESS not in kinds else 1
        self.clients.admin("create_topic", self.topic, replication_factor=replicas, configs=settings)

    def alter(self, settings):
        if self.prefix and "encryption.key" in settings:  # a tenant has one key for all its topics
            self.site.admin("alter_configs", "shop", settings, kind=TENANT)
        else:
            self.site.admin("alter_configs", self.stored_name, settings)

    def write(self, keys, status=COMMITTED):
        """Write each key in a batch of its own. With another status than COMMITTED, they form a transaction."""

        def produce(machine, client):
            if status != COMMITTED:
                yield machine.transactions.ready(client.now)
                transaction = machine.transactions.begin()
            for key in keys:
                self._written += 1
                value, timestamp = VALUE_PREFIX + b"%d" % self._written, client.now.wall
                delivery = machine.send(
                    self.topic, value, client.now, key=key, partition=0, timestamp=timestamp
                )
                yield delivery
                delivery.result()
                first_status = COMMITTED if status == COMMITTED else OPEN
                self.model.append(ModelRecord(delivery.offset, key, value, timestamp, first_status))
                yield Wait(40)
            if status == ABORTED:
                yield machine.transactions.abort(transaction)
                self.model.end_transaction(ABORTED)
                yield Wait(100)  # the coordinator writes the marker after it has answered

        transactional = {"transactional_id": "writer", "transaction_timeout_ms": 600_000}
        self.clients.run(make_producer, produce, **{} if status == COMMITTED else transactional)

    def erase(self, key):
        self.site.script(erase_keys, self.stored_name, [key])
        self.model.erase(key)
        self.site.until(lambda: not any(copy.pending for copy in self._erasure_status(self.site)[1]))

    def _erasure_status(self, site):
        return site.script(erasure_status, self.stored_name)

    def fork(self, name):
        self.clients.admin("create_topic", name, configs={"fork.of": self.topic})
        self.topic = name
        self.model.cut_at_stable_end()
        self.settle()

    def mirror(self):
        """Mirror east to west, unless that has been done, and wait until west has caught up."""
        if self.west is None:
            self.world.add_cluster("west", self._boots("west"))
            self.west = self._started("west")
            self.west.follow(self.east)
        self.settle()
        if not self.prefix:
            self.await_copy(self.west, self.east)

    def await_copy(self, target, source):
        target.until(lambda: self.topic in target.nodes()[0].image.topics)
        target.until(lambda: target.range(self.topic) == source.range(self.topic), 10_000)
        target.until(lambda: self._erasure_status(target)[0] == self._erasure_status(source)[0], 10_000)

    # ---- checks ------------------------------------------------------------------------------------

    def metadata(self):
        """Return what a refused operation must leave unchanged, in every cluster."""
        images = [site.nodes()[0].image for site in (self.east, self.west) if site]
        return [
            {
                "replicas": {
                    (name, topic.topic_id): [partition.replicas for partition in topic.partitions]
                    for name, topic in image.topics.items()
                    if not name.startswith("__")
                },
                "logs": {name: image.log_config(name) for name in image.topics if not name.startswith("__")},
                "kinds": {name: kinds_in(overrides) for name, overrides in image.topic_configs.items()},
                "mirrors": {name: mirror["state"] for name, mirror in image.mirror_configs.items()},
            }
            for image in images
        ]

    def check(self):
        """Compare the topic's kinds, offsets and records with the model."""
        assert kinds_in(self.image.own_config(self.stored_name)) == self.kinds - NOT_IN_SETTINGS
        assert self.clients.range(self.topic) == (self.model.start, self.model.end)
        batches = self.clients.batches(self.topic)
        rows = [row for batch in batches for row in batch.rows(CODECS, self.model.start, self.model.end)]
        self.model.check_read([(row[4], row[0], row[1]) for row in rows], is_committed=False)
        if self.is_always_encrypted:
            files = [
                inode.data for host in self.world.all_hosts for inode in host.disk.files.values() if inode
            ]
            assert not any(VALUE_PREFIX in data for data in (*files, *self.world.store.objects.values()))
