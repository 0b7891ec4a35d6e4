"""A test harness for connectors. It runs the real worker without a broker, and kills it at each step in turn.

`settings` is a table as in a pipeline file, except that secrets may be plain text. The checks run a connector many
times, so they also take a function that prepares the other system anew and returns the table.
"""

import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import count as count_from
from typing import Any, TypeAlias
from uuid import uuid4

import attrs

from rafka.connect.catalogue import settings_class
from rafka.connect.connector import ConnectorBase, ConnectorContext, SinkConnector, SourceConnector
from rafka.connect.errors import RetriableError
from rafka.connect.pipeline.topics import TopicSinkSettings, TopicSourceSettings
from rafka.connect.records import ConnectRecord, EncodedRecord, RecordOrigin, to_bytes
from rafka.connect.settings import SettingsReader
from rafka.connect.worker.loops import TaskRun, run_sink, run_source
from rafka.connect.worker.memory import MemoryInput, MemoryOutput
from rafka.connect.worker.task import ConnectTask

__all__ = ["SinkHarness", "SourceHarness", "check_sink", "check_source"]

SettingsTable: TypeAlias = Mapping[str, Any]
SettingsMaker: TypeAlias = SettingsTable | Callable[[], SettingsTable]
TIMEOUT_S = 60.0
LETTERS = "dead-letters"


class _Killed(BaseException):
    """The end of a worker, which no connector may catch."""


class _Enough(BaseException):
    """The source has delivered what the test waits for."""


@attrs.define
class _Killer:
    """Ends the worker at one step. victim: its number, from 1; struck: its name, once it was reached."""

    victim: int = 0
    steps: int = 0
    struck: str = ""

    def __call__(self, name: str) -> None:
        self.steps += 1
        if self.steps == self.victim:
            self.struck = name
            raise _Killed


@attrs.define
class _WatchedRun(TaskRun):
    """A run that calls `watch` after each poll."""

    watch: Callable[[], None] = lambda: None

    def is_lag_due(self) -> bool:
        self.watch()
        return False


def _task(kind: type[ConnectorBase], settings: SettingsTable, pipeline: str, **ends: Any) -> ConnectTask:
    reader = SettingsReader(takes_plain_secrets=True)
    given = reader.read(settings_class(kind), settings)
    return ConnectTask(
        pipeline=pipeline, connector=kind, settings=given, dead_letters=LETTERS, scrub=reader.scrub, **ends
    )


def _persist(life: Callable[[], None], deadline: float) -> None:
    """Restart a worker that was killed or must wait, until it ends."""
    while True:
        try:
            with suppress(_Killed):
                life()
                return
        except RetriableError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.05)


class SourceHarness:
    """A source with a stand-in for the cluster, which keeps records and positions from one `read` to the next."""

    def __init__(self, kind: type[SourceConnector], settings: SettingsTable, pipeline: str = "") -> None:
        self._task = _task(kind, settings, pipeline or f"test-{uuid4().hex[:12]}", writes=TopicSinkSettings())
        self.output = MemoryOutput()

    @property
    def records(self) -> list[EncodedRecord]:
        """The committed records, with key and value as bytes. Those without a topic of their own have "records"."""
        kept = (one for one in self.output.records if one.topic != LETTERS)
        return [one._replace(topic="records") if one.topic == self._task.pipeline else one for one in kept]

    @property
    def dead_letters(self) -> list[EncodedRecord]:
        return [one for one in self.output.records if one.topic == LETTERS]

    def read(
        self, until: int | Callable[[], bool] | None = None, timeout_s: float = TIMEOUT_S
    ) -> list[EncodedRecord]:
        """Start the source, and return `records` when it ends, or there are `until` of them, or `until()` holds.

        The function is called after each poll, so it may also feed the running source. Raises AssertionError.
        """
        deadline = time.monotonic() + timeout_s

        def watch() -> None:
            if until() if callable(until) else until is not None and len(self.records) >= until:
                raise _Enough
            assert time.monotonic() < deadline, f"only {len(self.records)} records in {timeout_s:g} s"

        run = _WatchedRun(self._task, ConnectorContext(self._task.pipeline), watch=watch)
        with suppress(_Enough):
            _persist(lambda: run_source(run, self.output), deadline)
        return self.records


