"""The consumer's automatic commits (`enable_auto_commit`): which offsets are committed, and when."""

from collections.abc import Iterable

from rafka.client.consumer.partition import AssignedPartition
from rafka.client.consumer.position_lookup import Positions
from rafka.client.errors import is_retriable
from rafka.client.group.coordinator import CoordinatorClient
from rafka.client.machine import ClientMachine
from rafka.client.outputs import Pending
from rafka.client.settings import ConsumerSettings
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now


class AutoCommitter:
    """Commits the offsets of processed records at intervals.

    It does nothing without a group, or with `enable_auto_commit` off.
    """

    def __init__(
        self, machine: ClientMachine, consuming: ConsumerSettings, group: CoordinatorClient | None
    ) -> None:
        self.due = MonoNs(0)
        """The time of the next automatic commit."""
        self.left: Positions = {}
        """Processed offsets of an earlier manual assignment that are not committed yet."""
        self._machine = machine
        self._interval_ns = consuming.auto_commit_interval_ms * MS
        self._group = group if consuming.enable_auto_commit else None
        self._commit: Pending[None] | None = None

    @property
    def is_enabled(self) -> bool:
        """Whether there are automatic commits."""
        return self._group is not None

    def offsets(self, states: Iterable[AssignedPartition]) -> Positions:
        """Return the offsets that may be committed now. None is below the application's own last commit."""
        if self._group is None:
            return {}
        return {
            state.place: state.at(max(state.safe, state.committed)) for state in states if state.has_position
        }

    def restart(self, now: Now) -> None:
        """Begin a new interval."""
        self.due = MonoNs(now.mono + self._interval_ns)

    def tick(self, states: Iterable[AssignedPartition], now: Now) -> None:
        """Commit if it is time."""
        if self._commit is not None and self._commit.is_done:
            error, self._commit = self._commit.error, None
            if error is not None and is_retriable(error):  # retry soon, with newer offsets
                self.due = min(self.due, MonoNs(now.mono + self._machine.settings.backoff_max_ms * MS))
        if self._group is None or self.due > now.mono or self._commit is not None:
            return
        self.restart(now)
        offsets, self.left = self.left | self.offsets(states), {}
        if offsets:
            # This commit is never retried: the application may have committed an earlier offset meanwhile. Its
            # result is not reported: the next commit covers it, and the heartbeat detects a lost membership.
            steps = self._group.commit(offsets, is_final=True)
            self._commit = self._machine.run(steps, now, "an automatic commit")
