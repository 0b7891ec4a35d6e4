"""Finds what a mirror never copies by itself: records before its log starts, and topics that wait for `reverse`.

Expired records do not count: between a failover and its reversal, each cluster applies retention to its own segments.
"""

from collections.abc import Mapping, Sequence

from rafka.client.mirrors.failover import NeedsForce, chosen, need_source, orphans
from rafka.client.mirrors.procedure import (
    MirrorProcedure,
    MirrorSide,
    at,
    cluster_id,
    existing_topics,
    offsets_of,
    settings_of,
    status_of,
)
from rafka.client.mirrors.verify import unmirrored_topics
from rafka.client.offsets import EARLIEST, TopicPartition
from rafka.core.config.remote.mirror import TOPIC_PREFIX
from rafka.core.config.topic import MIRROR_NAME, MIRROR_ORIGINS, MIRROR_STATE, MIRRORING, STOPPED
from rafka.core.grouping import grouped
from rafka.core.metadata.mirrors.model import has_failed_over

TARGET, SOURCE = MirrorSide.TARGET, MirrorSide.SOURCE
OffsetRanges = dict[TopicPartition, range]


def before_starts(name: str, topics: Sequence[str], now_ms: int) -> MirrorProcedure[OffsetRanges]:
    """Return the source's offsets that are deleted here, in the topics that follow it."""
    status = yield from status_of(name)
    if not (followed := chosen(status, topics, MIRRORING)):
        return {}
    yield from need_source(status)
    gone, prefix = (yield from orphans(status, followed)), status.settings.get(TOPIC_PREFIX, "")
    names = [one.name for one in followed if one.name not in gone]
    # This cluster first, so that the source's start is never the older one.
    own = (yield from at(TARGET, offsets_of, names, EARLIEST)) if names else {}
    ends = {TopicPartition(topic.removeprefix(prefix), index): start for (topic, index), start in own.items()}
    found = yield from _unexpired(SOURCE, ends, now_ms)
    return {TopicPartition(prefix + topic, index): offsets for (topic, index), offsets in found.items()}


def _unexpired(
    side: MirrorSide, ends: Mapping[TopicPartition, int], now_ms: int
) -> MirrorProcedure[OffsetRanges]:
    """Return the unexpired offsets that a cluster has before these."""
    names = sorted({place.topic for place, end in ends.items() if end > 0})
    settings = (yield from at(side, settings_of, names, ["cleanup.policy", "retention.ms"])) if names else {}
    firsts: dict[TopicPartition, int] = {}
    for since, some in grouped((_kept_since(settings[one], now_ms), one) for one in names).items():
        firsts |= yield from at(side, offsets_of, some, since)
    return {
        place: range(firsts[place], end) for place, end in ends.items() if 0 <= firsts.get(place, -1) < end
    }


def _kept_since(settings: Mapping[str, str], now_ms: int) -> int:
    retention_ms = int(settings["retention.ms"])
    expires = "delete" in settings["cleanup.policy"] and 0 <= retention_ms < now_ms
    return now_ms - retention_ms if expires else EARLIEST


def missing_text(offsets: range) -> str:
    """Describe a result of `before_starts`, and its remedy."""
    return (
        f"the source has the offsets {offsets[0]} to {offsets[-1]}, which are deleted here: "
        "to copy them, delete the topic here (in a reversed mirror, then run `rafka mirror reverse` again)"
    )


def need_whole_copy(name: str, topics: Sequence[str], now_ms: int) -> MirrorProcedure[None]:
    """Raise NeedsForce if a promotion would leave records behind."""
    if found := (yield from before_starts(name, topics, now_ms)):
        more = f" (`rafka mirror verify` names all {len(found)} partitions)" if len(found) > 1 else ""
        raise NeedsForce(f"{min(found)}: {missing_text(found[min(found)])}; --force gives them up{more}")


def need_all_topics(name: str, topics: Sequence[str]) -> MirrorProcedure[None]:
    """Raise NeedsForce if the promotion of a whole mirror would leave topics behind."""
    if not topics and (left := (yield from unreversed(name))):
        raise NeedsForce(
            f"this cluster does not follow {', '.join(left)}, which the source has taken over from it: "
            "run `rafka mirror reverse` here again, or pass --force to promote the other topics"
        )


def unreversed(name: str) -> MirrorProcedure[list[str]]:
    """Return the selected topics that have failed over from this cluster to the source, and are not followed."""
    status = yield from status_of(name)
    if status.state != MIRRORING or status.settings.get(TOPIC_PREFIX):
        return []
    if not (names := (yield from unmirrored_topics(status))):
        return []
    own_id = yield from at(TARGET, cluster_id)
    settings = yield from at(SOURCE, settings_of, names, [MIRROR_NAME, MIRROR_STATE, MIRROR_ORIGINS])
    return [topic for topic, marks in settings.items() if has_failed_over(marks, name, own_id)]


def need_no_earlier_records(name: str, topics: Sequence[str], now_ms: int) -> MirrorProcedure[None]:
    """Raise NeedsForce if a reversal would delete records here, because the other cluster's logs start later."""
    stopped = chosen((yield from status_of(name, SOURCE)), topics, STOPPED)
    own = (yield from at(TARGET, existing_topics, [one.name for one in stopped])) if stopped else {}
    states = (yield from at(TARGET, settings_of, own, [MIRROR_STATE])) if own else {}
    stopped = [one for one in stopped if one.name in own and states[one.name].get(MIRROR_STATE) != MIRRORING]
    if not (names := [one.name for one in stopped]):
        return
    starts = yield from at(SOURCE, offsets_of, names, EARLIEST)
    own_ends = yield from at(TARGET, offsets_of, names)
    cuts = {
        TopicPartition(topic.name, one.index): one.cut_offset for topic in stopped for one in topic.partitions
    }
    ends = {place: min(cut, starts.get(place, 0), own_ends.get(place, 0)) for place, cut in cuts.items()}
    if found := (yield from _unexpired(TARGET, ends, now_ms)):
        places = ", ".join(
            f"{place} (offsets {some[0]} to {some[-1]})" for place, some in sorted(found.items())
        )
        raise NeedsForce(
            f"the other cluster has deleted records that this one still has, and would delete too: {places}. "
            "Copy those that you need, and pass --force"
        )
