"""The counters of one phase of a benchmark, and its limits in time and bytes. Memory does not grow with the load."""

import time
from collections import Counter
from collections.abc import Callable
from itertools import accumulate
from math import ceil

SIGNIFICANT_BITS = 8
SAMPLES = 60
"""How often the counters are sampled in a phase that takes its full time."""
SATURATED = 0.85
"""The share of one core above which the load generator is taken to be the limit."""


class LatencyHistogram:
    """Latencies in microseconds, rounded up by less than 1 %. The maximum is exact."""

    def __init__(self) -> None:
        self.counts: Counter[int] = Counter()
        self.max_us = 0

    def add(self, seconds: float) -> None:
        """Count a latency."""
        us = round(seconds * 1e6)
        self.max_us = max(self.max_us, us)
        # The bucket is the latency with all bits below its highest SIGNIFICANT_BITS set, which rounds it up.
        self.counts[us | ((1 << us.bit_length()) - 1) >> SIGNIFICANT_BITS] += 1

    def percentile_ms(self, percent: float) -> float | None:
        """Return a percentile by nearest rank; None if there are too few samples to tell it from the maximum."""
        total = self.counts.total()
        rank = ceil(round(total * percent / 100, 6))
        if not total or (rank == total and percent < 100):
            return None
        buckets = sorted(self.counts)
        ranks = zip(buckets, accumulate(self.counts[us] for us in buckets), strict=True)
        return min(next(us for us, below in ranks if below >= rank), self.max_us) / 1000


class PhaseMeter:
    """The measurements and limits of one phase. It counts only records that the broker has acknowledged or
    delivered.

    `watch` is called after each sample.
    """

    def __init__(self, limit_s: float, disk_bytes: int, watch: "Callable[[PhaseMeter], None]") -> None:
        self.limit_s = limit_s
        self.disk_bytes = disk_bytes
        """How many bytes the phase may still write."""
        self.is_disk_limited = False
        self.records = 0
        self.seconds = 0.0
        self.cpu_share = 0.0
        self.latency = LatencyHistogram()
        self.rates: list[float] = []
        """The records per second of each sample."""
        self._watch = watch
        self._began_s = self._began_cpu_s = 0.0
        # The elapsed seconds and the record count at the last sample.
        self._sampled = (0.0, 0)

    @property
    def records_per_s(self) -> float:
        """The mean rate so far."""
        return self.records / self.seconds if self.seconds else 0.0

    @property
    def has_time(self) -> bool:
        """Whether the phase may send further requests."""
        return self.seconds < self.limit_s

    @property
    def is_generator_limited(self) -> bool:
        """Whether the load generator was so busy that the broker may be faster than measured."""
        return self.cpu_share >= SATURATED

    def start(self) -> None:
        """Start the clock, once the connections are open."""
        self._began_s, self._began_cpu_s = time.perf_counter(), time.thread_time()

    def allow(self, count: int, size_bytes: int) -> int:
        """Return how many of `count` writes of this size may be sent, and charge them to the disk limit."""
        if not self.has_time:
            return 0
        allowed = min(count, self.disk_bytes // size_bytes)
        self.is_disk_limited |= allowed < count
        self.disk_bytes -= allowed * size_bytes
        return allowed

    def count(self, records: int) -> None:
        """Count records that are done."""
        self.records += records
        self.seconds = time.perf_counter() - self._began_s
        since_s, before = self._sampled
        if (interval_s := self.seconds - since_s) >= self.limit_s / SAMPLES:
            slots = min(SAMPLES, int(interval_s * SAMPLES / self.limit_s))  # a stall spans several
            self.rates += [(self.records - before) / interval_s] * slots
            self._sampled = (self.seconds, self.records)
            self._watch(self)

    def stop(self) -> None:
        """Note the share of a core that the load generator has used."""
        self.cpu_share = (time.thread_time() - self._began_cpu_s) / (time.perf_counter() - self._began_s)
