"""The mirrors of a cluster, with the lag of each topic."""

from typing import NamedTuple

from starlette.responses import Response

from rafka.client.errors import Unsupported
from rafka.client.mirrors.status import UNKNOWN, describe_mirrors
from rafka.web.console.page import PageRequest, SortKeys


class _MirrorRow(NamedTuple):
    mirror: str
    topic: str
    state: str
    lag: int
    lag_ms: int


ORDERS: SortKeys[_MirrorRow] = {
    "Mirror": lambda one: one.mirror,
    "Topic": lambda one: one.topic,
    "State": lambda one: one.state,
    "Lag": lambda one: one.lag,
    "Behind by": lambda one: one.lag_ms,
}


async def listing(page: PageRequest) -> Response:
    """Show the problems of the mirrors, and their topics."""
    try:
        mirrors = [one for one in await page.admin.perform(describe_mirrors) if one.revision >= 0]
    except Unsupported:
        mirrors = []
    rows = [
        _MirrorRow(
            mirror.name,
            topic.name,
            mirror.state if topic.state == "mirroring" else topic.state,
            UNKNOWN
            if any(one.lag < 0 for one in topic.partitions)
            else sum(one.lag for one in topic.partitions),
            max(one.lag_ms for one in topic.partitions),
        )
        for mirror in mirrors
        for topic in mirror.topics
    ]
    return page.render(
        "services/mirrors.html",
        problems=[f"{one.name}: {line}" for one in mirrors for line in (*one.problems, *one.notices)],
        topics=page.listed(rows, lambda one: one.topic, orders=ORDERS),
    )
