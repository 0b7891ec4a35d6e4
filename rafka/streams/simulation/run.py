"""One simulated run of an application.

1  set-up: brokers start, topics are created, and the input is written unless it arrives during the run
2  chaos: instances work under faults, until the input is processed or the time is up
3  settle: faults end, and the instances must finish; then they are stopped, and all topics are read

The "auditor" is the client that leads the run through these phases. The "nemesis" injects the faults of the brokers
and the network. `world.book` lists the faults that have struck, and lets none strike while it is `quiet`.
"""

from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import Any, Final, TypeVar

import attrs

from rafka.client.outputs import Pending
from rafka.client.script import Steps
from rafka.client.settings import ClientSettings
from rafka.core.time_units import MS
from rafka.net.compression import Compression
from rafka.sim.chaos.nemesis import Nemesis
from rafka.sim.clients.library_driver import LibraryClient, User
from rafka.sim.faults import KINDS, OFF
from rafka.sim.random_streams import RandomStream
from rafka.sim.workloads.interface import Wrap
from rafka.sim.world.world import Stuck, World
from rafka.streams.calls.host import FunctionHost
from rafka.streams.calls.resources import StreamResource
from rafka.streams.plan import TopologyPlan
from rafka.streams.runtime.engine.machine import EngineIdentity
from rafka.streams.runtime.engine.merging import InputMerger
from rafka.streams.runtime.engine.replica import TaskReplica
from rafka.streams.runtime.engine.settings import StreamsSettings
from rafka.streams.simulation.brokers import TRANSACTION_MS, boots_of, bootstrap_of
from rafka.streams.simulation.clients import (
    PATIENCE_MS,
    InputRecords,
    SimulationAuditor,
    TopicContents,
    input_writer,
)
from rafka.streams.simulation.faults import CRASH, INSTANCE_FAULTS, SURROUNDINGS
from rafka.streams.simulation.instance import (
    InterruptibleEngine,
    SimulatedInstance,
    SimulatedStorage,
)
from rafka.streams.simulation.journal import JOURNAL_TOPIC, JournalEntry, JournalingTask, is_tick
from rafka.streams.simulation.timeline import InputTimeline

T = TypeVar("T")
CHAOS_MS: Final = 2_500
SETTLE_MS: Final = 120_000
ARRIVAL_MS: Final = (400, 2_000)
"""The spans over which input that arrives during the run is spread. The longer one outlasts a group session."""


class SimulationFailed(AssertionError):
    """The application has failed in a simulated run. `kind` is equal for failures of the same sort."""

    def __init__(self, kind: str, message: str) -> None:
        super().__init__(message)
        self.kind = kind


@attrs.frozen
class StreamsScenario:
    """What is simulated: an application, its input and the cluster."""

    plan: TopologyPlan
    records: InputRecords
    partitions: Mapping[str, int]
    """The number of partitions of each source and sink topic."""
    brokers: int = 1
    may_trickle: bool = False
    """Whether the input may arrive during the run, and not only before it."""
    quiet_ms: int = 0
    """The setting of that name. If it is not 0, the run ends only when all windows have closed."""
    resources: tuple[StreamResource[Any], ...] = ()


@attrs.frozen
class StreamsSchedule:
    """Decides the faults of a run."""

    seed: int
    only: Collection[str] | None = None
    """The keys of the faults that may strike, or None for all."""
    is_forced: bool = False
    """Whether every crash that `only` allows is certain to strike."""
    levels: Mapping[str, int] | None = None
    """The level of each kind of fault, or None to draw the levels from the seed."""
    time_ms: int = CHAOS_MS
    """The longest time for which faults strike."""


