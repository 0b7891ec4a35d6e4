"""The console's pages for groups of every type: members, lag in records and in seconds, and offset resets."""

import asyncio
import re
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from math import inf

from starlette.responses import Response

from rafka.client.dead_letters.letters import QUEUE_SETTING
from rafka.client.dead_letters.progress import check_deletable
from rafka.client.errors import ClientError, NotAuthorized, check
from rafka.client.group.requests import find_coordinator
from rafka.client.network.topology import Topology
from rafka.client.offsets import EARLIEST, LATEST, TopicPartition
from rafka.client.reports.descriptions import GroupListing, MemberDescription, offline_partitions
from rafka.client.reports.groups import SHARE
from rafka.client.reports.lag import GroupLag, PartitionLag, committed_in, group_lag
from rafka.client.reports.offset_reset import OffsetRefusals, ResetGoal, delete_offsets, reset_targets
from rafka.client.reports.probes.prober import BrokerProber
from rafka.client.reports.records import next_record, offsets_at
from rafka.client.script import Steps
from rafka.common.formats.timestamps import iso
from rafka.common.formats.units import counted
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.config.resource_types import GROUP
from rafka.core.errors import ErrorCode
from rafka.core.metadata.features import versions_request
from rafka.core.security.acl.model import AclOperation
from rafka.core.tenant.names import name_beside
from rafka.web.console.page import INT64_MAX, PageError, PageRequest, SortKeys
from rafka.web.console.permissions import group_grant, need_group_right
from rafka.web.console.records.scan import CODECS
from rafka.web.console.rendering import url
from rafka.web.console.topics import topic_page

GOALS = {
    "earliest": "The start",
    "latest": "The end",
    "datetime": "A time",
    "offset": "An offset",
    "shift": "A shift by",
}
GROUPS_PER_PAGE = 25
AGE = "Oldest unread"
"""The heading of the column with the age of the oldest unread record."""
AGES_MAX = 200
"""The most records that one page reads to compute ages from their timestamps, unless it is sorted by age."""
MEMBER_ORDERS: SortKeys[MemberDescription] = {
    "Client": lambda member: member.client_id,
    "Host": lambda member: member.host,
    "Partitions": lambda member: len(member.partitions),
}
PLANNED = re.compile(r"(\S{1,249}):([0-9]{1,9}):([0-9]{1,18})")
"""One entry in the plan of a confirmed offset reset: topic, partition and offset."""


async def listing(page: PageRequest) -> Response:
    """Show a page of groups with their lag."""
    return page.render("group/list.html", **await _table(page, await page.admin.list_groups(), None))


async def of_topic(page: PageRequest) -> Response:
    """Show the groups that have offsets in a topic, with their lag in it."""
    table = await _table(page, await readers(page), page.text("topic"))
    return await topic_page(page, "topic/groups.html", **table)


async def readers(page: PageRequest) -> list[GroupListing]:
    """Return the groups that have offsets in the page's topic."""
    partitions = [
        TopicPartition(page.text("topic"), partition.partition_index)
        for partition in (await page.topic()).partitions
    ]

    def offsets(topology: Topology, group: GroupListing) -> Steps[dict[TopicPartition, int]]:
        node = yield from find_coordinator(topology, group.group_id)
        return (yield from committed_in(topology, node, group.group_id, group.type.lower(), partitions))

    groups = []
    for group in await page.admin.list_groups():
        with suppress(NotAuthorized):
            if await page.admin.perform(offsets, group):
                groups.append(group)
    return groups


