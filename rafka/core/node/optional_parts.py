"""Builds the parts that only some nodes have. A node without such a part does not import its module."""

from typing import TYPE_CHECKING

from rafka.core.config.observability import LAG_INTERVAL_ROW, number_of
from rafka.core.config.settings import Settings
from rafka.core.machine import Entropy
from rafka.core.metadata.image import Image
from rafka.core.node.config.local_resources import LocalResources
from rafka.core.node.coordinators.table import Coordinators
from rafka.core.node.partitions import Partitions
from rafka.core.node.quorum.config import QuorumConfig, alone
from rafka.core.node.requests.controller import ControllerRuntime
from rafka.core.node.routing.router import Router
from rafka.core.types import Uuid

if TYPE_CHECKING:
    from rafka.core.node.cluster.membership import ClusterMembership
    from rafka.core.node.lag.monitor import LagMonitor
    from rafka.core.node.requests.replica_selector import RackAwareSelector


def initial_quorum(settings: Settings, cluster_id: str, node_id: int, directory_id: Uuid) -> QuorumConfig:
    """Return the quorum that the settings name. Raises ConfigError for an address that other nodes cannot dial."""
    if not settings.membership.is_clustered:
        return alone(cluster_id, node_id, directory_id)
    from rafka.core.node.quorum.bootstrap import quorum_config_of

    return quorum_config_of(settings, cluster_id, node_id, directory_id)


def cluster_membership(
    settings: Settings, control: ControllerRuntime, partitions: Partitions, router: Router, entropy: Entropy
) -> "ClusterMembership | None":
    """Return the parts that only a node in a cluster has; None for a single node."""
    if not control.quorum.has_peers:
        return None
    from rafka.core.node.cluster.membership import ClusterMembership

    return ClusterMembership(
        control.out,
        settings,
        control.quorum,
        control.controller,
        control.tick,
        partitions,
        router.clients,
        Uuid(entropy.bytes(16)),
    )


def replica_selector(settings: Settings, image: Image) -> "RackAwareSelector | None":
    """Return the selector that sends consumers to followers; None if all read from the leader."""
    if settings.replica_selector_class is None:
        return None
    from rafka.core.node.requests.replica_selector import RackAwareSelector

    return RackAwareSelector(image)


def lag_monitor(settings: Settings, coordinators: Coordinators, local: LocalResources) -> "LagMonitor | None":
    """Return the monitor of consumer lag; None if it is switched off, or the node serves no metrics."""
    interval_ms = int(number_of(LAG_INTERVAL_ROW, settings.given))
    if settings.metrics_listen is None or not interval_ms:
        return None
    from rafka.core.node.lag.monitor import LagMonitor

    return LagMonitor(coordinators, local.lag_reader, interval_ms)
