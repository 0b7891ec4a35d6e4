"""Checks the invariants of a simulated streams group, using only the responses that its members get.

    SG1  no task is active on two members
    SG2  no process runs two replicas of one task
    SG3  a member stays known, and its epoch does not fall, whichever coordinator answers
    SG4  a member cannot commit for a task with an epoch from before it gave the task up

A member that the coordinator has removed runs on until it learns so. SG1 to SG3 therefore hold during a member's
lease: the time after a heartbeat in which no timeout can remove it.

A deposed coordinator answers heartbeats until it learns of its successor, as Kafka's does, because heartbeats write
nothing. Meanwhile the member's session runs out at the successor. So a heartbeat that a deposed coordinator may
have answered ends the lease.
"""

import attrs

from rafka.core.coordinator.group.streams.tasks import ACTIVE, TaskId
from rafka.sim.clients.shared_state import SharedState
from rafka.sim.oracles.allowances import UNSYNCED_ASSIGNMENTS
from rafka.sim.oracles.ledger import Violation


@attrs.define(eq=False)
class ThreadView:
    """What one member believes."""

    member_id: str
    process_id: str
    epoch: int = 0
    tasks: dict[TaskId, int] = attrs.field(factory=dict)
    """The role of each task that it runs, such as active or standby."""
    lease_end_ns: int = 0


@attrs.define(eq=False)
class StreamsOracle:
    """The checks of one group. Each raises Violation."""

    shared: SharedState
    _leased: list[ThreadView] = attrs.field(factory=list)

    def runs(self, view: ThreadView) -> None:
        """Check a member's tasks against those of the others."""
        self._leased = [member for member in self._leased if member is not view and self._is_leased(member)]
        if not self._is_leased(view):
            return
        self.shared.ledger.count("SG1", len(view.tasks))
        self.shared.ledger.count("SG2", len(view.tasks))
        for other in self._leased:
            for task, role in view.tasks.items():
                if role == ACTIVE == other.tasks.get(task):
                    raise Violation("SG1", f"task {task} is active on {other.member_id} and {view.member_id}")
                if task in other.tasks and other.process_id == view.process_id:
                    raise Violation(
                        "SG2", f"{other.member_id} and {view.member_id} run {task} in one process"
                    )
        self._leased.append(view)

    def told_epoch(self, view: ThreadView, epoch: int) -> None:
        """Check the member epoch in a response. -1 stands for a response that the member is unknown."""
        self.shared.ledger.count("SG3")
        if epoch < view.epoch and self._is_leased(view):
            raise Violation("SG3", f"{view.member_id} was in epoch {view.epoch}, and is now in {epoch}")

    def stale_commit(self, view: ThreadView, task: TaskId, *, is_accepted: bool) -> None:
        """Check the outcome of a commit for a task that the member has given up."""
        self.shared.ledger.count("SG4")
        if is_accepted:
            raise Violation("SG4", f"{view.member_id} committed for task {task} after giving it up")

    def _is_leased(self, view: ThreadView) -> bool:
        shared = self.shared
        is_running = shared.clock.time_ns < view.lease_end_ns
        return is_running and not shared.ledger.allows(UNSYNCED_ASSIGNMENTS, when=shared.knobs.flush_os)