async def _table(page: PageRequest, listed: list[GroupListing], topic: str | None) -> dict[str, object]:
    """Return a page of groups. Lags and ages are fetched for that page only, unless the list is sorted by them."""
    metadata = await page.admin.metadata(None)
    offline = await _unreachable(page, metadata)
    lags: dict[str, GroupLag] = {}
    ages: dict[str, float | None] = {}

    async def fetch_lag(name: str) -> None:
        with suppress(ClientError):  # the group's own page gives the cause
            if lag := await page.admin.perform(group_lag, metadata, name, offline):
                shown = {
                    partition: partition_lag
                    for partition, partition_lag in lag.partitions.items()
                    if topic in (None, partition.topic)
                }
                lags[name] = GroupLag(lag.group, lag.coordinator, shown)

    async def fetch_lags(groups: Sequence[GroupListing]) -> None:
        for start in range(0, len(groups), GROUPS_PER_PAGE):
            await asyncio.gather(
                *(fetch_lag(group.group_id) for group in groups[start : start + GROUPS_PER_PAGE])
            )

    async def fetch_ages(groups: Sequence[GroupListing], reads_left: float) -> None:
        """Compute the ages of the groups that fit in a budget of `reads_left`. Each lagging partition costs one
        read.
        """
        for name in (group.group_id for group in groups if group.group_id in lags):
            behind = {partition: lag for partition, lag in lags[name].partitions.items() if lag.lag}
            if offline.isdisjoint(lags[name].partitions) and len(behind) <= reads_left:
                reads_left -= len(behind)
                ages[name] = _oldest(
                    [await _age_s(page, partition, lag) for partition, lag in behind.items()]
                )

    orders: SortKeys[GroupListing] = {
        "Group": lambda group: group.group_id.casefold(),
        "Lag": lambda group: lags[group.group_id].total if group.group_id in lags else None,
        AGE: lambda group: ages.get(group.group_id),
        "State": lambda group: group.state,
        "Type": lambda group: group.type.lower() or "classic",
        "Members": lambda group: len(lags[group.group_id].group.members) if group.group_id in lags else None,
    }
    matches = page.matching(listed, lambda group: group.group_id)
    needs_all = page.is_sorted_by("Lag", AGE, "Members")
    if needs_all:
        await fetch_lags(matches)
    if page.is_sorted_by(AGE):
        await fetch_ages(matches, inf)
    groups = page.listed(matches, lambda group: group.group_id, GROUPS_PER_PAGE, orders)
    if not needs_all:
        await fetch_lags(groups.rows)
    await fetch_ages([group for group in groups.rows if group.group_id not in ages], AGES_MAX)
    return {"groups": groups, "lags": lags, "ages": ages}


