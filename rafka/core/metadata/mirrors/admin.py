"""AlterMirror: an administrator creates, alters, pauses, resumes, deletes, fails over or rewinds a mirror.

A mirror copies topics from another cluster, its source; `model.py` describes its metadata. A failover makes
mirrored topics writable. A rewind truncates a topic to given offsets, and makes it follow the source from there.

Every change gives the mirror a new revision. An action that has already happened succeeds again, because a request
may be repeated after its response was lost. A rewind is the exception: it truncates to its offsets each time.

A *drill* is a failover that is to be undone, and a *rejoin* is the rewind that undoes a failover. A *promotion* is a
failover after the source's writes have stopped and everything has been copied. A *consistent point* is a stored state
of the source in which no transaction is half committed. A *fact* is a list of numbers that the metadata keeps about a
partition, and a *notice* is a fact that only informs the operator.
"""

import re
from collections.abc import Mapping
from typing import Final

from rafka.core.api.alter_mirror_request import AlteredMirrorTopic, AlterMirrorRequest
from rafka.core.api.alter_mirror_response import AlterMirrorResponse
from rafka.core.config.combinations import TopicOperation
from rafka.core.config.remote.mirror import (
    COPIED_USERS,
    COPIES_ACLS,
    COPIES_QUOTAS,
    LOGIN_SETTINGS,
    MIRROR_SETTINGS,
    POINT_INTERVAL,
    SERVERS,
    SOURCE_CLUSTER,
    TOPIC_PREFIX,
    wrong_with_mirror,
    wrong_with_source,
)
from rafka.core.config.remote.tiering import is_tiered
from rafka.core.config.resource_types import MIRROR, TOPIC
from rafka.core.config.setting import entries
from rafka.core.config.topic import (
    MIRROR_DRILL,
    MIRROR_NAME,
    MIRROR_ORIGINS,
    MIRROR_STATE,
    MIRRORING,
    READ_ONLY,
    STOPPED,
    STOPPING,
)
from rafka.core.errors import ErrorCode
from rafka.core.grouping import repeated
from rafka.core.message import Message
from rafka.core.message.wire import STRING_LENGTH_MAX
from rafka.core.metadata.capabilities import (
    MIRROR_PROTECTIONS,
    MIRROR_RECOVERY,
    MIRRORED_ENTITIES,
    MIRRORS,
    TIERED_COPIES,
    capability_refusal,
    is_available,
)
from rafka.core.metadata.configs.records import config_changes
from rafka.core.metadata.configs.topic_configs import parsed
from rafka.core.metadata.decision import ControllerContext, ControllerResult, Refusal
from rafka.core.metadata.image import Image, TopicImage
from rafka.core.metadata.mirrors.acls import acl_changes, adoption_records
from rafka.core.metadata.mirrors.discards import discard_records
from rafka.core.metadata.mirrors.entities import mark_records, marked_entities
from rafka.core.metadata.mirrors.model import (
    NEEDS_KEY,
    NOTICES,
    PAUSED,
    POINT_SIZE,
    POINT_TIME,
    POINTS_SINCE,
    REVISION,
    STATE,
    MirrorAction,
    MirrorFact,
    fact,
    fact_record,
    recopy_refusal,
    topic_marks,
    topics_of,
)
from rafka.core.metadata.mirrors.points import without_point
from rafka.core.metadata.mirrors.records import (
    EPOCH_MAX,
    recopy_records,
    rewind_records,
    with_epoch,
    without_facts,
)
from rafka.core.metadata.producer_ids import leap_records
from rafka.core.metadata.topics.histories import (
    earlier_ids,
    failover_records,
    history_records,
    without_failover,
)
from rafka.core.metadata.topics.holds import refusal_of_removal
from rafka.core.metadata.topics.kinds import refusal_of_operation
from rafka.core.metadata.topics.names import BROKERS_TOPICS
from rafka.core.security.acl.wire import acl_of
from rafka.core.stored.remove_topic_record import RemoveTopicRecord
from rafka.core.types import ZERO_UUID

MIRRORS_MAX: Final = 100
FAILOVER_EPOCHS: Final = 1_000
"""The leader epochs that a failover skips. The old source keeps counting, and must not reach the same epochs."""
_ASSIGNED: Final = (SOURCE_CLUSTER, REVISION, NEEDS_KEY, POINTS_SINCE, POINT_TIME, POINT_SIZE)
"""The entries among a mirror's settings that the controller adds."""
_SHAPING_POINTS: Final = ("topics.include", "topics.exclude", "groups.include", POINT_INTERVAL)
"""The settings whose change makes the consistent point unusable, because it may lack a topic or a group."""


