"""UpdateMirror: a broker tells the controller what it has seen at a mirror's source, or done to a partition.

A mirror copies topics from another cluster, its source. A request reports one of four things:

    facts       lists of numbers about partitions (`MirrorFact`); only such a request has no source cluster id
    a point     a state of the source in which no transaction is half committed (`points.py`)
    entities    the source's group settings, SCRAM users and quotas (`entities.py`)
    topics      the source's topics, and possibly its ACLs

A failover makes a topic writable once each leader has reported its CUT fact, the offset at which the copied records
end. A rewind truncates a topic, and lasts until the leader reports its REWIND fact back. If the leader reports a lower
offset, the rewind begins again with that. The fact RECOPY, too, lasts until the leader reports it back. The fact HELD
says that a topic's legal hold was copied from the source.

What was read at the source is accepted only if the mirror's revision has not changed since. A fact that ends a step
of a failover or a rewind is accepted only from the current leader epoch. A stale report is dropped without an error,
because its sender sees the change in the metadata and starts again.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from rafka.core.api.create_topics_request import CreatableTopic, CreatableTopicConfig
from rafka.core.api.update_mirror_request import ReportedMirrorFact, SourceTopic, UpdateMirrorRequest
from rafka.core.api.update_mirror_response import RefusedSourceTopic, UpdateMirrorResponse
from rafka.core.config.remote.mirror import SOURCE_CLUSTER
from rafka.core.config.resolve import topic_defaults
from rafka.core.config.resource_types import MIRROR, TOPIC
from rafka.core.config.security.encryption import ENCRYPTION_KEY
from rafka.core.config.topic import (
    LEGAL_HOLD,
    MIRROR_NAME,
    MIRROR_STATE,
    MIRRORING,
    STOPPED,
    STOPPING,
    is_held,
    with_named_hold,
)
from rafka.core.errors import ErrorCode
from rafka.core.grouping import grouped
from rafka.core.message import Message
from rafka.core.metadata.acls import refusal_of_acl
from rafka.core.metadata.capabilities import (
    MIRROR_PROTECTIONS,
    MIRROR_RECOVERY,
    MIRRORED_ENTITIES,
    is_available,
)
from rafka.core.metadata.configs.encryption import with_encryption
from rafka.core.metadata.configs.protections import default_key
from rafka.core.metadata.configs.racks import refusal_of_racks
from rafka.core.metadata.configs.records import config_changes
from rafka.core.metadata.configs.topic_configs import checked
from rafka.core.metadata.decision import ControllerContext, ControllerResult, Refusal
from rafka.core.metadata.image import Image, TopicImage
from rafka.core.metadata.mirrors.acls import acl_changes
from rafka.core.metadata.mirrors.entities import entity_changes, local_entities
from rafka.core.metadata.mirrors.model import (
    EPOCHS_AHEAD,
    NOTICES,
    Mirror,
    MirrorFact,
    fact,
    fact_record,
    has_copied_hold,
    is_epoch_due,
    mirror_of,
    source_id,
    topic_marks,
)
from rafka.core.metadata.mirrors.points import point_records
from rafka.core.metadata.mirrors.records import EPOCH_MAX, recopy_records, rewind_records, with_epoch
from rafka.core.metadata.mirrors.tiering import added_tiering, with_local_retention
from rafka.core.metadata.partition_image import PartitionImage
from rafka.core.metadata.topics.creation import (
    PARTITIONS_MAX,
    TopicPlan,
    check_collision,
    default_durability,
    default_factor,
    new_partitions,
    partition_record,
    plan_topic,
)
from rafka.core.metadata.topics.histories import earlier_ids, history_records, lacks_history
from rafka.core.metadata.topics.origins import copied_origin_records
from rafka.core.metadata.topics.placement import place
from rafka.core.security.acl.wire import acl_of
from rafka.core.shape import evolve

NUMBERS_MAX: Final = 1_001
"""The maximum count of numbers in one fact, which must fit into a record."""


def update_mirror(request: UpdateMirrorRequest, context: ControllerContext) -> ControllerResult:
    """Answer an UpdateMirror."""
    mirror = mirror_of(context.image, request.name)
    response = UpdateMirrorResponse()
    if mirror is None:
        return ControllerResult(response, [])
    if not request.source_cluster_id:
        return ControllerResult(response, _facts(mirror, request.facts, context.image))
    is_current = (mirror.revision, mirror.state) == (request.revision, MIRRORING)
    if not is_current or mirror.source_cluster_id not in ("", request.source_cluster_id):
        return ControllerResult(response, [])
    if request.point_action:
        return _update_point(mirror, request, context.image)
    if request.entities:
        return _update_entities(mirror, request, context)
    recorded = {SOURCE_CLUSTER: mirror.source_cluster_id}
    records = config_changes(MIRROR, mirror.name, recorded, {SOURCE_CLUSTER: request.source_cluster_id})
    planned: dict[str, str] = {}
    for wanted in {source_topic.name: source_topic for source_topic in request.topics}.values():
        outcome = _follow(mirror, wanted, planned, context)
        if isinstance(outcome, Refusal):
            response.refusals.append(RefusedSourceTopic(name=wanted.name, reason=_with_remedy(outcome)))
            continue
        records += outcome
        if len(records) > PARTITIONS_MAX:  # the broker asks for the rest again
            break
    if request.acls is not None and mirror.copies_acls:
        acls = [acl_of(source_acl) for source_acl in request.acls]
        for acl in acls:
            if refusal := refusal_of_acl(acl, context.image, ""):  # a denial must not be left out
                response.error_message = f"the ACL '{acl}' is invalid here: {refusal.message}"[:1000]
                return ControllerResult(response, records)
        records += acl_changes(mirror.name, acls, context.image)
    return ControllerResult(response, records)


def _with_remedy(refusal: Refusal) -> str:
    """Return the reason why a topic cannot follow. Other clusters accept some values that Rafka does not."""
    reason = refusal.message or ""
    if refusal.code != ErrorCode.INVALID_CONFIG or "topic.properties.exclude" in reason:
        return reason
    remedy = "Change the setting at the source, or add it to the mirror's topic.properties.exclude."
    return f"{reason.removesuffix('.')}. {remedy}"


def _update_entities(
    mirror: Mirror, request: UpdateMirrorRequest, context: ControllerContext
) -> ControllerResult:
    response, records = UpdateMirrorResponse(), list[Message]()
    local = local_entities(context.image)
    entities = request.entities if is_available(MIRRORED_ENTITIES, context.image) else ()
    for key, content in {entity.key: entity.entity_content for entity in entities}.items():
        wanted = {entry.name: entry.text for entry in content}
        outcome = entity_changes(mirror, key, local.get(key, {}), wanted, context)
        if isinstance(outcome, str):
            response.refusals.append(RefusedSourceTopic(name=key, reason=outcome))
        else:
            records += outcome
    return ControllerResult(response, records)


def _update_point(mirror: Mirror, request: UpdateMirrorRequest, image: Image) -> ControllerResult:
    records = point_records(mirror, request, image) if is_available(MIRROR_RECOVERY, image) else []
    if isinstance(records, str):
        return ControllerResult(UpdateMirrorResponse(error_message=records), [])
    return ControllerResult(UpdateMirrorResponse(), records)


# ---- topics ------------------------------------------------------------------------------------


def _follow(
    mirror: Mirror, wanted: SourceTopic, planned: dict[str, str], context: ControllerContext
) -> list[Message] | Refusal:
    """Return the records that create a topic like the source's, or bring it up to date.

    `planned` collects the names of the request's new topics, so that `check_collision` can compare them.
    """
    image, name = context.image, mirror.prefix + wanted.name
    if not 0 < len(wanted.leader_epochs) <= PARTITIONS_MAX or max(wanted.leader_epochs) > EPOCH_MAX:
        return Refusal(
            ErrorCode.INVALID_REQUEST, "It has too many partitions, or an impossible leader epoch."
        )
    topic, overrides = image.topic(name), image.own_config(name)
    if topic is None:
        return [] if wanted.settings is None else _create(mirror, wanted, planned, context)
    is_followed = (overrides.get(MIRROR_NAME), overrides.get(MIRROR_STATE)) == (mirror.name, MIRRORING)
    if not is_followed or source_id(image, name) != wanted.topic_id:
        return []
    # A copy's leader epoch stays above the source's, so that elections there rarely stall the copying.
    records = [
        with_epoch(topic, partition, epoch + EPOCHS_AHEAD)
        for partition, epoch in zip(topic.partitions, wanted.leader_epochs, strict=False)
        if is_epoch_due(partition.leader_epoch, epoch)
    ]
    if (missing := len(wanted.leader_epochs) - len(topic.partitions)) > 0:
        first = topic.partitions[0]
        placed = place(missing, len(first.replicas) - len(first.removing_replicas), image, context.entropy)
        if isinstance(placed, Refusal):
            return placed
        if refusal := refusal_of_racks(placed, overrides, image):
            return refusal
        added = _ahead(new_partitions(len(topic.partitions), placed, overrides, context), wanted)
        records += (partition_record(topic.topic_id, partition) for partition in added)
    # A copy stores the ids that its records have had in other clusters. It lacks them if they could not be stored
    # when it was created.
    if lacks_history(image, name, wanted.earlier_ids):
        records += history_records(image, name, [*wanted.earlier_ids, *earlier_ids(image, name)])
    records += copied_origin_records(image, name, wanted.derived_from)
    if wanted.settings is not None:
        setting_records = _follow_settings(mirror, wanted, name, context)
        if isinstance(setting_records, Refusal):
            return setting_records
        records += setting_records
    return records


def _follow_settings(
    mirror: Mirror, wanted: SourceTopic, name: str, context: ControllerContext
) -> list[Message] | Refusal:
    """Return the records that give an existing copy its source's settings. Facts about a topic go to partition 0."""
    overrides = context.image.own_config(name)
    kept = {key: text for key, text in overrides.items() if key not in mirror.followed_settings}
    followed, source = kept | _followed(mirror, wanted), _unexcluded(mirror, wanted)
    after = checked(name, followed, context)
    if isinstance(after, Refusal):  # the source's retention may have become shorter than the copy's local one
        after = checked(name, with_local_retention(followed, source), context)
    if isinstance(after, Refusal):
        return after
    if tiering := added_tiering(name, source, mirror, context.image, context.settings):
        tiered = checked(name, after | tiering, context)
        after = after if isinstance(tiered, Refusal) else tiered  # the brokers report what stays behind
    after = _with_protections(name, after, _protections(mirror, wanted, context), mirror, context)
    records: list[Message] = [*config_changes(TOPIC, name, overrides, after)]
    if after.get(LEGAL_HOLD) != overrides.get(LEGAL_HOLD):
        records.append(fact_record(name, 0, MirrorFact.HELD, [1] if LEGAL_HOLD in after else []))
    if _ends_compaction(overrides, after, context.image):
        records.append(fact_record(name, 0, MirrorFact.OVERCOMPACTED, [1]))
    return records


