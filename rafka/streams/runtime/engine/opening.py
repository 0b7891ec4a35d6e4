"""Looks up where a task begins: its committed input offsets, and the ends of its changelogs.

The order of the requests matters. The offsets are fetched first, and only once no transaction has offsets pending.
Every transaction of a task commits offsets, so from then on no former owner can commit. The offsets' metadata says
where the former owner's changelog records end (see `offsets.py`). Without that metadata, the records lie below the
changelog's high watermark, which is read next. The last stable offset would not do, because a zombie's open
transaction holds it back.
"""

from collections.abc import Iterable
from typing import NamedTuple

from rafka.client.errors import BrokerError, check
from rafka.client.group.coordinator import CoordinatorClient
from rafka.client.network.network_client import NetworkClient
from rafka.client.network.topology import metadata_request
from rafka.client.offsets import EARLIEST, LATEST, TopicPartition, ask_leaders
from rafka.client.script import Steps, call
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.errors import ErrorCode
from rafka.core.types import Uuid
from rafka.streams.plan import SubtopologyPlan
from rafka.streams.runtime.engine.feeds import READ_COMMITTED
from rafka.streams.runtime.engine.offsets import StampedOffset, committed_offsets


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


def look_up_task(
    group: CoordinatorClient, plan: SubtopologyPlan, partition: int, *, is_active: bool
) -> Steps[TaskOpening]:
    """Look up a task's offsets and partitions, without retrying. Raises ClientError.

    Missing sink topics are created if the broker creates topics on demand.
    """
    cluster = group.cluster
    changelogs = [TopicPartition(store.changelog_topic, partition) for store in plan.stores]
    names = [tp.topic for tp in changelogs]
    if is_active:
        names += [*plan.input_topics, *plan.repartition_sinks]
    yield from _learn(cluster, names, may_create=False)
    sinks = plan.sink_topics if is_active else ()
    yield from _learn(cluster, sinks, may_create=True)
    cluster.track([*names, *sinks])
    # An answer from a broker that lags may remove a topic again at any `yield`, so all are read here at once.
    counts = cluster.topology.counts([*names, *sinks])
    ids = {name: cluster.topology.topic_id(name) for name in names}
    if forgotten := [name for name in (*names, *sinks) if name not in counts]:
        raise BrokerError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"topic {forgotten[0]}")
    # Inputs that are not joined may differ in their numbers of partitions.
    inputs = [
        TopicPartition(name, partition)
        for name in plan.input_topics
        if is_active and partition < counts[name]
    ]
    if is_active and not inputs:
        raise BrokerError(
            ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"partition {partition} of {plan.input_topics[0]}"
        )
    committed = (yield from committed_offsets(group, inputs)) if inputs else {}
    highs = yield from _offsets(cluster, inputs + changelogs, LATEST)
    for tp, (offset, *_) in committed.items():
        if offset > highs[tp]:  # a deposed leader says so only for a while
            why = f"it ends at offset {highs[tp]}, before the committed {offset}: see `rafka group reset-offsets`"
            raise BrokerError(ErrorCode.OFFSET_NOT_AVAILABLE, str(tp), why)
    starts = yield from _offsets(cluster, inputs + changelogs, EARLIEST)
    ends = highs | (yield from _offsets(cluster, inputs, LATEST, READ_COMMITTED))
    extents = {tp: PartitionExtent(ids[tp.topic], starts[tp], ends[tp]) for tp in inputs + changelogs}
    return TaskOpening(
        committed,
        {tp: extents[tp] for tp in inputs},
        {tp: extents[tp] for tp in changelogs},
        counts,
    )


def look_up_topics(cluster: NetworkClient, names: list[str]) -> Steps[dict[TopicPartition, PartitionExtent]]:
    """Make one attempt to find all partitions of some topics, each up to its last stable offset."""
    yield from _learn(cluster, names, may_create=False)
    cluster.track(names)
    counts, ids = cluster.topology.counts(names), {name: cluster.topology.topic_id(name) for name in names}
    if forgotten := [name for name in names if name not in counts]:
        raise BrokerError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"topic {forgotten[0]}")
    partitions = [TopicPartition(name, index) for name in names for index in range(counts[name])]
    starts = yield from _offsets(cluster, partitions, EARLIEST)
    ends = yield from _offsets(cluster, partitions, LATEST, READ_COMMITTED)
    return {
        partition: PartitionExtent(ids[partition.topic], starts[partition], ends[partition])
        for partition in partitions
    }


def _learn(cluster: NetworkClient, names: Iterable[str], *, may_create: bool) -> Steps[None]:
    if wanted := list(dict.fromkeys(names)):
        answer = yield from call(metadata_request(wanted, may_create=may_create), MetadataResponse)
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


def _offsets(
    cluster: NetworkClient, partitions: list[TopicPartition], time: int, isolation: int = 0
) -> Steps[dict[TopicPartition, int]]:
    listed, errors = yield from ask_leaders(cluster.topology, dict.fromkeys(partitions, time), isolation)
    if errors:
        raise errors[0]
    return {partition: answer.offset for partition, answer in listed.items()}