class _Refused(Exception):
    """Ends the decision of a request."""

    def __init__(self, why: str, code: ErrorCode = ErrorCode.INVALID_REQUEST) -> None:
        self.refusal = Refusal(code, why)


def alter_mirror(request: AlterMirrorRequest, context: ControllerContext) -> ControllerResult:
    """Answer an AlterMirror."""
    before = context.image.mirror_configs.get(request.name, {})
    after = dict(before)
    try:
        records = _decide(request, after, context)
    except _Refused as refused:
        refusal = refused.refusal
        return ControllerResult(
            AlterMirrorResponse(error_code=refusal.code, error_message=refusal.message), []
        )
    revision = max(context.image.offset, int(before.get(REVISION, 0))) + 1
    if after:
        after[REVISION] = str(revision)
    return ControllerResult(
        AlterMirrorResponse(revision=revision),
        [*config_changes(MIRROR, request.name, before, after), *records],
    )


def _decide(request: AlterMirrorRequest, entry: dict[str, str], context: ControllerContext) -> list[Message]:
    """Change the mirror's `entry` of settings in place, and return the other records. Raises: _Refused."""
    name, image = request.name, context.image
    if not entry and request.action != MirrorAction.CREATE:
        raise _Refused(f"There is no mirror {name}.", ErrorCode.RESOURCE_NOT_FOUND)
    if repeated([requested.name for requested in request.topics]):
        raise _Refused("A topic is named twice.")
    match request.action:
        case MirrorAction.CREATE:
            _create(request, entry, context)
        case MirrorAction.ALTER:
            return _alter(request, entry, context) + _adopt_copies(request, image)
        case MirrorAction.PAUSE | MirrorAction.RESUME if entry[STATE] == STOPPED:
            raise _Refused(
                f"The mirror {name} has failed over: its topics take writes of their own. "
                "`rafka mirror rejoin` makes them follow the source again."
            )
        case MirrorAction.PAUSE:
            entry[STATE] = PAUSED
        case MirrorAction.RESUME:
            entry[STATE] = MIRRORING
            return _without_notices(name, image)
        case MirrorAction.DELETE | MirrorAction.DELETE_WITH_TOPICS:
            entry.clear()
            return _delete(request, context) + mark_records(
                name, marked_entities(image, name), is_marked=False
            )
        case MirrorAction.FAILOVER:
            entry[STATE] = entry[STATE] if request.topics else STOPPED
            return _failover(request, context) + without_point(name, entry, image)
        case MirrorAction.REWIND if request.is_to_point:
            if entry[STATE] != PAUSED or POINT_TIME not in entry:
                raise _Refused(f"The mirror {name} must be paused at a consistent point.")
            return [record for wanted in request.topics for record in _rewind(request, wanted, context)]
        case MirrorAction.REWIND:
            entry[STATE] = MIRRORING
            records = [record for wanted in request.topics for record in _rewind(request, wanted, context)]
            return records + without_point(name, entry, image)
        case _:
            raise _Refused(f"Unknown action {request.action}.")
    return []


# ---- settings ----------------------------------------------------------------------------------


def _create(request: AlterMirrorRequest, entry: dict[str, str], context: ControllerContext) -> None:
    if problem := wrong_with_mirror(request.name):
        raise _Refused(problem)
    if refusal := capability_refusal(MIRRORS, context):
        raise _Refused(refusal.message or "", refusal.code)
    wanted = _checked(_parsed(request), context) | {STATE: MIRRORING}
    if entry:
        # The request need not name the entries that the controller has added.
        assigned = {name: entry.get(name) for name in _ASSIGNED}
        is_repeated_request = (assigned | entry) == (assigned | wanted)
        if not is_repeated_request:
            raise _Refused(f"The mirror {request.name} exists already.", ErrorCode.DUPLICATE_RESOURCE)
    elif len(context.image.mirror_configs) >= MIRRORS_MAX:
        raise _Refused(f"A cluster has at most {MIRRORS_MAX} mirrors.", ErrorCode.POLICY_VIOLATION)
    elif is_available(MIRROR_PROTECTIONS, context.image):
        entry[NEEDS_KEY] = "true"
    entry |= wanted


