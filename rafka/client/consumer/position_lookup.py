"""Starting offsets: the group's committed offset, or else the one that `auto_offset_reset` or a seek asks for."""

from collections.abc import Iterable

from rafka.client.batches.fetcher import back_off
from rafka.client.consumer.partition import AssignedPartition, without_position
from rafka.client.errors import ClientError, NoOffset, TimedOut, is_retriable
from rafka.client.group.coordinator import CoordinatorClient
from rafka.client.network.network_client import NetworkClient
from rafka.client.network.offset_lookup import try_list_offsets
from rafka.client.network.script_runner import ScriptRunner
from rafka.client.offsets import Position, TopicPartition
from rafka.client.outputs import Pending
from rafka.client.script import Steps
from rafka.client.settings import EARLIEST, LATEST
from rafka.core.errors import ErrorCode
from rafka.core.types import Now

Positions = dict[TopicPartition, Position]


class PositionLookup:
    """Finds the positions of the assigned partitions that have none, with one look-up running at a time."""

    def __init__(
        self,
        cluster: NetworkClient,
        scripts: ScriptRunner,
        group: CoordinatorClient | None,
        policy: int | None,
        isolation: int,
    ) -> None:
        self.error: ClientError | None = None
        """A permanent error of a look-up, for the next poll to raise."""
        self._cluster = cluster
        self._scripts = scripts
        self._group = group
        self._policy = policy
        """`auto_offset_reset` as EARLIEST or LATEST. None if a missing offset is an error."""
        self._isolation = isolation
        self._pending: Pending[Positions] | None = None
        self._versions: dict[AssignedPartition, int] = {}
        """The version of each partition when its look-up began. A seek or a revocation changes the version."""
        self._first_counts: dict[str, int] = {}
        """The number of partitions that each subscribed topic had when the consumer first heard of it."""

    @property
    def is_resetting(self) -> bool:
        """Whether the look-up that is running replaces a position that was out of range."""
        return self._pending is not None and any(state.refused is not None for state in self._versions)

    def note_subscription(self, names: Iterable[str]) -> None:
        """Note the partitions that exist now. One that is created later has only new records, so all are read."""
        for name in names:
            topic = None if name in self._first_counts else self._cluster.topology.topics.get(name)
            if topic is not None and topic.error in (0, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION):
                self._first_counts[name] = 0 if topic.error else len(topic.leaders)

    def tick(self, states: list[AssignedPartition], now: Now) -> bool:
        """Look up the positions that are unknown. Return whether a look-up has ended, which needs another turn."""
        has_ended = self._pending is not None
        if self._pending is not None:
            if not self._pending.is_done:
                return False
            self._take(self._pending, now)
            self._pending = None
        if not (unpositioned := without_position(states, now)):
            self._versions = {}
            return has_ended
        topics = self._cluster.topology.topics
        in_known_topics = [
            state
            for state in unpositioned
            if state.place.topic in topics and not topics[state.place.topic].error
        ]
        unpositioned = in_known_topics or unpositioned  # a missing topic holds up no other
        self._versions = {state: state.version for state in unpositioned}
        timeout_ms = self._cluster.settings.operation_timeout_ms
        self._pending = self._scripts.run(
            self._look_up(unpositioned), now, "finding the starting offsets", timeout_ms
        )
        return has_ended or self._pending.is_done

    def _look_up(self, states: list[AssignedPartition]) -> Steps[Positions]:
        """Return the starting offsets of the partitions whose leaders answer.

        A partition's `place` is its topic and index, and `reset` is the timestamp that a seek has asked for. Its
        `fallback` is a position that replaces `auto_offset_reset` if the group has no offset.
        """
        times = {state.place: self._start_of(state) for state in states}
        refused = {state.place: state.refused[0].offset for state in states if state.refused is not None}
        positions = {state.place: state.fallback for state in states if state.fallback is not None}
        if self._group is not None:
            asked = [state.place for state in states if not state.ignores_committed and state.reset is None]
            positions |= yield from self._group.committed(asked, is_final=True)
        wanted: dict[TopicPartition, int] = {}
        for partition, timestamp in times.items():
            if partition not in positions:
                if timestamp is None:
                    raise NoOffset(
                        f"{partition}: no valid offset, and auto_offset_reset is none; seek to one"
                    )
                wanted[partition] = timestamp
        listed = yield from try_list_offsets(self._cluster, wanted, self._isolation)
        positions |= {
            partition: Position(reported.offset)
            for partition, reported in listed.items()
            if reported.offset >= 0
            and not (
                self._policy == LATEST and partition in refused and reported.offset <= refused[partition]
            )
        }
        # A partition starts at its end if it has no record of that time or later, or, with the policy LATEST, if its
        # position was beyond the end.
        missing = [partition for partition in listed if partition not in positions]
        ends = yield from try_list_offsets(self._cluster, dict.fromkeys(missing, LATEST), self._isolation)
        return positions | {partition: Position(reported.offset) for partition, reported in ends.items()}

    def _start_of(self, state: AssignedPartition) -> int | None:
        """Return the timestamp at which a partition starts without a committed offset. None if that is an error."""
        if state.reset is not None:
            return state.reset
        topic, index = state.place
        is_new = index >= self._first_counts.get(topic, index + 1)
        if self._policy == LATEST and (is_new or state.refused is not None):
            return EARLIEST  # the end would skip stored records
        return self._policy

    def _take(self, pending: Pending[Positions], now: Now) -> None:
        error = pending.error
        positions = pending.result() if error is None else {}
        for state, version in self._versions.items():
            if state.version != version:
                continue
            if state.place in positions:
                state.found(positions[state.place], self._cluster.topology.epoch(*state.place))
                continue
            back_off(state, self._cluster, now)
            if error is not None and not isinstance(error, TimedOut) and not is_retriable(error):
                self.error = error
