"""The stored form of a mirror's consistent point.

A consistent point is a state of the source in which each transaction is committed in all its partitions or in none,
together with the offsets that the groups had committed. A mirror stores one point: the newest that it has copied
completely. `rafka mirror failover --consistent` truncates the topics to that point.

Among the mirror's settings, POINTS_SINCE says since when compaction waits for points, POINT_TIME is the point's time,
and POINT_SIZE is its number of partitions. The rest is in ConfigRecords of the topics, which the metadata image keeps
verbatim in `carried`. Each partition has one with its `PointRange`, which is called the fact POINT, and one for each
group that has an offset or a start offset in it. Each topic also has a record which says that the point includes the
share groups. A point lacks it if an earlier release has cut or stored it. That release ignores the records of share
groups, and removes them together with the rest of the point.

A new point is stored in one batch, with only the records that have changed.
"""

from collections.abc import Iterator
from enum import IntEnum
from typing import Final, NamedTuple

from rafka.core.api.update_mirror_request import UpdateMirrorRequest
from rafka.core.config.resource_types import MIRROR, TOPIC
from rafka.core.config.topic import MIRROR_NAME, MIRRORING
from rafka.core.message import Message
from rafka.core.message.wire import STRING_LENGTH_MAX
from rafka.core.metadata.configs.records import config_changes
from rafka.core.metadata.image import Image
from rafka.core.metadata.mirrors.model import (
    POINT_SIZE,
    POINT_TIME,
    POINTS_SINCE,
    Mirror,
    MirrorFact,
    fact,
    fact_record,
    topics_of,
)
from rafka.core.metadata.opaque_records import CONFIG
from rafka.core.stored.config_record import ConfigRecord

IDLE_RENEWAL_MS: Final = 60_000
"""A point that equals the stored one is stored only this often, so that an idle mirror writes little metadata."""
CHANGED_BYTES_MAX: Final = 4 << 20
"""The most that one point may add to the metadata log."""
_RECORD_OVERHEAD: Final = 24
_FACT_PREFIX: Final = f"rafka.mirror.{MirrorFact.POINT}."
_OFFSET_PREFIX: Final = f"{_FACT_PREFIX}group."
_SHARE_PREFIX: Final = f"{_FACT_PREFIX}share."
_HAS_SHARE_GROUPS: Final = f"{_FACT_PREFIX}shares"


class PointAction(IntEnum):
    """What an UpdateMirror does to a mirror's consistent point."""

    NONE = 0
    PREPARE = 1
    """Make compaction wait. Only a point that is cut afterwards is safe from it."""
    STORE = 2
    GIVE_UP = 3
    """Remove the point, and let compaction go on."""


class PointRange(NamedTuple):
    """The offsets of one partition in a consistent point."""

    start: int
    """The source's log start offset."""
    stable: int
    """No transaction that is open at `end` begins before this offset."""
    end: int
    """The source's high watermark; -1 if the source had deleted the topic, so that the whole copy stays."""


class StoredPointOffset(NamedTuple):
    """A group's committed offset in a consistent point."""

    group_id: str
    topic: str
    partition: int
    offset: int
    leader_epoch: int
    metadata: str


class StoredShareStart(NamedTuple):
    """A share group's start offset in a consistent point."""

    group_id: str
    topic: str
    partition: int
    offset: int


def awaits_points(image: Image, topic: str) -> bool:
    """Return whether a mirrored topic must keep the records that a failover to a consistent point would need."""
    return POINTS_SINCE in image.mirror_configs.get(image.own_config(topic).get(MIRROR_NAME, ""), ())


def point_range(image: Image, topic: str, index: int) -> PointRange:
    """Return a partition's offsets in the point. A partition that is newer than the point has no records in it."""
    return PointRange(*fact(image, topic, index, MirrorFact.POINT) or (0, 0, 0))


def point_time(mirror: Mirror, image: Image) -> int:
    """Return the time of a mirror's point, or -1 if it has none, or one of the point's topics has been deleted."""
    if POINT_TIME not in mirror.given:
        return -1
    size = sum(
        bool(fact(image, topic.name, partition.index, MirrorFact.POINT))
        for topic in topics_of(image, mirror.name, MIRRORING)
        for partition in topic.partitions
    )
    return int(mirror.given[POINT_TIME]) if size == int(mirror.given[POINT_SIZE]) else -1


def point_offsets(image: Image, mirror: str) -> Iterator[StoredPointOffset]:
    """Yield the group offsets of a mirror's point."""
    for (topic, name), text in _stored(image, mirror).items():
        if name.startswith(_OFFSET_PREFIX):
            index, group_id = name.removeprefix(_OFFSET_PREFIX).split(".", 1)
            offset, leader_epoch, metadata = text.split(",", 2)
            yield StoredPointOffset(group_id, topic, int(index), int(offset), int(leader_epoch), metadata)


