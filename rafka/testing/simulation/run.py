"""One run of a user's test with one seed.

A run takes over its forked process. If the test passes, the run returns. If the test fails, the run ends the process
from wherever the failure happens, because the user's code could catch an exception. A run has two phases:

    1  The cluster starts and the topics are created, without faults.
    2  The test runs. Faults happen for `faults_s`, and are then healed.

The simulator's `World` holds the nodes, the network and virtual time. Its `book` decides which faults happen, and
its `popped` counts the events that it has handled. An "escape" is the use of a real socket, thread or subprocess.
"""

import asyncio
import gc
import signal
import sys
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack
from contextvars import copy_context
from typing import Any, NoReturn, Protocol

from rafka.client.aio import Admin
from rafka.core.config.settings import Settings
from rafka.core.machine import Entropy
from rafka.core.node.node import Node, NodeIdentity
from rafka.core.node.quorum.config import QuorumConfig
from rafka.core.node.startup import Stage
from rafka.core.shape import value
from rafka.core.time_units import MS
from rafka.core.types import ConnId
from rafka.sim.chaos.nemesis import Nemesis
from rafka.sim.fault_profiles import Profile
from rafka.sim.outcome import Outcome
from rafka.sim.profile import levels_of
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.broker import CheckedBroker
from rafka.sim.world.cluster import cluster, current_broker
from rafka.sim.world.process import WALL_MS, Boot, HostLatencies
from rafka.sim.world.world import Stuck, World
from rafka.testing.clock import Clock
from rafka.testing.faults import Fault, FaultyNode
from rafka.testing.groups.watch import ConsumerWatch
from rafka.testing.like_kafka.answers import KafkaAnswers
from rafka.testing.simulation import isolation, places
from rafka.testing.simulation.admin import SimulationAdmin
from rafka.testing.simulation.application import ProcessFaults, is_failed_check
from rafka.testing.simulation.cluster import HELPERS, TEST, SimulatedCluster, attach
from rafka.testing.simulation.launch import full_name
from rafka.testing.simulation.loop import loop_of
from rafka.testing.simulation.measuring import is_debugged
from rafka.testing.simulation.output import copied_output, log_without_copy
from rafka.testing.simulation.plan import FAULTS, SimulationPlan
from rafka.testing.simulation.run_warnings import RunWarning
from rafka.testing.simulation.shared_files import FileUse
from rafka.testing.unfired import FaultCall

RESPITE_MS = 500
"""The least time between two faults of nodes: a cluster that only elects leaders does not test an application."""
COLLECT_EVENTS = 200_000
"""The garbage collector runs after this many events, so that it runs at the same points in every repetition."""
THREADS_EVENTS = 100
"""Threads are counted after so many events."""
BLOCKED_S = 60
"""The real time after which a callback that has not returned fails the test."""
WAY_OUT = "Replace it with a fake, or test it against the real broker of `rafka_broker`."
StoryLine = tuple[int, str, str]
"""A time in ns, a process, and what it did or printed."""


@value
class RunEnd:
    """The result of a run."""

    outcome: Outcome
    details: str
    """The traceback of the failure, if there was one."""
    story: list[StoryLine]
    """What the processes did and printed. Empty if the run passed."""
    firings: dict[FaultCall, bool]
    """For each call that has injected an aimed fault, whether that fault has fired."""
    skipped: str = ""
    """The reason why the test or a fixture has skipped the test, or "" if neither has."""
    xfailed: str = ""
    """The reason that the test or a fixture has given to `pytest.xfail`, or "" if neither has called it."""
    warnings: tuple[RunWarning, ...] = ()
    files: FileUse = FileUse({}, {})
    files_note: str = ""
    """For the report, if the seed fails only with, or only without, the files of earlier seeds."""
    error_classes: tuple[str, ...] = ()
    """The full names of the class and the base classes of the exception that has failed the test."""
    suspect_phase: str = ""
    """pytest's phase "setup" or "call", if that has failed and a repeated set-up of the fixtures may be the cause."""


