"""The two ways in which mirrored topics begin to take writes: `fail_over` at once, and `promote` without a loss."""

from collections.abc import Sequence

from rafka.client.errors import ClientError
from rafka.client.mirrors.procedure import (
    READ_COMMITTED,
    MirrorProcedure,
    MirrorSide,
    Patience,
    at,
    cluster_id,
    existing_topics,
    freeze,
    offsets_of,
    set_read_only,
    settings_of,
    status_of,
)
from rafka.client.mirrors.status import (
    MirrorPartitionStatus,
    MirrorStatus,
    MirrorTopicStatus,
    alter_mirror,
    has_mirrors,
)
from rafka.client.offsets import LATEST, TopicPartition
from rafka.core.api.alter_mirror_request import AlteredMirrorTopic
from rafka.core.config.remote.mirror import SOURCE_CLUSTER, TOPIC_PREFIX
from rafka.core.config.topic import MIRROR_STATE, MIRRORING, READ_ONLY, STOPPING
from rafka.core.errors import RafkaError
from rafka.core.metadata.mirrors.model import GROUPS_UNSURE, MirrorAction, MirrorFact
from rafka.core.shape import value

TARGET, SOURCE = MirrorSide.TARGET, MirrorSide.SOURCE
REPLACED = "the source has another topic"
SourceEnds = dict[TopicPartition, int]
"""By this cluster's names."""


class NeedsForce(ClientError):
    """A refusal that the operator may override."""


@value
class Promotion:
    """is_fenced: the source's topics are read-only now. missed: the offsets that the source has taken since."""

    topics: list[MirrorTopicStatus]
    is_fenced: bool
    missed: dict[TopicPartition, range]


def chosen(status: MirrorStatus, names: Sequence[str], *states: str) -> list[MirrorTopicStatus]:
    """Return the named topics of a mirror, or all, as far as they are in some states. Raises ClientError."""
    if unknown := set(names).difference(one.name for one in status.topics):
        raise ClientError(f"{min(unknown)} is no topic of the mirror {status.name}")
    return [
        one
        for one in status.topics
        if (not names or one.name in names) and (not states or one.state in states)
    ]


def fail_over(name: str, topics: Sequence[str] = ()) -> MirrorProcedure[list[MirrorTopicStatus]]:
    """Stop following the source, and return the topics once they take writes. topics: none for the whole mirror."""
    wanted = [AlteredMirrorTopic(name=one) for one in topics]
    revision = yield from at(TARGET, alter_mirror, name, MirrorAction.FAILOVER, None, wanted)
    while True:
        status = yield from status_of(name, revision=revision)
        stopping = chosen(status, topics, STOPPING)
        uncut = [
            f"{topic.name}-{one.index}"
            for topic in stopping
            for one in topic.partitions
            if one.cut_offset < 0
        ]
        if uncut:
            yield Patience(
                f"{uncut[0]} lacks a leader, or enough replicas in sync; the failover goes on by itself"
            )
        elif status.is_agreed:
            return chosen(status, topics)
        else:
            yield Patience("a broker does not know yet that the topics take writes")


def need_source(status: MirrorStatus) -> MirrorProcedure[None]:
    """Raise ClientError unless the procedure's source is the mirror's."""
    found, known = (yield from at(SOURCE, cluster_id)), status.settings.get(SOURCE_CLUSTER)
    if known is None and status.topics:
        known = status.topics[0].origins[-1]
    if found != known:
        raise ClientError(
            f"the mirror {status.name} follows the cluster {known or '(none yet)'}, not {found}"
        )


def orphans(status: MirrorStatus, topics: Sequence[MirrorTopicStatus]) -> MirrorProcedure[dict[str, str]]:
    """Return what has become of each topic that the source no longer has."""
    prefix = status.settings.get(TOPIC_PREFIX, "")
    names = {one.name.removeprefix(prefix): one for one in topics}
    found = yield from at(SOURCE, existing_topics, list(names))
    return {
        one.name: REPLACED if name in found else "the source has deleted the topic"
        for name, one in names.items()
        if name not in found or found[name].topic_id != one.source_topic_id
    }


