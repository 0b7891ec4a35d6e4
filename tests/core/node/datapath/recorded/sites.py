"""The brokers and topics that the scripts run against, and the changes that they undergo meanwhile."""

import errno
from importlib.util import find_spec
from types import SimpleNamespace

from rafka.client.security.acls import creation, deletion
from rafka.core.api.broker_registration_request import Feature
from rafka.core.api.create_topics_request import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from rafka.core.api.delete_topics_request import DeleteTopicsRequest
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from rafka.core.config.resource_types import BROKER, GROUP, TOPIC
from rafka.core.config.restoring import RESTORE_MARK, RestoreMark
from rafka.core.config.topic import MIRROR_STATE, MIRRORING
from rafka.core.effects import StoreEffect, Write
from rafka.core.events import Failed
from rafka.core.machine import Decision
from rafka.core.metadata.configs.encryption import registered_features
from rafka.core.record.batch import Header
from rafka.core.record.builder import Record, build_batch
from rafka.core.record.marker import ProducerIdAndEpoch, TransactionMarker, build_marker
from rafka.core.security.acl.model import Acl, AclOperation, ResourceType
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.tenant.names import prefix_for
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.store import SimStore
from tests.core.node.brokers import WiredBrokers
from tests.core.tenant.tenant_world import AUTHORIZER, TenantWorld

PARTITIONS = 3
KEYS = "a=" + "a" * 64
IS_PREVIOUS_RELEASE = find_spec("rafka.admin") is None
SETTINGS = {
    "plain": {},
    "unsynced": {"flush": "os"},
    "small": {"max.message.bytes": "150"},
    "timely": {"message.timestamp.before.max.ms": "60000", "message.timestamp.after.max.ms": "1000"},
    "stamped": {"message.timestamp.type": "LogAppendTime"},
    "recompressed": {"compression.type": "lz4"},
    "uncompressed": {"compression.type": "uncompressed", "message.timestamp.type": "LogAppendTime"},
    "validated": {"record.validation": "full"},
    "trusting": {"record.validation": "header"},
    "limited": {"max.decompressed.message.bytes": "30"},
    "strict": {"min.insync.replicas": "3"},
    "rolling": {"segment.ms": "500"},
    "restoring": {RESTORE_MARK: RestoreMark(bytes(range(16)), 1, 0).text},
    "compacted": {"cleanup.policy": "compact", "segment.ms": "500"},
    "encrypted": {"encryption.key": "a"},
    "receipts": {"receipts": "on"},
    "held": {"legal.hold": "true" if IS_PREVIOUS_RELEASE else "no-erasure"},
    "tiered": {"remote.storage.enable": "true", "local.retention.bytes": "1", "segment.ms": "500"},
    "diskless": {"diskless.enable": "true"},
}
"""The settings of the topic "t", by its kind. Each site also has the plain topic "u"."""
SHARE_GROUP = "sharers"
SHARE_SETTINGS = {
    "shared": {},
    "retried": {"share.retry.backoff.ms": "300", "share.delivery.count.limit": "3"},
}
"""The settings of the share group, by the kinds of site that have one."""
IN_STORE = ("tiered", "diskless", "fork")
RACK_AWARE = "org.apache.kafka.common.replica.RackAwareReplicaSelector"


def broker_settings(rng):
    # Samples depend on estimates of CPU time, which differ between releases. So either all records are read, or none.
    validation = rng.choice([{"record.validation.build": "compiled"}] * 2 + [{"record.validation": "header"}])
    return {"encryption.keys": KEYS, "log.retention.ms": "-1", **validation}


def altering(name, settings, resource_type=TOPIC):
    configs = [AlterableConfig(name=key, value=text) for key, text in settings.items()]
    resource = AlterConfigsResource(resource_type=resource_type, resource_name=name, configs=configs)
    return IncrementalAlterConfigsRequest(resources=[resource])


