"""`rafka cluster restart --all`: a rolling restart, during which clients keep working.

The next node is stopped only when every node reports all brokers up and all replicas in sync, since a restarted node
may have stale metadata, and when the leaders serve all that was served before. The quorum leader comes last, so that
there is only one election.
"""

from collections.abc import Collection, Iterator, Sequence
from typing import Final

import click

from rafka.cli.cluster.processes import HOST, RUNNING, LocalCluster, NodeProcess, leader_of
from rafka.cli.network.admin import admin_of
from rafka.cli.network.connection import BrokerConnection
from rafka.cli.network.retry import RetryTimer
from rafka.cli.network.scripts import run
from rafka.client.network.topology import metadata_request
from rafka.client.offsets import TopicPartition
from rafka.client.reports.durability import min_in_sync
from rafka.client.reports.probes.leaders import UnservedByPartition, unserved_partitions
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.errors import RafkaError

IN_SYNC_S: Final = 600.0
"""The time that a node may take to catch up."""


def restart_all(found: LocalCluster) -> Iterator[NodeProcess]:
    """Restart all nodes, the stopped ones first, and yield each afterwards.

    Raises RafkaError if a node does not start or catch up in time. The remaining nodes are then left running.
    """
    missing = [node for node in found.nodes if found.state(node) != RUNNING]
    running = [node for node in found.nodes if node not in missing]
    found.end(missing)
    for node in missing:
        found.start(node)
    found.wait_until_ready(missing)
    yield from missing
    wait_in_sync(found)
    warn(found)
    refused = _unserved(found).keys()  # the restart may be their remedy
    while running:
        node = _next(found, running)
        running.remove(node)
        if found.end([node]):
            click.echo(f"node {node.id} had to be killed", err=True)
        found.start(node)
        found.wait_until_ready([node])
        yield node
        wait_in_sync(found, refused)


def wait_in_sync(found: LocalCluster, may_be_unserved: Collection[TopicPartition] | None = None) -> None:
    """Wait until all replicas are in sync, and only these partitions (None: any) are unserved. Raises RafkaError."""
    timer = RetryTimer(IN_SYNC_S)
    while why := _first_problem(found) or _first_unserved(found, may_be_unserved):
        if not timer.wait(why):
            raise RafkaError(f"{why}, after {IN_SYNC_S:.0f} s: see the log output in {found.directory}")


def warn(found: LocalCluster) -> None:
    """Warn of partitions that are unavailable while one of their nodes restarts."""
    topics = _described(found.nodes[0]).topics
    with admin_of(found.bootstrap) as admin:
        least = admin.perform(lambda _: min_in_sync([one.name or "" for one in topics]), "looking at topics")
    scarce = [
        f"{topic.name}-{one.partition_index}"
        for topic in topics
        for one in topic.partitions
        if len(one.replica_nodes) <= max(1, least.get(topic.name or "", 1))
    ]
    if scarce:
        click.echo(
            f"warning: {len(scarce)} partition(s) can spare no replica, such as {scarce[0]}: clients wait while "
            "one of their nodes restarts",
            err=True,
        )


def _next(found: LocalCluster, nodes: Sequence[NodeProcess]) -> NodeProcess:
    """Return the first of these nodes that does not lead the quorum; the leader, if it is the only one."""
    leader = next(filter(None, (leader_of(f"{HOST}:{node.port}") for node in found.nodes)), None)
    return min(nodes, key=lambda node: node.id == leader)


def _first_problem(found: LocalCluster) -> str | None:
    """Describe a broker or replica that some node reports as missing; None if there is none."""
    for node in found.nodes:
        try:
            answer = _described(node)
        except RafkaError as error:
            return f"node {node.id}: {error}"
        known = {one.node_id for one in answer.brokers}
        for other in found.nodes:
            if other.id not in known:
                return f"node {other.id} is still fenced"
        behind = [
            f"{topic.name}-{one.partition_index}"
            for topic in answer.topics
            for one in topic.partitions
            if one.leader_id < 0 or set(one.isr_nodes) != set(one.replica_nodes)
        ]
        if behind:
            return f"{len(behind)} partition(s) not in sync yet, such as {behind[0]}"
    return None


def _first_unserved(found: LocalCluster, excepted: Collection[TopicPartition] | None) -> str | None:
    if excepted is None:
        return None
    try:
        refused = _unserved(found)
    except RafkaError as error:
        return str(error)
    lines = (
        f"node {one.leader} refuses {place} with {one.reason}"
        for place, one in refused.items()
        if place not in excepted
    )
    return next(lines, None)


def _unserved(found: LocalCluster) -> UnservedByPartition:
    with BrokerConnection(found.bootstrap) as wire:
        return run(wire, unserved_partitions)


def _described(node: NodeProcess) -> MetadataResponse:
    with BrokerConnection(f"{HOST}:{node.port}") as wire:
        return wire.call(metadata_request(None), MetadataResponse)
