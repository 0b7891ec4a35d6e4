"""Groups of every type: members, lag in records and in seconds, and the reset of offsets."""

import asyncio
import re
import time
from collections.abc import Collection
from contextlib import suppress

from starlette.responses import Response

from rafka.client.errors import ClientError, NotAuthorized
from rafka.client.group.requests import find_coordinator
from rafka.client.network.topology import Topology
from rafka.client.offsets import EARLIEST, TopicPartition
from rafka.client.reports.descriptions import GroupListing, offline_partitions
from rafka.client.reports.groups import SHARE
from rafka.client.reports.lag import GroupLag, PartitionLag, committed_in, group_lag
from rafka.client.reports.offset_reset import ResetGoal, reset_targets
from rafka.client.reports.records import next_record, offsets_at
from rafka.client.script import Steps
from rafka.core.api.metadata_response import MetadataResponse
from rafka.formats.units import counted
from rafka.web.console.page import INT64_MAX, PageError, PageRequest
from rafka.web.console.records.scan import CODECS
from rafka.web.console.rendering import url

GOALS = {
    "earliest": "The start",
    "latest": "The end",
    "datetime": "A time",
    "offset": "An offset",
    "shift": "A shift by",
}
GROUPS_PER_PAGE = 25
AGES_MAX = 200
"""The number of records that one page reads for their timestamps."""
PLANNED = re.compile(r"(\S{1,249}):([0-9]{1,9}):([0-9]{1,18})")


async def listing(page: PageRequest) -> Response:
    """Show a page of groups with their lag."""
    return await _table(page, "group/list.html", await page.admin.list_groups(), None)


async def of_topic(page: PageRequest) -> Response:
    """Show the groups that have offsets in a topic, with their lag in it."""
    return await _table(page, "topic/groups.html", await readers(page), page.text("topic"))


async def readers(page: PageRequest) -> list[GroupListing]:
    """Return the groups that have offsets in the page's topic."""
    places = [
        TopicPartition(page.text("topic"), one.partition_index) for one in (await page.topic()).partitions
    ]

    def offsets(topology: Topology, group: GroupListing) -> Steps[dict[TopicPartition, int]]:
        node = yield from find_coordinator(topology, group.group_id)
        return (yield from committed_in(topology, node, group.group_id, group.type.lower(), places))

    found = []
    for group in await page.admin.list_groups():
        with suppress(NotAuthorized):
            if await page.admin.perform(offsets, group):
                found.append(group)
    return found


async def _table(page: PageRequest, template: str, listed: list[GroupListing], topic: str | None) -> Response:
    groups = page.listed(listed, lambda one: one.group_id, GROUPS_PER_PAGE)
    metadata = await page.admin.metadata(None)
    offline = offline_partitions(metadata)

    async def lag_of(group_id: str) -> GroupLag | None:
        with suppress(ClientError):  # the group's own page gives the cause
            if lag := await page.admin.perform(group_lag, metadata, group_id, offline):
                shown = {place: one for place, one in lag.partitions.items() if topic in (None, place.topic)}
                return GroupLag(lag.group, lag.coordinator, shown)
        return None

    names = [one.group_id for one in groups.rows]
    lags = dict(zip(names, await asyncio.gather(*map(lag_of, names)), strict=True))
    ages, reads_left = {}, AGES_MAX
    for name, lag in lags.items():
        behind = [pair for pair in lag.partitions.items() if pair[1].lag] if lag else []
        if lag is not None and offline.isdisjoint(lag.partitions) and len(behind) <= reads_left:
            reads_left -= len(behind)
            ages[name] = _oldest([await _age_s(page, *pair) for pair in behind])
    return page.render(template, groups=groups, lags=lags, ages=ages, offline=offline)


