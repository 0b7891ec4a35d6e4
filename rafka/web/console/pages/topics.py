"""The list of topics, a topic's partitions and growth, and the changes to a topic as a whole."""

import time
from contextlib import suppress
from itertools import pairwise

from starlette.responses import Response

from rafka.client.errors import ClientError
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.offsets import LATEST, TopicPartition
from rafka.client.reports.records import offsets_at
from rafka.client.reports.usage import TopicUsage, topic_usage
from rafka.client.script import Steps
from rafka.core.record.schema_id import SCHEMAS_TOPIC
from rafka.formats.units import counted, size_text
from rafka.web.console.page import INT32_MAX, PageError, PageRequest
from rafka.web.console.pages.groups import readers
from rafka.web.console.rates import RateHistory
from rafka.web.console.records.query import ranges_of, ranges_text
from rafka.web.console.rendering import url

HOUR_MS = 3_600_000
HOURS = 24
NAMED_GROUPS = 5


async def listing(page: PageRequest) -> Response:
    """Show a page of topics. Offsets and sizes are fetched for that page only."""
    metadata = await page.admin.metadata(None)
    wanted = (one for one in metadata.topics if page.text("internal") or not one.is_internal)
    topics = page.listed(sorted(wanted, key=lambda one: one.name or ""), lambda one: one.name or "")
    usages, _ = await page.admin.perform(topic_usage, topics.rows)
    return page.render("topic/list.html", topics=topics, usages=usages)


async def partitions(page: PageRequest) -> Response:
    """Show a topic's partitions, size and growth."""
    topic, usage = await page.topic(), await _usage(page)
    return page.render(
        "topic/partitions.html",
        partitions=page.listed(topic.partitions, lambda one: str(one.partition_index)),
        usage=usage,
        hours=[] if usage.records is None else await _records_per_hour(page, usage),
        history=page.session.rates.get(topic.name, RateHistory()),
    )


async def create(page: PageRequest) -> Response:
    """Create a topic."""
    name = page.text("name").strip()
    await page.admin.create_topic(
        name,
        partitions=page.number("partitions", -1, 1, INT32_MAX),
        replication_factor=page.number("replicas", -1, 1, (1 << 15) - 1),
        configs={key: text.strip() for key, text in page.pairs("settings")},
    )
    await _await_partitions(page, name, 1)
    return page.done(f"Created the topic {name}.", url("/topics", name))


async def delete(page: PageRequest) -> Response:
    """Delete a topic, unless it is another one than was confirmed."""
    name = page.text("topic")
    topic_id = await _confirmed_topic_id(page)
    if page.is_confirmed:
        await page.admin.delete_topic(name)
        return page.done(f"Deleted the topic {name}.", "/topics")
    usage = await _usage(page)
    effect = (
        f"This deletes {name} with its {counted(len(usage.partitions), 'partition')}, {_contents(usage)}, "
        "and the offsets of groups in it. It cannot be undone."
    )
    back = url("/topics", name, "settings")
    return page.confirm("Delete topic", effect + await _affected(page), back, plan={"id": topic_id})


async def delete_records(page: PageRequest) -> Response:
    """Delete the records that a topic had when the question was asked."""
    name = page.text("topic")
    topic_id = await _confirmed_topic_id(page)
    if page.is_confirmed:
        ends = {
            TopicPartition(name, index): one.stop for index, one in ranges_of(page.content("plan")).items()
        }
        await page.admin.delete_records(ends)
        return page.done(f"Deleted the records of {name}.", url("/topics", name))
    usage = await _usage(page)
    if usage.records is None:
        raise PageError(f"A partition of {name} has no leader now. Try again when all have one.", 503)
    plan = ranges_text({index: range(one.end or 0) for index, one in usage.partitions.items()})
    effect = (
        f"This deletes {_contents(usage)} from {name}. Records written from now on stay. It cannot be undone."
    )
    back = url("/topics", name, "settings")
    return page.confirm(
        "Delete records", effect + await _affected(page), back, plan={"id": topic_id, "plan": plan}
    )


async def add_partitions(page: PageRequest) -> Response:
    """Raise a topic's number of partitions."""
    name, before = page.text("topic"), len((await page.topic()).partitions)
    count, back = page.number("count", low=before + 1, high=INT32_MAX), url("/topics", name, "partitions")
    if page.is_confirmed:
        await page.admin.create_partitions(name, count)
        await _await_partitions(page, name, count)
        return page.done(f"{name} now has {count:,} partitions.", back)
    effect = (
        f"{name} grows from {before:,} to {count:,} partitions, and cannot shrink again. "
        "New records of a key may go to another partition than its older ones."
    )
    return page.confirm("Add partitions", effect, back)


async def _await_partitions(page: PageRequest, name: str, count: int) -> None:
    """Give the brokers a moment to open new partitions, which the next page will read."""

    def probe(topology: Topology) -> Steps[None]:
        (topic,) = (yield from fetch_metadata([name], topology)).topics
        indexes = range(max(count, len(topic.partitions)))
        yield from offsets_at(topology, (TopicPartition(name, index) for index in indexes), LATEST)

    with suppress(ClientError):
        await page.admin.perform(probe)


async def _confirmed_topic_id(page: PageRequest) -> str:
    topic = await page.topic()
    if topic.is_internal:
        raise PageError(
            f"{topic.name} holds the state of the cluster, and the console does not delete it.", 403
        )
    if page.is_confirmed and page.text("id") != topic.topic_id.hex():
        raise PageError(f"{topic.name} has been created anew since you were asked. Nothing was deleted.", 409)
    return topic.topic_id.hex()


async def _affected(page: PageRequest) -> str:
    """Return sentences on those who depend on the topic's records."""
    if page.text("topic") == SCHEMAS_TOPIC:
        return " This topic holds the schema registry: without it, no record with a schema id can be decoded."
    with suppress(ClientError):
        if names := [one.group_id for one in await readers(page)]:
            more = f" and {len(names) - NAMED_GROUPS:,} more" if names[NAMED_GROUPS:] else ""
            return f" It is read by {', '.join(names[:NAMED_GROUPS])}{more}."
    return ""


async def _usage(page: PageRequest) -> TopicUsage:
    usages, _ = await page.admin.perform(topic_usage, [await page.topic()])
    return usages[page.text("topic")]


def _contents(usage: TopicUsage) -> str:
    size = "" if usage.size_bytes is None else f" ({size_text(usage.size_bytes)})"
    return "all records" if usage.records is None else counted(usage.records, "record") + size


async def _records_per_hour(page: PageRequest, usage: TopicUsage) -> list[int]:
    """Count the retained offsets of each of the last hours, by their timestamps."""
    ends = {
        TopicPartition(page.text("topic"), index): one.end or 0 for index, one in usage.partitions.items()
    }
    now_ms, sums = time.time_ns() // 1_000_000, []
    for age in range(HOURS, 0, -1):
        found = await page.admin.perform(offsets_at, ends, now_ms - age * HOUR_MS)
        sums.append(sum(ends[place] if offset < 0 else offset for place, offset in found.items()))
    return [max(0, after - before) for before, after in pairwise([*sums, sum(ends.values())])]
