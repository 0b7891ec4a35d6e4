"""What several pages say of topics: whether they are internal, their usage, and how long they keep records."""

import re
from collections.abc import Collection, Sequence
from contextlib import suppress
from itertools import islice
from math import inf
from typing import Any, NamedTuple

from starlette.responses import Response

from rafka.client.configs import config_values, skip_refused
from rafka.client.errors import ClientError
from rafka.client.reports.pipelines import STATUS_TOPIC
from rafka.client.reports.usage import TopicUsage, topic_usage
from rafka.common.formats.units import size_text, time_text
from rafka.core.api.metadata_response import MetadataResponseTopic
from rafka.core.config.resource_types import TOPIC
from rafka.core.record.schema_id import SCHEMAS_TOPIC
from rafka.web.console.page import INT64_MAX, PageRequest

TOPICS_PER_REQUEST = 500
STATE_TOPIC = re.compile(rf"__.*|{SCHEMAS_TOPIC}|{STATUS_TOPIC}|_rafka_view[s-].*|connect-.+-offsets")
RETENTION_KEYS = ("cleanup.policy", "retention.ms", "retention.bytes")


class TopicRetention(NamedTuple):
    """How long a topic keeps records. A limit is None if there is none, or if the policy deletes nothing."""

    is_compacted: bool
    ms: int | None
    size_bytes: int | None
    """The size limit of each partition."""

    @classmethod
    def of(cls, settings: dict[str, str]) -> "TopicRetention":
        policy, *limits = (settings.get(name, "") for name in RETENTION_KEYS)
        ms, size_bytes = (
            int(limit) if "delete" in policy and limit.isdecimal() and int(limit) < INT64_MAX else None
            for limit in limits
        )
        return cls("compact" in policy, ms, size_bytes)

    @property
    def rank(self) -> tuple[float, float, bool]:
        """Larger for a topic that keeps more."""
        ms, size_bytes = (inf if limit is None else limit for limit in self[1:])
        return ms, size_bytes, not self.is_compacted

    @property
    def limits(self) -> str:
        """Such as "7 days or 1.0 GB"; "" without any."""
        by_time = [] if self.ms is None else [time_text(self.ms / 1000)]
        return " or ".join(by_time + ([] if self.size_bytes is None else [size_text(self.size_bytes)]))


def is_internal(topic: MetadataResponseTopic) -> bool:
    """Return whether a topic holds the state of the brokers, the registry or the connectors."""
    return topic.is_internal or STATE_TOPIC.fullmatch(topic.name or "") is not None


async def usages_of(page: PageRequest, topics: Sequence[MetadataResponseTopic]) -> dict[str, TopicUsage]:
    """Return the offsets and sizes of any number of topics."""
    usages: dict[str, TopicUsage] = {}
    for start in range(0, len(topics), TOPICS_PER_REQUEST):
        usages |= (await page.admin.perform(topic_usage, topics[start : start + TOPICS_PER_REQUEST]))[0]
    return usages


async def settings_of(
    page: PageRequest, names: Collection[str], keys: Sequence[str]
) -> dict[str, dict[str, str]]:
    """Return some settings of the topics whose settings the person may see."""
    settings: dict[str, dict[str, str]] = {}
    remaining = iter(names)
    while batch := list(islice(remaining, TOPICS_PER_REQUEST)):
        settings |= await page.admin.perform(
            lambda _: config_values(TOPIC, batch, keys, on_refusal=skip_refused)
        )
    return settings


async def retentions_of(page: PageRequest, names: Collection[str]) -> dict[str, TopicRetention]:
    """Return the retention of the topics whose settings the person may see."""
    by_topic = await settings_of(page, names, RETENTION_KEYS)
    return {name: TopicRetention.of(settings) for name, settings in by_topic.items()}


async def topic_page(page: PageRequest, template: str, status: int = 200, /, **values: Any) -> Response:
    """Render a tab of the page's topic, below the head that all share."""
    retention, grant, name = None, None, page.text("topic")
    with suppress(ClientError):
        grant = await page.admin.rights.on_topic(name)
        if not page.is_fragment:
            retention = (await retentions_of(page, [name])).get(name)
    return page.render(template, status, retention=retention, grant=grant, **values)