async def detail(page: PageRequest) -> Response:
    """Show a group."""
    metadata = await page.admin.metadata(None)
    offline = offline_partitions(metadata)
    lag = await _lag(page, metadata, offline)
    places = page.listed(lag.partitions, size=AGES_MAX // 2)
    ages = {place: await _age_s(page, place, lag.partitions[place]) for place in places.rows}
    oldest = _oldest(
        [ages.get(place) for place, one in lag.partitions.items() if one.lag or place in offline]
    )
    return page.render(
        "group/detail.html",
        lag=lag,
        places=places,
        ages=ages,
        oldest=oldest,
        goals=GOALS,
        offline=sorted(offline & lag.partitions.keys()),
    )


async def reset(page: PageRequest) -> Response:
    """Show the effect of a reset, and then commit exactly the offsets that were shown."""
    name, lag = page.text("id"), await _inactive(page)
    if page.is_confirmed:
        planned = filter(None, map(PLANNED.fullmatch, page.content("plan").split()))
        offsets = {TopicPartition(one[1], int(one[2])): int(one[3]) for one in planned}
        await page.admin.alter_group_offsets(name, offsets)
        return page.done(
            f"Reset the offsets of {counted(len(offsets), 'partition')}.", url("/group", id=name)
        )
    before = await _chosen(page, lag)
    after = await page.admin.perform(reset_targets, before, _goal(page))
    moves = {place: after[place] - offset for place, offset in before.items() if offset is not None}
    again, skipped = (sum(max(0, sign * move) for move in moves.values()) for sign in (-1, 1))
    effect = f"{name} will read {counted(again, 'record')} again, and skip {counted(skipped, 'record')}."
    if lag.group.type == SHARE:
        effect += " It forgets its acknowledgements and delivery counts in these partitions."
    rows = [(*place, offset, after[place], _move_text(moves.get(place))) for place, offset in before.items()]
    return page.confirm(
        "Reset offsets",
        effect,
        url("/group", id=name),
        table=[("Topic", "Partition", "Now", "After", "Effect"), *rows],
        plan={"plan": " ".join(f"{topic}:{index}:{offset}" for (topic, index), offset in after.items())},
    )


async def delete(page: PageRequest) -> Response:
    """Delete a group."""
    name, lag = page.text("id"), await _inactive(page)
    if page.is_confirmed:
        await page.admin.delete_group(name)
        return page.done(f"Deleted the group {name}.", "/groups")
    effect = (
        f"This deletes {name} and its offsets in {counted(len(lag.partitions), 'partition')}. "
        "A consumer that joins it later starts as in a new group."
    )
    return page.confirm("Delete group", effect, url("/group", id=name))


async def _lag(
    page: PageRequest, metadata: MetadataResponse, skipped: Collection[TopicPartition] = ()
) -> GroupLag:
    lag = await page.admin.perform(group_lag, metadata, page.text("id"), skipped)
    if lag is None:
        raise PageError(f"There is no group {page.text('id')}.", 404)
    return lag


async def _inactive(page: PageRequest) -> GroupLag:
    lag = await _lag(page, await page.admin.metadata(None))
    if members := lag.group.members:
        raise PageError(
            f"{lag.group.group_id} has {counted(len(members), 'active member')}. Stop them first.", 409
        )
    return lag


async def _chosen(page: PageRequest, lag: GroupLag) -> dict[TopicPartition, int | None]:
    """Return the committed offsets of the partitions that the form names."""
    places = [place for place, one in lag.partitions.items() if one.end is not None]
    if topic := page.text("topic"):
        places = [TopicPartition(topic, one.partition_index) for one in (await page.topic()).partitions]
    if page.text("partition"):
        places = [place for place in places if place.partition == page.number("partition")]
    if not places:
        raise PageError("The group has no such partition.")
    return {place: lag.partitions[place].committed if place in lag.partitions else None for place in places}


def _goal(page: PageRequest) -> ResetGoal:
    kind = page.choice("to", GOALS)
    if kind in ("offset", "shift"):
        return ResetGoal(kind, page.number("position", low=-INT64_MAX if kind == "shift" else 0))
    return ResetGoal(kind, page.moment("position") if kind == "datetime" else 0)


def _move_text(move: int | None) -> str:
    if move is None:
        return "starts here"
    return f"skips {move:,}" if move > 0 else f"reads {-move:,} again" if move else "none"


async def _age_s(page: PageRequest, place: TopicPartition, lag: PartitionLag) -> float | None:
    """Return the age of the oldest unread record; None if it cannot be read."""
    if not lag.lag or lag.committed is None:
        return lag.lag
    try:
        starts = await page.admin.perform(offsets_at, [place], EARLIEST)
        row = await page.admin.perform(next_record, place, max(lag.committed, starts[place]), CODECS)
    except ClientError:
        return None
    return 0 if row is None else None if row[3] < 0 else max(0, time.time() - row[3] / 1000)


def _oldest(ages: list[float | None]) -> float | None:
    return None if None in ages else max(filter(None, ages), default=0)
