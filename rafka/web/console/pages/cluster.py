"""The first page: health, failing programs, dead letters, brokers, disks and live rates."""

import asyncio
from collections import Counter
from typing import NamedTuple

from starlette.responses import Response

from rafka.client.errors import NotAuthorized
from rafka.client.offsets import TopicPartition
from rafka.client.reports.brokers import BrokerStatus, describe_brokers
from rafka.client.reports.health import ClusterHealth, cluster_health
from rafka.client.reports.problems import notices, problems
from rafka.client.reports.usage import log_dirs
from rafka.core.api.describe_log_dirs_response import DescribeLogDirsResult
from rafka.web.console.errors import part_of_page
from rafka.web.console.page import PageRequest, SortKeys
from rafka.web.console.pages.attention import needing_attention
from rafka.web.console.rates import known_rates, measure_rates
from rafka.web.console.topics import is_internal


class DiskUse(NamedTuple):
    """A broker's use of disk space, in bytes."""

    logs: int
    """The size of the broker's replicas."""
    free: int
    """The free space of its fullest volume, or -1 if unknown."""
    total: int
    """The capacity of that volume, or -1 if unknown."""


async def overview(page: PageRequest) -> Response:
    """Show the cluster."""
    metadata = await page.admin.metadata(None)
    (health, health_failure), brokers, attention = await asyncio.gather(
        part_of_page(page, _health(page)),
        page.admin.perform(lambda _: describe_brokers(metadata)),
        needing_attention(page),
    )
    silent = health.unreachable if health else {}
    nodes = [broker.node_id for broker in metadata.brokers if broker.node_id not in silent]
    directories, _ = await page.admin.perform(lambda _: log_dirs(nodes, None))
    topics = [topic for topic in metadata.topics if not is_internal(topic)]
    unhealthy = health.unhealthy if health else []
    disks = {node: _disk_use(node_dirs) for node, node_dirs in directories.items() if node_dirs}
    lagging = Counter(node for state in unhealthy for node in state.replicas if node not in state.in_sync)
    orders: SortKeys[BrokerStatus] = {
        "Broker": lambda broker: broker.node_id,
        "Leaders": lambda broker: broker.leaders,
        "Replicas": lambda broker: broker.replicas,
        "Lagging": lambda broker: lagging[broker.node_id],
        "Logs": lambda broker: disks[broker.node_id].logs if broker.node_id in disks else None,
        "Disk": lambda broker: disks[broker.node_id].free if broker.node_id in disks else None,
    }
    return page.render(
        "cluster.html",
        cluster_id=metadata.cluster_id,
        health=health,
        health_failure=health_failure,
        attention=attention,
        problems=list(problems(health)) if health else [],
        notices=list(notices(health)) if health else [],
        brokers=page.ordered(brokers, orders),
        silent=silent,
        disks=disks,
        topics=len(topics),
        partitions=sum(len(topic.partitions) for topic in topics),
        all_topics=len(metadata.topics),
        all_partitions=sum(len(topic.partitions) for topic in metadata.topics),
        unhealthy=page.listed(unhealthy, lambda state: str(TopicPartition(state.topic, state.partition)), 20),
        lagging=lagging,
        **known_rates(page),
    )


async def rates(page: PageRequest) -> Response:
    """Show the write rates of one topic or all."""
    await measure_rates(page)
    return page.render("rates.html", **known_rates(page))


async def _health(page: PageRequest) -> ClusterHealth | None:
    try:
        return await page.admin.perform(cluster_health)
    except NotAuthorized:
        return None


def _disk_use(directories: list[DescribeLogDirsResult]) -> DiskUse:
    fullest = min(directories, key=lambda directory: directory.usable_bytes / max(directory.total_bytes, 1))
    topics = (topic for directory in directories for topic in directory.topics)
    logs = sum(partition.partition_size for topic in topics for partition in topic.partitions)
    return DiskUse(logs, fullest.usable_bytes, fullest.total_bytes)