def _alter(request: AlterMirrorRequest, entry: dict[str, str], context: ControllerContext) -> list[Message]:
    before, requested = dict(entry), _parsed(request)
    for setting in request.settings:
        entry.pop(setting.name, None)
    entry |= requested
    if entry.get(TOPIC_PREFIX, "") != before.get(TOPIC_PREFIX, ""):
        raise _Refused(f"{TOPIC_PREFIX} cannot change: create another mirror.", ErrorCode.INVALID_CONFIG)
    if before.get(SOURCE_CLUSTER) and entry.get(SOURCE_CLUSTER) != before[SOURCE_CLUSTER]:
        return _follow_restored_source(request, entry, context)
    is_rerouted = any(entry.get(name) != before.get(name) for name in (SERVERS, *LOGIN_SETTINGS))
    kept = [name for name in ("sasl.password", "ssl.keystore.key") if name in entry and name not in requested]
    if is_rerouted and kept:  # or whoever may alter a mirror could have its secret sent to any server
        raise _Refused(f"Give {kept[0]} again with a new address or login.", ErrorCode.INVALID_CONFIG)
    _checked(entry, context)
    excluded_before = set(entries(before.get("groups.exclude", "")))
    no_longer_excluded = excluded_before - set(entries(entry.get("groups.exclude", "")))
    if no_longer_excluded or any(entry.get(name) != before.get(name) for name in _SHAPING_POINTS):
        return without_point(request.name, entry, context.image)
    return []


def _follow_restored_source(
    request: AlterMirrorRequest, entry: dict[str, str], context: ControllerContext
) -> list[Message]:
    """Return the records for a source with a new cluster id. The topics' ids still tell it from a foreign cluster."""
    image, cluster_id = context.image, entry.get(SOURCE_CLUSTER, "")
    if len(request.settings) > 1 or not re.fullmatch(r"[^\s,]{1,255}", cluster_id):
        why = f"{SOURCE_CLUSTER} cannot change together with other settings, and must be a cluster's id."
        raise _Refused(why, ErrorCode.INVALID_CONFIG)
    _checked(entry, context)
    records = without_point(request.name, entry, image)
    for topic in topics_of(image, request.name, MIRRORING, STOPPING, STOPPED):
        earlier = entries(image.own_config(topic.name).get(MIRROR_ORIGINS, ""))[:-1]
        records += config_changes(TOPIC, topic.name, {}, {MIRROR_ORIGINS: ",".join([*earlier, cluster_id])})
    return records


def _adopt_copies(request: AlterMirrorRequest, image: Image) -> list[Message]:
    """Return the records with which a reversed mirror takes over the originals of what the first mirror copied."""
    records = adoption_records(request.name, map(acl_of, request.adopted_acls), image)
    if is_available(MIRRORED_ENTITIES, image):
        records += mark_records(request.name, request.adopted_entities, is_marked=True)
    return records


def _parsed(request: AlterMirrorRequest) -> dict[str, str]:
    """Return the canonical values that a request sets."""
    for setting in request.settings:
        if setting.value is None and setting.name not in MIRROR_SETTINGS:
            raise _Refused(f"Unknown mirror config name: {setting.name}", ErrorCode.INVALID_CONFIG)
        if len((setting.value or "").encode()) > STRING_LENGTH_MAX:
            raise _Refused(
                f"{setting.name} may have {STRING_LENGTH_MAX} bytes at most.", ErrorCode.INVALID_CONFIG
            )
    requested = {setting.name: setting.value for setting in request.settings if setting.value is not None}
    values = parsed(requested, MIRROR_SETTINGS, "mirror")
    if isinstance(values, Refusal):
        raise _Refused(values.message or "", values.code)
    return values


def _checked(entry: dict[str, str], context: ControllerContext) -> dict[str, str]:
    if problem := _wrong_together(entry, context):
        raise _Refused(problem, ErrorCode.INVALID_CONFIG)
    return entry


def _wrong_together(entry: Mapping[str, str], context: ControllerContext) -> str | None:
    if entry.get(SOURCE_CLUSTER) == context.cluster_id:
        return "The source has this cluster's id."
    if entry.get(COPIES_ACLS) == "true" and not context.settings.authorization.is_enabled:
        return f"{COPIES_ACLS} needs an authorizer in this cluster."
    if entry.get(COPIED_USERS) or entry.get(COPIES_QUOTAS) == "true":
        if entry.get(TOPIC_PREFIX):
            return "A mirror with a prefix copies neither users nor quotas: each region has its own."
        if refusal := capability_refusal(MIRRORED_ENTITIES, context):
            return refusal.message
    return wrong_with_source(entry)