class StreamsRun:
    """The simulated world of one scenario under one schedule: brokers, instances, and the clients around them."""

    def __init__(
        self,
        scenario: StreamsScenario,
        schedule: StreamsSchedule,
        *,
        keep_trace: bool = False,
        wrap: Wrap | None = None,
    ) -> None:
        self.scenario = scenario
        self._time_ms = schedule.time_ms
        self.journal: list[JournalEntry] = []
        """Everything that the tasks have done, committed or not."""
        chance = self._chance = RandomStream(schedule.seed, "streams")
        knobs = chance.fork("knobs")
        self.is_trickling = knobs.happens(0.6) and scenario.may_trickle and not scenario.quiet_ms
        """Whether the input arrives during the run."""
        self._streaming = _drawn_settings(knobs, scenario)
        levels, rates = _faults_of(schedule, chance.fork("levels"))
        boots = boots_of(scenario.brokers, knobs.one_of(0, 1, 1))
        boots = boots if wrap is None else list(map(wrap, boots))
        world = self.world = World(
            schedule.seed, boots, keep_trace=keep_trace, levels=levels, only=schedule.only
        )
        world.book.add_kinds(INSTANCE_FAULTS)
        self._nemesis = Nemesis(world, chance.fork("nemesis"))
        self._host = FunctionHost(scenario.resources)
        self.instances = [
            SimulatedInstance(
                name, world, chance.fork(name), rates, self._new_engine, self._crash_broker, self._host
            )
            for name in (f"instance-{number}" for number in range(knobs.one_of(1, 2, 2, 3)))
        ]
        self._failure: Exception | None = None
        self._auditor = SimulationAuditor(self._settings("auditor"), chance.fork("auditor"))
        self._audit = LibraryClient("auditor", self._auditor, self._conduct, world, chance.fork("audit"))
        self._contents: TopicContents = {}
        self._phase = "the set-up"
        self._bursts_ms: list[int] = []
        counts = scenario.plan.partition_counts(scenario.partitions)
        self._task_count = sum(
            max(map(counts.__getitem__, part.input_topics)) for part in scenario.plan.subtopologies
        )

    def contents(self) -> TopicContents:
        """Run, and return the committed records of sinks, changelogs and the journal. Raises SimulationFailed."""
        self.world.join(self._audit)
        try:
            with self._host:
                self.world.run(lambda: self._audit.is_done or self._failure is not None, limit_ms=SETTLE_MS)
        except Stuck as stuck:
            tasks = [
                (
                    instance.name,
                    instance.engine.member.obstacle,
                    [task.status() for task in instance.engine.replicas.values()],
                )
                for instance in self.instances
                if instance.engine is not None
            ]
            raise SimulationFailed("stuck", f"{self._phase} does not end ({stuck}): {tasks}") from None
        finally:
            for instance in self.instances:
                instance.close()
        if self._failure is not None:
            raise SimulationFailed(
                "stopped", f"the application has stopped: {self._failure}"
            ) from self._failure
        return self._contents

    @property
    def is_input_punctual(self) -> bool:
        """Whether no record was written more than `idle_ms` after a later one."""
        return not self.is_trickling or max(self._bursts_ms) < self._streaming.idle_ms

    def story(self) -> list[str]:
        """Return a line for each fault that has struck."""
        descriptions = {key: text for instance in self.instances for key, text in instance.story.items()}
        lines = []
        for fault in self.world.book.struck:
            kind, entity, *_ = fault.key.split("/")
            lines.append(
                f"{fault.time_ns // MS:>6} ms  {descriptions.get(fault.key) or f'{entity}: {KINDS[kind].text}'}"
            )
        return lines

    def _conduct(self) -> User:
        """Lead the run through its phases, as the auditor's user code."""
        scenario = self.scenario
        world = self.world
        chance = self._chance.fork("arrivals")
        yield from self._auditor.set_up(
            {**scenario.partitions, JOURNAL_TOPIC: 1}, scenario.brokers, self._audit
        )
        span_ms = chance.one_of(*ARRIVAL_MS) if self.is_trickling else 0
        records = InputTimeline(scenario.plan, scenario.records, scenario.partitions).records
        writer = input_writer(world, self._settings("writer"), records, chance, span_ms, self._bursts_ms)
        world.join(writer)
        if not self.is_trickling:
            yield self._when(lambda: writer.is_done)
        self._phase = "processing"
        for number, instance in enumerate(self.instances):
            instance.on_start = partial(self._nemesis.clients.__setitem__, instance.name)
            instance.on_failure = self._stop_with
            world.at(world.time_ns + number * chance.below(200 * MS), instance.start, None)
        world.book.quiet = False
        self._nemesis.begin()
        world.at(world.time_ns + self._time_ms * MS, self._heal, None)
        yield self._when(lambda: writer.is_done and self._is_at_rest())
        self._heal()
        yield from self._await_end()
        self._phase = "stopping"
        for instance in self.instances:
            instance.retire()
        yield self._when(
            lambda: all(other.client is None or other.client.is_done for other in self.instances)
        )
        self._phase = "reading the output"
        if not self._brokers_agree():  # a leader that was cut off would report old end offsets
            yield self._when(self._brokers_agree)
        sinks = [name for part in scenario.plan.subtopologies for name in part.sink_topics]
        changelogs = [store.changelog_topic for store in scenario.plan.stores.values()]
        yield (reading := self._run(self._auditor.read(dict.fromkeys([JOURNAL_TOPIC, *sinks, *changelogs]))))
        self._contents = reading.result()

    def _brokers_agree(self) -> bool:
        """Return whether all brokers that run have applied the same metadata."""
        cores = [getattr(host.process.machine, "core", None) for host in self.world.hosts if host.process]
        return len({core.image.offset for core in cores if core is not None}) <= 1

    def _is_at_rest(self) -> bool:
        """Return whether the tasks know of nothing that is left to do."""
        tasks = [
            task
            for instance in self.instances
            if instance.engine
            for task in instance.engine.replicas.values()
        ]
        active = {task.name: task for task in tasks if task.is_active}
        return len(active) == self._task_count and all(map(self._is_finished, active.values()))

    def _is_finished(self, replica: TaskReplica) -> bool:
        """Return whether an active task runs and has nothing left to do."""
        task = replica.task
        merger = replica.merger  # merges the task's inputs in event-time order
        if task is None or not isinstance(merger, InputMerger):
            return False
        has_waiting_records = bool(merger.awaited)
        is_event_time_held_back = not merger.is_level
        if has_waiting_records or is_event_time_held_back:
            return False
        has_async_calls = task.pending_calls or replica.committed_calls
        if _has_uncommitted_input(replica) or has_async_calls:
            return False
        if not self.scenario.quiet_ms:
            return True
        # A window that closes for lack of input moves no input offset, so its results need a check of their own.
        may_have_open_windows = task.awaits_quiet
        is_state_committed = all(store.is_committed for store in replica.stores.values())
        return is_state_committed and not replica.has_output and not may_have_open_windows

    def _await_end(self) -> User:
        """Wait until all input is processed, and processing it has produced no more input.

        Watermark records are written for ever, so the end cannot be told from the offsets alone.
        """
        plan = self.scenario.plan
        needed = 2 if any(part.repartition_sources for part in plan.subtopologies) else 1
        idle_rounds = 0
        while idle_rounds < needed:
            if not self._is_at_rest():
                yield self._when(self._is_at_rest)
            journal_length = len(self.journal)
            yield (finished := self._run(self._auditor.await_application(plan)))
            finished.result()
            steps = (step for entry in self.journal[journal_length:] for step in entry.steps)
            # Wall-clock ticks never end, so they do not count as work.
            was_idle = all(map(is_tick, steps))
            idle_rounds = idle_rounds + 1 if was_idle else 0

    def _run(self, steps: Steps[T]) -> Pending[T]:
        return self._auditor.run(steps, self._audit.now, self._phase, PATIENCE_MS)

    def _when(self, holds: Callable[[], bool]) -> Pending[None]:
        """Return a result that completes once a condition holds. The condition is polled."""
        pending = Pending[None]()

        def look(_: None) -> None:
            if holds():
                self._auditor.out.settle(pending, None)
                self._audit.hurry()
            else:
                self.world.at(self.world.time_ns + 10 * MS, look, None)

        self.world.at(self.world.time_ns + MS, look, None)
        return pending

    def _heal(self, _: None = None) -> None:
        if not self.world.book.quiet:
            self._nemesis.heal()

    def _stop_with(self, failure: Exception) -> None:
        self._failure = self._failure or failure

    def _crash_broker(self, strength: float) -> str:
        host = self.world.hosts[int(strength * 1000) % len(self.world.hosts)]

        def crash(power: bool) -> None:
            self._nemesis.of(host).crash(power=power)

        self.world.at(self.world.time_ns + int(strength * 4 * MS), crash, strength > 0.5)
        return f"{host.name} {'loses power' if strength > 0.5 else 'is killed'} and restarts"

    def _settings(self, name: str) -> ClientSettings:
        return ClientSettings(
            bootstrap_of(self.scenario.brokers),
            client_id=name,
            request_timeout_ms=600,
            connect_timeout_ms=400,
            backoff_ms=10,
            backoff_max_ms=150,
        )

    def _new_engine(self, name: str, storage: SimulatedStorage, chance: RandomStream) -> InterruptibleEngine:
        settings = self._settings(name)
        new_task = partial(JournalingTask, self.journal)
        plan = self.scenario.plan
        identity = EngineIdentity(name)
        engine = InterruptibleEngine(
            plan, identity, settings, self._streaming, storage, chance, Compression(), new_task
        )
        engine.cluster.track([JOURNAL_TOPIC])
        return engine