def _unexcluded(mirror: Mirror, wanted: SourceTopic) -> dict[str, str]:
    return {
        setting.name: setting.value for setting in wanted.settings or () if not mirror.excludes(setting.name)
    }


def _protections(mirror: Mirror, wanted: SourceTopic, context: ControllerContext) -> dict[str, str]:
    """Return the settings that give a copy the encryption and the legal hold that its source has."""
    source = _unexcluded(mirror, wanted)
    protections = {}
    if source.get(ENCRYPTION_KEY):
        protections[ENCRYPTION_KEY] = default_key(context.image, context.settings) or source[ENCRYPTION_KEY]
    # Without the fact HELD, a copied hold would pass for this cluster's own and never be lifted. So the hold stays
    # behind, and is reported, until that fact may be stored.
    if is_held(source) and is_available(MIRROR_PROTECTIONS, context.image):
        protections[LEGAL_HOLD] = source[LEGAL_HOLD]
    return protections


def _with_protections(
    topic: str,
    overrides: dict[str, str],
    protections: Mapping[str, str],
    mirror: Mirror,
    context: ControllerContext,
) -> dict[str, str]:
    """Return an existing copy's overrides with those of the source's protections that this cluster can give it.

    The brokers report what is left out, and stop copying a topic that lacks its key (`node/mirrors/link.py`).
    """
    has_changed = protections.get(LEGAL_HOLD) != overrides.get(LEGAL_HOLD) and not mirror.excludes(LEGAL_HOLD)
    # While the capability is unavailable, `protections` has no hold even if the source still has one.
    if (
        has_changed
        and has_copied_hold(context.image, topic)
        and is_available(MIRROR_PROTECTIONS, context.image)
    ):
        overrides = {key: text for key, text in overrides.items() if key != LEGAL_HOLD}
    for key, text in protections.items():
        if overrides.get(key, "") in ("", "false"):
            protected = checked(topic, overrides | with_named_hold({key: text}), context)
            if not isinstance(protected, Refusal):
                overrides = protected
    return overrides


