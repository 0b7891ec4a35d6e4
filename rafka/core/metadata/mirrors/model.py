"""The metadata of mirrors. A mirror copies topics, group offsets and ACLs from another cluster, its source.

All of this metadata is stored as ConfigRecords, which Apache Kafka preserves too:

    a mirror        its settings, state and revision, under the resource type MIRROR
    a topic         the settings `mirror.*`, which only the controller writes
    a partition     facts (`MirrorFact`): lists of numbers, under names that are not topic settings

A mirrored topic is first `mirroring`. After a failover it is `stopping` until each partition has its CUT fact. It
is then `stopped`: an ordinary, writable topic that remembers where it came from.

A *rewind* truncates a topic, and makes it follow the source from there. A *consistent point* is a state of the source
in which no transaction is half committed.
"""

from collections.abc import Iterable, Mapping
from enum import IntEnum, StrEnum
from typing import Final
from zlib import crc32

from rafka.core.config.remote.mirror import (
    COPIED_USERS,
    COPIES_ACLS,
    COPIES_GROUP_SETTINGS,
    COPIES_MIRRORED,
    COPIES_QUOTAS,
    MIRROR_SETTINGS,
    POINT_INTERVAL,
    RATE,
    SERVERS,
    SOURCE_CLUSTER,
    TOPIC_PREFIX,
)
from rafka.core.config.resource_types import TOPIC
from rafka.core.config.setting import entries
from rafka.core.config.topic import (
    LEGAL_HOLD,
    MIRROR_NAME,
    MIRROR_ORIGINS,
    MIRROR_SOURCE,
    MIRROR_STATE,
    MIRRORING,
    STOPPED,
)
from rafka.core.config.transfers import TRANSFERS, SettingFate
from rafka.core.metadata.image import Image, TopicImage
from rafka.core.metadata.opaque_records import config_key
from rafka.core.metadata.topics.names import BROKERS_TOPICS, LENGTH_MAX
from rafka.core.regex.pattern import Pattern
from rafka.core.shape import value
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.tenant.names import prefix_of
from rafka.core.types import Uuid

PAUSED: Final = "paused"
STATE: Final = "state"
REVISION: Final = "revision"
NEEDS_KEY: Final = "needs.key"
"""Tells a controller of the previous release to create no unencrypted copy of an encrypted topic."""
POINTS_SINCE: Final = "points.since.ms"
"""The time since which compaction waits for the mirror's consistent points (`points.py`)."""
POINT_TIME: Final = "point.ms"
POINT_SIZE: Final = "point.partitions"
"""The number of partitions in the consistent point. It shows whether a topic of the point was deleted since."""
SAVED_SUFFIX: Final = ".unmirrored"
"""The suffix of a topic that holds the records that a rewind has cut off. Such topics are never mirrored."""
UNREVERSED: Final = "the source has taken this topic over: it follows only after `rafka mirror reverse` here"
GROUPS_UNSURE: Final = (
    "groups whose coordinator is down would be left out unnoticed: "
    "let the mirror's login describe the topic __consumer_offsets at the source"
)
"""The notice by which `promote` knows that the copied groups may not be all."""
SCHEMAS_LEFT_OUT: Final = (
    "the source's _schemas is not mirrored, so a schema registry here cannot decode the copied records: "
    "add the topic to topics.include, or accept this by adding it to topics.exclude"
)
OTHER_SOURCE: Final = "the source is now the cluster"
"""Begins the problem of a mirror that finds another cluster id at its source's address."""
EPOCHS_AHEAD: Final = 10
"""A mirrored partition's leader epoch is raised this far above the source's, so elections there rarely stall it."""


class MirrorAction(IntEnum):
    """The actions of AlterMirror."""

    CREATE = 0
    ALTER = 1
    PAUSE = 2
    RESUME = 3
    DELETE = 4
    DELETE_WITH_TOPICS = 5
    FAILOVER = 6
    REWIND = 7


class MirrorFact(StrEnum):
    """The kinds of fact about a partition."""

    EPOCH = "epoch"
    """The first leader epoch of a failover. The first partition has it for the whole topic."""
    CUT = "cut"
    """The offset at which copied records end; then the producer and first offset of each aborted transaction."""
    REWIND = "rewind"
    """The offset to which the replicas are being truncated."""
    RECOPY = "recopy"
    """The end of the records that a rewind has dropped although the source has them, until they are copied again."""
    DIVERGED = "diverged"
    """The start and end of the records that the source no longer has, or has replaced. Copying has stopped."""
    SKIPPED = "skipped"
    """The start and end of the last records that the source deleted before they were copied."""
    THINNED = "thinned"
    """The start and end of the last offsets that were copied so late that compaction may have removed tombstones."""
    UNPROVEN = "unproven"
    """The start and end of the last records that the source had compacted or erased when they were to be compared."""
    REVIVED = "revived"
    """The start and end of the last offsets that the source had again, after the whole log here had been deleted."""
    OVERCOMPACTED = "overcompacted"
    """1: the copy may have been compacted after the source turned compaction off. The first partition has it."""
    HELD = "held"
    """1: the topic's legal hold was copied from the source. The first partition has it for the whole topic."""
    POINT = "point"
    """The partition's offsets in the mirror's consistent point, as a `PointRange`."""
    CONSISTENT = "consistent"
    """1: the topic has failed over to a consistent point. The first partition has it for the whole topic."""


