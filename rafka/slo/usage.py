"""The usage of each tenant in a period, from the totals that each broker writes to `__tenant_usage`.

What has happened between two records of a broker belongs to the time of the second, so the bills of consecutive periods
add up. A run is the life of a broker's process: its totals begin at zero.
"""

import json
from collections import Counter, defaultdict
from typing import Final, NamedTuple

from rafka.core.config.security.tenants import wrong_with_tenant
from rafka.slo.report import DAY_MS

TOTALS: Final = ("produced_bytes", "fetched_bytes", "requests")
HELD: Final = {
    "storage_bytes": "storage_byte_hours",
    "partitions": "partition_hours",
    "connections": "connection_hours",
}
"""The amounts at one moment, and the names of their integrals."""
_NUMBERS: Final = ("id", "broker", "since_ms", "time_ms", *TOTALS, *HELD)


class BilledTenant(NamedTuple):
    """start_ms: of the period, or of one of its days. id: differs between tenants that had the same name."""

    start_ms: int
    name: str
    id: int


class UsageLedger:
    """Adds up records in the topic's order. is_from_first: whether they begin with the first that was ever written.

    used: totals, and amounts times milliseconds. is_certain: each total had a known value before the period.
    """

    def __init__(self, start_ms: int, end_ms: int, *, is_daily: bool, is_from_first: bool) -> None:
        self.used = defaultdict[BilledTenant, Counter[str]](Counter)
        self.is_certain = True
        self.unreadable = 0
        self.first_ms: int | None = None
        self._start_ms, self._end_ms = start_ms, end_ms
        self._is_daily, self._is_from_first = is_daily, is_from_first
        self._last: dict[tuple[int, int, int], dict[str, int]] = {}
        self._times = defaultdict[tuple[int, int], list[int]](list)
        """The first two times at which each run has written."""

    def add(self, record: bytes) -> None:
        """Count a broker's record."""
        try:
            fields = json.loads(record)
            name, now = str(fields["tenant"]), {key: int(fields[key]) for key in _NUMBERS}
        except (ValueError, LookupError, TypeError, OverflowError, RecursionError):
            name, now = "", {}
        if wrong_with_tenant(name):  # a spreadsheet would run a name that is a formula
            self.unreadable += 1
            return
        time_ms, run = now["time_ms"], (now["broker"], now["since_ms"])
        self.first_ms = time_ms if self.first_ms is None else self.first_ms
        # A run writes of all tenants at once, so one that it has left out of a whole turn is new.
        times = self._times[run]
        is_new = (
            self._is_from_first or now["since_ms"] >= self.first_ms or (len(times) > 1 and time_ms > times[1])
        )
        times += [time_ms] if len(times) < 2 and time_ms not in times else []
        before = self._last.get((now["id"], *run))
        if before is not None and any(now[key] < before[key] for key in TOTALS):
            return  # a retry that was overtaken
        self._last[now["id"], *run] = now | {"time_ms": max(time_ms, (before or now)["time_ms"])}
        if not self._start_ms <= time_ms < self._end_ms:
            return
        start_ms = max(self._start_ms, time_ms - time_ms % DAY_MS) if self._is_daily else self._start_ms
        used = self.used[BilledTenant(start_ms, name, now["id"])]
        if before is not None:
            used.update({key: now[key] - before[key] for key in TOTALS})
            used.update({key: now[key] * max(0, time_ms - before["time_ms"]) for key in HELD})
        elif is_new:
            used.update({key: now[key] for key in TOTALS})
        else:
            self.is_certain = False
