"""Checks the promise that an application's final results depend only on its input.

They must equal the results of a `TestDriver` that is given the records in event-time order. The promise covers only
input whose disorder is within the grace period of every step that it reaches, and a step without a grace period
allows none. So the check follows the input's disorder through the topology, and compares only what is certain about
each output: all its records, the last value of each key, or nothing.
"""

import json
import math
from collections import Counter
from collections.abc import Collection, Sequence
from enum import IntEnum
from functools import cache
from typing import Any, Final, NamedTuple

from rafka.streams.driver import TestDriver
from rafka.streams.dsl.topology import StreamTopology
from rafka.streams.operators.operation import Operation
from rafka.streams.simulation.clients import TopicContents
from rafka.streams.simulation.run import SimulationFailed, StreamsScenario
from rafka.streams.simulation.timeline import InputTimeline
from rafka.streams.timing.order import above, is_held, topics_above

_VALUE_STEPS: Final = frozenset(("map", "map_with_key", "peek"))
_RECORD_STEPS: Final = frozenset(("filter", "filter_items", "branch", "key_by", "map_items"))
_Result = tuple[bytes | None, bytes | None, int]


class Certainty(IntEnum):
    """How much of a stream the input determines. If each key has one writer, each level includes those before it."""

    NOTHING = 0
    LATEST = 1
    """The last value of each key."""
    RECORDS = 2
    """All records, but not their order."""
    SEQUENCE = 3
    """All records and their order. Their event times are distinct and ascending."""


class _Known(NamedTuple):
    """What is certain about one output of an operation."""

    certainty: Certainty
    is_table: bool = False
    """Whether the order of each key's records is certain, and with it the key's last record."""
    sources: frozenset[str] = frozenset()
    """The source topics upstream."""


class _Inference:
    """Works out the certainty of each output of a topology."""

    def __init__(self, scenario: StreamsScenario, timeline: InputTimeline) -> None:
        self._timeline = timeline
        parts = scenario.plan.subtopologies
        self._parts = {
            operation: part for part in parts for operation in part.operations if not operation.intake
        }
        self._topics = {operation: topic for part in parts for operation, topic in part.topics.items()}
        self._sorted = {
            topic for part in parts for topic in part.order.marked - part.order.held - part.order.feedback
        }
        self.of = cache(self._of)

    def _of(self, one: Operation, port: str) -> _Known:
        if not one.inputs:
            certainty = Certainty.SEQUENCE if self._timeline.is_strict else Certainty.RECORDS
            return _Known(certainty, is_table=True, sources=frozenset([self._topics[one]]))
        inputs = [self.of(outlet.operation, outlet.port) for outlet in one.inputs]
        sources = frozenset[str]().union(*(known.sources for known in inputs))
        weakest = min(known.certainty for known in inputs)
        if len(inputs) > 1:
            part = self._parts[one]
            has_disjoint_sources = sum(len(known.sources) for known in inputs) == len(sources)
            if not has_disjoint_sources or not topics_above(one, part) <= part.order.awaited:
                weakest = min(weakest, Certainty.RECORDS)
        are_tables = all(known.is_table or known.certainty == Certainty.SEQUENCE for known in inputs)
        certainty, is_table = self._step(one, port, weakest, are_tables=are_tables)
        return _Known(certainty, is_table and certainty > Certainty.NOTHING, sources)

    def _step(
        self, one: Operation, port: str, given: Certainty, *, are_tables: bool
    ) -> tuple[Certainty, bool]:
        """Return what is certain of a step's output, and whether it is a table."""
        records = given if given >= Certainty.RECORDS else Certainty.NOTHING
        sequence = given if given == Certainty.SEQUENCE else Certainty.NOTHING
        latest = min(given, Certainty.LATEST) if are_tables else Certainty.NOTHING
        if one.is_repartition:
            is_sorted = self._topics[one] in self._sorted
            return (given if is_sorted else min(given, Certainty.RECORDS)), given == Certainty.LATEST
        if one.timing == "timed":
            return self._timed_step(one, port, records)
        if one.kind in _VALUE_STEPS or (one.kind == "table" and are_tables):
            return given, are_tables
        if one.kind in _RECORD_STEPS or one.kind == "merge":
            return records, False
        if one.kind == "flat_map":
            return min(records, Certainty.RECORDS), False
        if one.kind in ("subscribe", "answer") or (one.kind == "join" and one.timing == "any"):
            return latest, True
        if one.kind == "join":
            return sequence, False
        if one.detail.startswith("in counted"):
            return min(sequence, Certainty.RECORDS), False
        if one.store and one.store.layout == "table" and one.kind != "table":
            return sequence or (min(records, Certainty.LATEST) if one.timing == "any" else sequence), True
        return Certainty.NOTHING, False

    def _timed_step(self, one: Operation, port: str, given: Certainty) -> tuple[Certainty, bool]:
        follows_windows = one.detail.endswith("of results")  # it has waited for their grace
        is_in_grace = one.is_commutative and (follows_windows or self._timeline.disorder <= one.grace)
        is_known = one.kind in ("join", "process") or (one.store and one.store.layout != "private")
        if not is_known or not (given == Certainty.SEQUENCE or (given and is_in_grace)):
            return Certainty.NOTHING, False
        if one.kind == "process":
            return Certainty.NOTHING if self._timeline.has_wall_clock else Certainty.RECORDS, False
        if one.kind == "join" or port:
            return Certainty.RECORDS, False
        return Certainty.RECORDS if given == Certainty.SEQUENCE else Certainty.LATEST, True