def _ends_compaction(before: Mapping[str, str], after: Mapping[str, str], image: Image) -> bool:
    """Whether a topic's new settings keep records that compaction under the old ones may have removed."""
    default = topic_defaults(image.layers())["cleanup.policy"][0] or ""
    old, new = (configs.get("cleanup.policy", default) for configs in (before, after))
    return "compact" in old and "compact" not in new


def _create(
    mirror: Mirror, wanted: SourceTopic, planned: dict[str, str], context: ControllerContext
) -> list[Message] | Refusal:
    name = mirror.prefix + wanted.name
    similar_factor = max(
        default_factor(name, context), min(wanted.replication_factor, len(context.image.brokers))
    )
    protections = _protections(mirror, wanted, context)
    durability = {} if mirror.replication_factor else default_durability(name, similar_factor, context)
    settings = durability | _followed(mirror, wanted) | with_named_hold(protections)
    settings |= added_tiering(name, _unexcluded(mirror, wanted), mirror, context.image, context.settings)
    if ENCRYPTION_KEY in protections:
        keyed = with_encryption(name, {ENCRYPTION_KEY: protections[ENCRYPTION_KEY]}, context)
        if isinstance(keyed, Refusal):
            remedy = f"To copy it unencrypted, add {ENCRYPTION_KEY} to the mirror's topic.properties.exclude."
            return Refusal(keyed.code, f"It is encrypted at the source. {keyed.message} {remedy}")
    topic = CreatableTopic(
        name=name,
        num_partitions=len(wanted.leader_epochs),
        replication_factor=mirror.replication_factor or similar_factor,
        configs=[CreatableTopicConfig(name=key, value=text) for key, text in settings.items()],
    )
    plan = check_collision(planned, plan_topic(topic, context))
    if isinstance(plan, Refusal):
        return plan
    image = TopicImage(name, plan.topic.topic_id, _ahead(plan.topic.partitions, wanted))
    marks = topic_marks(mirror.name, wanted.topic_id, wanted.origins)
    records = TopicPlan(image, {**plan.configs, **marks}).records()
    if wanted.earlier_ids:
        records += history_records(context.image, name, [*wanted.earlier_ids, wanted.topic_id])
    records += copied_origin_records(context.image, name, wanted.derived_from)
    if LEGAL_HOLD in protections:
        records.append(fact_record(name, 0, MirrorFact.HELD, [1]))
    return records


