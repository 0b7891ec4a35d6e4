"""Starting offsets: the group's committed offset, or else the one that `auto_offset_reset` or a seek asks for."""

from rafka.client.batches.fetcher import back_off
from rafka.client.consumer.partition import AssignedPartition
from rafka.client.errors import ClientError, NoOffset, TimedOut, is_retriable
from rafka.client.group.coordinator import CoordinatorClient
from rafka.client.network.network_client import NetworkClient
from rafka.client.network.offset_lookup import try_list_offsets
from rafka.client.network.script_runner import ScriptRunner
from rafka.client.offsets import Position, TopicPartition
from rafka.client.outputs import Pending
from rafka.client.script import Steps
from rafka.client.settings import LATEST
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

    def tick(self, states: list[AssignedPartition], now: Now) -> bool:
        """Look up the positions that are unknown. Return whether a look-up has ended, which needs another turn."""
        has_ended = self._pending is not None
        if self._pending is not None:
            if not self._pending.is_done:
                return False
            self._take(self._pending, now)
            self._pending = None
        unpositioned = [state for state in states if not state.has_position and state.retry_at <= now.mono]
        topics = self._cluster.topology.topics
        in_known_topics = [
            state
            for state in unpositioned
            if state.place.topic in topics and not topics[state.place.topic].error
        ]
        unpositioned = in_known_topics or unpositioned  # a missing topic holds up no other
        self._versions = {state: state.version for state in unpositioned}
        if unpositioned:
            timeout_ms = self._cluster.settings.operation_timeout_ms
            self._pending = self._scripts.run(
                self._look_up(unpositioned), now, "finding the starting offsets", timeout_ms
            )
            has_ended |= self._pending.is_done
        return has_ended

    def _look_up(self, states: list[AssignedPartition]) -> Steps[Positions]:
        """Return the starting offsets of the partitions whose leaders answer.

        A partition's `place` is its topic and index, and `reset` is the timestamp that a seek has asked for. Its
        `fallback` is a position that replaces `auto_offset_reset` if the group has no offset.
        """
        times = {state.place: state.reset for state in states}
        positions = {state.place: state.fallback for state in states if state.fallback is not None}
        if self._group is not None:
            asked = [state.place for state in states if not state.ignores_committed and state.reset is None]
            positions |= yield from self._group.committed(asked, is_final=True)
        wanted: dict[TopicPartition, int] = {}
        for partition, time in times.items():
            if partition not in positions:
                timestamp = self._policy if time is None else time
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
        }
        # A partition without a record of that time or later starts at its end.
        missing = [partition for partition in listed if partition not in positions]
        ends = yield from try_list_offsets(self._cluster, dict.fromkeys(missing, LATEST), self._isolation)
        return positions | {partition: Position(reported.offset) for partition, reported in ends.items()}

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