def promote(
    name: str, topics: Sequence[str] = (), still_ms: int = 5_000, *, needs_all_groups: bool = True
) -> MirrorProcedure[Promotion]:
    """Stop the writes at the source, wait until all has been copied, and fail over.

    Apache Kafka cannot stop writes, so its ends must stand still for `still_ms`. If the procedure ends before the
    failover, the source takes writes again. needs_all_groups: refuse if the mirror cannot tell that it has them all.
    """
    status = yield from status_of(name)
    if not chosen(status, topics, MIRRORING):
        return Promotion((yield from fail_over(name, topics)), is_fenced=False, missed={})
    _need_health(status, topics)
    if needs_all_groups and status.synced_revision == status.revision:
        _need_all_groups(status)  # before the source's writes are stopped in vain
    yield from need_source(status)
    if gone := (yield from orphans(status, chosen(status, topics, MIRRORING))):
        raise ClientError(
            f"the source has deleted {', '.join(gone)}: delete each here too, "
            f"or keep it with `rafka mirror failover {name} --topic {min(gone)}`, and promote again"
        )
    is_fenced, frozen = (yield from at(SOURCE, lambda _: has_mirrors())), list[str]()
    if is_fenced:
        yield from _need_writable(_source_names(status, topics))
    try:
        yield from _catch_up(name, topics, (yield from _source_ends(status, topics)))
        ends = None
        while ends is None:
            if is_fenced:
                yield from freeze(SOURCE, _source_names(status, topics), frozen)
            status, ends = yield from _drain(status, topics, 0 if is_fenced else still_ms)
        if needs_all_groups:
            _need_all_groups(status)
    except RafkaError as error:
        if frozen:
            yield from _unfreeze(frozen, error)
        raise
    promoted = yield from fail_over(name, topics)
    cuts = {
        TopicPartition(topic.name, one.index): one.cut_offset
        for topic in promoted
        for one in topic.partitions
    }
    later = yield from _source_ends(status, topics)
    missed = {
        place: range(cuts.get(place, 0), end) for place, end in later.items() if end > cuts.get(place, 0)
    }
    return Promotion(promoted, is_fenced, missed)


def _unfreeze(topics: list[str], cause: RafkaError) -> MirrorProcedure[None]:
    try:
        yield from at(SOURCE, set_read_only, dict.fromkeys(topics, False))
    except RafkaError as error:
        raise ClientError(
            f"{cause}. Nothing was promoted, and these topics may still be read-only at the source: "
            f"{', '.join(topics)}. Set {READ_ONLY}=false there, promote again with --force, or fail over"
        ) from error


def _need_health(status: MirrorStatus, topics: Sequence[str]) -> None:
    if status.state != MIRRORING:
        raise ClientError(f"the mirror {status.name} is {status.state}: resume it, or fail over")
    for topic in chosen(status, topics, MIRRORING):
        for one in topic.partitions:
            if MirrorFact.DIVERGED in one.facts:
                raise ClientError(f"{topic.name}-{one.index}: {one.problem}")


def _need_all_groups(status: MirrorStatus) -> None:
    if GROUPS_UNSURE in status.own_notices:
        raise ClientError(f"{GROUPS_UNSURE}, or pass --listed-groups if all of its brokers are running")


def _need_writable(names: list[str]) -> MirrorProcedure[None]:
    """Refuse a source that is a mirror itself: the writes are at another cluster, and would go on."""
    for name, own in (yield from at(SOURCE, settings_of, names, [MIRROR_STATE])).items():
        if own.get(MIRROR_STATE) in (MIRRORING, STOPPING):
            raise ClientError(
                f"the source itself mirrors {name} from another cluster, which would go on taking writes: "
                "promote it at the source first, or fail over"
            )