def _followed(mirror: Mirror, wanted: SourceTopic) -> dict[str, str]:
    return {
        setting.name: setting.value
        for setting in wanted.settings or ()
        if setting.name in mirror.followed_settings
    }


def _ahead(partitions: Iterable[PartitionImage], wanted: SourceTopic) -> list[PartitionImage]:
    """Return new partitions with leader epochs that are EPOCHS_AHEAD above the source's."""
    epochs = wanted.leader_epochs
    return [
        evolve(partition, leader_epoch=max(epochs[partition.index], 0) + EPOCHS_AHEAD)
        for partition in partitions
    ]


# ---- partitions --------------------------------------------------------------------------------


def _facts(mirror: Mirror, reported: list[ReportedMirrorFact], image: Image) -> list[Message]:
    records: list[Message] = []
    for topic_id, facts in grouped((report.topic_id, report) for report in reported).items():
        topic = image.topic_by_id(topic_id)
        overrides = {} if topic is None else image.own_config(topic.name)
        if topic is None or overrides.get(MIRROR_NAME) != mirror.name:
            continue
        valid = {
            (report.partition_index, report.kind): report
            for report in facts
            if 0 <= report.partition_index < len(topic.partitions) and 0 < len(report.numbers) <= NUMBERS_MAX
        }
        if overrides[MIRROR_STATE] == STOPPING:
            records += _cuts(topic, valid.values(), image)
        elif overrides[MIRROR_STATE] == MIRRORING:
            records += (record for report in valid.values() for record in _finding(topic, report, image))
    return records