class FallibleBroker(TenantWorld):
    """A broker with an object store, on whose disk the topics "t" and "u" find no room while `is_full` is set."""

    is_full = False

    def __init__(self, *tenants, **settings):
        clock = SimpleNamespace(time_ns=0, at=lambda _, method, subject: method(subject))
        self.store = SimStore(clock, RandomStream(1), SimpleNamespace(kinds={}))
        super().__init__(*tenants, **settings)

    def perform(self, effect):
        if isinstance(effect, StoreEffect):
            self.store.submit(effect, "host", self.disk, lambda: True, self._deliver)
        elif (
            self.is_full
            and isinstance(effect, Write)
            and effect.file[:2] in ("t-", "u-")
            and effect.file.endswith(".log")
        ):
            self._deliver(Failed(effect.file, effect.token, "write", errno.ENOSPC, "full"))
        else:
            super().perform(effect)

    def _deliver(self, event):
        self.server.handle(event, self.now)


class SingleBroker:
    """One broker. Beside those in SETTINGS and SHARE_SETTINGS, it has the kinds "fork", "tenant", "bounded" and "acls"."""

    has_coordinator = True
    has_cold_logs = False

    def __init__(self, kind, rng):
        self.kind, self.rng = kind, rng
        self.prefix = prefix_for("alpha", 1) if kind == "tenant" else ""
        settings = broker_settings(rng) | (AUTHORIZER if kind == "acls" else {})
        if kind in IN_STORE:
            settings |= {
                "remote.storage.url": "s3://bucket",
                "remote.log.manager.task.interval.ms": "500",
                "log.retention.check.interval.ms": "500",
            }
        self.broker = FallibleBroker(*["alpha"] if self.prefix else [], **settings)
        self.brokers = {1: self.broker}
        self.wait(500)
        operations = AclOperation.READ, AclOperation.WRITE
        self.rights = [
            Acl("User:alice", one, ResourceType.TOPIC, name) for one in operations for name in "tu"
        ]
        self.rights.append(Acl("User:alice", AclOperation.WRITE, ResourceType.TRANSACTIONAL_ID, "*"))
        if kind == "acls":
            self._ask(creation(*self.rights))
        elif kind == "bounded":
            response = self._ask(altering("", {"topic.ceilings": "max.message.bytes:150"}, BROKER))
            assert not response.responses[0].error_code, response
        elif kind in SHARE_SETTINGS:
            group_settings = SHARE_SETTINGS[kind] | {"share.auto.offset.reset": "earliest"}
            response = self._ask(altering(SHARE_GROUP, group_settings, GROUP))
            assert not response.responses[0].error_code, response
            self._ask(FindCoordinatorRequest(coordinator_keys=[SHARE_GROUP]))  # creates the offsets topic
        self._create("t", SETTINGS.get("tiered" if kind == "fork" else kind, {}))
        self._create("u", {})

    def _ask(self, request, version=None):
        admin = self.broker.enter("alpha") if self.prefix else self.broker.connect()
        return admin.ask(request, version, wait_ms=1000)

    def _create(self, name, settings, partitions=PARTITIONS):
        configs = [CreatableTopicConfig(name=key, value=text) for key, text in settings.items()]
        topic = CreatableTopic(name=name, num_partitions=partitions, replication_factor=-1, configs=configs)
        (result,) = self._ask(CreateTopicsRequest(topics=[topic], timeout_ms=1000)).topics
        assert not result.error_code, result

    def connect(self, _node_id):
        return self.broker.enter("alpha") if self.prefix else self.broker.enter(user="alice")

    def topic(self, name):
        return self.broker.node.image.topic(self.prefix + name)

    def wait(self, time_ms):
        self.broker.run()
        self.broker.is_full = False
        self.broker.wait(time_ms)

    def follower_responses(self):
        return []

    def at_halfway(self):
        self._ask(DeleteTopicsRequest(topic_names=["u"], timeout_ms=1000), 5)
        if self.kind == "fork":
            self._create("u", {"fork.of": "t"}, partitions=-1)
        else:
            self._create("u", {})

    def disturb(self):
        """Make a random change, and return its description."""
        if self.kind == "acls":
            right = self.rng.choice(self.rights)
            self._ask(creation(*self.rights))
            self._ask(deletion(right))
            return f"withdraw right {self.rights.index(right)}"
        change = self.rng.choice(["fill the disk", "switch read.only", "let the page cache age"])
        if change == "fill the disk":
            self.broker.is_full = True
        elif change == "switch read.only":
            self._ask(altering("u", {"read.only": self.rng.choice(["true", "false"])}))
        elif self.kind not in IN_STORE:
            self.wait(130_000)
            self.has_cold_logs = True
        return change


