"""A task runs one subtopology on one partition of each of its inputs. It does no I/O except through its stores.

A task is deterministic. Its output depends only on the content of its stores, and on the sequence of records,
wall-clock ticks and time events that it is given. It does not depend on how the records are cut into batches, on
when the task is flushed, or on whether the task is rebuilt from its stores and times. The exception are steps
(operators) of the kind BATCH, which may leave out the results between two calls of `end_batch`.

If the topology has dead-letter topics or async calls, each record is processed under a `TaskGuard`, which can undo
the record's effects when it fails.

An "intake" says how an input topic is read: its formats, its dead-letter topic, and the exceptions (`catch`) that send
a record there. A record's "origin" is the source record that it descends from, which a header carries through
repartition topics. Work that time has triggered ("set off"), such as closing a window, has no origin.

An `Operation` describes a step, and an operator runs it. The operator has a `Push`, a function of key, value and time,
for each input, and calls the pushes of its readers for each named output ("port"). An operation whose `timing` is
"timed" has an event-time clock, and one with a `call` runs an async function for each record.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final

from rafka.core.record.reader import RecordRow
from rafka.serdes.errors import RegistryUnavailable
from rafka.streams.calls.queue import CallOutcome, PendingCall
from rafka.streams.calls.step import CallStep
from rafka.streams.errors import (
    DroppedRecord,
    ProcessingFailed,
    ResultRefused,
    StoreFailed,
    TimeFailed,
    TopologyError,
    UnreadableRecord,
)
from rafka.streams.guard import RefusedRow, RenewableOperator, TaskGuard
from rafka.streams.operators.batch_limit import BatchLimit
from rafka.streams.operators.dead_letters import StreamOrigin, advice, letter, post, readable, split_origin
from rafka.streams.operators.keyed.checks import PlacementCheck
from rafka.streams.operators.keyed.global_tables import copies_of
from rafka.streams.operators.operation import (
    Alone,
    DropReport,
    Operation,
    OutputRow,
    Push,
    TaskContext,
    Wiring,
    discard,
    unguarded,
)
from rafka.streams.operators.routing.forks import detached, fan_out
from rafka.streams.operators.state import CachedStore
from rafka.streams.operators.topics import TimeLimit, TopicReader
from rafka.streams.plan import SubtopologyPlan
from rafka.streams.stores import ByteStore
from rafka.streams.timing.clock import Watermark
from rafka.streams.timing.clocks import StepTimes, TaskClocks, TimeEvent, TimeResumed
from rafka.streams.timing.order import above, below

_BLAMELESS: Final = (RegistryUnavailable, StoreFailed, TopologyError, MemoryError)
"""Errors that are not the current record's fault, and so never make it a dead letter."""