# ---- topics ------------------------------------------------------------------------------------


def _without_notices(name: str, image: Image) -> list[Message]:
    return [
        record
        for topic in topics_of(image, name, MIRRORING)
        for partition in topic.partitions
        for record in without_facts(image, topic.name, partition.index, *NOTICES)
    ]


def _delete(request: AlterMirrorRequest, context: ControllerContext) -> list[Message]:
    image = context.image
    if stopping := topics_of(image, request.name, STOPPING):
        raise _Refused(f"The failover of {stopping[0].name} has not ended.")
    topics = topics_of(image, request.name, MIRRORING)
    if topics and request.action == MirrorAction.DELETE:
        raise _Refused(
            f"{topics[0].name} is still mirrored: promote it, fail over, or delete the topics too."
        )
    if topics and not context.settings.delete_topic_enable:
        raise _Refused("Topic deletion is disabled.", ErrorCode.TOPIC_DELETION_DISABLED)
    if refusal := refusal_of_removal((topic.name for topic in topics), image):
        raise _Refused(refusal.message or "", refusal.code)
    records: list[Message] = [RemoveTopicRecord(topic_id=topic.topic_id) for topic in topics]
    stopped = topics_of(image, request.name, STOPPED)
    records += _without_drill(stopped, image)
    if stopped:  # the clients of the topics that have failed over still need the copied ACLs
        return records
    return records + acl_changes(request.name, (), image)


def _without_drill(topics: list[TopicImage], image: Image) -> list[Message]:
    """Return the records that turn the drill of some topics into a real failover."""
    return [
        record
        for topic in topics
        if MIRROR_DRILL in image.own_config(topic.name)
        for record in config_changes(TOPIC, topic.name, {MIRROR_DRILL: "true"}, {})
    ]


def _failover(request: AlterMirrorRequest, context: ControllerContext) -> list[Message]:
    """Return the records that fail over the requested topics. A failover that is no drill also ends their drill."""
    image = context.image
    if request.is_drill and (refusal := capability_refusal(MIRROR_RECOVERY, context)):
        raise _Refused(refusal.message or "", refusal.code)
    followed = _requested_topics(request, image, MIRRORING)
    records = [record for topic in followed for record in _fail_over(topic, image, request)]
    if not request.is_drill:
        records += _without_drill(_requested_topics(request, image, STOPPING, STOPPED), image)
    if not followed:
        return records
    # The source's producers may go on writing here, so new producer ids leap far away from theirs.
    return records + leap_records(context)


def _requested_topics(request: AlterMirrorRequest, image: Image, *states: str) -> list[TopicImage]:
    named = {topic.name for topic in request.topics}
    for name in sorted(named):
        if image.own_config(name).get(MIRROR_NAME) != request.name:
            raise _Refused(f"{name} is no topic of the mirror {request.name}.")
    return [topic for topic in topics_of(image, request.name, *states) if not named or topic.name in named]


def _fail_over(topic: TopicImage, image: Image, request: AlterMirrorRequest) -> list[Message]:
    """Return the records that begin a topic's failover. Its leaders do the rest (`node/mirrors/handover.py`)."""
    if any(fact(image, topic.name, partition.index, MirrorFact.REWIND) for partition in topic.partitions):
        raise _Refused(f"The replicas of {topic.name} are still being truncated.")
    # A promotion has all that the source has, even if that is less than it had at the rewind.
    may_end_early = request.allows_loss or (request.is_promotion and not request.is_to_point)
    records: list[Message] = []
    for partition in topic.partitions:
        if recopy := fact(image, topic.name, partition.index, MirrorFact.RECOPY):
            if not may_end_early:
                why = recopy_refusal(f"{topic.name}-{partition.index}", recopy[0])
                raise _Refused(why, ErrorCode.POLICY_VIOLATION)
            records.append(fact_record(topic.name, partition.index, MirrorFact.RECOPY))
    epoch = max(partition.leader_epoch for partition in topic.partitions) + FAILOVER_EPOCHS
    marks = {MIRROR_STATE: STOPPING} | ({MIRROR_DRILL: "true"} if request.is_drill else {})
    is_consistent = request.is_to_point and is_available(MIRROR_RECOVERY, image)
    return [
        *records,
        *config_changes(TOPIC, topic.name, {}, marks),
        fact_record(topic.name, 0, MirrorFact.EPOCH, [epoch]),
        *([fact_record(topic.name, 0, MirrorFact.CONSISTENT, [1])] if is_consistent else []),
        *([] if request.is_promotion else failover_records(image, topic.name, epoch)),
        *(with_epoch(topic, partition, epoch) for partition in topic.partitions),
    ]