NOTICES: Final = (
    MirrorFact.SKIPPED,
    MirrorFact.THINNED,
    MirrorFact.UNPROVEN,
    MirrorFact.REVIVED,
    MirrorFact.OVERCOMPACTED,
)
"""The facts that only inform the operator, and do not stop copying."""


@value
class NameFilter:
    """Selects the names that match one of `include` and none of `exclude`."""

    include: tuple[Pattern, ...]
    exclude: tuple[Pattern, ...]

    def selects(self, name: str) -> bool:
        """Return whether a name is selected."""
        return _matches(self.include, name) and not self.excludes(name)

    def excludes(self, name: str) -> bool:
        """Return whether a name is left out on purpose."""
        return _matches(self.exclude, name)


class Mirror:
    """The parsed settings and state of one mirror. `given` is its entry in `Image.mirror_configs`."""

    def __init__(self, name: str, given: Mapping[str, str]) -> None:
        self.name = name
        self.given = dict(given)
        self.state = given.get(STATE, PAUSED)
        self.revision = int(given.get(REVISION, -1))
        values = {key: setting.default or "" for key, setting in MIRROR_SETTINGS.items()} | self.given
        self.servers = entries(values[SERVERS])
        self.source_cluster_id = values[SOURCE_CLUSTER]
        self.prefix = values[TOPIC_PREFIX]
        self.topics = NameFilter(_compiled(values["topics.include"]), _compiled(values["topics.exclude"]))
        self.groups = NameFilter(_compiled(values["groups.include"]), _compiled(values["groups.exclude"]))
        self.copies_mirrored = (
            values[COPIES_MIRRORED] == "true" if values[COPIES_MIRRORED] else not self.prefix
        )
        self.copies_acls = values[COPIES_ACLS] == "true"
        self.users = NameFilter(
            _compiled(self.given.get(COPIED_USERS, "")), _compiled(self.given.get("users.exclude", ""))
        )
        self.replication_factor = int(values["replication.factor"])
        self.bytes_per_second = int(values[RATE])
        self.fetch_bytes_max = int(values["fetch.max.bytes"])
        self.interval_ms = int(values["refresh.interval.ms"])
        self.point_interval_ms = int(values[POINT_INTERVAL])
        self._excluded_settings = _compiled(values["topic.properties.exclude"])
        self.followed_settings = tuple(
            setting_name
            for setting_name, transfer in TRANSFERS.items()
            if transfer.mirror is SettingFate.FOLLOWS and not self.excludes(setting_name)
        )

    @property
    def _is_one_way(self) -> bool:
        """False for a mirror with a prefix, or a partial reversal, which runs beside a mirror in the other direction.

        The two mirrors would copy removed users, quotas and group settings back.
        """
        return not self.prefix and bool(self.topics.include)

    @property
    def copies_group_settings(self) -> bool:
        return (
            self._is_one_way
            and bool(self.groups.include)
            and self.given.get(COPIES_GROUP_SETTINGS) != "false"
        )

    @property
    def copies_users(self) -> bool:
        return self._is_one_way and bool(self.users.include)

    @property
    def copies_quotas(self) -> bool:
        return self._is_one_way and self.given.get(COPIES_QUOTAS) == "true"

    def excludes(self, setting_name: str) -> bool:
        """Return whether the operator has chosen to leave a topic setting behind, so that it is not reported."""
        return _matches(self._excluded_settings, setting_name)

    def selects_topic(self, name: str) -> bool:
        """Return whether a topic of the source is to be mirrored, as far as its name tells."""
        is_local = name in BROKERS_TOPICS or bool(prefix_of(name)) or name.endswith(SAVED_SUFFIX)
        return not is_local and self.topics.selects(name)


def _compiled(text: str) -> tuple[Pattern, ...]:
    return tuple(map(Pattern, entries(text)))


def _matches(patterns: Iterable[Pattern], name: str) -> bool:
    return any(pattern.fullmatch(name) for pattern in patterns)