def _has_uncommitted_input(replica: TaskReplica) -> bool:
    """Return whether an input ends after its committed offset. Topics with watermarks always grow, and are left out."""
    topics_with_watermarks = replica.plan.order.marked
    inputs = [feed for feed in replica.inputs if feed.place.topic not in topics_with_watermarks]
    return any(feed.end > replica.committed[feed.place] for feed in inputs)


def _faults_of(schedule: StreamsSchedule, chance: RandomStream) -> tuple[Mapping[str, int], dict[str, float]]:
    """Return the levels of the world's faults, and the rates of those of the instances."""
    chosen = schedule.levels
    if chosen is not None:
        return chosen, {
            name: (0, *kind.rates)[chosen.get(name, OFF)] for name, kind in INSTANCE_FAULTS.items()
        }
    pick = chance.one_of
    levels = {kind: pick(OFF, OFF, OFF, OFF, 1, 2) for kind in SURROUNDINGS}
    rates = {kind: pick(0, 0.003, 0.01, 0.02) / (1 if kind == CRASH else 2) for kind in INSTANCE_FAULTS}
    rates[CRASH] = 1.0 if schedule.is_forced else rates[CRASH] + 0.005
    return levels, rates


def _drawn_settings(chance: RandomStream, scenario: StreamsScenario) -> StreamsSettings:
    """Draw limits so small that a few records make many turns, transactions and batches."""
    one_of = chance.one_of
    records = len(scenario.records)
    return StreamsSettings(
        commit_interval_ms=one_of(20, 50, 100),
        transaction_timeout_ms=TRANSACTION_MS,
        transaction_bytes=one_of(1, 1, 1, 500, 1 << 20),
        buffer_bytes=one_of(1, 1 << 20, 1 << 20),
        restore_bytes=one_of(1, 1 << 20),
        batch_bytes=one_of(400, 1 << 19, 1 << 19),
        compression_type=one_of("none", "none", "zstd"),
        fetch_wait_ms=one_of(50, 200),
        turn_records=1 + records // one_of(16, 10, 6, 1),
        purge_interval_ms=one_of(200, 30_000),
        state_cleanup_ms=one_of(200, 600_000),
        transaction_version_max=one_of(1, 2, 2),
        idle_ms=one_of(300, 600),
        quiet_ms=scenario.quiet_ms,
        ahead_records=one_of(1, 4, 50_000),
    )
