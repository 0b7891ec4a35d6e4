"""Counters that machines increase and never read, so they affect no decision. `rafka.observe` reads them."""


class Histogram:
    """Counts of integers in buckets by powers of two, and their sum.

    counts: by bit length; bucket i holds 2^(i-1) to 2^i - 1, and bucket 0 holds 0. A `Counter` would be slower.
    """

    __slots__ = ("counts", "total")

    def __init__(self) -> None:
        self.counts: dict[int, int] = {}
        self.total = 0

    def add(self, number: int, times: int = 1) -> None:
        """Count a non-negative number `times` times."""
        bucket = number.bit_length()
        self.counts[bucket] = self.counts.get(bucket, 0) + times
        self.total += number * times

    def merge(self, other: "Histogram") -> None:
        """Add the counts of another histogram."""
        for bucket, count in other.counts.items():
            self.counts[bucket] = self.counts.get(bucket, 0) + count
        self.total += other.total
