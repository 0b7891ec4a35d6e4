"""Finds the records that a source has before the start of its mirror's logs, where copying never goes back."""

from collections.abc import Sequence

from rafka.client.errors import ClientError
from rafka.client.mirrors.failover import chosen, need_source, orphans
from rafka.client.mirrors.procedure import MirrorProcedure, MirrorSide, at, offsets_of, settings_of, status_of
from rafka.client.offsets import EARLIEST, TopicPartition
from rafka.core.config.remote.mirror import TOPIC_PREFIX
from rafka.core.config.topic import MIRRORING

TARGET, SOURCE = MirrorSide.TARGET, MirrorSide.SOURCE


def before_starts(
    name: str, topics: Sequence[str], now_ms: int
) -> MirrorProcedure[dict[TopicPartition, range]]:
    """Return the source's offsets that are deleted here, in the topics that follow it.

    Expired records are left out: before a reversal, each cluster has applied retention to its own segments.
    """
    status = yield from status_of(name)
    if not (followed := chosen(status, topics, MIRRORING)):
        return {}
    yield from need_source(status)
    gone, prefix = (yield from orphans(status, followed)), status.settings.get(TOPIC_PREFIX, "")
    names = [one.name for one in followed if one.name not in gone]
    # This cluster first, so that the source's start is never the older one.
    own = (yield from at(TARGET, offsets_of, names, EARLIEST)) if names else {}
    found = {}
    for topic in sorted({place.topic for place, start in own.items() if start}):
        for theirs, first in (yield from _first_unexpired(topic.removeprefix(prefix), now_ms)).items():
            place = TopicPartition(topic, theirs.partition)
            if 0 <= first < own.get(place, 0):
                found[place] = range(first, own[place])
    return found


def _first_unexpired(topic: str, now_ms: int) -> MirrorProcedure[dict[TopicPartition, int]]:
    settings = (yield from at(SOURCE, settings_of, [topic], ["cleanup.policy", "retention.ms"]))[topic]
    retention_ms = int(settings["retention.ms"])
    expires = "delete" in settings["cleanup.policy"] and 0 <= retention_ms < now_ms
    return (yield from at(SOURCE, offsets_of, [topic], now_ms - retention_ms if expires else EARLIEST))


def missing_text(offsets: range) -> str:
    """Describe a result of `before_starts`, and its remedy."""
    return (
        f"the source has the offsets {offsets[0]} to {offsets[-1]}, which are deleted here: "
        "delete the topic here to copy it anew"
    )


def need_same_starts(name: str, topics: Sequence[str], now_ms: int) -> MirrorProcedure[None]:
    """Raise ClientError if a promotion would leave records behind, which a later reversal deletes."""
    if found := (yield from before_starts(name, topics, now_ms)):
        more = f" (`rafka mirror verify` names all {len(found)} partitions)" if len(found) > 1 else ""
        raise ClientError(
            f"{min(found)}: {missing_text(found[min(found)])}, or pass --force to give them up{more}"
        )
