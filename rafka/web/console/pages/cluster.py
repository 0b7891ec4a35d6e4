"""The first page: health, brokers, disks and live rates."""

import asyncio
import time
from collections import Counter
from typing import NamedTuple

from starlette.responses import Response

from rafka.client.errors import NotAuthorized
from rafka.client.offsets import TopicPartition
from rafka.client.reports.brokers import describe_brokers
from rafka.client.reports.health import ClusterHealth, cluster_health
from rafka.client.reports.problems import notices, problems
from rafka.client.reports.usage import log_dirs, topic_usage
from rafka.core.api.describe_log_dirs_response import DescribeLogDirsResult
from rafka.web.console.page import PageRequest
from rafka.web.console.rates import RateHistory, TopicTotals
from rafka.web.console.sessions import remember

TOPICS_PER_REQUEST = 500
HISTORIES_MAX = 8


class DiskUse(NamedTuple):
    """In bytes. logs: of the broker's replicas; free, total: of its fullest volume, or -1."""

    logs: int
    free: int
    total: int


async def overview(page: PageRequest) -> Response:
    """Show the cluster."""
    metadata = await page.admin.metadata(None)
    health, brokers = await asyncio.gather(
        _health(page), page.admin.perform(lambda _: describe_brokers(metadata))
    )
    silent = health.unreachable if health else {}
    nodes = [one.node_id for one in metadata.brokers if one.node_id not in silent]
    directories, _ = await page.admin.perform(lambda _: log_dirs(nodes, None))
    topics = [one for one in metadata.topics if not one.is_internal]
    unhealthy = health.unhealthy if health else []
    return page.render(
        "cluster.html",
        cluster_id=metadata.cluster_id,
        health=health,
        problems=list(problems(health)) if health else [],
        notices=list(notices(health)) if health else [],
        brokers=brokers,
        silent=silent,
        disks={node: _disk_use(some) for node, some in directories.items() if some},
        topics=len(topics),
        partitions=sum(len(one.partitions) for one in topics),
        unhealthy=page.listed(unhealthy, lambda one: str(TopicPartition(one.topic, one.partition)), 20),
        lagging=Counter(node for one in unhealthy for node in one.replicas if node not in one.in_sync),
        history=page.session.rates.get(None, RateHistory()),
    )


async def rates(page: PageRequest) -> Response:
    """Show the write rates of one topic or all, after another look if one is due."""
    name = page.text("topic") or None
    history = page.session.rates.pop(name, RateHistory())
    remember(page.session.rates, name, history, HISTORIES_MAX)
    if (began_s := time.monotonic()) >= history.due_s:
        metadata = await page.admin.metadata([name] if name else None)
        topics = [one for one in metadata.topics if name or not one.is_internal]
        totals: dict[str, TopicTotals] = {}
        for start in range(0, len(topics), TOPICS_PER_REQUEST):
            usages, _ = await page.admin.perform(topic_usage, topics[start : start + TOPICS_PER_REQUEST])
            totals |= {topic: TopicTotals.of(usage) for topic, usage in usages.items()}
        if began_s >= history.due_s:  # or another tab has looked meanwhile
            history.add(totals, began_s, time.monotonic())
    return page.render("rates.html", history=history)


async def _health(page: PageRequest) -> ClusterHealth | None:
    try:
        return await page.admin.perform(cluster_health)
    except NotAuthorized:
        return None


def _disk_use(directories: list[DescribeLogDirsResult]) -> DiskUse:
    fullest = min(directories, key=lambda one: one.usable_bytes / max(one.total_bytes, 1))
    topics = (topic for one in directories for topic in one.topics)
    logs = sum(one.partition_size for topic in topics for one in topic.partitions)
    return DiskUse(logs, fullest.usable_bytes, fullest.total_bytes)