def need_unfrozen(name: str, topics: Sequence[str] = ()) -> MirrorProcedure[None]:
    """Raise ClientError if a topic is read-only at the source, as after the promotion of another mirror."""
    status = yield from status_of(name)
    if not (names := _source_names(status, topics)):
        return
    yield from need_source(status)
    existing = yield from at(SOURCE, existing_topics, names)
    settings = (yield from at(SOURCE, settings_of, existing, [READ_ONLY])) if existing else {}
    if frozen := [topic for topic, own in settings.items() if own.get(READ_ONLY) == "true"]:
        raise NeedsForce(
            f"{frozen[0]} is already read-only at the source. If another mirror was promoted, two clusters would "
            "take writes: run `rafka mirror reverse` at the source first. Otherwise pass --force"
        )


def _source_names(status: MirrorStatus, topics: Sequence[str]) -> list[str]:
    prefix = status.settings.get(TOPIC_PREFIX, "")
    return [one.name.removeprefix(prefix) for one in chosen(status, topics, MIRRORING)]


def _source_ends(
    status: MirrorStatus, topics: Sequence[str], *, is_stable: bool = False
) -> MirrorProcedure[SourceEnds]:
    """Return where the source's logs end, or else where their first open transactions begin."""
    names, prefix = _source_names(status, topics), status.settings.get(TOPIC_PREFIX, "")
    if is_stable:
        found = yield from at(SOURCE, offsets_of, names, LATEST, READ_COMMITTED)
    else:
        found = yield from at(SOURCE, offsets_of, names, replica_id=0)
    return {TopicPartition(prefix + place.topic, place.partition): end for place, end in found.items()}


def _catch_up(name: str, topics: Sequence[str], ends: SourceEnds) -> MirrorProcedure[None]:
    """Wait until the mirror has reached some ends, or all that the source still shows."""
    while True:
        status = yield from status_of(name)
        _need_health(status, topics)
        own = status.followed_by_place
        for place, end in ends.items():
            if why := _why_behind(own.get(place), end):
                yield Patience(f"{place}: {why}")
                break
        else:
            return


def _why_behind(one: MirrorPartitionStatus | None, end: int) -> str:
    if one is None:
        return "it is not mirrored yet"
    if one.end_offset < end and one.lag:
        return one.problem or f"{end - one.end_offset} records lag"
    return "it is being compared with the source" if one.is_unchecked else one.problem


def _drain(
    status: MirrorStatus, topics: Sequence[str], still_ms: int
) -> MirrorProcedure[tuple[MirrorStatus, SourceEnds | None]]:
    """Try to have the source's last records, offsets and settings copied. Return its ends; None if it was not done."""
    name, ends = status.name, (yield from _source_ends(status, topics))
    stable = yield from _source_ends(status, topics, is_stable=True)
    if unstable := [place for place, end in ends.items() if stable.get(place) != end]:
        yield Patience(f"{unstable[0]} has an open transaction or unacknowledged records at the source")
        return status, None
    yield from _catch_up(name, topics, ends)
    if still_ms:
        yield Patience("checking that the source's producers have stopped", still_ms)
        if not (yield from _stands_still(status, topics, ends)):
            return status, None
    revision = yield from at(TARGET, alter_mirror, name, MirrorAction.ALTER)
    while (status := (yield from status_of(name, revision=revision))).synced_revision < revision:
        _need_health(status, topics)
        yield Patience(next(iter(status.own_problems), "the last offsets and settings are being copied"))
    if status.own_problems and not topics:
        raise ClientError(
            f"{status.own_problems[0]}; exclude what is not to move, or name the topics to promote"
        )
    _need_health(status, topics)
    own = {place: one.end_offset for place, one in status.followed_by_place.items()}
    is_still = yield from _stands_still(
        status, topics, {one: end for one, end in ends.items() if own.get(one) == end}
    )
    return status, ends if is_still else None


def _stands_still(status: MirrorStatus, topics: Sequence[str], ends: SourceEnds) -> MirrorProcedure[bool]:
    """Return whether all of the source's partitions have these ends. If not, wait a moment first."""
    later = yield from _source_ends(status, topics)
    if moved := [place for place, end in later.items() if ends.get(place) != end]:
        yield Patience(f"{moved[0]} still takes writes at the source: stop its producers")
    return not moved