async def detail(page: PageRequest) -> Response:
    """Show a group."""
    metadata = await page.admin.metadata(None)
    offline = await _unreachable(page, metadata)
    lag = await _lag(page, metadata, offline)
    lags = lag.partitions
    ages: dict[TopicPartition, float | None] = {}
    if page.is_sorted_by(AGE):
        ages = {partition: await _age_s(page, partition, lags[partition]) for partition in lags}
    offset_heading = "Start offset" if lag.group.type == SHARE else "Committed"
    orders: SortKeys[TopicPartition] = {
        "Partition": tuple,
        "Lag": lambda partition: lags[partition].lag,
        AGE: ages.get,
        offset_heading: lambda partition: lags[partition].committed,
        "End offset": lambda partition: lags[partition].end,
        "Member": lambda partition: (member := lags[partition].member) and member.client_id,
    }
    partitions = page.listed(lags, size=AGES_MAX // 2, orders=orders)
    ages |= {
        partition: await _age_s(page, partition, lags[partition])
        for partition in partitions.rows
        if partition not in ages
    }
    maybe_behind = [partition for partition in lags if lags[partition].lag or partition in offline]
    return page.render(
        "group/detail.html",
        group=lag.group,
        grant=await group_grant(page, page.text("id"), lag.group.type),
        lag=lag,
        places=partitions,
        members=page.ordered(lag.group.members, MEMBER_ORDERS),
        ages=ages,
        oldest=_oldest([ages.get(partition) for partition in maybe_behind]),
        goals=GOALS,
        offline=sorted(offline & lags.keys()),
        queue=await _queue(page) if lag.group.type == SHARE else None,
    )


async def _unreachable(page: PageRequest, metadata: MetadataResponse) -> set[TopicPartition]:
    """Return the partitions without a leader that answers. A frozen broker stays the leader until it is fenced."""
    prober = BrokerProber(page.admin.topology)
    await page.admin.perform(
        lambda _: prober.ask(dict.fromkeys(prober.brokers, versions_request()), ApiVersionsResponse)
    )
    return offline_partitions(metadata) | {
        TopicPartition(topic.name or "", partition.partition_index)
        for topic in metadata.topics
        for partition in topic.partitions
        if partition.leader_id in prober.silent
    }


async def _queue(page: PageRequest) -> str | None:
    """Return the dead-letter topic of the page's share group, if it has one and the person may know."""
    with suppress(ClientError, KeyError):
        group = page.text("id")
        return name_beside(
            group, (await page.admin.describe_configs(group, GROUP))[QUEUE_SETTING].value or ""
        )
    return None


async def reset(page: PageRequest) -> Response:
    """Show the effect of a reset, and then commit exactly the offsets that were shown."""
    name = page.text("id")
    lag = await _inactive(page)
    await need_group_right(page, AclOperation.READ, page.text("id"), lag.group.type)
    before = await _chosen(page, lag)
    goal = _goal(page)
    after = await page.admin.perform(reset_targets, before, goal)
    starts = await page.admin.perform(offsets_at, before, EARLIEST)
    # A group whose offset is below the log's start would go on at that start.
    moves = {
        partition: after[partition] - max(offset, starts[partition])
        for partition, offset in before.items()
        if offset is not None
    }
    again = sum(-move for move in moves.values() if move < 0)
    skipped = sum(move for move in moves.values() if move > 0)
    effect = f"{name} will read {counted(again, 'record')} again, and skip {counted(skipped, 'record')}."
    if new := [partition for partition in before if partition not in moves]:
        ends = await page.admin.perform(offsets_at, new, LATEST)
        waiting = sum(ends[partition] - after[partition] for partition in new)
        effect += (
            f" In {counted(len(new), 'partition')} new to it, it will read {counted(waiting, 'record')}."
        )
    if goal.kind == "datetime":
        effect += f" The time is {iso(goal.number)}, in UTC."
    if lag.group.type == SHARE:
        effect += " It forgets its acknowledgements and delivery counts in these partitions."
    rows = [
        (*partition, offset, after[partition], _move_text(moves.get(partition)))
        for partition, offset in before.items()
    ]
    back = url("/group", id=name)
    if question := page.question(
        "Reset offsets",
        effect,
        back,
        table=[("Topic", "Partition", "Now", "After", "Effect"), *rows],
        plan={"plan": " ".join(f"{topic}:{index}:{offset}" for (topic, index), offset in after.items())},
        basis=before,
    ):
        return question
    planned = filter(None, map(PLANNED.fullmatch, page.content("plan").split()))
    offsets = {TopicPartition(match[1], int(match[2])): int(match[3]) for match in planned}
    await page.admin.alter_group_offsets(name, offsets)
    return page.done(f"Reset the offsets of {counted(len(offsets), 'partition')}.", back)


async def delete(page: PageRequest) -> Response:
    """Delete a group."""
    name = page.text("id")
    await page.admin.perform(lambda _: check_deletable(name))
    lag = await _inactive(page)
    await need_group_right(page, AclOperation.DELETE, page.text("id"), lag.group.type)
    effect = (
        f"This deletes {name} and its offsets in {counted(len(lag.partitions), 'partition')}. "
        "A consumer that joins it later starts as in a new group."
    )
    offsets = {partition: progress.committed for partition, progress in lag.partitions.items()}
    if question := page.question("Delete group", effect, url("/group", id=name), basis=offsets):
        return question
    await page.admin.delete_group(name)
    return page.done(f"Deleted the group {name}.", url("/groups"))


async def delete_topic_offsets(page: PageRequest) -> Response:
    """Delete a group's offsets in one topic. Its members may go on reading others."""
    name = page.text("id")
    topic = page.text("topic")
    back = url("/group", id=page.text("id"))
    lag = await _lag(page, await page.admin.metadata(None))
    offsets = {
        partition: partition_lag.committed
        for partition, partition_lag in lag.partitions.items()
        if partition.topic == topic and partition_lag.committed is not None
    }
    if not offsets:
        raise PageError(f"{name} has no offsets in {topic}.", 404)
    await need_group_right(page, AclOperation.DELETE, page.text("id"), lag.group.type)
    effect = f"This deletes the offsets of {name} in {topic}. It would read that topic as a new group does."
    table = [
        ("Topic", "Partition", "Offset"),
        *((*partition, offset) for partition, offset in offsets.items()),
    ]
    if question := page.question("Delete offsets", effect, back, table=table):
        return question

    def delete_at_coordinator(topology: Topology) -> Steps[OffsetRefusals]:
        node = yield from find_coordinator(topology, name)
        return (yield from delete_offsets(node, name, offsets, is_share=lag.group.type == SHARE))

    for code, message in (await page.admin.perform(delete_at_coordinator)).values():
        if code == ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC:
            raise PageError(f"A member of {name} reads {topic}. Stop it first.", 409)
        check(code, topic, message)
    is_left = lag.group.members or len(offsets) < len(lag.partitions)
    return page.done(f"Deleted the offsets of {name} in {topic}.", back if is_left else url("/groups"))


async def _lag(
    page: PageRequest, metadata: MetadataResponse, skipped: Collection[TopicPartition] = ()
) -> GroupLag:
    lag = await page.admin.perform(group_lag, metadata, page.text("id"), skipped)
    if lag is None:
        raise PageError(f"There is no group {page.text('id')}.", 404)
    return lag


async def _inactive(page: PageRequest) -> GroupLag:
    """Return the lag of the page's group. Raises PageError if the group has active members."""
    lag = await _lag(page, await page.admin.metadata(None))
    if members := lag.group.members:
        raise PageError(
            f"{lag.group.group_id} has {counted(len(members), 'active member')}. Stop them first.", 409
        )
    return lag


async def _chosen(page: PageRequest, lag: GroupLag) -> dict[TopicPartition, int | None]:
    """Return the committed offsets of the partitions that the form names."""
    partitions = [
        partition for partition, partition_lag in lag.partitions.items() if partition_lag.end is not None
    ]
    if topic := page.text("topic"):
        partitions = [
            TopicPartition(topic, metadata.partition_index) for metadata in (await page.topic()).partitions
        ]
    if page.text("partition"):
        partitions = [
            partition for partition in partitions if partition.partition == page.number("partition")
        ]
    if not partitions:
        raise PageError("The group has no such partition.")
    return {
        partition: lag.partitions[partition].committed if partition in lag.partitions else None
        for partition in partitions
    }


def _goal(page: PageRequest) -> ResetGoal:
    kind = page.choice("to", GOALS)
    if kind in ("offset", "shift"):
        return ResetGoal(kind, page.number("position", low=-INT64_MAX if kind == "shift" else 0))
    return ResetGoal(kind, page.moment("position") if kind == "datetime" else 0)


def _move_text(move: int | None) -> str:
    if move is None:
        return "starts here"
    if move > 0:
        return f"skips {move:,}"
    return f"reads {-move:,} again" if move else "none"


async def _age_s(page: PageRequest, partition: TopicPartition, lag: PartitionLag) -> float | None:
    """Return the age of the oldest unread record; None if it cannot be read."""
    if not lag.lag or lag.committed is None:
        return lag.lag
    try:
        starts = await page.admin.perform(offsets_at, [partition], EARLIEST)
        row = await page.admin.perform(next_record, partition, max(lag.committed, starts[partition]), CODECS)
    except ClientError:
        return None
    if row is None:
        return 0
    _, _, _, timestamp_ms, _ = row
    return None if timestamp_ms < 0 else max(0, time.time() - timestamp_ms / 1000)


def _oldest(ages: list[float | None]) -> float | None:
    """Return the greatest age, or None if any age is unknown."""
    return None if None in ages else max(filter(None, ages), default=0)
