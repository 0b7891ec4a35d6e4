"""Counters for metrics. The core only increases them, so they affect no decision; `rafka.observe` reads them."""

from collections import Counter

from rafka.speedups import hot


@hot
class Histogram:
    """Counts of integers in buckets by powers of two, and their sum."""

    __slots__ = ("_buckets", "total")

    def __init__(self) -> None:
        self._buckets: list[int] = []
        self.total = 0

    @property
    def counts(self) -> dict[int, int]:
        """The buckets that are not empty, by bit length: bucket i holds 2^(i-1) to 2^i - 1, and bucket 0 holds 0."""
        return {bucket: count for bucket, count in enumerate(self._buckets) if count}

    @hot
    def add(self, number: int, times: int = 1) -> None:
        """Count a non-negative number `times` times."""
        try:
            self._buckets[number.bit_length()] += times
        except IndexError:
            self._count(number.bit_length(), times)
        self.total += number * times

    def add_all(self, numbers: list[int]) -> None:
        """Count many non-negative numbers, at a fraction of the cost of `add` for each."""
        for bucket, count in Counter(map(int.bit_length, numbers)).items():
            self._count(bucket, count)
        self.total += sum(numbers)

    def merge(self, other: "Histogram") -> None:
        """Add the counts of another histogram."""
        for bucket, count in other.counts.items():
            self._count(bucket, count)
        self.total += other.total

    def _count(self, bucket: int, times: int) -> None:
        while len(self._buckets) <= bucket:
            self._buckets.append(0)
        self._buckets[bucket] += times