class ObservedCluster(WiredBrokers):
    """Three brokers that keep the responses that they send to each other."""

    def __init__(self, **settings):
        self.responses = []
        super().__init__(racks={1: "a", 2: "b", 3: "c"}, compares=False, **settings)

    def bring(self, target):
        for (node_id, _), line in target.lines.items():
            if line.sent:
                unread = bytearray(line.sent), dict(line.asked)
                self.responses += [
                    (f"{target.node_id} to {node_id}", body) for body in line.answers().values()
                ]
                line.sent, line.asked = unread
        return super().bring(target)


class ThreeBrokers:
    """A cluster without internal topics. Beside those in SETTINGS, it has the kinds "mirrored" and "racks"."""

    has_coordinator = False
    has_cold_logs = False
    prefix = ""

    def __init__(self, kind, rng):
        self.kind, self.rng = kind, rng
        settings = broker_settings(rng) | {"replica.lag.time.max.ms": "2000"}
        settings |= rng.choice(
            [{}, {}, {"replica.fetch.max.bytes": "100"}, {"replica.fetch.min.bytes": "150"}]
        )
        if kind == "racks":
            settings["replica.selector.class"] = RACK_AWARE
        self.cluster = ObservedCluster(**settings)
        self.brokers = self.cluster.brokers
        if kind in ("encrypted", "held", "receipts"):
            features = [
                Feature(name=name, min_supported_version=low, max_supported_version=high)
                for name, (low, high) in registered_features(self.brokers[1].node.settings).items()
            ]
            for node_id in self.brokers:
                self.cluster.controlled.register(node_id, 1, features=features)
        self.cluster.topic("t", (1, 2, 3), (1, 3, 2), (2, 1, 3), **SETTINGS.get(kind, {}))
        self.cluster.topic("u", (1, 2), (1, 3), (2, 3))
        self.producer_id = 1000

    def connect(self, node_id):
        return self.brokers[node_id].connect()

    def topic(self, name):
        return self.cluster.controlled.image.topic(name)

    def wait(self, time_ms):
        self.cluster.run()
        if time_ms:
            self.cluster.wait(time_ms, step=min(time_ms, 300))

    def follower_responses(self):
        responses, self.cluster.responses = self.cluster.responses, []
        return responses

    def at_halfway(self):
        if self.kind == "mirrored":
            mark = ConfigRecord(resource_type=TOPIC, resource_name="t", name=MIRROR_STATE, value=MIRRORING)
            self.cluster.controlled.commit(Decision([mark], []))
        self.cluster.depose(1)

    def disturb(self):
        """Make a random change, and return its description."""
        change = self.rng.choice(["cut", "cut", "heal", "heal", "move", "move", "transact", "transact"])
        if change == "cut":
            self.cluster.cuts = {self.rng.choice([(2, 1), (3, 1), (3, 2), (1, 2)])}
        elif change == "heal":
            self.cluster.cuts = set()
        elif change == "move":
            self.cluster.reassign(
                "t", self.rng.randrange(PARTITIONS), self.rng.choice([[2, 3], [3, 1], [1, 2, 3]])
            )
        else:
            self._transact()
        return change

    def _transact(self):
        """Begin or end a transaction in a leader's log. A Produce would need a coordinator for that."""
        broker = self.brokers.get(self.cluster.image("u").leader)
        if broker is None:
            return
        partition = broker.partition("u")
        if partition.log.has_open_transaction(self.producer_id):
            marker = TransactionMarker(ProducerIdAndEpoch(self.producer_id, 0), self.rng.random() < 0.5, 0)
            view = memoryview(build_marker(marker, broker.now.wall))
        else:
            self.producer_id += 1
            ids = {"producer_id": self.producer_id, "producer_epoch": 0, "base_sequence": 0}
            view = memoryview(
                build_batch([Record(b"k", b"v")], timestamp=broker.now.wall, transactional=True, **ids)
            )
        broker.node.partitions.append(partition, [(view, Header(view))], broker.now)


SITES = {
    "one": (SingleBroker, [*SETTINGS, "fork", "tenant", "bounded", "acls", *SHARE_SETTINGS]),
    "three": (
        ThreeBrokers,
        [*(kind for kind in SETTINGS if kind not in (*IN_STORE, "restoring")), "mirrored", "racks"],
    ),
}
"""By the number of brokers: the class, and its kinds."""
