"""Records what each task was given, so that the oracle can replay the part that was committed.

The journal is a list in memory. Whenever a task hands over output, it appends an entry with its latest steps, and
writes the entry's index to JOURNAL_TOPIC. That record is committed or aborted with the rest of the transaction. So
the broker, and not the engine under test, says which steps have happened and in which order.
"""

from collections.abc import Mapping, Sequence
from copy import deepcopy
from typing import Final, NamedTuple, TypeGuard

from rafka.core.coordinator.group.streams.tasks import TaskId
from rafka.core.record.reader import RecordRow
from rafka.streams.calls.queue import CallOutcome
from rafka.streams.operators.operation import OutputRow
from rafka.streams.plan import SubtopologyPlan
from rafka.streams.stores import ByteStore
from rafka.streams.task import StreamTask
from rafka.streams.timing.clocks import TimeEvent

JOURNAL_TOPIC: Final = "simulation-journal"

OPENED: Final = -1
"""The step that marks where a task was opened. It has the type of a tick, but is no valid time."""


class CallFinished(NamedTuple):
    """The outcome of a call was passed on."""

    step: str
    number: int
    outcome: CallOutcome


TaskStep = tuple[str, RecordRow] | int | TimeEvent | CallFinished
"""A record of a topic, a tick at a wall-clock time, a move of time, or the end of a call."""


class JournalEntry(NamedTuple):
    """Consecutive steps of one task."""

    task: TaskId
    steps: list[TaskStep]


def is_record(step: TaskStep) -> TypeGuard[tuple[str, RecordRow]]:
    """Return whether a step is a record."""
    return type(step) is tuple


def is_tick(step: TaskStep) -> bool:
    """Return whether a step is a tick of the wall clock, at which punctuations run."""
    return isinstance(step, int) and step != OPENED


class JournalingTask(StreamTask):
    """A task that appends to a journal. A record of JOURNAL_TOPIC holds the index of an entry."""

    def __init__(
        self,
        journal: list[JournalEntry],
        plan: SubtopologyPlan,
        partition: int,
        stores: Mapping[str, ByteStore],
        partitions: Mapping[str, int],
    ) -> None:
        super().__init__(plan, partition, stores, partitions)
        self._journal = journal
        self._entry = JournalEntry((plan.id, partition), [])
        self._entry.steps.append(OPENED)

    def process(self, topic: str, rows: Sequence[RecordRow], partition: int | None = None) -> int:
        count = super().process(topic, rows, partition)
        self._entry.steps.extend((topic, row) for row in rows[:count])
        return count

    def tick(self, wall_ms: int) -> None:
        self._entry.steps.append(wall_ms)
        super().tick(wall_ms)

    def finish_call(self, name: str, number: int, outcome: CallOutcome) -> None:
        self._entry.steps.append(
            CallFinished(name, number, outcome._replace(result=deepcopy(outcome.result)))
        )
        super().finish_call(name, number, outcome)

    def move_time(self, event: TimeEvent) -> None:
        self._entry.steps.append(event)
        super().move_time(event)

    def take_output(self) -> dict[tuple[str, int], list[OutputRow]]:
        output = super().take_output()
        if self._entry.steps and self._entry.steps != [OPENED]:
            output[JOURNAL_TOPIC, 0] = [(None, b"%d" % len(self._journal), (), 0)]
            self._journal.append(self._entry)
            self._entry = JournalEntry(self._entry.task, [])
        return output
