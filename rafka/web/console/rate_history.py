"""Computes write rates from the growth of end offsets between measurements, which works on any Kafka cluster."""

import heapq
from collections import Counter, deque
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from rafka.client.reports.usage import TopicUsage

INTERVAL_S = 2.0
SAMPLES_MAX = 90
BUSIEST = 5


class RateSample(NamedTuple):
    """The write rates at the time `at_s`, in records and in bytes per second."""

    at_s: float
    records: float
    size_bytes: float


class TopicTotals(NamedTuple):
    """The sums of a topic's end offsets and of its sizes; None while a part of the sum is unknown."""

    end: int | None
    size_bytes: int | None

    @classmethod
    def of(cls, usage: TopicUsage) -> "TopicTotals":
        end = sum(partition.end or 0 for partition in usage.partitions.values())
        return cls(None if usage.records is None else end, usage.size_bytes)


class RateHistory:
    """The recent write rates of some topics."""

    def __init__(self) -> None:
        self.samples: deque[RateSample] = deque(maxlen=SAMPLES_MAX)
        self.busiest: list[tuple[float, str]] = []
        """The highest rates, each as records per second and the topic's name."""
        self.unmeasured = 0
        """The number of topics whose offsets the last measurement lacks. They are missing from its rates."""
        self.due_s = 0.0
        """When the next measurement is due, by `time.monotonic`."""
        self._last: tuple[float, Mapping[str, TopicTotals]] | None = None

    def add(self, totals: Mapping[str, TopicTotals], began_s: float, ended_s: float) -> None:
        """Add a measurement. On a large cluster the next is delayed, so that measuring takes a tenth of the time."""
        if self._last is None or began_s > self.due_s + SAMPLES_MAX * INTERVAL_S:  # no page was open
            self.samples.clear()
            self.busiest = []
        elif (seconds := ended_s - self._last[0]) > 0:
            before = self._last[1]
            names = totals.keys() & before.keys()
            records = [(_growth(before[name].end, totals[name].end) / seconds, name) for name in names]
            grown = sum(_growth(before[name].size_bytes, totals[name].size_bytes) for name in names)
            self.samples.append(RateSample(ended_s, sum(rate for rate, _ in records), grown / seconds))
            self.busiest = [entry for entry in heapq.nlargest(BUSIEST, records) if entry[0]]
        self._last = ended_s, totals
        self.due_s = began_s + max(INTERVAL_S / 2, 10 * (ended_s - began_s))

    def recall(self, steps: Sequence[Counter[str]], step_s: float, usages: Mapping[str, TopicUsage]) -> None:
        """Replace the samples by past ones, from each step's records by topic. Bytes use each topic's average size."""
        sizes = {name: (usage.size_bytes or 0) / (usage.records or 1) for name, usage in usages.items()}
        self.samples.clear()
        for number, step in enumerate(steps, 1):
            size_bytes = sum(count * sizes[name] for name, count in step.items())
            self.samples.append(RateSample(number * step_s, step.total() / step_s, size_bytes / step_s))
        totals = sum(steps, Counter[str]())
        self.busiest = [(count / step_s / len(steps), name) for name, count in totals.most_common(BUSIEST)]


def _growth(before: int | None, after: int | None) -> int:
    return 0 if before is None or after is None else max(0, after - before)
