"""One quota as it applies to one client, and the allowance of a request to the controller."""

import math
from collections.abc import Hashable, Sequence
from typing import Final

from rafka.core.config.setting import INT32_MAX
from rafka.core.quota.bucket import BucketTable, TokenBucket
from rafka.core.shape import mutable, value

WAIT_S_MIN: Final = 0.001
"""A smaller debt is carried over, because throttle times are whole milliseconds."""


@mutable
class QuotaUsage:
    """The counters of one configured quota, over all clients that it applies to."""

    rate: float
    """The quota, in units per second."""
    used: float = 0.0
    throttles: int = 0
    throttle_s: float = 0.0

    def throttled(self, wait_s: float) -> None:
        """Count a wait."""
        self.throttles += 1
        self.throttle_s += wait_s


@value
class ClientLimit:
    """One quota as it applies to one client. It refers to the client's bucket in a table."""

    table: BucketTable
    owner: Hashable
    """The bucket's key in the table; equal for all clients that share the bucket."""
    usage: QuotaUsage
    wait_s_max: float = INT32_MAX / 1000
    """The longest single wait."""

    def bucket(self, now_ns: int) -> TokenBucket:
        """Return the bucket, refilled."""
        return self.table.bucket(self.owner, self.usage.rate, now_ns)


def wait_s(limits: Sequence[ClientLimit], amount: float, now_ns: int) -> float:
    """Return the wait that `charge` would return, and record nothing."""
    longest = 0.0
    for limit in limits:
        longest = max(longest, min(limit.bucket(now_ns).wait_s(amount), limit.wait_s_max))
    return longest if longest >= WAIT_S_MIN else 0.0


def charge(limits: Sequence[ClientLimit], amount: float, now_ns: int) -> float:
    """Record usage against every limit, and return how long the client must wait."""
    longest = 0.0
    for limit in limits:
        bucket = limit.bucket(now_ns)
        bucket.take(amount)
        limit.usage.used += amount
        if (wait := min(bucket.wait_s(), limit.wait_s_max)) >= WAIT_S_MIN:
            # Clients whose waits are cut short could otherwise run up a debt that they never pay.
            bucket.spent_s = min(bucket.spent_s, bucket.burst_s + 10 * limit.wait_s_max)
            limit.usage.throttled(wait)
            longest = max(longest, wait)
    return longest


@mutable
class MutationAllowance:
    """Counts the partitions that one request creates or deletes against the client's quota (KIP-599).

    Nothing is charged before `settle`, because the controller may discard its decision and make it again.
    """

    limits: Sequence[ClientLimit]
    now_ns: int
    is_strict: bool
    """Whether the client understands THROTTLING_QUOTA_EXCEEDED. An older client is served and then throttled."""
    _partitions: int = 0
    _has_refused: bool = False

    def admits(self, partitions: int) -> bool:
        """Count the change of one topic, unless the client is in debt already."""
        if self.is_strict and wait_s(self.limits, self._partitions, self.now_ns):
            self._has_refused = True
            return False
        self._partitions += partitions
        return True

    def settle(self) -> int:
        """Charge the admitted changes, and return the response's throttle time in milliseconds."""
        if not self._partitions and not self._has_refused:
            return 0
        wait = charge(self.limits, self._partitions, self.now_ns)
        return min(math.ceil(wait * 1000), INT32_MAX) if self._has_refused or not self.is_strict else 0
