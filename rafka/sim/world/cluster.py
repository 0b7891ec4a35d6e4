"""A cluster of real brokers as a world boots it. Each node is a broker and a controller."""

from collections.abc import Callable, Iterable, Mapping, Sequence

import attrs

from rafka.core.config.settings import Settings
from rafka.core.machine import Entropy
from rafka.core.metadata.image import Image
from rafka.core.node.node import Node, NodeIdentity
from rafka.core.node.quorum.bootstrap import controller_endpoints, quorum_config_of
from rafka.core.node.quorum.config import QuorumConfig
from rafka.core.node.startup import Stage
from rafka.core.raft.voters import ReplicaKey, Voter, VoterSet
from rafka.core.types import Now, Uuid
from rafka.net.assembly import peers_of, protocol_of
from rafka.net.compression import Compression
from rafka.net.server import Limits
from rafka.sim.world.broker import CheckedBroker, beyond_bounds
from rafka.sim.world.host import Host
from rafka.sim.world.process import Boot, CheckedMachine

BrokerMaker = Callable[[Settings, NodeIdentity, Entropy, QuorumConfig], CheckedMachine]
CLUSTER = "c2ltdWxhdGVkLWNsdXN0ZXI"
PORT, CONTROLLERS = 9092, 9093
TIMES = {
    "log.cleaner.delete.retention.ms": "300",
    "broker.session.timeout.ms": "1500",
    "broker.heartbeat.interval.ms": "300",
    "replica.lag.time.max.ms": "1500",
    "replica.fetch.wait.max.ms": "200",
    "controller.quorum.election.timeout.ms": "300",
    "controller.quorum.fetch.timeout.ms": "600",
    "controller.quorum.election.backoff.max.ms": "300",
    "controller.quorum.request.timeout.ms": "600",
}
"""Shortened timeouts, so that a run of ten seconds has many restarts, epochs and leaders."""


def node_settings(number: int, address: str) -> dict[str, str]:
    """Return the settings that make a broker a node of a simulated cluster."""
    return TIMES | {
        "node.id": str(number),
        "process.roles": "broker,controller",
        "listeners": f"PLAINTEXT://{address}:{PORT},CONTROLLER://{address}:{CONTROLLERS}",
        "controller.listener.names": "CONTROLLER",
    }


def current_broker(
    settings: Settings, identity: NodeIdentity, entropy: Entropy, quorum: QuorumConfig
) -> CheckedBroker:
    """Return a broker of this version."""
    node = Node(settings, identity, entropy, Compression(), quorum)
    return CheckedBroker(
        node, protocol_of(node.served), Limits(), peers_of(settings, identity.node_id, entropy)
    )


def cluster(
    addresses: Sequence[str],
    pairs: Mapping[str, str],
    cluster_id: str = CLUSTER,
    beyond: Mapping[str, str] | None = None,
    listeners: Callable[[dict[str, str], str], dict[str, str]] = lambda pairs, _: pairs,
    *,
    make_broker: BrokerMaker = current_broker,
) -> list[Boot]:
    """Return a boot function for each address or name of a host.

    `pairs` has the settings that all nodes share, and `beyond` has further ones outside their valid ranges.
    `listeners` takes a node's settings and address, and returns the settings with further listeners.
    `make_broker` is called at each start of a node.
    """
    node_pairs = (
        listeners({**node_settings(number, address), **pairs}, address)
        for number, address in enumerate(addresses, 1)
    )
    nodes = [
        beyond_bounds(Settings.from_pairs(settings_pairs), beyond or {}) for settings_pairs in node_pairs
    ]
    voters = VoterSet(
        Voter(ReplicaKey(settings.node_id, _disk(settings)), controller_endpoints(settings))
        for settings in nodes
    )
    return [_boot(settings, voters, cluster_id, make_broker) for settings in nodes]


def node_of(host: Host) -> Node | None:
    """Return the node that runs on a host, or None if the host is down."""
    broker = None if host.process is None else host.process.machine
    return getattr(broker, "core", None)


def running_nodes(hosts: Iterable[Host]) -> list[Node]:
    """Return the nodes of those hosts that are not down."""
    return [node for host in hosts if (node := node_of(host)) is not None]


def is_serving(host: Host) -> bool:
    """Return whether a host's node has completed its start."""
    node = node_of(host)
    return node is not None and node.startup.stage is Stage.SERVING


def newest_image(hosts: Iterable[Host]) -> Image:
    """Return the newest metadata that one of the hosts has applied. At least one must be running."""
    return max((node.image for node in running_nodes(hosts)), key=lambda image: image.offset)


def _disk(settings: Settings) -> Uuid:
    return Uuid(b"simulated-disk%02d" % settings.node_id)


def _boot(settings: Settings, voters: VoterSet, cluster_id: str, make_broker: BrokerMaker) -> Boot:
    def boot(entropy: Entropy, _now: Now) -> CheckedMachine:
        number, disk = settings.node_id, _disk(settings)
        quorum = attrs.evolve(quorum_config_of(settings, cluster_id, number, disk), voters=voters)  # type: ignore[misc]
        return make_broker(settings, NodeIdentity(number, cluster_id, disk, "/sim"), entropy, quorum)

    return boot
