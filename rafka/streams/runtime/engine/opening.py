"""Looks up where a task begins: its committed input offsets, and the ends of its changelogs.

The order of the requests matters. The offsets are fetched first, and only once no transaction has offsets pending.
Every transaction of a task commits offsets, so from then on no former owner can commit. The offsets' metadata says
where the former owner's changelog records end (see `offsets.py`). Without that metadata, the records lie below the
changelog's high watermark, which is read next. The last stable offset would not do, because a zombie's open
transaction holds it back.

The cluster may have been restored or failed over since. A topic's "history" lists the topics that it is a copy of,
and a "resumption" says whether a stored position is still in the log, or lies beyond a "cut" where the copy ends.
"""

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple, TypeAlias

from rafka.client.dead_letters.topics import ensure_lasting_topic
from rafka.client.errors import BrokerError, check
from rafka.client.group.coordinator import CoordinatorClient
from rafka.client.network.network_client import NetworkClient
from rafka.client.network.topology import metadata_request
from rafka.client.offsets import EARLIEST, LATEST, READ_COMMITTED, TopicPartition, ask_leaders
from rafka.client.positions import (
    Continuity,
    Resumption,
    StoredPosition,
    TopicAncestry,
    behind_message,
    histories_in,
    look_up_resumptions,
)
from rafka.client.protections import create_derived_topic, plain_outputs, protections_in
from rafka.client.safety import refuse
from rafka.client.script import Steps, call
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.errors import ErrorCode
from rafka.core.types import Uuid
from rafka.streams.plan import SubtopologyPlan
from rafka.streams.runtime.engine.offsets import StampedOffset, brief_id, committed_offsets
from rafka.streams.runtime.engine.storage import ChangelogCheckpoint

_BROKER_DEFAULT: Final = -1

Checkpoints: TypeAlias = Mapping[TopicPartition, ChangelogCheckpoint]


class PartitionExtent(NamedTuple):
    """The range of offsets in a partition, and the id of its topic."""

    topic_id: Uuid
    start: int
    end: int
    """The last stable offset of an input, or the high watermark of a changelog."""


class TaskOpening(NamedTuple):
    """What the cluster says about a task that is being opened. A standby task has only changelogs."""

    committed: dict[TopicPartition, StampedOffset]
    inputs: dict[TopicPartition, PartitionExtent]
    changelogs: dict[TopicPartition, PartitionExtent]
    partitions: dict[str, int]
    """The number of partitions of each topic that the task reads or writes."""
    histories: dict[str, TopicAncestry]
    """The history of each input and changelog topic."""
    resumptions: dict[TopicPartition, Resumption]
    """How each input relates to the offset that was committed for it. `committed` is already moved to any cut."""
    copies: dict[TopicPartition, Resumption]
    """How each changelog relates to its local copy, if there is one."""
    sink_histories: tuple[TopicAncestry, ...] = ()


class TablesOpening(NamedTuple):
    """What the cluster says about the topics of the global tables."""

    extents: dict[TopicPartition, PartitionExtent]
    copies: dict[TopicPartition, Resumption]
    """How each partition relates to its local copy, if there is one."""


def look_up_task(
    group: CoordinatorClient,
    plan: SubtopologyPlan,
    partition: int,
    checkpoints: Checkpoints,
    *,
    is_active: bool,
) -> Steps[TaskOpening]:
    """Look up a task's offsets and partitions, without retrying. Raises ClientError.

    It creates the missing topics of dead letters and tables. Other sinks are left to the broker, which may
    create topics on demand, unless they need an input's encryption key.
    """
    cluster = group.cluster
    changelogs = [store.changelog(partition) for store in plan.stores]
    names = [tp.topic for tp in changelogs]
    if is_active:
        names += [*plan.input_topics, *plan.repartition_sinks]
    histories = yield from _learn(cluster, names, may_create=False)
    sinks = plan.sink_topics if is_active else ()
    if is_active:
        yield from _create_sinks(cluster, plan)
        yield from _protect_outputs(plan)
    sink_histories = yield from _learn(cluster, sinks, may_create=True)
    cluster.track([*names, *sinks])
    # An answer from a broker that lags may remove a topic again at any `yield`, so all are read here at once.
    counts = cluster.topology.counts([*names, *sinks])
    ids = {name: Uuid(history.topic_id) for name, history in histories.items()}
    if forgotten := [name for name in (*names, *sinks) if name not in counts]:
        raise BrokerError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"topic {forgotten[0]}")
    # Inputs that are not joined may differ in their numbers of partitions.
    inputs = [
        TopicPartition(name, index)
        for name in (plan.input_topics if is_active else ())
        for index in (range(counts[name]) if plan.is_undivided else [partition])
        if index < counts[name]
    ]
    if is_active and not inputs:
        raise BrokerError(
            ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"partition {partition} of {plan.input_topics[0]}"
        )
    if is_active and (mirrored := [tp.topic for tp in changelogs if histories[tp.topic].is_mirrored]):
        # The mirror is still changing the offsets and the state, and the task could not write its changelog.
        raise BrokerError(
            ErrorCode.OFFSET_NOT_AVAILABLE, f"topic {mirrored[0]}", "it is mirrored: promote the mirror"
        )
    committed = (yield from committed_offsets(group, inputs)) if inputs else {}
    positions = {tp: stamped.position(tp.topic, histories[tp.topic]) for tp, stamped in committed.items()}
    resumptions = yield from look_up_resumptions(cluster.topology, histories, positions, brief_id)
    for tp, resumption in resumptions.items():
        if resumption.continuity is Continuity.BEHIND:
            raise BrokerError(ErrorCode.OFFSET_NOT_AVAILABLE, str(tp), behind_message(tp, positions[tp]))
        if resumption.position is not None:
            committed[tp] = committed[tp].resumed(positions[tp].offset, resumption.position.offset)
    copies = yield from _check_copies(cluster, histories, changelogs, checkpoints)
    high_watermarks = yield from _offsets(cluster, inputs + changelogs, LATEST)
    for tp, (offset, *_) in committed.items():
        if offset > high_watermarks[tp]:  # a deposed leader says so only for a while
            high = high_watermarks[tp]
            why = f"it ends at offset {high}, before the committed {offset}: see `rafka group reset-offsets`"
            raise BrokerError(ErrorCode.OFFSET_NOT_AVAILABLE, str(tp), why)
    starts = yield from _offsets(cluster, inputs + changelogs, EARLIEST)
    ends = high_watermarks | (yield from _offsets(cluster, inputs, LATEST, READ_COMMITTED))
    extents = {tp: PartitionExtent(ids[tp.topic], starts[tp], ends[tp]) for tp in inputs + changelogs}
    return TaskOpening(
        committed,
        {tp: extents[tp] for tp in inputs},
        {tp: extents[tp] for tp in changelogs},
        counts,
        histories,
        resumptions,
        copies,
        tuple(sink_histories.values()),
    )