def _is_from_leader(topic: TopicImage, reported: ReportedMirrorFact) -> bool:
    return reported.leader_epoch == topic.partitions[reported.partition_index].leader_epoch


def _cuts(topic: TopicImage, reported: Iterable[ReportedMirrorFact], image: Image) -> list[Message]:
    """Record where partitions were cut. With the last one the topic begins to take writes."""
    missing = {
        partition.index
        for partition in topic.partitions
        if not fact(image, topic.name, partition.index, MirrorFact.CUT)
    }
    records: list[Message] = []
    for report in reported:
        if (
            report.kind == MirrorFact.CUT
            and report.partition_index in missing
            and _is_from_leader(topic, report)
        ):
            missing.remove(report.partition_index)
            records.append(fact_record(topic.name, report.partition_index, MirrorFact.CUT, report.numbers))
    return records if missing else records + config_changes(TOPIC, topic.name, {}, {MIRROR_STATE: STOPPED})


def _finding(topic: TopicImage, reported: ReportedMirrorFact, image: Image) -> list[Message]:
    """Return the records for a fact about a partition that is being mirrored."""
    index, numbers = reported.partition_index, tuple(reported.numbers)
    if reported.kind == MirrorFact.REWIND:
        rewind = fact(image, topic.name, index, MirrorFact.REWIND)
        if not _is_from_leader(topic, reported) or not (0,) <= numbers <= rewind:
            return []
        if numbers < rewind:
            shared_end = max(rewind + fact(image, topic.name, index, MirrorFact.RECOPY))
            return [
                *recopy_records(image, topic.name, index, numbers[0], shared_end),
                *rewind_records(topic, topic.partitions[index], numbers[0], reported.leader_epoch + 1),
            ]
        # The new epoch keeps new records from a follower that still knows of the rewind, and would cut them off.
        raised = with_epoch(topic, topic.partitions[index], reported.leader_epoch + 1)
        return [fact_record(topic.name, index, MirrorFact.REWIND), raised]
    if reported.kind == MirrorFact.RECOPY:
        is_done = _is_from_leader(topic, reported) and numbers == fact(
            image, topic.name, index, MirrorFact.RECOPY
        )
        return [fact_record(topic.name, index, MirrorFact.RECOPY)] if is_done else []
    # A notice only informs the operator, while DIVERGED stops the copying. Both name a start and an end offset.
    is_notice = reported.kind in NOTICES
    is_valid = is_notice or (reported.kind == MirrorFact.DIVERGED and _is_from_leader(topic, reported))
    if not is_valid or len(numbers) != 2:
        return []
    kind = MirrorFact(reported.kind)
    return (
        []
        if fact(image, topic.name, index, kind) == numbers
        else [fact_record(topic.name, index, kind, numbers)]
    )
