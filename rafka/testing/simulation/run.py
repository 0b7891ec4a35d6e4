"""One run of a user's test with one seed.

A run takes over its forked process. If the test passes, the run returns. If the test fails, the run ends the process
from wherever the failure happens, because the user's code could catch an exception. A run has two phases:

    1  The cluster starts and the topics are created, without faults.
    2  The test runs. Faults happen for `faults_s`, and are then healed.

The simulator's `World` holds the nodes, the network and virtual time. Its `book` decides which faults happen.
"""

import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack
from contextvars import copy_context
from typing import Any, NoReturn, Protocol

from rafka.client.aio import Admin
from rafka.core.node.node import Node
from rafka.core.node.startup import Stage
from rafka.core.shape import value
from rafka.core.types import ConnId
from rafka.sim.chaos.nemesis import Nemesis
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.process import Boot
from rafka.sim.world.world import Stuck
from rafka.testing.simulation import places
from rafka.testing.simulation.admin import SimulationAdmin
from rafka.testing.simulation.application import ProcessFaults, is_failed_check
from rafka.testing.simulation.brokers import FaultyBrokers, world_of_plan
from rafka.testing.simulation.cluster import HELPERS, TEST, SimulatedCluster, attach
from rafka.testing.simulation.launch import full_name
from rafka.testing.simulation.loop import loop_of
from rafka.testing.simulation.output import log_without_copy
from rafka.testing.simulation.plan import SimulationPlan
from rafka.testing.simulation.results import RunEnd, RunExit, StoryLine, outcome_of_world
from rafka.testing.simulation.takeover import ProcessTakeover
from rafka.testing.unfired import FaultCall

RESPITE_MS = 500
"""The least time between two faults of nodes: a cluster that only elects leaders does not test an application."""


class RepeatableTest(Protocol):
    """A test that can be executed once in each fork of the worker."""

    @property
    def plan(self) -> SimulationPlan:
        """The test's seeds, cluster and faults."""

    def execute(self, run: "SeedRun", end: RunExit) -> NoReturn:
        """Do everything that belongs to one run of the test, and call `end`."""


@value
class SimulatedTest:
    """A test ready to run: its function with the arguments bound, the cluster that it was given, and its plan."""

    call: Callable[[], Awaitable[object]]
    cluster: SimulatedCluster
    plan: SimulationPlan

    def execute(self, run: "SeedRun", end: RunExit) -> NoReturn:
        """Run the test, which has no fixtures, and call `end`."""
        run.run(self, end)
        end(run.result())


