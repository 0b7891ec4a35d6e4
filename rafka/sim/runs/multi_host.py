"""One simulated run of several hosts: the phases of `single_node.py`, with a liveness phase after the chaos.

    1  boot
    2  chaos: at most a minority of hosts is faulty at once, unless the run is beyond the budget
    3  core: at least a majority is healed and connected, and the faults of the other hosts become permanent. The
       core must meet all liveness conditions within a limit of time and events
    4  settle: all faults are healed, and clients finish their work
    5  verify

A subclass defines the hosts' machines and the clients. The idea of a core is from TigerBeetle's simulator.
"""

from abc import abstractmethod
from collections.abc import Sequence

from rafka.sim.chaos.budget import minority
from rafka.sim.oracles.ledger import Ledger, Violation
from rafka.sim.runs.single_node import SETTLE_EVENTS, SETTLE_MS, Run
from rafka.sim.world.host import Host
from rafka.sim.world.process import Boot

CORE_MS = 60_000
CORE_EVENTS = 2_000_000
"""The limits of phase 3. The event limit detects livelocks."""
STEP_MS = 100


class MultiHostRun(Run):
    """The base of runs with several hosts."""

    @abstractmethod
    def _boots(self) -> list[Boot]:
        """Return a boot function for each of the `knobs.nodes` hosts."""

    @abstractmethod
    def _unmet(self, core: list[Host]) -> list[str]:
        """Return the liveness conditions that the core does not meet yet, such as "LV1: …"."""

    def _build_ledger(self) -> Ledger:
        """Return a ledger that leaves durability checks to the oracles."""
        return Ledger(self.world.disk, {}, fsync=False)

    def _crashed(self, host: Host, how: str) -> None:
        """Skip the single-node check after a crash."""

    def _audit(self, host: Host) -> None:
        """Skip the single-node check after a start."""

    # ---- phases --------------------------------------------------------------------------------------

    def _settle(self) -> None:
        self._check_core_liveness()
        self._phase = "settle"
        self._end_faults(None)
        self.shared.is_over = True
        self._restart_clients()
        self.world.pass_time(STEP_MS)
        self._supervise_on()
        for client in self.world.clients:
            client.sleeps_until = 0
            if not client.is_done:
                client.hang_up()
        self.world.run(limit_ms=SETTLE_MS, events_max=SETTLE_EVENTS)

    def _end_faults(self, core: Sequence[Host] | None) -> None:
        """Heal the hosts of a core, or all hosts if `core` is None."""
        self.nemesis.heal(core)

    def _supervise_on(self, _: None = None) -> None:
        """Supervise all hosts periodically from now on."""
        self._supervise()
        self.world.at(self.world.time_ns + STEP_MS * 1_000_000, self._supervise_on, None)

    def _check_core_liveness(self) -> None:
        self._phase = "core"
        world = self.world
        core = self._core()
        self._end_faults(core)
        until = world.time_ns + CORE_MS * 1_000_000
        events_before = world.popped  # the number of events handled so far
        unmet = ["not checked yet"]
        while unmet and world.time_ns < until and world.popped - events_before < CORE_EVENTS:
            self._supervise()
            world.pass_time(STEP_MS)
            unmet = self._unmet(core)
        self.ledger.count("cores that went on")
        if unmet:
            name, _, description = unmet[0].partition(": ")
            names = ", ".join(host.name for host in core)
            invariant = "LV8" if world.popped - events_before >= CORE_EVENTS else name
            raise Violation("LV", f"{invariant}: the core of {names} makes no progress: {description}")

    def _core(self) -> list[Host]:
        """Draw the core: at least a majority, preferring hosts that are not dead and that vote."""
        chance = self.chance.fork("core")
        budget = self.nemesis.budget
        hosts = sorted(
            self.world.hosts,
            # The draw is below 1, so it only shuffles within each class: healthy hosts first, then dead ones, then
            # those without a vote.
            key=lambda host: chance.draw() + (host in budget.dead) + 2 * (host in budget.joining),
        )
        majority = len(hosts) - minority(len(hosts))
        size = majority + chance.below(len(hosts) - majority + 1)
        return sorted(hosts[:size], key=lambda host: host.number)
