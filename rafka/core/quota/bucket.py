"""Token buckets that can go into debt, and a bounded table of them.

Usage is recorded once it is known, so one request may exceed a quota. Its sender then waits until the debt is paid.
Over any interval, a sender that waits uses at most `rate * (interval + burst_s)` and one request.
"""

from collections import OrderedDict
from collections.abc import Hashable
from typing import Final

from rafka.core.shape import field, mutable

BUCKETS_MAX: Final = 10_000


@mutable
class TokenBucket:
    """A token bucket that starts full and may go into debt. Its level is kept as a time, in `spent_s`."""

    rate: float
    """In units per second."""
    burst_s: float
    """The capacity: how many seconds of unused quota the bucket saves."""
    at_ns: int
    """The time of the last refill."""
    spent_s: float = 0.0
    """The seconds that the bucket needs from `at_ns` on to be full again. More than `burst_s` is a debt."""

    def refill(self, now_ns: int) -> None:
        """Add the quota of the time that has passed."""
        self.spent_s = max(0.0, self.spent_s - (now_ns - self.at_ns) / 1e9)
        self.at_ns = now_ns

    def take(self, amount: float) -> None:
        """Record usage."""
        self.spent_s += amount / self.rate

    def wait_s(self, amount: float = 0.0) -> float:
        """Return the time until the bucket is out of debt, if `amount` were taken from it."""
        return max(0.0, self.spent_s + amount / self.rate - self.burst_s)

    def change_rate(self, rate: float) -> None:
        """Apply a new rate. A higher one pays the debt sooner; a lower one does not prolong it."""
        self.spent_s *= min(1.0, self.rate / rate)
        self.rate = rate


@mutable
class BucketTable:
    """Buckets by their owners. A full bucket equals a new one, so it is dropped without loss.

    Beyond `size_max` the least recently used one is dropped with its debt.
    """

    burst_s: float
    size_max: int = BUCKETS_MAX
    buckets: OrderedDict[Hashable, TokenBucket] = field(factory=OrderedDict)

    def bucket(self, owner: Hashable, rate: float, now_ns: int) -> TokenBucket:
        """Return an owner's bucket, refilled."""
        bucket = self.buckets.get(owner)
        if bucket is None:
            self._evict(now_ns)
            bucket = self.buckets[owner] = TokenBucket(rate, self.burst_s, now_ns)
            return bucket
        self.buckets.move_to_end(owner)
        if bucket.at_ns != now_ns:
            bucket.refill(now_ns)
        if bucket.rate != rate:
            bucket.change_rate(rate)
        return bucket

    def _evict(self, now_ns: int) -> None:
        while self.buckets:
            oldest = next(iter(self.buckets.values()))
            oldest.refill(now_ns)
            if oldest.spent_s and len(self.buckets) < self.size_max:
                return
            self.buckets.popitem(last=False)