class SeedRun:
    """One run: the simulated world, the event loop of the user's code, and the nemesis that injects faults.

    `only` lists the keys of the faults that may happen, or is None for all. `wrap` wraps each node's boot function.
    """

    def __init__(
        self,
        plan: SimulationPlan,
        seed: int,
        only: Sequence[str] | None,
        wrap: Callable[[Boot], Boot] = lambda boot: boot,
    ) -> None:
        self.seed = seed
        self._began_s = time.process_time()
        self.error: BaseException | None = None
        """The exception that has failed the test, if one has."""
        self._plan = plan
        self._chance = RandomStream(seed, "test")
        self._brokers = FaultyBrokers(plan, self._is_of_client)
        boots = [wrap(boot) for boot in self._brokers.boot_functions()]
        self.world = world_of_plan(plan, seed, boots, only, self._chance)
        self._nemesis = Nemesis(self.world, self._chance.fork("nemesis"), respite_ms=RESPITE_MS)
        self.loop = loop_of(self, self._chance.fork("loop"))
        self._takeover = ProcessTakeover(self.world, self.loop, self._fail)
        self._story: list[StoryLine] = []
        self._firings: dict[FaultCall, bool] = {}
        self._at_end = ExitStack()
        """The steps to take when the test has passed or failed."""

    def _is_of_client(self, conn: ConnId) -> bool:
        return any(conn in process.connections for process in self.loop.processes if process.name != HELPERS)

    def run(self, test: SimulatedTest, abort: RunExit) -> None:
        """Run the test. Return if it passes, and call `abort` if it fails."""
        self._test = test
        self._abort = abort
        self.loop.inherited_context = copy_context()
        world = self.world
        process = self.loop.new_process(TEST)
        helpers = self.loop.new_process(HELPERS)
        faults = ProcessFaults(world, TEST)
        process.takes_ack = lambda: not faults.strikes_ack("ack.lost")
        self._attach_cluster(test.cluster)
        self._at_end.callback(self._takeover.end)
        self._takeover.begin(self._chance.fork("user"), lambda line: self.tell(self.loop.current.name, line))
        task = self.loop.create_task(self._set_up(), context=helpers.context.copy())
        try:
            world.run(task.done)
            task.result()
            self._begin_faults()
            self.tell(TEST, "starts")
            task = self.loop.create_task(self._call(), context=process.context.copy(), name=TEST)
            world.run(task.done, limit_ms=int(self._plan.limit_s * 1000))
            task.result()
        except Stuck:
            location, stack = places.of_waiting(task)
            self._fail(f"Waiting at {location}: the test has not ended after {self.loop.time():.0f} s", stack)
        except BaseException as error:  # noqa: BLE001 – pytest's failures are no Exceptions
            self.raised(TEST, error)
        self._takeover.check_threads()
        self._check_background_tasks(has_failed=False)
        self._at_end.close()

    async def _set_up(self) -> None:
        """Wait until all nodes serve, and create the topics of the plan."""
        handle = self._test.cluster
        topics = self._plan.topics
        await handle.until(lambda: len(self.nodes()) == len(self.world.hosts))
        if self._plan.is_like_kafka:
            async with SimulationAdmin(handle.bootstrap) as upgrader:
                await upgrader.upgrade_metadata()
        if topics:
            async with Admin(handle.bootstrap) as admin:
                for name, partitions in topics.items():
                    await admin.create_topic(name, partitions)
            await handle.until(
                lambda: all(node.image.topic(name) for node in self.nodes() for name in topics)
            )

    async def _call(self) -> None:
        await self._test.call()

    def _attach_cluster(self, handle: SimulatedCluster) -> None:
        """Connect the test's handle to this run, so that the faults which it injects reach the brokers."""
        aimed_faults, ledger = attach(handle, self)
        for node_id, fault_lists in aimed_faults.items():
            self._brokers.aimed_faults[node_id] += fault_lists
        self._at_end.callback(lambda: self._firings.update(ledger.take_firings()))

    def _begin_faults(self) -> None:
        self.world.book.quiet = False
        self._nemesis.begin()
        heal_at_ns = self.world.time_ns + int(self._plan.faults_s * 1e9)
        self.world.at(heal_at_ns, lambda _: self.heal(), None)

    def nodes(self) -> list[Node]:
        """Return the nodes that serve."""
        machines: list[Any] = [
            host.process.machine for host in self.world.hosts if host.process and host.is_up
        ]
        return [machine.core for machine in machines if machine.core.startup.stage is Stage.SERVING]

    def heal(self) -> None:
        """End the faults."""
        if self._nemesis.is_active:
            self.tell("faults", "end")
            self._nemesis.heal()

    def tell(self, who: str, text: str) -> None:
        """Add a line to the timeline."""
        self._story.append((self.world.time_ns, who, text))

    def turned(self) -> None:
        """Check the process after a turn of the loop."""
        self._takeover.turned()

    # ---- ends ----------------------------------------------------------------------------------------

    def unhandled(self, message: str, error: BaseException | None) -> None:
        """Note an error that no task has caught. A failed assertion fails the test."""
        if error is not None and is_failed_check(error):
            self.raised(self.loop.current.name, error)
        self.tell(self.loop.current.name, message if error is None else f"{message}: {error!r}")
        log_without_copy(message, error)

    def raised(self, who: str, error: BaseException) -> NoReturn:
        """Fail the test with an exception."""
        self.error = error
        location, details = places.of_exception(error)
        if who != TEST and not is_failed_check(error):
            details += f"It has ended {who}. If a supervisor would start it again, name it in `restart_on`.\n"
        summary = str(error).partition("\n")[0]
        self._fail(f"{type(error).__name__} at {location}: {summary}".removesuffix(": "), details)

    def escaped(self, what: str) -> NoReturn:
        """Fail the test, because the running code leaves the simulation."""
        self._takeover.escaped(what)

    def _fail(self, violation: str, details: str) -> NoReturn:
        """Fail the test. `violation` is the summary of the failure."""
        self._check_background_tasks(has_failed=True)
        self._at_end.close()
        self._abort(self.result(violation, details))

    def _check_background_tasks(self, *, has_failed: bool) -> None:
        """Note the errors of tasks that nothing has awaited. A failed assertion fails a test that would pass."""
        for process, error in self.loop.untaken_errors():
            if not has_failed and is_failed_check(error):
                self.raised(process.name, error)
            self.tell(process.name, f"has never awaited a task that ended with {error!r}")

    def result(self, violation: str = "", details: str = "") -> RunEnd:
        """Return the result of the run. `violation` is the summary of the failure, or "" if the test has passed."""
        self.tell(TEST, "fails" if violation else "passes")
        outcome = outcome_of_world(self.world, self.seed, violation, time.process_time() - self._began_s)
        classes = () if self.error is None else tuple(map(full_name, type(self.error).__mro__))
        return RunEnd(
            outcome, details, self._story if violation else [], self._firings, error_classes=classes
        )
