"""The kinds of windows. A duration is a text such as "90s" or "1h30m", or a timedelta; all are kept in ms."""

import re
from datetime import date, datetime, time, timedelta
from functools import lru_cache
from typing import Literal
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import attrs

from rafka.streams.errors import TopologyError

TimeSpan = str | timedelta
OVERLAP_MAX = 10_000
"""The most hopping windows that one record may fall into."""
_UNITS = {"d": 86_400_000, "h": 3_600_000, "m": 60_000, "s": 1000, "ms": 1}
_PART = re.compile(r"(\d{1,12}(?:\.\d{1,6})?) ?(ms|[dhms]) ?", re.ASCII)
_LONGEST = 100_000 * _UNITS["d"]
_DAY, _QUARTER = timedelta(days=1), 900_000
_LAST_DAY = 253_402_041_600_000
"""Late in the year 9999, with room for one more day in any zone."""


def span_ms(span: TimeSpan, what: str, least: int = 1) -> int:
    """Return a duration in ms, or raise TopologyError. `what` names the duration in the error message."""
    given: object = span
    if isinstance(given, timedelta):
        length = given // timedelta(milliseconds=1)
    elif isinstance(given, str) and given and not _PART.sub("", given):
        length = round(sum(float(number) * _UNITS[unit] for number, unit in _PART.findall(given)))
    elif given in (0, "0"):
        length = 0
    else:
        raise TopologyError(
            f'{what} is {span!r}: give a duration with its unit, such as "500ms", "30s", "5m", "1h30m" or "7d"'
        )
    if not least <= length <= _LONGEST:
        raise TopologyError(f"{what} is {span!r}: give a duration from {least} ms to 100,000 days")
    return length


def span_text(length: int) -> str:
    """Return ms in the largest unit that divides them."""
    return next(f"{length // size}{unit}" for unit, size in _UNITS.items() if length % size == 0)


