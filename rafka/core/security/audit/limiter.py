"""Limits the audit entries that a flood of events produces, while still counting every event.

The source of an event is its principal, or the client's address for a failed login. An event is written at once if
it is new and both its source and the node have budget left. Repeats are counted until the next `flush`. Events
beyond the budget are counted by source, without their details.
"""

from typing import Final

from rafka.core.quota.bucket import BucketTable
from rafka.core.security.audit.entry import LOGIN_FAILED, AuditEntry
from rafka.core.shape import field, mutable

BURST_S: Final = 1_000
"""How many seconds of unused budget a source may save up."""
SOURCES_AT_FULL_RATE: Final = 4
"""The node's budget, in multiples of that of one source."""
SOURCES_MAX: Final = 100
"""The most sources whose excess events are counted separately."""
UNLISTED: Final = "too many to list"


@mutable
class AuditLimiter:
    """Decides which audit events of one node are written at once, and counts the others."""

    rate: float
    """The entries per second that one source may write."""
    _buckets: BucketTable = field(factory=lambda: BucketTable(BURST_S))
    _repeats: dict[AuditEntry, int] = field(factory=dict)
    """The events that were written since the last flush, each with the number of its repeats."""
    _unlisted: dict[AuditEntry, int] = field(factory=dict)
    """The number of events beyond the budget, by source."""

    def admits(self, entry: AuditEntry, now_ns: int) -> bool:
        """Return whether to write an event now; if not, count it."""
        if entry in self._repeats:
            self._repeats[entry] += 1
            return False
        principal = "" if entry.event == LOGIN_FAILED else entry.principal  # nobody has logged in yet
        source_bucket = self._buckets.bucket(principal or entry.host, self.rate, now_ns)
        if not source_bucket.wait_s(1):
            source_bucket.take(1)
            node_bucket = self._buckets.bucket(None, self.rate * SOURCES_AT_FULL_RATE, now_ns)
            if not node_bucket.wait_s(1):
                node_bucket.take(1)
                self._repeats[entry] = 0
                return True
        source = AuditEntry(entry.event, principal, entry.host, entry.tenant, result=UNLISTED)
        if source not in self._unlisted and len(self._unlisted) >= SOURCES_MAX:
            source = AuditEntry(entry.event, result=UNLISTED)
        self._unlisted[source] = self._unlisted.get(source, 0) + 1
        return False

    def has_listed(self, entry: AuditEntry) -> bool:
        """Whether an event was admitted since the last flush."""
        return entry in self._repeats

    def flush(self) -> list[AuditEntry]:
        """Return the counted events, and forget them."""
        counts = self._repeats | self._unlisted
        self._repeats, self._unlisted = {}, {}
        return [entry._replace(times=count) for entry, count in counts.items() if count]
