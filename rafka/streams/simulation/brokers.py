"""The real brokers of a simulation, with timeouts so short that a run of seconds has many rebalances."""

from collections.abc import Mapping
from functools import cache
from typing import Final

import attrs

from rafka.core.config.settings import Settings
from rafka.core.machine import Entropy
from rafka.core.node.node import Node, NodeIdentity
from rafka.core.node.quorum.bootstrap import controller_endpoints, quorum_config_of
from rafka.core.raft.voters import ReplicaKey, Voter, VoterSet
from rafka.core.types import Now, Uuid
from rafka.net.assembly import peers_of, protocol_of
from rafka.net.compression import Compression
from rafka.net.server import Limits
from rafka.sim.runs.cluster import CLUSTER, CONTROLLERS, PORT, TIMES
from rafka.sim.world.broker import CheckedBroker, broker
from rafka.sim.world.process import Boot

SESSION_MS: Final = 800
TRANSACTION_MS: Final = 1_000
_SETTINGS: Final = {
    "auto.create.topics.enable": "false",
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "200",
    "group.streams.session.timeout.ms": str(SESSION_MS),
    "group.streams.heartbeat.interval.ms": "150",
    "group.streams.assignment.interval.ms": "0",
    "log.message.timestamp.after.max.ms": str((1 << 63) - 1),
    "log.retention.ms": "-1",
}


def bootstrap_of(count: int) -> str:
    """Return the addresses of the brokers."""
    return ",".join(f"{_address(number, count)}:{PORT}" for number in range(1, count + 1))


@cache
def boots_of(count: int, standbys: int) -> list[Boot]:
    """Return the boot functions of one broker, or of a cluster whose topics have three replicas."""
    replicas = str(min(count, 3))
    pairs = _SETTINGS | {
        "group.streams.num.standby.replicas": str(standbys),
        "default.replication.factor": replicas,
        "offsets.topic.replication.factor": replicas,
        "transaction.state.log.replication.factor": replicas,
    }
    if count == 1:
        return [broker(pairs | {"listeners": f"PLAINTEXT://{bootstrap_of(1)}"})]
    nodes = [_node_settings(pairs, number, count) for number in range(1, count + 1)]
    voters = VoterSet(Voter(ReplicaKey(one.node_id, _disk(one)), controller_endpoints(one)) for one in nodes)
    return [_boot(one, voters) for one in nodes]


def _address(number: int, count: int) -> str:
    return "127.0.0.1" if count == 1 else f"10.0.0.{number}"


def _disk(settings: Settings) -> Uuid:
    return Uuid(b"simulated-disk%02d" % settings.node_id)


def _node_settings(pairs: Mapping[str, str], number: int, count: int) -> Settings:
    address = _address(number, count)
    own = {
        "node.id": str(number),
        "process.roles": "broker,controller",
        "listeners": f"PLAINTEXT://{address}:{PORT},CONTROLLER://{address}:{CONTROLLERS}",
        "controller.listener.names": "CONTROLLER",
        "min.insync.replicas": "2",
        "replica.fetch.backoff.ms": "50",
    }
    return Settings.from_pairs({**pairs, **TIMES, **own})


def _boot(settings: Settings, voters: VoterSet) -> Boot:
    def boot(entropy: Entropy, _now: Now) -> CheckedBroker:
        number, disk = settings.node_id, _disk(settings)
        quorum = attrs.evolve(quorum_config_of(settings, CLUSTER, number, disk), voters=voters)  # type: ignore[misc]
        node = Node(settings, NodeIdentity(number, CLUSTER, disk, "/sim"), entropy, Compression(), quorum)
        return CheckedBroker(node, protocol_of(node.served), Limits(), peers_of(settings, number, entropy))

    return boot