def point_share_starts(image: Image, mirror: str) -> list[StoredShareStart] | None:
    """Return the start offsets of the share groups in a mirror's point; None if the point does not include them."""
    stored = _stored(image, mirror)
    if not any(name == _HAS_SHARE_GROUPS for _, name in stored):
        return None
    starts = []
    for (topic, name), text in stored.items():
        if name.startswith(_SHARE_PREFIX):
            index, group_id = name.removeprefix(_SHARE_PREFIX).split(".", 1)
            starts.append(StoredShareStart(group_id, topic, int(index), int(text)))
    return starts


def _stored(image: Image, mirror: str) -> dict[tuple[str, str], str]:
    """Return the values of a point's records, by topic and record name."""
    return {
        (record.resource_name, record.name): record.value or ""
        for key, record in image.carried.items()
        if key[:2] == (CONFIG, TOPIC)
        and isinstance(record, ConfigRecord)
        and record.name.startswith(_FACT_PREFIX)
        and image.own_config(record.resource_name).get(MIRROR_NAME) == mirror
    }


def _record(topic: str, name: str, text: str | None) -> ConfigRecord:
    return ConfigRecord(resource_type=TOPIC, resource_name=topic, name=name, value=text)


def without_point(mirror: str, entry: dict[str, str], image: Image) -> list[Message]:
    """Remove a mirror's point from its `entry` of settings, and return the records that remove the rest of it."""
    for key in (POINTS_SINCE, POINT_TIME, POINT_SIZE):
        entry.pop(key, None)
    return [_record(topic, name, None) for topic, name in _stored(image, mirror)]


def point_records(mirror: Mirror, request: UpdateMirrorRequest, image: Image) -> list[Message] | str:
    """Return the records for the `PointAction` of a request, or why the point cannot be stored."""
    entry = dict(mirror.given)
    records: list[Message] = []
    if request.point_action == PointAction.PREPARE:
        entry.setdefault(POINTS_SINCE, str(request.point_ms))
    elif request.point_action == PointAction.GIVE_UP:
        records = without_point(mirror.name, entry, image)
    elif request.point_action == PointAction.STORE and POINTS_SINCE in entry:
        wanted = _wanted(mirror, request, image)
        if wanted is None:
            return "a topic has changed"
        stored = _stored(image, mirror.name)
        changes = [_record(*key, text) for key, text in wanted.items() if stored.get(key) != text]
        changes += (_record(*key, None) for key in stored if key not in wanted)
        if problem := _size_problem(changes):
            return problem
        if changes or abs(request.point_ms - int(entry.get(POINT_TIME, 0))) >= IDLE_RENEWAL_MS:
            entry[POINT_TIME] = str(request.point_ms)
            entry[POINT_SIZE] = str(len(request.point_partitions))
        records += changes
    return [*config_changes(MIRROR, mirror.name, mirror.given, entry), *records]


def _wanted(mirror: Mirror, request: UpdateMirrorRequest, image: Image) -> dict[tuple[str, str], str] | None:
    """Return what `_stored` would return for the point of a request; None if it does not fit the mirror's topics."""
    names = {
        (topic.topic_id, partition.index): topic.name
        for topic in topics_of(image, mirror.name, MIRRORING)
        for partition in topic.partitions
    }
    wanted = {}
    for partition in request.point_partitions:
        topic = names.get((partition.topic_id, partition.partition_index))
        if topic is None or len(partition.numbers) != len(PointRange._fields):
            return None
        record = fact_record(topic, partition.partition_index, MirrorFact.POINT, partition.numbers)
        wanted[topic, record.name] = record.value or ""
        if request.point_share_starts is not None:
            wanted[topic, _HAS_SHARE_GROUPS] = "1"
    for start in request.point_share_starts or ():
        if (topic := names.get((start.topic_id, start.partition_index))) is None:
            return None
        wanted[topic, f"{_SHARE_PREFIX}{start.partition_index}.{start.group_id}"] = str(start.offset)
    for offset in request.point_offsets:
        if (topic := names.get((offset.topic_id, offset.partition_index))) is None:
            return None
        name = f"{_OFFSET_PREFIX}{offset.partition_index}.{offset.group_id}"
        wanted[topic, name] = f"{offset.offset},{offset.leader_epoch},{offset.metadata}"
    return wanted


def _size_problem(changes: list[ConfigRecord]) -> str:
    sizes = [len(f"{record.resource_name}{record.name}{record.value}".encode()) for record in changes]
    if max(sizes, default=0) > STRING_LENGTH_MAX:
        return "a group's id or the metadata of its offset is too long: add the group to groups.exclude"
    if sum(sizes) + _RECORD_OVERHEAD * len(sizes) > CHANGED_BYTES_MAX:
        return "the groups have too many offsets: add some groups to groups.exclude"
    return ""
