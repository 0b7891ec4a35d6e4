"""The scripts of Rafka's own requests about mirrors, and what the brokers' answers say together."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from rafka.client.errors import ClientError, Unanswered, Unsupported, check
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.offsets import TopicPartition
from rafka.client.script import PROBE_MS, RequestStep, Steps, call
from rafka.core.api.alter_mirror_request import AlteredMirrorTopic, AlterMirrorRequest, MirrorSettingChange
from rafka.core.api.alter_mirror_response import AlterMirrorResponse
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.api.describe_mirrors_request import DescribeMirrorsRequest
from rafka.core.api.describe_mirrors_response import (
    DescribedMirrorPartition,
    DescribedMirrorTopic,
    DescribeMirrorsResponse,
)
from rafka.core.config.topic import MIRRORING
from rafka.core.metadata.capabilities import MIRRORS
from rafka.core.metadata.features import release_of, supported_in, versions_request
from rafka.core.metadata.mirrors.model import MirrorAction, MirrorFact
from rafka.core.shape import value
from rafka.core.types import Uuid

UNKNOWN: Final = -1


@value
class MirrorPartitionStatus:
    """The numbers are -1 where they are unknown. facts: by `MirrorFact`."""

    index: int
    end_offset: int
    source_end_offset: int
    lag_ms: int
    error: str
    facts: Mapping[str, tuple[int, ...]]

    @property
    def lag(self) -> int:
        """The offsets that the source had, when it last answered, and that are not committed here."""
        is_known = min(self.end_offset, self.source_end_offset) >= 0
        return max(self.source_end_offset - self.end_offset, 0) if is_known else UNKNOWN

    @property
    def is_unchecked(self) -> bool:
        """Whether it has yet to be compared with the source, and nothing is known to prevent that."""
        return self.source_end_offset == UNKNOWN and not self.problem

    @property
    def cut_offset(self) -> int:
        """Where the copied records end, once the partition has failed over."""
        return self.facts.get(MirrorFact.CUT, (UNKNOWN,))[0]

    @property
    def aborted(self) -> dict[int, int]:
        """The first offset of each transaction that its failover has aborted, by producer id."""
        numbers = self.facts.get(MirrorFact.CUT, ())
        return dict(zip(numbers[1::2], numbers[2::2], strict=False))

    @property
    def divergence(self) -> str:
        """Which of its records the source no longer has; empty if the histories agree."""
        found = self.facts.get(MirrorFact.DIVERGED)
        return f"the source has lost or replaced the offsets {found[0]} to {found[1] - 1}" if found else ""

    @property
    def problem(self) -> str:
        """Why nothing is being copied; empty if all is well."""
        if lost := self.divergence:
            return f"{lost}: `rafka mirror resume --truncate` saves them, and follows the source again"
        return self.error

    @property
    def notices(self) -> Iterator[str]:
        """What is missing although copying goes on."""
        if found := self.facts.get(MirrorFact.SKIPPED):
            yield f"the source deleted the offsets {found[0]} to {found[1] - 1} before they were copied"
        if found := self.facts.get(MirrorFact.THINNED):
            yield (
                f"the offsets {found[0]} to {found[1] - 1} were copied after delete.retention.ms, so tombstones or "
                "markers may be missing: `rafka mirror verify` tells"
            )
        if found := self.facts.get(MirrorFact.UNPROVEN):
            yield (
                f"the source cannot confirm the records up to offset {found[1] - 1}, because the last of them have "
                "been compacted or erased: `rafka mirror verify` tells whether they are its own"
            )
        if found := self.facts.get(MirrorFact.REVIVED):
            yield (
                f"the source has the offsets {found[0]} to {found[1] - 1}, which are deleted here; after a restore or "
                "failover they may be other records: before a promotion, `rafka mirror verify` tells what to do"
            )
        if MirrorFact.OVERCOMPACTED in self.facts:
            yield (
                "the source has stopped compacting this topic, and in any partition may keep records that were "
                "compacted here: `rafka mirror verify` tells"
            )


@value
class MirrorTopicStatus:
    """origins: the ids of the clusters through which its records have come."""

    name: str
    topic_id: Uuid
    state: str
    source_topic_id: Uuid
    origins: tuple[str, ...]
    partitions: tuple[MirrorPartitionStatus, ...]

    @property
    def failover_epoch(self) -> int:
        """Of a stopped topic. It exceeds all epochs that the mirror has seen, and that of a failover it reversed."""
        return self.partitions[0].facts[MirrorFact.EPOCH][0]


@value
class MirrorStatus:
    """state: "deleted" if only topics remember the mirror. synced_revision: see DescribeMirrors.

    is_agreed: all brokers that answer have the same states of its topics.
    """

    name: str
    state: str
    revision: int
    synced_revision: int
    settings: Mapping[str, str]
    own_problems: tuple[str, ...]
    topics: tuple[MirrorTopicStatus, ...]
    is_agreed: bool = True
    own_notices: tuple[str, ...] = ()

    @property
    def followed(self) -> list[tuple[MirrorTopicStatus, MirrorPartitionStatus]]:
        """The partitions that are being mirrored."""
        return [(topic, one) for topic in self.topics if topic.state == MIRRORING for one in topic.partitions]

    @property
    def followed_by_place(self) -> dict[TopicPartition, MirrorPartitionStatus]:
        """The same, by their names and indexes."""
        return {TopicPartition(topic.name, one.index): one for topic, one in self.followed}

    @property
    def diverged(self) -> dict[TopicPartition, int]:
        """The offsets from which the source has lost or replaced records."""
        facts = ((place, one.facts.get(MirrorFact.DIVERGED)) for place, one in self.followed_by_place.items())
        return {place: found[0] for place, found in facts if found}

    @property
    def uncompared(self) -> list[TopicPartition]:
        """The partitions of which it is unknown whether the source still has their records."""
        return [
            place
            for place, one in self.followed_by_place.items()
            if (one.is_unchecked or one.error) and MirrorFact.DIVERGED not in one.facts
        ]

    @property
    def problems(self) -> list[str]:
        """All that keeps something from being copied. Partitions with the same problem share a line."""
        places: dict[str, list[str]] = {}
        for topic, one in self.followed:
            if one.problem and (self.state == MIRRORING or one.problem != one.error):
                places.setdefault(one.problem, []).append(f"{topic.name}-{one.index}")
        return [*self.own_problems, *(f"{_some(names)}: {why}" for why, names in places.items())]

    @property
    def notices(self) -> list[str]:
        """All that is missing although copying goes on."""
        places = (f"{topic.name}-{one.index}: {what}" for topic, one in self.followed for what in one.notices)
        return [*places, *self.own_notices]


def _some(names: list[str]) -> str:
    return ", ".join(names) if len(names) <= 3 else f"{names[0]} and {len(names) - 1} more partitions"


def knows_mirrors(versions: ApiVersionsResponse) -> bool:
    """Return whether a broker knows mirrors and `read.only`. One that does not would close the connection."""
    return MIRRORS.is_in(
        {one.name: (one.min_version, one.max_version) for one in versions.supported_features}
    )


def has_mirrors() -> Steps[bool]:
    """Ask a broker whether it `knows_mirrors`."""
    return knows_mirrors((yield from call(versions_request(), ApiVersionsResponse)))


def _need_mirrors() -> Steps[None]:
    versions = yield from call(versions_request(), ApiVersionsResponse)
    if not release_of(supported_in(versions)):
        raise Unsupported("this is not Rafka, so it can be a mirror's source, but cannot have mirrors")
    if not knows_mirrors(versions):
        raise Unsupported(f"the broker runs a version without {MIRRORS.subject}: {MIRRORS.remedy}")


def alter_mirror(
    _topology: Topology,
    name: str,
    action: MirrorAction,
    settings: Mapping[str, str | None] | None = None,
    topics: Iterable[AlteredMirrorTopic] = (),
) -> Steps[int]:
    """Send an AlterMirror, and return the mirror's new revision. A setting of None is removed."""
    yield from _need_mirrors()
    changes = [MirrorSettingChange(name=key, value=text) for key, text in (settings or {}).items()]
    request = AlterMirrorRequest(name=name, action=action, settings=changes, topics=list(topics))
    answer = yield from call(request, AlterMirrorResponse)
    check(answer.error_code, f"mirror {name}", answer.error_message)
    return answer.revision