@attrs.frozen
class Windows:
    """The definition of a kind of windows. All durations are in milliseconds."""

    kind: Literal["tumbling", "hopping", "sliding", "session", "daily", "counted"]
    size: int
    """The length of a window. For sessions it is the gap, for days the longest day, and for count windows a count."""
    advance: int
    """The distance between the starts of tumbling or hopping windows."""
    grace: int
    """How long after its end a window still takes records."""
    kept: int
    """How long a closed window stays in the store for queries."""
    zone: str = ""

    def __str__(self) -> str:
        """Describe the windows' shape, which decides what stored windows mean. The grace and `kept` are left out."""
        if self.kind in ("daily", "counted"):
            return f"{self.kind}({self.zone or self.size})"
        every = f", every {span_text(self.advance)}" if self.kind == "hopping" else ""
        return f"{self.kind}({span_text(self.size)}{every})"

    def first_after(self, moment: int) -> int:
        """Return the start of the first tumbling, hopping or daily window that ends after a time."""
        if self.kind == "daily":
            return _day_of(self.zone, moment)[0]
        return max(((moment - self.size) // self.advance + 1) * self.advance, 0)

    def end_of(self, start: int) -> int:
        """Return the end of the tumbling, hopping or daily window with this start."""
        return _day_of(self.zone, start)[1] if self.kind == "daily" else start + self.size


def _midnight(zone: str, day: date) -> int:
    """Return a day's first moment: the earlier of two midnights, or the time at which the clock skips it."""
    return int(datetime.combine(day, time(), ZoneInfo(zone)).timestamp()) * 1000


@lru_cache(1024)
def _day_around(zone: str, moment: int) -> tuple[int, int]:
    day = datetime.fromtimestamp(moment // 1000, ZoneInfo(zone)).date()
    if moment >= _midnight(zone, day + _DAY):  # the clock was set back across midnight
        day += _DAY
    return max(_midnight(zone, day), 0), _midnight(zone, day + _DAY)


def _day_of(zone: str, moment: int) -> tuple[int, int]:
    """Return the start and the end of a time's local day. They are cached for each quarter of an hour."""
    moment = min(max(moment, 0), _LAST_DAY)
    bounds = _day_around(zone, moment - moment % _QUARTER)
    return bounds if moment < bounds[1] else _day_around(zone, bounds[1])


def grace_ms(grace: TimeSpan | None, what: str) -> int:
    """Return a grace period in ms. There is no default, since only the user knows how disordered the input is."""
    if grace is None:
        raise TopologyError(
            f'{what} must say how long it waits for out-of-order records, such as grace="10s"'
        )
    return span_ms(grace, "grace", 0)


def _ends(grace: TimeSpan | None, keep: TimeSpan) -> tuple[int, int]:
    """Return the grace period and the retention of closed windows, in ms."""
    return grace_ms(grace, "A time window"), span_ms(keep, "keep", 0)


def tumbling(size: TimeSpan, *, grace: TimeSpan | None = None, keep: TimeSpan = "0s") -> Windows:
    """Return windows of one size, back to back since 1970. Like all time windows, they need a `grace`."""
    length = span_ms(size, "The size of a window")
    return Windows("tumbling", length, length, *_ends(grace, keep))


def hopping(
    size: TimeSpan, *, every: TimeSpan, grace: TimeSpan | None = None, keep: TimeSpan = "0s"
) -> Windows:
    """Return overlapping windows of one size, of which one starts at each multiple of `every`."""
    length, advance = span_ms(size, "The size of a window"), span_ms(every, "every")
    if advance > length:
        raise TopologyError(
            f"Windows of {size} every {every} would leave gaps: make `every` at most the size"
        )
    if length > advance * OVERLAP_MAX:
        raise TopologyError(
            f"Windows of {size} every {every} put each record into more than {OVERLAP_MAX:,} windows: "
            "make `every` longer, or use sliding windows"
        )
    return Windows("hopping", length, advance, *_ends(grace, keep))


def sliding(size: TimeSpan, *, grace: TimeSpan | None = None, keep: TimeSpan = "0s") -> Windows:
    """Return a window for each distinct set of a key's records that are at most `size` apart.

    A window includes its end, and becomes final 1 ms later than in Kafka Streams.
    """
    return Windows("sliding", span_ms(size, "The size of a window"), 0, *_ends(grace, keep))


def session(gap: TimeSpan, *, grace: TimeSpan | None = None, keep: TimeSpan = "0s") -> Windows:
    """Return windows that last while a key's records are at most `gap` apart.

    When sessions merge, a null value deletes each old result. Unlike in Kafka Streams, a record inside a session
    causes no deletion, a closed session never gets another record, and a session becomes final 1 ms later.
    """
    return Windows("session", span_ms(gap, "The gap of a session"), 0, *_ends(grace, keep))


def daily(zone: str, *, grace: TimeSpan | None = None, keep: TimeSpan = "0s") -> Windows:
    """Return the days of a time zone such as "Europe/Oslo", from midnight to midnight, however long they are.

    This needs the system's time zone database, or the package `tzdata`.
    """
    try:
        ZoneInfo(zone)
    except (ZoneInfoNotFoundError, ValueError, TypeError, OSError):
        raise TopologyError(
            f'{zone!r:.60} is no time zone of this machine: give a name such as "Europe/Oslo", or install tzdata'
        ) from None
    return Windows("daily", 26 * _UNITS["h"], 0, *_ends(grace, keep), zone)


def counted(records: int) -> Windows:
    """Return back-to-back windows of this many records of a key. Their bounds are record numbers, counted from 0.

    A window that is not full stays open. The store keeps each key's count forever, and cannot be queried.
    """
    if type(records) is not int or records < 1:
        raise TopologyError(f"counted() needs a whole number from 1, not {records!r:.60}")
    return Windows("counted", records, 0, 0, 0)