def certain_outputs(scenario: StreamsScenario, timeline: InputTimeline) -> dict[str, Certainty]:
    """Return the output topics of which something is promised."""
    parts, inference = scenario.plan.subtopologies, _Inference(scenario, timeline)
    if scenario.plan.global_tables:
        return {}  # their rows have no place in the order of times
    if any(topic in other.source_topics for part in parts for topic in part.sink_topics for other in parts):
        return {}  # a topic of the user's has no watermarks
    dead_letter_topics = {intake.dead_letters for part in parts for intake in part.dead_letters.values()}
    writers: dict[str, list[Certainty]] = {}
    for operation in (
        operation
        for part in parts
        for operation in part.operations
        if operation.kind == "to" and operation.topic
    ):
        known = inference.of(operation.inputs[0].operation, operation.inputs[0].port)
        writers.setdefault(operation.topic or "", []).append(known.certainty)
    return {
        topic: min(certainties)
        for topic, certainties in writers.items()
        if topic not in dead_letter_topics
        and min(certainties) >= (Certainty.LATEST if len(certainties) == 1 else Certainty.RECORDS)
    }


def reference(
    topology: StreamTopology, scenario: StreamsScenario, topics: Collection[str], *, closes: bool
) -> tuple[dict[str, list[_Result]], dict[str, list[_Result]]]:
    """Return a TestDriver's output at the end of the input, and its output after all windows have closed.

    Windows are only closed if `closes` is true. Otherwise the two are the same.
    """

    def written(topic: str) -> list[_Result]:
        return [
            (record.key, record.value, record.time) for record in driver.records(topic, "bytes", key="bytes")
        ]

    steps = [
        operation
        for part in scenario.plan.subtopologies
        for operation in part.operations
        if operation.timing == "timed"
    ]
    with TestDriver(topology, partitions=scenario.partitions, quiet="1ms") as driver:
        for (topic, partition), row in InputTimeline(
            scenario.plan, scenario.records, scenario.partitions
        ).records:
            driver.send_row(topic, partition, row)
        at_end = {topic: written(topic) for topic in topics}
        for _ in steps if closes else ():
            driver.advance_wall_clock("1000d")
        return at_end, {topic: at_end[topic] + written(topic) for topic in topics}


def _waits_for_results(scenario: StreamsScenario, topic: str) -> bool:
    """Return whether a step upstream of a topic takes its event time from results that another step holds back.

    How far that time has come when the input ends may vary between runs. What the step writes in the end does not.
    """
    ends = [
        operation
        for part in scenario.plan.subtopologies
        for operation in part.operations
        if operation.topic == topic
    ]
    steps = {outlet.operation for end in ends for outlet in above(end, is_local=False)}
    return any(
        any(map(is_held, above(operation, is_local=False)))
        for operation in steps
        if operation.timing == "timed"
    )


def check_promise(topology: StreamTopology, scenario: StreamsScenario, contents: TopicContents) -> list[str]:
    """Return the topics that were compared. Raises SimulationFailed."""
    timeline = InputTimeline(scenario.plan, scenario.records, scenario.partitions)
    certain = certain_outputs(scenario, timeline)
    if not certain:
        return []
    unfinished = {topic for topic in certain if not scenario.quiet_ms and _waits_for_results(scenario, topic)}
    at_end, closed = reference(topology, scenario, certain, closes=bool(scenario.quiet_ms or unfinished))
    compared = [topic for topic in certain if topic not in unfinished or certain[topic] > Certainty.LATEST]
    for topic in compared:
        actual = [
            (row[0], row[1], row[3])
            for partition, rows in contents.items()
            if partition.topic == topic
            for row in rows
        ]
        expected = (closed if scenario.quiet_ms or topic in unfinished else at_end)[topic]
        if lines := differences(actual, expected, certain[topic], may_lack=topic in unfinished):
            heading = f"the final results of {topic} differ from the TestDriver's"
            raise SimulationFailed("promise", "\n".join([heading, *lines]))
    return compared


def differences(
    found: Sequence[_Result], expected: Sequence[_Result], certainty: Certainty, *, may_lack: bool = False
) -> list[str]:
    """Return lines on the results that only one side has. A sum of floats may differ in its rounding."""
    have, want = (
        Counter(_latest(rows) if certainty == Certainty.LATEST else rows) for rows in (found, expected)
    )
    extra, missing = list((have - want).elements()), []
    for row in (want - have).elements():
        twin = next(
            (
                candidate
                for candidate in extra
                if candidate[::2] == row[::2] and _is_close(*map(_parsed, (candidate[1], row[1])))
            ),
            None,
        )
        if twin is None:
            missing.append(row)
        else:
            extra.remove(twin)
    return [
        f"  {label}: key {key!r:.100}, value {value!r:.200}" + (f", time {time}" if time >= 0 else "")
        for label, rows in (("unexpected", extra), ("missing", [] if may_lack else missing))
        for key, value, time in rows[:3]
    ]


def _latest(rows: Sequence[_Result]) -> list[_Result]:
    return [(key, value, -1) for key, value in {row[0]: row[1] for row in rows}.items() if value is not None]


def _parsed(data: bytes | None) -> Any:
    try:
        return json.loads(data or b"")
    except ValueError:
        return data


def _is_close(one: Any, other: Any) -> bool:
    if isinstance(one, float) and isinstance(other, float):
        return math.isclose(one, other, abs_tol=1e-9)
    if isinstance(one, dict) and isinstance(other, dict):
        return one.keys() == other.keys() and all(_is_close(one[name], other[name]) for name in one)
    if isinstance(one, list) and isinstance(other, list):
        return len(one) == len(other) and all(map(_is_close, one, other))
    return bool(one == other)
