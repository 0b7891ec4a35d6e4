"""Finds the brokers whose disks hang. Rafka's brokers say so in a tagged field of DescribeLogDirs."""

from collections.abc import Iterable

from rafka.client.network.topology import Topology
from rafka.client.reports.brokers import BrokerStatus
from rafka.client.reports.probes.disks import DirectoriesByBroker
from rafka.client.script import RequestStep, Steps
from rafka.core.api.describe_log_dirs_request import DescribeLogDirsRequest
from rafka.core.api.describe_log_dirs_response import DescribeLogDirsResponse
from rafka.core.shape import value

FENCED_MS = 1_500
"""How long to wait for a fenced broker. Most are down or starting, and must not delay the check much."""
FENCED_LANE = "fenced"
"""A lane of its own keeps requests for any broker away from a fenced one, whose metadata is stale."""


@value
class HangingDisk:
    """A log directory whose operations have made no progress for `waited_ms`."""

    broker: int
    directory: str
    waited_ms: int


def hanging_disks(directories: DirectoriesByBroker) -> list[HangingDisk]:
    """Return the directories that hang."""
    return [
        HangingDisk(node, directory.log_dir, directory.hang_ms)
        for node, broker_directories in directories.items()
        for directory in broker_directories
        if directory.hang_ms
    ]


def fenced_directories(topology: Topology, brokers: Iterable[BrokerStatus]) -> Steps[DirectoriesByBroker]:
    """Return the directories, without replicas, of the brokers that answer although the metadata omits them."""
    addresses = {
        broker.node_id: broker.address
        for broker in brokers
        if broker.address
        and all(broker.address)
        and not broker.is_up
        and broker.node_id not in topology.addresses
    }
    if not addresses:
        return {}
    request = DescribeLogDirsRequest(topics=[])
    known_addresses = topology.addresses
    lent_addresses = topology.addresses = known_addresses | addresses
    try:
        replies = yield [RequestStep(request, node, FENCED_LANE, FENCED_MS) for node in addresses]
    finally:
        if topology.addresses is lent_addresses:  # otherwise new metadata has replaced them
            topology.addresses = known_addresses
    return {
        node: reply.results
        for node, reply in zip(addresses, replies, strict=True)
        if isinstance(reply, DescribeLogDirsResponse)
    }