class StreamTask:
    """The operators of one subtopology, connected to each other and to the stores of one partition.

    `stores` has the restored stores by name. `partitions` has the number of partitions of each sink and repartition
    topic that the task writes. With `wall_ms`, a record whose time is far ahead of that clock becomes a dead letter
    before it can close any window. Only this decision is not deterministic.

    To commit, call `flush` and then `take_output`, and put the output, the stores' changes and the input offsets
    into one transaction. After an abort or an error, drop the task and make a new one on the committed stores.
    """

    def __init__(
        self,
        plan: SubtopologyPlan,
        partition: int,
        stores: Mapping[str, ByteStore],
        partitions: Mapping[str, int],
        wall_ms: Callable[[], int] | None = None,
    ) -> None:
        self._plan = plan
        self._time_limits = {
            topic: TimeLimit(wall_ms if topic in plan.timed_sources else None) for topic in plan.input_topics
        }
        self._unguarded_stores = stores
        if plan.is_undivided:
            partition = 0
        self._context = TaskContext(partition, partitions, marked=plan.order.writes)
        self._clocks = TaskClocks(plan, self._context)
        self._origin: StreamOrigin | None = None
        """The source record from which the current work descends, if any."""
        self._context.on_drop = self._post_dropped
        self._context.global_copies = {topic: copies_of(topic, stores) for topic in plan.global_tables}
        self.warn: Callable[[str], None] = lambda _: None
        """Called with each warning for the log."""
        placed = {} if plan.is_undivided else plan.operations
        self._placement = PlacementCheck(placed, plan.topics, partition, partitions, stores)
        self._repartition_intakes = {
            plan.topics[operation]: operation.intake
            for operation in plan.operations
            if operation.is_repartition
        }
        self.inbox: deque[PendingCall] = deque()
        """The calls of async functions that have ended, for `finish_calls`. Another thread may append to it."""
        self._calls = {
            name: CallStep(name, operation.call, self.inbox, lambda: self._origin)
            for operation, name in plan.operations.items()
            if operation.call
        }
        # The guard undoes failed records, and also passes origins on through repartition topics.
        catches_errors = any(intake.catch for intake in plan.dead_letters.values())
        passes_origins = plan.dead_letters and self._repartition_intakes
        is_guarded = self._calls or catches_errors or passes_origins
        self._guard = TaskGuard(plan, self._context, stores) if is_guarded else None
        self._wire(plan)

    def _wire(self, plan: SubtopologyPlan, times: StepTimes | None = None) -> None:
        """Build the operators, from the last to the first, so that each can be given the functions that it calls.

        This also resets the operators after a record was undone. The clocks then resume from `times`.
        """
        stores = self._guard.stores if self._guard else self._unguarded_stores
        self._stores = {
            operation: CachedStore(stores[name])
            for operation, name in plan.operations.items()
            if operation.store
        }
        self._readers: dict[str, TopicReader] = {}
        self._renewable: dict[Operation, RenewableOperator] = {}
        """The stateful operators that `_run_triggered` may have to rebuild while the others keep running."""
        self.inputs: dict[str, Sequence[Push]] = {}
        """The functions that take the records of each named step, for a migration that has some left over."""
        self._context.forget_operators()
        self._clocks.rebuild()
        # For each operation and output port, the functions of its readers, each with whether it may change the
        # record.
        ports: dict[Operation, dict[str, list[tuple[Push, bool]]]] = defaultdict(lambda: defaultdict(list))
        inputs = set(plan.input_topics)
        downstream_of_timed = self._downstream_of_timed_steps(plan)
        for operation in reversed(list(plan.operations)):
            topic = plan.topics.get(operation, "")
            is_written_elsewhere = operation.is_repartition and topic not in plan.repartition_sinks
            if not operation.inputs or is_written_elsewhere:
                continue  # it only reads a topic, and gets a reader below
            outputs = {port: fan_out(pushes) for port, pushes in ports[operation].items()}
            pushes = self._build_operator(operation, outputs, downstream_of_timed)
            if operation.name:
                self.inputs[operation.name] = pushes
            may_change_record = operation not in plan.topics  # a step that writes a topic only encodes it
            # The steps are visited backwards, so inserting at the front keeps the readers in their declared order.
            for outlet, push in reversed(list(zip(operation.inputs, pushes, strict=True))):
                if push is not discard:
                    receive = self._clocks.watching(operation, push)
                    ports[outlet.operation][outlet.port].insert(0, (receive, may_change_record))
        for operation in plan.operations:
            if operation.intake and (topic := plan.topics[operation]) in inputs:
                reader = TopicReader(self._context, topic, self._time_limits[topic], plan.dropped_topic)
                self._readers.setdefault(topic, reader).add(operation.intake, fan_out(ports[operation][""]))
        if times:
            self._move_time(TimeResumed(times))

    def _downstream_of_timed_steps(self, plan: SubtopologyPlan) -> dict[Operation, list[Operation]]:
        """Return, for each step with an event-time clock, the steps to reset if a result that time triggers fails."""
        if not (self._guard and plan.dead_letters):
            return {}
        return {
            operation: below(operation, plan)
            for operation in plan.operations
            if operation.timing == "timed" and not operation.call
        }

    def _build_operator(
        self,
        operation: Operation,
        outputs: Mapping[str, Push],
        downstream_of_timed: Mapping[Operation, Sequence[Operation]],
    ) -> Sequence[Push]:
        """Build one step on top of the functions of its output ports, and return a function for each of its inputs."""
        name = self._plan.operations[operation]
        alone: Alone = unguarded
        if operation in downstream_of_timed:
            # A result that time triggers can fail alone, without the record that has advanced the time.
            alone = partial(self._run_triggered, name, downstream_of_timed[operation])
            outputs = {port: partial(self._relay, alone, push) for port, push in outputs.items()}
        build = self._calls[name].build if operation.call else operation.build
        topic = self._plan.topics.get(operation, "")
        tables = [self._stores.get(outlet.operation) for outlet in operation.inputs]
        clock = self._clocks.steps.get(operation)
        wiring = Wiring(self._context, outputs, topic, self._stores.get(operation), tables, clock, alone)
        may_be_rebuilt = operation.store and any(operation in steps for steps in downstream_of_timed.values())
        if not may_be_rebuilt:
            return build(wiring)
        self._renewable[operation] = RenewableOperator(build, wiring)
        return self._renewable[operation].pushes

    def process(self, topic: str, rows: Sequence[RecordRow], partition: int | None = None) -> int:
        """Process records of one input topic until the task must pause, and return how many: at least one.

        Only an undivided task needs to be told their `partition`.

        Raises ProcessingFailed or RegistryUnavailable.
        """
        self._context.source_partition = self._context.partition if partition is None else partition
        self._placement.sample(topic, rows, self.warn)
        if self._guard is None:
            return self._readers[topic].read(rows)
        for count, row in enumerate(rows, 1):
            self._process_guarded(self._guard, topic, row)
            if self.is_paused:
                return count
        return len(rows)

    def _process_guarded(self, guard: TaskGuard, topic: str, row: RecordRow) -> None:
        """Process one record under the guard. If it fails, undo it and write its dead letter."""
        raw_key, raw_value, headers, time, offset = row
        origin = None
        if topic in self._repartition_intakes:
            origin, headers = split_origin(headers)
            row = raw_key, raw_value, headers, time, offset
        origin = origin or StreamOrigin(topic, self._context.source_partition, offset)
        error = self._attempt(guard, partial(self._read, topic, row), origin)
        if not error:
            return
        intake = self._repartition_intakes.get(topic)
        if not intake:
            self._set_aside(guard, error, (raw_key, raw_value, headers, time), origin)
            return
        # A repartition topic's format is internal, so `readable` encodes the dead letter in the default formats.
        key = None if raw_key is None else intake.key.decode(raw_key)
        value = None if raw_value is None else intake.value.decode(raw_value)
        self._set_aside(guard, error, (*readable(key, value), headers, time), origin, topic)
        self._without_record(partial(self._note_dead_letter, topic, key, value))

    def _note_dead_letter(self, topic: str, key: Any, value: Any) -> None:
        """Tell the steps that read a repartition topic that they have missed one of its records."""
        for operation, store in self._stores.items():
            if operation.on_dead_letter and self._plan.topics[operation.inputs[0].operation] == topic:
                operation.on_dead_letter(store, key, value)

    def _read(self, topic: str, row: RecordRow) -> None:
        self._readers[topic].read([row])

    def _attempt(
        self, guard: TaskGuard, step: Callable[[], object], origin: StreamOrigin | None
    ) -> Exception | None:
        """Run `step` completely, or undo it and return its error. Errors that cannot be undone this way are raised."""
        times = self.times()
        self._origin = origin
        try:
            guard.run(step, self.flush, origin)
        except (UnreadableRecord, RegistryUnavailable, TimeFailed):
            raise
        except Exception as error:  # noqa: BLE001 – raised again, unless it becomes a dead letter
            self._wire(self._plan, times)
            return error
        return None

    def _relay(self, alone: Alone, push: Push, key: Any, value: Any, time: int) -> None:
        """Pass a step's result downstream. If time triggered the result, it is guarded on its own, so it can fail
        alone.
        """
        context = self._context
        if not context.is_set_off:
            push(key, value, time)
            return

        def forward() -> None:
            # The later steps share this one guard. They get copies, so that a dead letter has the unchanged result.
            context.is_set_off = False
            push(detached(key), detached(value), time)

        alone(forward, key, value, time)

    def _run_triggered(
        self,
        step: str,
        reached: Sequence[Operation],
        action: Callable[[], None],
        key: Any,
        value: Any,
        time: int,
    ) -> bool:
        """Run an action that time has triggered in a step, and return whether it succeeded. See `Alone`.

        If the action fails, only its own effects are undone, in the downstream steps `reached`, and the key and
        value become a dead letter. The input record that advanced the time is not blamed.
        """
        guard = self._guard
        context = self._context
        assert guard is not None
        clocks = [(clock, clock.snapshot()) for clock in map(self._clocks.steps.get, reached) if clock]
        saved_context = context.is_set_off, context.headers, context.row, self._origin
        context.is_set_off = True
        self._origin = None
        try:
            guard.run(action, self.flush, None)
        except (TimeFailed, RegistryUnavailable):
            raise
        except Exception as error:  # noqa: BLE001 – raised again, unless it becomes a dead letter
            for clock, snapshot in clocks:
                clock.restore(snapshot)
            for operation in reversed(reached):
                if operation in self._renewable:
                    self._renewable[operation].renew()
            self._set_aside(guard, error, (*readable(key, value), (), time), None, step)
            return False
        finally:
            context.is_set_off, context.headers, context.row, self._origin = saved_context
        return True

    def _set_aside(
        self, guard: TaskGuard, error: Exception, row: OutputRow, origin: StreamOrigin | None, step: str = ""
    ) -> None:
        """Write the dead letter of a record that was undone, or raise."""
        cause = error.__cause__ if isinstance(error, ProcessingFailed) else error
        if not isinstance(cause, Exception):
            raise error
        self._write_dead_letter(guard, cause, row, origin, step)
        self._context.count_drop(
            "failed", lambda: f"at {origin or step}: {type(cause).__name__}: {cause!s:.200}"
        )

    def _letter_topic(self, cause: Exception, origin: StreamOrigin | None, step: str) -> str:
        """Return the dead-letter topic for a failed record, or raise if no source catches the error.

        A record without an origin goes to the dead-letter topic of one of the step's sources.
        """
        plan = self._plan
        if origin:
            topics = [origin.topic]
        else:
            failed = next(
                operation for operation, name in plan.operations.items() if name == step and operation.store
            )
            topics = [plan.topics[outlet.operation] for outlet in above(failed) if outlet.operation.intake]
        for source in filter(None, map(plan.dead_letters.get, topics)):
            is_caught = isinstance(cause, (ResultRefused, source.catch)) and not isinstance(cause, _BLAMELESS)
            if source.dead_letters and is_caught:
                return source.dead_letters
        if isinstance(cause, RegistryUnavailable):
            raise cause
        what = f"The record at {origin}," if origin else f"A result, timer or punctuation of {step}"
        hint = "" if isinstance(cause, _BLAMELESS) else f". {advice(cause)}"
        failure_class = ProcessingFailed if origin else TimeFailed
        raise failure_class(f"{what} failed: {type(cause).__name__}: {cause}{hint}") from cause

    def _write_dead_letter(
        self, guard: TaskGuard, cause: Exception, row: OutputRow, origin: StreamOrigin | None, step: str
    ) -> None:
        topic = self._letter_topic(cause, origin, step)
        more = {"step": step} if step else {}
        try:
            guard.post(topic, letter(row, origin, type(cause).__name__, str(cause), **more))
        except ResultRefused as refusal:
            raise ProcessingFailed(f"The dead letter of {origin or step} is refused: {refusal}") from cause

    def _post_dropped(self, reason: str, key: Any, value: Any, time: int) -> None:
        """Write the dead letter of a record that a step has left out, as that step saw it."""
        context = self._context
        plan = self._plan
        origin = self._origin
        if origin is None and context.row and not context.is_set_off and context.topic in plan.source_topics:
            origin = StreamOrigin(context.topic, context.partition, context.row[4])
        source = plan.dead_letters.get(origin.topic) if origin else None
        topic = (source and source.dead_letters) or plan.dropped_topic or min(plan.dead_letter_topics)
        row = letter((*readable(key, value), context.headers, time), origin, DroppedRecord.__name__, reason)
        if self._guard:
            self._guard.post(topic, row)
        else:
            post(context, topic, row)

    def take_calls(self) -> list[PendingCall]:
        """Return the new calls of async functions. For a new task, these are the pending calls in its stores."""
        return [call for step in self._calls.values() for call in step.take_calls()]

    @property
    def pending_calls(self) -> int:
        """The number of records that wait for the outcome of a call."""
        return sum(map(len, self._calls.values()))

    def finish_calls(self, budget: int) -> int:
        """Process up to `budget` ended calls from the inbox, or fewer if the task must pause, and return how many."""
        done = 0
        while self.inbox and done < budget and not self._context.must_pause:
            call = self.inbox.popleft()
            assert call.outcome is not None
            self.finish_call(call.step, call.number, call.outcome)
            done += 1
        return done

    def finish_call(self, name: str, number: int, outcome: CallOutcome) -> None:
        """Pass on the result for a waiting record, or fail the record. It writes stores and output, like a record."""
        step = self._calls[name]
        guard = self._guard
        assert guard is not None
        record = step.record(number)
        error = outcome.error or self._attempt(
            guard, partial(step.forward, record, outcome.result), record.origin
        )
        if error:
            row = *readable(record.key, record.value), record.headers, record.time
            self._set_aside(guard, error, row, record.origin, name)
        step.remove(number)
        self._without_record(step.release)

    def avoid(self, refused: Sequence[RefusedRow]) -> None:
        """From now on, fail each input record that produces output like one of these records, which the broker
        refused.
        """
        if self._guard is None and refused:
            self.flush()
            self._guard = TaskGuard(self._plan, self._context, self._unguarded_stores)
            self._wire(self._plan, self.times())
        if self._guard is not None:
            self._guard.refused = list(refused)

    @property
    def is_paused(self) -> bool:
        """Whether the task should get no more records for now."""
        context = self._context
        return (
            context.must_pause
            or not context.batch_limit.room
            or any(step.is_full for step in self._calls.values())
        )

    @property
    def batch_limit(self) -> BatchLimit | None:
        """The limit on the records between two calls of `end_batch`, if the task has steps that gather records."""
        return self._context.batch_limit if self._context.after_batch else None

    def pause(self, *, is_paused: bool = True) -> None:
        """Make `process` return after the current record, or lift that request. Any thread may call this."""
        self._context.must_pause = is_paused

    def clock_of(self, topic: str) -> Callable[[RecordRow], int] | None:
        """Return the function that gives the event time of a topic's records, or None if that is their timestamp."""
        return self._readers[topic].clock()

    def move_time(self, event: TimeEvent) -> None:
        """Apply a time event, such as a watermark. Like a record, it may write stores and output."""
        self._move_time(event)

    def _move_time(self, event: TimeEvent) -> None:
        self._without_record(partial(self._clocks.take, event))

    def _without_record(self, step: Callable[[], None]) -> None:
        """Run work for which no input record can be blamed, so that its failure ends the task."""
        if self._guard is None:
            step()
        elif error := self._attempt(self._guard, step, None):
            cause = f"{type(error).__name__}: {error}"
            raise TimeFailed(f"A window, timer or punctuation failed: {cause}") from error

    def times(self) -> StepTimes:
        """Return the times of the steps, for `TimeResumed`."""
        return self._clocks.times()

    def watermarks(self) -> dict[str, Watermark]:
        """Return the time of each topic that it writes with watermarks."""
        return self._clocks.watermarks()

    @property
    def awaits_quiet(self) -> bool:
        """Whether a quiet input would move the time of a step."""
        return self._clocks.awaits_quiet

    @property
    def wants_ticks(self) -> bool:
        return bool(self._context.on_tick)

    def tick(self, wall_ms: int) -> None:
        """Run the wall-clock punctuations that are due. It may write stores and output, like a record."""
        for index in range(len(self._context.on_tick)):
            self._without_record(partial(self._punctuate, index, wall_ms))
        self.end_batch()

    def end_batch(self, *, has_more: bool = False) -> None:
        """Let the steps that gather records work on them. With `has_more`, some may wait for the next batch.

        A call without it must come between `process` and `flush`.
        """
        self._context.has_more_batches = has_more
        for work in self._context.after_batch:
            self._context.row = None
            self._context.headers = ()
            work()
        self._context.batch_limit.end()

    def _punctuate(self, index: int, wall_ms: int) -> None:
        context = self._context
        context.row = None
        context.headers = ()
        context.is_set_off = True
        try:
            context.on_tick[index](wall_ms)
        except (RegistryUnavailable, TimeFailed):
            raise
        except Exception as error:
            raise TimeFailed(f"A punctuation failed: {type(error).__name__}: {error}") from error
        finally:
            context.is_set_off = False

    def flush(self) -> None:
        """Write all cached state to the stores. It never adds output."""
        for save in self._context.before_flush:
            save()
        for store in self._stores.values():
            store.flush()

    def take_output(self) -> dict[tuple[str, int], list[OutputRow]]:
        """Return the records written since the last call, by topic and partition. It may be called at any time."""
        taken = {partition: rows.copy() for partition, rows in self._context.output.items() if rows}
        for partition in taken:
            self._context.output[partition].clear()  # the writers hold these lists
        return taken

    def take_drops(self) -> dict[str, DropReport]:
        """Return reports of the records dropped since the last call, by reason."""
        taken = self._context.unreported
        self._context.unreported = {}
        return taken

    @property
    def dropped(self) -> Counter[str]:
        """The records left out since the task was made, by reason: "late", "null", "unreadable" and so on."""
        return self._context.dropped