def describe_mirrors(topology: Topology, name: str = "") -> Steps[list[MirrorStatus]]:
    """Ask every broker about one mirror, or all. What only a silent broker knows stays unknown."""
    yield from _need_mirrors()
    yield from fetch_metadata([], topology)
    request = DescribeMirrorsRequest(name=name)
    replies = yield [RequestStep(request, node, timeout_ms=PROBE_MS) for node in sorted(topology.addresses)]
    answers = [one for one in replies if isinstance(one, DescribeMirrorsResponse)]
    if not answers:
        raise next((one for one in replies if isinstance(one, ClientError)), Unanswered("there is no broker"))
    for answer in answers:
        check(answer.error_code, "the mirrors", answer.error_message)
    return merged(answers)


def merged(answers: list[DescribeMirrorsResponse]) -> list[MirrorStatus]:
    """Combine the brokers' answers: the metadata of the one that is furthest ahead, and the progress of all."""
    names = {one.name for answer in answers for one in answer.mirrors}
    names.update(one.mirror for answer in answers for one in answer.topics)
    newest = max(answers, key=lambda answer: answer.metadata_offset)
    copies: dict[Uuid, list[DescribedMirrorTopic]] = {}
    for topic in (one for answer in answers for one in answer.topics):
        copies.setdefault(topic.topic_id, []).append(topic)
    found = []
    for name in sorted(names):
        topics = tuple(_topic(one, copies[one.topic_id]) for one in newest.topics if one.mirror == name)
        views = [one for answer in answers for one in answer.mirrors if one.name == name]
        own = next((one for one in newest.mirrors if one.name == name), None)
        if own is not None:
            settings = {one.name: one.value for one in own.settings}
            synced = max(one.synced_revision for one in views)
            problems = tuple(dict.fromkeys(why for one in views for why in one.problems))
            is_agreed = all(copy.state == one.state for one in topics for copy in copies[one.topic_id])
            notices = tuple(dict.fromkeys(what for one in views for what in one.notices))
            found.append(
                MirrorStatus(
                    name, own.state, own.revision, synced, settings, problems, topics, is_agreed, notices
                )
            )
        elif topics:
            found.append(MirrorStatus(name, "deleted", UNKNOWN, UNKNOWN, {}, (), topics))
    return found


def _topic(newest: DescribedMirrorTopic, copies: list[DescribedMirrorTopic]) -> MirrorTopicStatus:
    partitions = tuple(
        _partition(index, one, [copy.partitions[index] for copy in copies if index < len(copy.partitions)])
        for index, one in enumerate(newest.partitions)
    )
    origins = tuple(newest.origins)
    return MirrorTopicStatus(
        newest.name, newest.topic_id, newest.state, newest.source_topic_id, origins, partitions
    )


def _partition(
    index: int, newest: DescribedMirrorPartition, copies: list[DescribedMirrorPartition]
) -> MirrorPartitionStatus:
    led = max(copies, key=lambda one: one.end_offset)
    facts = {one.kind: tuple(one.numbers) for one in newest.facts}
    error = led.problem if led.end_offset >= 0 else "it has no leader here that answers"
    return MirrorPartitionStatus(index, led.end_offset, led.source_end_offset, led.lag_ms, error, facts)
