"""An active controller and the brokers of its cluster: they register, send heartbeats, and time passes."""

from rafka.core.api.broker_heartbeat_request import BrokerHeartbeatRequest
from rafka.core.api.broker_registration_request import BrokerRegistrationRequest, Feature, Listener
from rafka.core.api.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
)
from rafka.core.machine import Decision
from rafka.core.metadata.features import ADVERTISED_FEATURES, ELR_FEATURE
from rafka.core.stored.feature_level_record import FeatureLevelRecord
from rafka.core.types import MonoNs, Now, Uuid, WallMs
from tests.core.metadata.node_releases import KAFKA
from tests.core.metadata.world import StandaloneController

SESSION_MS = 9000
CONTROLLER = 9
"""The node under test: a controller without the broker role."""


def directory_of(node_id, place=0):
    """The id of a data directory of a broker."""
    return Uuid(bytes([100 + place, node_id]) * 8)


def incarnation_of(node_id, number):
    return Uuid(bytes([node_id]) + number.to_bytes(15, "big"))


class ControllerWithBrokers(StandaloneController):
    """brokers: node ids that are registered and active from the start; racks: by node id.

    compares: whether the brokers report their logs, unlike Apache Kafka's.
    """

    def __init__(self, brokers=(), racks=None, elr=False, level=25, compares=True, **settings):
        self.compares = compares
        self.mono, self.wall = 0, 1_700_000_000_000
        super().__init__(boot=False, node_id=CONTROLLER, **settings)
        self.racks = racks or {}
        self.incarnations = {}
        self.commit(Decision([FeatureLevelRecord(name="metadata.version", feature_level=level)], []))
        if elr:
            self.commit(Decision([FeatureLevelRecord(name=ELR_FEATURE, feature_level=1)], []))
        self.controller.activate(self.now)
        for node_id in brokers:
            self.register(node_id)
            self.heartbeat(node_id)

    @property
    def now(self):
        return Now(MonoNs(self.mono), WallMs(self.wall))

    def broker(self, node_id):
        return self.image.brokers[node_id]

    def partition(self, topic, index=0):
        return self.image.topic(topic).partitions[index]

    # ---- broker requests ---------------------------------------------------------------------

    def registration(self, node_id, incarnation=None, **fields):
        """The request of a broker that starts; a new incarnation unless one is given."""
        self.incarnations[node_id] = self.incarnations.get(node_id, 0) + 1
        number = self.incarnations[node_id] if incarnation is None else incarnation
        features = [
            Feature(name=name, min_supported_version=low, max_supported_version=high)
            for name, (low, high) in (ADVERTISED_FEATURES if self.compares else KAFKA).items()
        ]
        given = {
            "broker_id": node_id,
            "cluster_id": "cluster",
            "incarnation_id": incarnation_of(node_id, number),
            "earlier_incarnations": [incarnation_of(node_id, one) for one in range(1, number)],
            "listeners": [Listener(name="PLAINTEXT", host=f"host{node_id}", port=9000 + node_id)],
            "features": features,
            "rack": self.racks.get(node_id),
            "log_dirs": [directory_of(node_id)],
        }
        return BrokerRegistrationRequest(**(given | fields))

    def register(self, node_id, incarnation=None, **fields):
        return self.ask(self.registration(node_id, incarnation, **fields))

    def heartbeat(self, node_id, **fields):
        """One heartbeat of a broker that has all metadata and wants to be active, unless fields say otherwise."""
        given = {
            "broker_id": node_id,
            "broker_epoch": self.broker(node_id).epoch,
            "current_metadata_offset": self.image.offset,
        }
        return self.ask(BrokerHeartbeatRequest(**(given | fields)))

    def stop(self, node_id, but=()):
        """Run a broker's controlled shutdown while the others keep running."""
        for _ in range(3):
            answer = self.heartbeat(node_id, want_shut_down=True)
            if answer.should_shut_down:
                return
            self.beat(without=(node_id, *but))
        raise AssertionError("never told to stop")

    # ---- time --------------------------------------------------------------------------------

    def advance(self, ms):
        """Advance the clock without heartbeats or ticks."""
        self.mono += ms * 1_000_000
        self.wall += ms

    def beat(self, without=()):
        """Let every active broker send a heartbeat."""
        for node_id, broker in list(self.image.brokers.items()):
            if node_id not in without and not broker.fenced:
                self.heartbeat(node_id)

    def tick(self):
        """Tick the controller and return the number of decisions."""
        count = woken = 0
        while (at := self.controller.deadline()) is not None and at <= self.mono:
            woken += 1
            assert woken < 50, "woken again and again for nothing"
            decision = self.controller.tick(self.now)
            if decision is not None:
                self.commit(decision)
                count += 1
        return count

    def fence(self, *node_ids):
        """Let brokers fall silent until they are fenced."""
        self.advance(SESSION_MS // 2)
        self.beat(without=node_ids)
        self.advance(SESSION_MS // 2 + 2)
        self.tick()
        assert all(self.broker(node_id).fenced for node_id in node_ids)

    # ---- topics ------------------------------------------------------------------------------

    def topic(self, name, *assignments, **configs):
        """Create a topic with these replicas of its partitions."""
        wanted = CreatableTopic(
            name=name,
            num_partitions=-1,
            replication_factor=-1,
            assignments=[
                CreatableReplicaAssignment(partition_index=index, broker_ids=list(replicas))
                for index, replicas in enumerate(assignments)
            ],
            configs=[
                CreatableTopicConfig(name=key.replace("_", "."), value=value)
                for key, value in configs.items()
            ],
        )
        (result,) = self.ask(CreateTopicsRequest(topics=[wanted])).topics
        assert result.error_code == 0, result.error_message
        return self.image.topic(name)