def _rewind(
    request: AlterMirrorRequest, wanted: AlteredMirrorTopic, context: ControllerContext
) -> list[Message]:
    """Return the records that truncate a topic's partitions, and make the topic follow the source from there.

    The leader epochs are raised above the source's at once, because a failover back must get the later epoch even
    if the source was never reached.
    """
    mirror, image = request.name, context.image
    topic, overrides = image.topic(wanted.name), image.own_config(wanted.name)
    if topic is None:
        raise _Refused(f"There is no topic {wanted.name}.", ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    shared_ends = wanted.shared_ends or wanted.offsets
    if not len(wanted.offsets) == len(shared_ends) == len(topic.partitions):
        raise _Refused(f"{topic.name} has {len(topic.partitions)} partitions, and each needs an offset.")
    if wanted.source_epoch > EPOCH_MAX:
        raise _Refused(f"The source of {topic.name} has an impossible leader epoch.")
    records: list[Message] = []
    if overrides.get(MIRROR_STATE, STOPPED) == STOPPED:
        records += _adopt(mirror, wanted, context)
        if request.is_rejoin:
            records += without_failover(image, topic.name)
            # The metadata remembers the discarded leader epochs, from which consumers learn of the truncation.
            records += discard_records(image, topic)
    elif (overrides[MIRROR_NAME], overrides[MIRROR_STATE]) != (mirror, MIRRORING):
        raise _Refused(f"{topic.name} is {overrides[MIRROR_STATE]} in the mirror {overrides[MIRROR_NAME]}.")
    for partition, offset, shared_end in zip(topic.partitions, wanted.offsets, shared_ends, strict=True):
        if offset < 0:
            continue
        records += without_facts(image, topic.name, partition.index, *_outdated_facts(request))
        records += recopy_records(image, topic.name, partition.index, offset, shared_end)
        epoch = max(partition.leader_epoch, wanted.source_epoch) + 1
        records += rewind_records(topic, partition, offset, epoch)
    return records


def _outdated_facts(request: AlterMirrorRequest) -> list[MirrorFact]:
    """Return the kinds of fact that a rewind removes. POINT is removed with the rest of the point."""
    if request.is_to_point:
        return []
    # A rejoined topic follows the source from which its legal hold came.
    kept = (MirrorFact.POINT, MirrorFact.RECOPY, *([MirrorFact.HELD] if request.is_rejoin else []))
    return [kind for kind in MirrorFact if kind not in kept]


def _adopt(mirror: str, wanted: AlteredMirrorTopic, context: ControllerContext) -> list[Message]:
    """Return the records that turn a topic with records of its own into a mirrored one."""
    image, name = context.image, wanted.name
    overrides = image.own_config(name)
    if name in BROKERS_TOPICS:
        raise _Refused(f"{name} is internal: it cannot be truncated.")
    if refusal := refusal_of_operation(name, TopicOperation.FAIL_BACK, image):
        raise _Refused(refusal.message or "", refusal.code)
    if is_tiered(overrides) and (refusal := capability_refusal(TIERED_COPIES, context)):
        raise _Refused(refusal.message or "", refusal.code)
    if overrides.get(READ_ONLY) != "true":
        raise _Refused(f"{name} still takes writes, which would be lost: set {READ_ONLY}=true first.")
    is_named = (
        all(re.fullmatch(r"[^\s,]{1,255}", origin) for origin in wanted.origins) and len(wanted.origins) < 100
    )
    if wanted.source_topic_id == ZERO_UUID or min(wanted.offsets) < 0 or not is_named:
        raise _Refused(f"{name} needs a source, and an offset for every partition.")
    after = {key: text for key, text in overrides.items() if key not in (READ_ONLY, MIRROR_DRILL)}
    after |= topic_marks(mirror, wanted.source_topic_id, wanted.origins)
    # The topic stores the ids that its records have had, so that clients can tell it from a recreated topic.
    own_ids = earlier_ids(image, name) or [image.topics[name].topic_id]
    history = history_records(image, name, [*wanted.earlier_ids, *own_ids, wanted.source_topic_id])
    return [*config_changes(TOPIC, name, overrides, after), *history]
