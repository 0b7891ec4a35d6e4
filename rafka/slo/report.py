"""The service levels of a period, from the probe's records in any order, and of any number of probes.

Time is kept as sets of spans, so a repeated record counts once, and down wins where two probes disagree. A tenant's
time is that in which it had a partition, and the gaps in the measurements next to it.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from typing import Final, Literal, NamedTuple, TypeAlias

from rafka.core.shape import field, mutable, value
from rafka.slo.measurements import (
    CLUSTER,
    BrokerIds,
    ServiceObjective,
    ServiceObjectives,
    allowance,
    measurements_in,
)

TimeSpans: TypeAlias = list[tuple[int, int]]
SloVerdict: TypeAlias = Literal["met", "unknown", "missed"]
MINUTE_MS: Final = 60_000
HOUR_MS: Final = 60 * MINUTE_MS
DAY_MS: Final = 24 * HOUR_MS
STEPS_MAX: Final = 180


class Outage(NamedTuple):
    """reason: the first one that was seen."""

    start_ms: int
    end_ms: int
    reason: str


@value
class LevelFigures:
    """The milliseconds of a subject in each state, and the number of its checks by their milliseconds."""

    start_ms: int
    available_ms: int
    down_ms: int
    unknown_ms: int
    latencies: Counter[float]

    @property
    def total_ms(self) -> int:
        return self.available_ms + self.down_ms + self.unknown_ms

    @property
    def availability(self) -> float | None:
        """In per cent, rounded down. Unknown time is not available."""
        return self.available_ms * 1_000_000 // self.total_ms / 10_000 if self.total_ms else None

    def latency_ms(self, percentile: float) -> float | None:
        """Return the time within which that many per cent of the checks have ended."""
        rank = max(1, math.ceil((1 - allowance(percentile)) * self.latencies.total()))
        for ms, count in sorted(self.latencies.items()):
            if (rank := rank - count) <= 0:
                return ms
        return None


@value
class ServiceLevel:
    """One subject. budget_ms: the downtime that its objective allows, also for what is left of the period."""

    subject: str
    objective: ServiceObjective
    budget_ms: int
    whole: LevelFigures
    steps: list[LevelFigures]
    outages: list[Outage]

    @property
    def budget_left_ms(self) -> int:
        return self.budget_ms - self.whole.down_ms

    @property
    def slow_checks(self) -> int:
        return sum(count for ms, count in self.whole.latencies.items() if ms > self.objective.latency_ms)

    @property
    def slow_checks_allowed(self) -> int:
        return math.floor(allowance(self.objective.percentile) * self.whole.latencies.total())

    @property
    def verdict(self) -> SloVerdict:
        """The objective is met only if it would be so with all unknown time as downtime."""
        if self.budget_left_ms < 0 or self.slow_checks > self.slow_checks_allowed:
            return "missed"
        return "met" if self.whole.unknown_ms <= self.budget_left_ms and self.whole.latencies else "unknown"


@mutable
class _SharedRounds:
    """What subjects with the same brokers have in common. latencies: by step."""

    seen: TimeSpans = field(factory=list)
    passed: TimeSpans = field(factory=list)
    latencies: defaultdict[int, Counter[float]] = field(factory=lambda: defaultdict(Counter))


class LevelLedger:
    """Adds up the records of a period, of which the part until `now_ms` has happened. unreadable: foreign records."""

    def __init__(self, start_ms: int, end_ms: int, now_ms: int) -> None:
        self.start_ms, self.end_ms, self.until_ms = start_ms, end_ms, min(end_ms, now_ms)
        length = end_ms - start_ms
        days = math.ceil(length / STEPS_MAX / DAY_MS) * DAY_MS
        self.step_ms = next((one for one in (MINUTE_MS, HOUR_MS) if length <= STEPS_MAX * one), days)
        self.unreadable = 0
        self._records: set[int] = set()
        self._shared = defaultdict[tuple[BrokerIds, tuple[str, ...]], _SharedRounds](_SharedRounds)
        self._outages = defaultdict[str, list[Outage]](list)

    def add(self, record: bytes) -> None:
        """Count a record of the probe."""
        if (found := measurements_in(record)) is None:
            self.unreadable += 1
            return
        if hash(record) in self._records:
            return
        self._records.add(hash(record))
        groups = [(key[0], self._shared[key]) for key in found.subjects.items()]
        for one in found.rounds:
            start, end = max(one.start_ms, self.start_ms), min(one.end_ms, self.until_ms)
            if start >= end:
                continue
            for brokers, shared in groups:
                _extend(shared.seen, start, end)
                if one.covers(brokers):
                    _extend(shared.passed, start, end)
                if end == one.end_ms:
                    shared.latencies[(end - 1) // self.step_ms].update(one.latencies(brokers))
            for why, names in one.down.items():
                for name in names:
                    _add_outage(self._outages[name], Outage(start, end, why))

    def levels(self, objectives: ServiceObjectives, only: Sequence[str] = ()) -> list[ServiceLevel]:
        """Return the levels of some subjects, or of all that were seen or have an objective of their own."""
        shares = defaultdict[str, list[_SharedRounds]](list)
        for (_, names), shared in self._shared.items():
            for name in names if shared.seen else ():
                shares[name].append(shared)
        gaps = _without([(self.start_ms, self.until_ms)], _united(one.seen for one in shares[CLUSTER]))
        subjects = only or sorted({*shares, *objectives.tenants})
        return [self._level(name, objectives.of(name), shares[name], gaps) for name in subjects]

    def _level(
        self, subject: str, objective: ServiceObjective, shares: list[_SharedRounds], gaps: TimeSpans
    ) -> ServiceLevel:
        outages: list[Outage] = []
        for outage in sorted(self._outages[subject]):
            _add_outage(outages, outage)
        down = [(one.start_ms, one.end_ms) for one in outages]
        seen = _united([down, *(one.seen for one in shares)])
        edges = {ms for span in seen for ms in span}
        own = _united([seen, [gap for gap in gaps if not edges.isdisjoint(gap)]])
        own = own or [(self.start_ms, self.until_ms)]
        available = _without(_united(one.passed for one in shares), down)
        states = available, down, _without(own, _united([available, down]))
        latencies = defaultdict[int, Counter[float]](Counter)
        for step, counts in (pair for one in shares for pair in one.latencies.items()):
            latencies[step].update(counts)
        lengths = [self._by_step(spans) for spans in states]
        steps = [
            LevelFigures(
                step * self.step_ms, lengths[0][step], lengths[1][step], lengths[2][step], latencies[step]
            )
            for step in range(self.start_ms // self.step_ms, (self.end_ms - 1) // self.step_ms + 1)
        ]
        available_ms, down_ms, unknown_ms = (one.total() for one in lengths)
        whole = LevelFigures(own[0][0], available_ms, down_ms, unknown_ms, sum(latencies.values(), Counter()))
        ahead_ms = self.end_ms - self.until_ms if own[-1][1] == self.until_ms else 0
        budget_ms = math.floor(allowance(objective.availability) * (whole.total_ms + ahead_ms))
        return ServiceLevel(subject, objective, budget_ms, whole, steps, outages)

    def _by_step(self, spans: TimeSpans) -> Counter[int]:
        lengths, size = Counter[int](), self.step_ms
        for start, end in spans:
            for step in range(start // size, (end - 1) // size + 1):
                lengths[step] += min(end, (step + 1) * size) - max(start, step * size)
        return lengths


def _extend(spans: TimeSpans, start: int, end: int) -> None:
    if spans and spans[-1][0] <= start <= spans[-1][1]:
        spans[-1] = spans[-1][0], max(spans[-1][1], end)
    else:
        spans.append((start, end))


def _add_outage(outages: list[Outage], one: Outage) -> None:
    if outages and outages[-1].start_ms <= one.start_ms <= outages[-1].end_ms:
        outages[-1] = outages[-1]._replace(end_ms=max(outages[-1].end_ms, one.end_ms))
    else:
        outages.append(one)


def _united(sets: Iterable[TimeSpans]) -> TimeSpans:
    """Return the union, in order, and with no two spans touching."""
    united: TimeSpans = []
    for start, end in sorted(span for spans in sets for span in spans):
        _extend(united, start, end)
    return united


def _without(spans: TimeSpans, holes: TimeSpans) -> TimeSpans:
    """Return the difference of two sets that are in order."""
    left: TimeSpans = []
    ahead = holes[::-1]
    for start, end in spans:
        at = start
        while ahead and ahead[-1][0] < end:
            left += [(at, ahead[-1][0])] if at < ahead[-1][0] else []
            at = max(at, ahead[-1][1])
            if at > end:
                break
            ahead.pop()
        left += [(at, end)] if at < end else []
    return left
