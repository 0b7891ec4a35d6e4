"""The kinds of windows. A duration is a text such as "90s" or "1h30m", or a timedelta; all are kept in ms."""

import re
from datetime import timedelta
from typing import Literal

import attrs

from rafka.streams.errors import TopologyError

TimeSpan = str | timedelta
OVERLAP_MAX = 10_000
"""The most hopping windows that one record may fall into."""
_UNITS = {"d": 86_400_000, "h": 3_600_000, "m": 60_000, "s": 1000, "ms": 1}
_PART = re.compile(r"(\d{1,12}(?:\.\d{1,6})?) ?(ms|[dhms]) ?", re.ASCII)
_LONGEST = 100_000 * _UNITS["d"]


def span_ms(span: TimeSpan, what: str, least: int = 1) -> int:
    """Return a duration in ms. what: its name, for an error."""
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
    """size: for sessions, the gap. kept: how long a closed window stays for queries."""

    kind: Literal["tumbling", "hopping", "sliding", "session"]
    size: int
    advance: int
    grace: int
    kept: int

    def __str__(self) -> str:
        """Return the shape, which decides what stored windows mean; grace and `keep` do not."""
        every = f", every {span_text(self.advance)}" if self.kind == "hopping" else ""
        return f"{self.kind}({span_text(self.size)}{every})"


def _ends(grace: TimeSpan, keep: TimeSpan) -> tuple[int, int]:
    return span_ms(grace, "grace", 0), span_ms(keep, "keep", 0)


def tumbling(size: TimeSpan, *, grace: TimeSpan = "0s", keep: TimeSpan = "0s") -> Windows:
    """Return windows of one size, back to back since 1970."""
    length = span_ms(size, "The size of a window")
    return Windows("tumbling", length, length, *_ends(grace, keep))


def hopping(size: TimeSpan, *, every: TimeSpan, grace: TimeSpan = "0s", keep: TimeSpan = "0s") -> Windows:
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


def sliding(size: TimeSpan, *, grace: TimeSpan = "0s", keep: TimeSpan = "0s") -> Windows:
    """Return a window for each distinct set of a key's records that are at most `size` apart."""
    return Windows("sliding", span_ms(size, "The size of a window"), 0, *_ends(grace, keep))


def session(gap: TimeSpan, *, grace: TimeSpan = "0s", keep: TimeSpan = "0s") -> Windows:
    """Return windows that last while a key's records are at most `gap` apart."""
    return Windows("session", span_ms(gap, "The gap of a session"), 0, *_ends(grace, keep))