def mirror_of(image: Image, name: str) -> Mirror | None:
    """Return a mirror by its name."""
    given = image.mirror_configs.get(name)
    return None if given is None else Mirror(name, given)


# ---- topics ------------------------------------------------------------------------------------


def topics_of(image: Image, mirror: str, *states: str) -> list[TopicImage]:
    """Return a mirror's topics that are in one of some states."""
    return [
        image.topics[name]
        for name, overrides in sorted(image.topic_configs.items())
        if overrides.get(MIRROR_NAME) == mirror and overrides.get(MIRROR_STATE) in states
    ]


def has_failed_over(settings: Mapping[str, str], mirror: str, from_cluster: str) -> bool:
    """Return whether a topic with these settings came from that cluster by that mirror, and has stopped following."""
    is_stopped = settings.get(MIRROR_NAME) == mirror and settings.get(MIRROR_STATE) == STOPPED
    # These are the ids of the clusters that the records have passed through. The last is the direct source.
    origins = entries(settings.get(MIRROR_ORIGINS, ""))
    return is_stopped and from_cluster in origins[-1:]


def source_id(image: Image, topic: str) -> Uuid:
    """Return the id of the topic that a topic follows or has followed."""
    return Uuid(bytes.fromhex(image.own_config(topic)[MIRROR_SOURCE]))


def topic_marks(mirror: str, source: Uuid, origins: Iterable[str]) -> dict[str, str]:
    """Return the settings that make a topic follow another."""
    return {
        MIRROR_NAME: mirror,
        MIRROR_STATE: MIRRORING,
        MIRROR_SOURCE: source.hex(),
        MIRROR_ORIGINS: ",".join(origins),
    }


def is_repartition_topic(name: str) -> bool:
    """Return whether Kafka Streams or `rafka.streams` deletes a topic's records once it has committed them as read."""
    # Kafka Streams gives the repartition topics of its foreign-key joins the other two endings.
    return name.endswith(
        ("-repartition", "-subscription-registration-topic", "-subscription-response-topic")
    ) or ("-KTABLE-FK-JOIN-SUBSCRIPTION-" in name and name.endswith("-topic"))


def is_epoch_due(own_epoch: int, source_epoch: int) -> bool:
    """Return whether a leader epoch must be raised, because the source's next election would pass it."""
    return own_epoch <= source_epoch


# ---- partitions --------------------------------------------------------------------------------


def fact(image: Image, topic: str, index: int, kind: MirrorFact) -> tuple[int, ...]:
    """Return the numbers of a fact; none if the partition has no such fact."""
    record = image.carried.get(config_key(TOPIC, topic, f"rafka.mirror.{kind}.{index}"))
    return (
        tuple(map(int, record.value.split(","))) if isinstance(record, ConfigRecord) and record.value else ()
    )


def fact_record(topic: str, index: int, kind: MirrorFact, numbers: Iterable[int] = ()) -> ConfigRecord:
    """Return the record of a fact. Without numbers it removes the fact."""
    text = ",".join(map(str, numbers)) or None
    return ConfigRecord(
        resource_type=TOPIC, resource_name=topic, name=f"rafka.mirror.{kind}.{index}", value=text
    )


def has_copied_hold(image: Image, topic: str) -> bool:
    """Return whether a topic's legal hold came from its source, rather than from an operator of this cluster."""
    return bool(fact(image, topic, 0, MirrorFact.HELD))


def follows_source_hold(image: Image, topic: str) -> bool:
    """Return whether a topic has a copied legal hold, which its mirror still keeps equal to the source's."""
    mirror = mirror_of(image, image.own_config(topic).get(MIRROR_NAME, ""))
    return mirror is not None and has_copied_hold(image, topic) and not mirror.excludes(LEGAL_HOLD)


def is_halted(image: Image, topic: str, index: int) -> bool:
    """Return whether a partition's log holds records of another history than the source's."""
    return bool(
        fact(image, topic, index, MirrorFact.DIVERGED) or fact(image, topic, index, MirrorFact.REWIND)
    )


def recopy_refusal(partition: str, end: int) -> str:
    """Return why a partition with the fact RECOPY cannot fail over."""
    return (
        f"{partition} is still copying the records below offset {end} again, which the last rejoin, reverse or "
        "truncation had to drop. A failover now would lose them, and could split a committed transaction. Let the "
        "mirror catch up, or if the source is gone for good, add --allow-loss."
    )


def saved_name(topic: str) -> str:
    """Return the name of the topic for a topic's saved records. A checksum keeps shortened names apart."""
    if len(topic + SAVED_SUFFIX) <= LENGTH_MAX:
        return topic + SAVED_SUFFIX
    end = f"-{crc32(topic.encode()):08x}{SAVED_SUFFIX}"
    return topic[: LENGTH_MAX - len(end)] + end