def _create_sinks(cluster: NetworkClient, plan: SubtopologyPlan) -> Steps[None]:
    """Create the missing sinks whose records a broker's default retention must not delete."""
    for name in sorted(plan.dead_letter_topics):
        yield from ensure_lasting_topic(cluster.topology, name, plan.origins)
    for name in plan.table_sinks:
        compacted = {"cleanup.policy": "compact"}
        yield from ensure_lasting_topic(cluster.topology, name, plan.origins, _BROKER_DEFAULT, compacted)


def _protect_outputs(plan: SubtopologyPlan) -> Steps[None]:
    """If an input is encrypted, create the missing sinks with its key. Raises UnsafeChange for an unencrypted one."""
    outputs = [*plan.sink_topics, *plan.repartition_sinks, *(store.changelog_topic for store in plan.stores)]
    request = metadata_request(dict.fromkeys([*plan.origins, *outputs]))
    request.with_protections = True
    protections = protections_in((yield from call(request, MetadataResponse)).topics)
    refuse(plain_outputs(protections, plan.origins, outputs))
    if any(protections[name].is_encrypted for name in plan.origins if name in protections):
        for name in plan.sink_topics:
            if name not in protections:
                try:
                    yield from create_derived_topic(name, plan.origins, _BROKER_DEFAULT, {})
                except BrokerError as error:
                    if error.code != ErrorCode.TOPIC_ALREADY_EXISTS:
                        raise


def look_up_topics(
    cluster: NetworkClient, names: list[str], checkpoints: Checkpoints
) -> Steps[TablesOpening]:
    """Make one attempt to find all partitions of some topics, each up to its last stable offset."""
    histories = yield from _learn(cluster, names, may_create=False)
    cluster.track(names)
    counts = cluster.topology.counts(names)
    if forgotten := [name for name in names if name not in counts]:
        raise BrokerError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"topic {forgotten[0]}")
    partitions = [TopicPartition(name, index) for name in names for index in range(counts[name])]
    starts = yield from _offsets(cluster, partitions, EARLIEST)
    ends = yield from _offsets(cluster, partitions, LATEST, READ_COMMITTED)
    extents = {
        partition: PartitionExtent(
            Uuid(histories[partition.topic].topic_id), starts[partition], ends[partition]
        )
        for partition in partitions
    }
    return TablesOpening(extents, (yield from _check_copies(cluster, histories, partitions, checkpoints)))


def _check_copies(
    cluster: NetworkClient,
    histories: Mapping[str, TopicAncestry],
    partitions: Iterable[TopicPartition],
    checkpoints: Checkpoints,
) -> Steps[dict[TopicPartition, Resumption]]:
    """Compare the local copies of some partitions with their logs."""
    positions = {
        partition: StoredPosition(
            checkpoint.offset, bytes(checkpoint.topic_id), None, checkpoint.leader_epoch
        )
        for partition in partitions
        if (checkpoint := checkpoints.get(partition)) is not None
    }
    return (yield from look_up_resumptions(cluster.topology, histories, positions, bytes))


def _learn(
    cluster: NetworkClient, names: Iterable[str], *, may_create: bool
) -> Steps[dict[str, TopicAncestry]]:
    """Fetch the metadata of topics, and return their histories. Raises BrokerError if one is missing."""
    histories = {}
    if wanted := list(dict.fromkeys(names)):
        request = metadata_request(wanted, may_create=may_create)
        request.with_history = True
        answer = yield from call(request, MetadataResponse)
        histories = histories_in(answer)
        check(answer.error_code, "the metadata")
        cluster.topology.learn(answer)
        for topic in answer.topics:
            is_missing = topic.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            check(
                topic.error_code,
                f"topic {topic.name}",
                "it does not exist" if is_missing else None,
                topic.name,
            )
    return histories


def _offsets(
    cluster: NetworkClient, partitions: list[TopicPartition], time: int, isolation: int = 0
) -> Steps[dict[TopicPartition, int]]:
    listed, errors = yield from ask_leaders(cluster.topology, dict.fromkeys(partitions, time), isolation)
    if errors:
        raise errors[0]
    return {partition: answer.offset for partition, answer in listed.items()}
