"""Remembers how far a program's output has reached, and checks that the output topics still have those records.

A program stores the ends in the transaction that writes the records. A cluster's restore or a consistent failover
takes both back together, and so raises no alarm. An undelete or a log repair takes back only the records.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from rafka.client.continuity.failovers import lost_output_text
from rafka.client.network.topology import Topology
from rafka.client.offsets import EARLIEST, LATEST, TopicPartition
from rafka.client.positions import (
    FAILOVER_LEAP,
    StoredPosition,
    TopicAncestry,
    look_up_resumptions,
)
from rafka.client.reports.lineage.divergence import POSSIBLE_LOSS_PHRASE, DivergenceKind
from rafka.client.reports.lineage.record import topic_tag
from rafka.client.reports.records import offsets_at
from rafka.client.script import Steps, call
from rafka.core.api.describe_configs_request import DescribeConfigsRequest, DescribeConfigsResource
from rafka.core.api.describe_configs_response import DescribeConfigsResponse
from rafka.core.metadata.image import TOPIC

STORED_ENDS_MAX: Final = 8
"""The most ends that are stored in one place. An undelete loses the newest records, so the newest ends are stored."""
END_OFFSETS_CHARS_MAX: Final = 1500
"""The room for the bare end offsets of all partitions. A program that needs more is marked by every plain failover."""


class OutputEnd(NamedTuple):
    """The offset after the last record that a program has written to a partition, and what identifies that log."""

    topic: str
    topic_tag: str
    history_tag: str
    partitions: int
    partition: int
    leader_epoch: int
    offset: int

    @classmethod
    def from_json(cls, fields: Sequence[Any]) -> "OutputEnd":
        return cls._make([*map(str, fields[:3]), *map(int, fields[3:7])])

    @property
    def place(self) -> TopicPartition:
        return TopicPartition(self.topic, self.partition)

    def continues(self, earlier: "OutputEnd") -> bool:
        """Whether the same leader has only appended to the same topic since an earlier end."""
        return self.offset >= earlier.offset and self._replace(offset=earlier.offset) == earlier


class OutputProblem(NamedTuple):
    """Something that has happened to an output topic."""

    kind: DivergenceKind
    cause: str
    facts: object
    """What distinguishes this event from another with the same cause."""


class OutputEnds:
    """The ends of one writer's output. Its scripts can be retried, and the writer may go on while one runs."""

    def __init__(self) -> None:
        self._ends: dict[TopicPartition, OutputEnd] = {}
        """In the order in which the partitions were last written."""
        self._unverified: dict[OutputEnd, None] = {}
        """The ends that were loaded, or that a write to a changed log has replaced."""
        self._history_tags: dict[str, str] = {}
        """The tag of the history id, by the tag of each topic id that has been seen."""
        self._offsets: dict[str, list[int]] = {}

    @property
    def topics(self) -> list[str]:
        return list(dict.fromkeys(partition.topic for partition in self._ends))

    @property
    def needs_check(self) -> bool:
        return bool(self._unverified)

    def newest(self, topic: str | None = None) -> list[OutputEnd]:
        """Return the ends to store, of one topic or of all."""
        return [end for end in self._ends.values() if topic in (None, end.topic)][-STORED_ENDS_MAX:]

    def load(self, stored: Iterable[OutputEnd]) -> None:
        for end in stored:
            if end.offset >= self._ends.get(end.place, end).offset:
                self._ends[end.place] = end
            self._unverified[end] = None

    def end_offsets(self, topic: str | None = None) -> dict[str, list[int]]:
        """Return the bare offsets to store, of one topic or of all. There are none if they are too many."""
        offsets = {name: list(ends) for name, ends in self._offsets.items() if topic in (None, name)}
        return offsets if len(str(offsets)) <= END_OFFSETS_CHARS_MAX else {}

    def load_offsets(self, stored: Iterable[Mapping[str, Sequence[int]]]) -> None:
        self.note_offsets(highest_offsets([self._offsets, *stored]))

    def note_offsets(self, offsets: Mapping[TopicPartition, int]) -> None:
        """Like `advance`, for records that are checked only after a failover, as those of repartition topics are."""
        for (topic, index), offset in offsets.items():
            ends = self._offsets.setdefault(topic, [])
            ends += [0] * (index + 1 - len(ends))
            ends[index] = offset

    def identify(self, histories: Iterable[TopicAncestry]) -> None:
        """Note the history ids of output topics, by which another cluster's copies are recognised."""
        self._history_tags |= {
            topic_tag(history.topic_id): topic_tag(history.history_id) for history in histories
        }

    def advance(self, topology: Topology, offsets: Mapping[TopicPartition, int]) -> None:
        """Note the ends of records that were just written. `topology` is that of their producer."""
        self.note_offsets(offsets)
        for partition, offset in offsets.items():
            end = self._end_at(topology, partition, offset)
            earlier = self._ends.pop(partition, None)
            if earlier is not None and earlier.topic_tag == end.topic_tag:
                # A check may have seen newer metadata than the producer has.
                end = end._replace(
                    partitions=max(end.partitions, earlier.partitions),
                    leader_epoch=max(end.leader_epoch, earlier.leader_epoch),
                )
            if earlier is not None and not end.continues(earlier):
                self._unverified[earlier] = None
            self._ends[partition] = end

    def _end_at(self, topology: Topology, partition: TopicPartition, offset: int) -> OutputEnd:
        topic, index = partition
        tag = topic_tag(topology.topic_id(topic))
        count = topology.counts([topic]).get(topic, 0)
        return OutputEnd(
            topic, tag, self._history_tags.get(tag, tag), count, index, topology.epoch(*partition), offset
        )

    def check(self, topology: Topology, histories: Mapping[str, TopicAncestry]) -> Steps[list[OutputProblem]]:
        """Compare the ends with their logs, and return each problem once. Unchanged topics cost no request.

        A topic that `histories` lacks is left for later: it may be undeleted, or no longer be needed.
        """
        self.identify(histories.values())
        unverified = list(self._unverified)
        changed = [end for end in self._ends.values() if end != self._end_at(topology, end.place, end.offset)]
        suspects = [
            end
            for end in dict.fromkeys([*unverified, *changed])
            if end.topic in histories and not histories[end.topic].is_mirrored
        ]
        losses = {}
        problems = []
        for end in suspects:
            history = histories[end.topic]
            losses[end] = yield from _loss(topology, end, history)
            if problem := losses[end] or (yield from _growth(topology, end, history)):
                problems.append(problem)
        for end in unverified:
            self._unverified.pop(end, None)
        for end, loss in losses.items():
            if self._ends.get(end.place) != end:
                continue
            if loss:
                del self._ends[end.place]
            else:
                self._ends[end.place] = self._end_at(topology, end.place, end.offset)
        return problems