class SinkHarness:
    """A sink with a stand-in for the cluster, which keeps records and offsets from one `write` to the next."""

    def __init__(self, kind: type[SinkConnector], settings: SettingsTable, pipeline: str = "") -> None:
        reads = TopicSourceSettings(topic=("records",))
        self._task = _task(kind, settings, pipeline or f"test-{uuid4().hex[:12]}", reads=reads)
        self._log: list[RecordOrigin] = []
        self._ends = Counter[tuple[str, int]]()
        self.input = MemoryInput(self._log)

    @property
    def dead_letters(self) -> list[EncodedRecord]:
        return self.input.produced

    def write(self, records: Iterable[object], timeout_s: float = TIMEOUT_S) -> None:
        """Append ConnectRecords or bare values to the topic "records", or their own; run the sink until it is done."""
        for given in records:
            one = given if isinstance(given, ConnectRecord) else ConnectRecord(given)
            place = (one.topic or "records", one.partition or 0)
            key, value = to_bytes(one.key), to_bytes(one.value)
            self._log.append(
                RecordOrigin(*place, self._ends[place], one.timestamp or 0, key, value, one.headers)
            )
            self._ends[place] += 1
        run = TaskRun(self._task, ConnectorContext(self._task.pipeline))
        run.draining.set()
        _persist(lambda: run_sink(run, self.input), time.monotonic() + timeout_s)


def check_source(
    kind: type[SourceConnector],
    settings: SettingsMaker,
    count: int | None = None,
    *,
    at_least_once: bool = False,
) -> list[EncodedRecord]:
    """Assert that a source gives the same topics, keys and values wherever its worker dies; return the records.

    count: the number of records to wait for; None waits until the source ends. at_least_once: allows repeats.
    """

    def attempt(killer: _Killer, wanted: set[object]) -> list[EncodedRecord]:
        harness = SourceHarness(kind, settings() if callable(settings) else settings)
        harness.output.step = killer
        if wanted and at_least_once and count is not None:
            return harness.read(lambda: wanted <= {one[:3] for one in harness.records})
        return harness.read(count)

    expected = attempt(_Killer(), set())
    wanted: list[object] = [one[:3] for one in expected]
    for victim in count_from(1):
        found = attempt(killer := _Killer(victim), set(wanted))
        _compare(wanted, [one[:3] for one in found], killer, at_least_once)
        if not killer.struck:
            break
    return expected


def check_sink(
    kind: type[SinkConnector],
    settings: SettingsMaker,
    records: Sequence[object],
    contents: Callable[[SettingsTable], Iterable[Any]],
    *,
    at_least_once: bool = False,
) -> list[Any]:
    """Assert that a sink leaves the same contents wherever its worker dies; return them.

    contents: reads what the other system holds, given the settings. The batches have other bounds after a restart.
    """

    def attempt(killer: _Killer) -> list[Any]:
        table = settings() if callable(settings) else settings
        harness = SinkHarness(kind, table)

        def step(name: str) -> None:
            if killer.steps + 1 == killer.victim:
                harness.input.poll_records += 1
            killer(name)

        harness.input.poll_records, harness.input.step = max(1, len(records) // 3), step
        harness.write(records)
        return list(contents(table))

    expected = attempt(_Killer())
    for victim in count_from(1):
        found = attempt(killer := _Killer(victim))
        _compare(expected, found, killer, at_least_once)
        if not killer.struck:
            break
    return expected


def _compare(expected: list[Any], found: list[Any], killer: _Killer, at_least_once: bool) -> None:
    when = f"killed {killer.struck} (step {killer.victim})" if killer.struck else "run a second time"
    wanted, got = Counter(map(repr, expected)), Counter(map(repr, found))
    lost = list(wanted - got)
    assert not lost, f"{when}, the connector lost {len(lost)} of {len(expected)} records, such as {lost[0]}"
    extra = [one for one in got - wanted if not (at_least_once and one in wanted)]
    assert not extra, f"{when}, the connector repeated or invented {len(extra)} records, such as {extra[0]}"
    assert at_least_once or found == expected, f"{when}, the connector changed the order of the records"