RunExit = Callable[[RunEnd], NoReturn]
"""Takes the result of a run, and ends its process."""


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
    """One run: the simulated world, the event loop of the user's code, and the nemesis that injects faults into
    nodes.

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
        chance = self._chance = RandomStream(seed, "test")
        addresses = (
            [f"10.0.0.{index + 1}" for index in range(plan.nodes)] if plan.nodes > 1 else ["127.0.0.1"]
        )
        latency_chance = chance.fork("latencies")
        self._aimed_faults: defaultdict[int, list[list[Fault]]] = defaultdict(list)
        """For each node id, the lists to which the test adds its aimed faults, once the test has started."""
        self._firings: dict[FaultCall, bool] = {}
        self.world = World(
            seed,
            [wrap(boot) for boot in cluster(addresses, plan.settings, make_broker=self._faulty_broker)],
            levels=levels_of(Profile(TEST, plan.faults), chance.fork("levels"), plan.nodes, FAULTS),
            only=only,
            latencies=HostLatencies(
                disk_ns=latency_chance.one_of(100_000, MS),
                net_ns=latency_chance.one_of(100_000, MS),
                turn_ns=20_000,
            ),
        )
        self.world.book.add_kinds(FAULTS)
        self._nemesis = Nemesis(self.world, chance.fork("nemesis"), respite_ms=RESPITE_MS)
        self.loop = loop_of(self, chance.fork("loop"))
        self._story: list[StoryLine] = []
        self._taken_over = ExitStack()
        """The steps that give the process back when the test has ended."""
        self._threads = isolation.thread_count()
        """The count of threads above which the test has started one."""
        self._count_at = 0
        self._collect_at = COLLECT_EVENTS
        self._popped = -1
        """The world's count of events at the last alarm."""

    def _faulty_broker(
        self, settings: Settings, identity: NodeIdentity, entropy: Entropy, quorum: QuorumConfig
    ) -> CheckedBroker:
        """Return a broker that applies the test's aimed faults."""
        broker = current_broker(settings, identity, entropy, quorum)
        broker.protocol.has_plain = False  # the faults must see every request decoded
        broker.node = FaultyNode(
            broker.core,
            self._aimed_faults[identity.node_id],
            Clock(),
            ConsumerWatch(),
            kafka_answers=KafkaAnswers(broker.core) if self._plan.is_like_kafka else None,
            is_of_client=self._is_of_client,
        )
        return broker

    def _is_of_client(self, conn: ConnId) -> bool:
        return any(conn in process.connections for process in self.loop.processes if process.name != HELPERS)

    def run(self, test: SimulatedTest, abort: RunExit) -> None:
        """Run the test. Return if it passes, and call `abort` if it fails."""
        self._test = test
        self._abort = abort
        if isolation.thread_count() > self._threads:
            # The threads of a fixture may start further ones, which a count cannot tell from the test's.
            self._threads = sys.maxsize
        self.loop.inherited_context = copy_context()
        world, plan = self.world, self._plan
        process, helpers = self.loop.new_process(TEST), self.loop.new_process(HELPERS)
        faults = ProcessFaults(world, TEST)
        process.takes_ack = lambda: not faults.strikes_ack("ack.lost")
        aimed_faults, ledger = attach(self._test.cluster, self)
        for node_id, fault_lists in aimed_faults.items():
            self._aimed_faults[node_id] += fault_lists
        self._taken_over.callback(lambda: self._firings.update(ledger.take_firings()))
        self._take_over()
        task = self.loop.create_task(self._set_up(), context=helpers.context.copy())
        try:
            world.run(task.done)
            task.result()
            world.book.quiet = False
            self._nemesis.begin()
            world.at(world.time_ns + int(plan.faults_s * 1e9), lambda _: self.heal(), None)
            self.tell(TEST, "starts")
            task = self.loop.create_task(self._call(), context=process.context.copy(), name=TEST)
            world.run(task.done, limit_ms=int(plan.limit_s * 1000))
            task.result()
        except Stuck:
            location, stack = places.of_waiting(task)
            self._finish(
                f"Waiting at {location}: the test has not ended after {self.loop.time():.0f} s", stack
            )
        except BaseException as error:  # noqa: BLE001 – pytest's failures are no Exceptions
            self.raised(TEST, error)
        self._count_threads()
        self._check_background_tasks(has_failed=False)
        self._taken_over.close()

    async def _set_up(self) -> None:
        handle, topics = self._test.cluster, self._plan.topics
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

    def _take_over(self) -> None:
        """Give this process the world's clocks and loop, and collect what it prints."""
        loop: Any = self.loop
        chance = self._chance.fork("user").random
        isolation.enter(lambda: self.world.time_ns, WALL_MS * MS, loop.block, chance)
        self._taken_over.callback(isolation.leave)
        isolation.guard(self.escaped)
        isolation.divert_sigterm(self._handle_sigterm)
        asyncio._set_running_loop(loop)  # noqa: SLF001 – the way for other event loops
        self._taken_over.callback(asyncio._set_running_loop, None)  # noqa: SLF001
        self._taken_over.callback(setattr, asyncio, "all_tasks", asyncio.all_tasks)
        vars(asyncio)["all_tasks"] = lambda *_, **__: {task for task in loop.current.tasks if not task.done()}
        sys.set_asyncgen_hooks(None, lambda generator: loop.create_task(generator.aclose()))
        self._taken_over.enter_context(copied_output(lambda line: self.tell(loop.current.name, line)))
        signal.signal(signal.SIGALRM, self._alarm)
        signal.setitimer(signal.ITIMER_REAL, BLOCKED_S / 2, BLOCKED_S / 2)
        self._taken_over.callback(signal.setitimer, signal.ITIMER_REAL, 0)

    def _handle_sigterm(self, handler: Callable[..., object] | None) -> None:
        if handler is None:
            self.loop.remove_signal_handler(signal.SIGTERM)
        else:
            self.loop.add_signal_handler(signal.SIGTERM, handler, signal.SIGTERM, None)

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
        """Notice a thread that C code has started, and collect garbage now and then."""
        if self.world.popped >= self._count_at:
            self._count_at = self.world.popped + THREADS_EVENTS
            self._count_threads()
        if self.world.popped >= self._collect_at:
            self._collect_at += COLLECT_EVENTS
            gc.collect()

    def _count_threads(self) -> None:
        if isolation.thread_count() > self._threads:
            self._finish("Escape in an extension module: it starts a thread", WAY_OUT)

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
        self._finish(f"{type(error).__name__} at {location}: {summary}".removesuffix(": "), details)

    def escaped(self, what: str) -> NoReturn:
        """Fail the test, because the running code leaves the simulation."""
        location, stack = places.of_caller()
        self._finish(f"Escape at {location}: {self.loop.current.name} {what}", stack + WAY_OUT)

    def _alarm(self, *_: object) -> None:
        """Fail the test if the world has handled no event since the last alarm, unless a debugger is active."""
        is_blocked = self._popped == self.world.popped
        self._popped = self.world.popped
        if is_blocked and not is_debugged():
            location, stack = places.of_caller()
            self._finish(
                f"Blocked at {location}: {self.loop.current.name} does not return to the loop", stack
            )

    def _finish(self, violation: str, details: str) -> NoReturn:
        """Fail the test. `violation` is the summary of the failure."""
        self._check_background_tasks(has_failed=True)
        self._taken_over.close()
        self._abort(self.result(violation, details))

    def _check_background_tasks(self, *, has_failed: bool) -> None:
        """Note the errors of tasks that nothing has awaited. A failed assertion fails a test that would pass."""
        for process, error in self.loop.untaken_errors():
            if not has_failed and is_failed_check(error):
                self.raised(process.name, error)
            self.tell(process.name, f"has never awaited a task that ended with {error!r}")

    def result(self, violation: str = "", details: str = "") -> RunEnd:
        """Return the result of the run. `violation` is the summary of the failure, or "" if the test has passed."""
        world = self.world
        self.tell(TEST, "fails" if violation else "passes")
        outcome = Outcome(
            seed=self.seed,
            profile=TEST,
            violation=violation,
            trace_hash=world.trace.digest,
            events=world.popped + world.handed,
            virtual_ns=world.time_ns,
            real_s=time.process_time() - self._began_s,
            lives=world.lives,
            fired={kind: count for kind, count in world.book.fired.items() if count},
            decisions=world.book.struck,
            checked={},
            excused={},
            knobs={},
            levels={kind: level for kind, level in world.book.levels.items() if level},
            history=[],
            trace=[],
            hosts=[(host.name, host.lives, tuple(host.crashes)) for host in world.hosts],
            sites={},
        )
        classes = () if self.error is None else tuple(map(full_name, type(self.error).__mro__))
        return RunEnd(
            outcome, details, self._story if violation else [], self._firings, error_classes=classes
        )
