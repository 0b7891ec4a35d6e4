"""Replication quotas: a broker has one token bucket for the partitions it leads, and one for those it follows (KIP-73).

Bytes are recorded once their number is known, so a response may exceed the quota; the next one waits until the debt
is paid. Unused quota carries over for one second.

Only replicas that commits do not wait for are throttled. Traffic of replicas in the ISR, or about to join it, counts
towards the quota if their topic lists them, but continues when the quota is spent, or producers would be delayed. A
follower considers itself in sync as long as its leader would: for replica.lag.time.max.ms after it last was.
Source: Kafka's `ReplicationQuotaManager`, which uses the mean of the last eleven seconds instead, and whose followers
forget with every leader epoch that they are in sync.
"""

from rafka.core.config.throttled import Quota
from rafka.core.shape import mutable
from rafka.core.time_units import SECOND
from rafka.core.types import MonoNs, Now


@mutable
class Throttle:
    """A token bucket for replicated bytes. It counts billionths of a byte, so that even one nanosecond refills it."""

    node_id: int
    _owed: int = 0
    """The debt, in billionths of a byte. A negative value is unused quota."""
    _mono: int = 0
    """The time of the last refill."""

    def spent_until(self, quota: Quota | None, partition: int, now: Now) -> MonoNs | None:
        """Return when to check again if the local replica is throttled and the quota is spent; otherwise None.

        The wait is at most one second, because the quota may be reconfigured.
        """
        if quota is None or not quota.covers(partition, self.node_id):
            return None
        self._refill(quota.rate, now)
        if self._owed <= 0:
            return None
        # The debt divided by the rate, rounded up, is the time in ns until it is paid.
        return MonoNs(now.mono + min(-(-self._owed // max(quota.rate, 1)), SECOND))

    def record(self, size_bytes: int, quota: Quota | None, partition: int, now: Now) -> None:
        """Record replicated bytes, if the quota covers the local replica."""
        if quota is not None and quota.covers(partition, self.node_id):
            self._refill(quota.rate, now)
            self._owed += size_bytes * SECOND

    def _refill(self, rate: int, now: Now) -> None:
        since_ns = now.mono - self._mono
        self._owed = max(self._owed - rate * since_ns, -rate * SECOND)
        self._mono = now.mono