def highest_offsets(stored: Iterable[Mapping[str, Sequence[int]]]) -> dict[TopicPartition, int]:
    """Merge the `end_offsets` of several writers."""
    highest: dict[TopicPartition, int] = {}
    for offsets in stored:
        for topic, ends in offsets.items():
            for index, end in enumerate(ends):
                partition = TopicPartition(topic, index)
                highest[partition] = max(end, highest.get(partition, 0))
    return highest


def _loss(topology: Topology, end: OutputEnd, history: TopicAncestry) -> Steps[OutputProblem | None]:
    if history.identities(topic_tag).isdisjoint((end.topic_tag, end.history_tag)):
        cause = f"{end.topic} was deleted and created again, so it lacks the records that were written before"
        return OutputProblem(DivergenceKind.LOST_OUTPUT, cause, history.history_id)
    surviving = yield from _surviving_offset(topology, end, history)
    if surviving < end.offset:
        cause = lost_output_text(end.place, end.offset)
        return OutputProblem(DivergenceKind.LOST_OUTPUT, cause, end)
    if (yield from _was_emptied(topology, end)):
        cause = f"{end.topic} has lost records that compaction would have kept, as after a restore that left it out"
        return OutputProblem(DivergenceKind.LOST_OUTPUT, cause, (history.history_id, end))
    if history.has_failed_over_since(end.leader_epoch):
        cause = f"{end.topic} has failed over without --consistent, {POSSIBLE_LOSS_PHRASE}"
        return OutputProblem(DivergenceKind.LOST_OUTPUT, cause, (history.topic_id, history.failover_epoch))
    return None


def _surviving_offset(topology: Topology, end: OutputEnd, history: TopicAncestry) -> Steps[int]:
    """Return the offset up to which a log still has the records that it had at `end`."""
    is_other_copy = topic_tag(history.topic_id) != end.topic_tag
    if is_other_copy and end.partition not in topology.topics[end.topic].leaders:
        return 0
    # Produce does not return the leader epoch, so the stored one may be a few elections old. Restores and failovers
    # skip far more epochs than that.
    leader_epoch = end.leader_epoch + FAILOVER_LEAP // 2
    if end.leader_epoch >= 0 and leader_epoch < topology.epoch(*end.place):
        positions = {end.place: StoredPosition(end.offset, leader_epoch=leader_epoch)}
        resumptions = yield from look_up_resumptions(topology, {end.topic: history}, positions, topic_tag)
        if lost := resumptions[end.place].lost:
            return lost.start
    return (yield from offsets_at(topology, [end.place], LATEST))[end.place]


def _was_emptied(topology: Topology, end: OutputEnd) -> Steps[bool]:
    """Whether a log begins after the program's last record, although its topic has no retention to explain that."""
    start = (yield from offsets_at(topology, [end.place], EARLIEST))[end.place]
    return (
        start >= end.offset and (yield from _cleanup_settings(end.topic)).get("cleanup.policy") == "compact"
    )


def _growth(topology: Topology, end: OutputEnd, history: TopicAncestry) -> Steps[OutputProblem | None]:
    count = topology.counts([end.topic]).get(end.topic, 0)
    if not 0 < end.partitions < count:
        return None
    if (yield from tombstone_retention_ms(end.topic)) is None:
        return None
    return OutputProblem(DivergenceKind.MOVED_KEYS, growth_text(end.topic, count), history.history_id)


def _cleanup_settings(topic: str) -> Steps[dict[str, str]]:
    names = ["cleanup.policy", "delete.retention.ms"]
    resource = DescribeConfigsResource(resource_type=TOPIC, resource_name=topic, configuration_keys=names)
    response = yield from call(DescribeConfigsRequest(resources=[resource]), DescribeConfigsResponse)
    return {config.name: config.value or "" for result in response.results for config in result.configs}


def tombstone_retention_ms(topic: str) -> Steps[int | None]:
    """Return a topic's `delete.retention.ms`. None if the topic is not compacted, or its settings are hidden."""
    settings = yield from _cleanup_settings(topic)
    return int(settings["delete.retention.ms"]) if "compact" in settings.get("cleanup.policy", "") else None


def growth_text(topic: str, partitions: int) -> str:
    """Return the cause of a divergence of the kind MOVED_KEYS."""
    return f"{topic} has grown to {partitions} partitions, so changed and deleted rows can stay in their old partitions"
