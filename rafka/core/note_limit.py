"""Limits the rate and the length of the log lines that clients can cause, such as those about topics and groups.

Each kind of line has its own allowance for a period, so a flood of one kind hides no other. Within a kind, one
source (a client, a group or a topic) gets only a part of the allowance, so it does not hide the other sources either.
At the end of a period, one more line for each kind says how many were suppressed.

`LineAllowance` does the counting, also for the warnings about connections and for denied requests.
"""

from collections.abc import Hashable
from typing import Final

from rafka.core.effects import Note
from rafka.core.shape import field, mutable, value
from rafka.core.types import MonoNs

PERIOD_NS: Final = 60_000_000_000
KIND_LINES_MAX: Final = 300
"""The most lines of one kind in a period."""
SOURCE_LINES_MAX: Final = 30
"""The most lines of one kind about one source in a period."""
FIELD_LENGTH_MAX: Final = 300
SUPPRESSED: Final = "lines suppressed"


def clipped(text: str) -> str:
    """Bound the length of a text for the log. Both ends stay, because ids often differ only at their ends."""
    if len(text) <= FIELD_LENGTH_MAX:
        return text
    end_length = (FIELD_LENGTH_MAX - 3) // 2
    return f"{text[:end_length]}...{text[-end_length:]}"


@value
class LimitedNote:
    """A log line at the level "info" that is written only if the limits admit it."""

    name: str
    """The kind of line: a short, fixed phrase."""
    source: str
    """The client, group or topic whose allowance the line uses."""
    fields: dict[str, object]


@mutable
class LineAllowance:
    """The log lines of one kind or source that were written and suppressed in the current period."""

    until: MonoNs = MonoNs(0)
    """The end of the period, for an owner that uses `renew`."""
    lines: dict[Hashable, None] = field(factory=dict)
    left_out: int = 0
    """The number of lines that were suppressed."""

    def renew(self, now: MonoNs) -> int:
        """Begin a new period if the last has ended. Return how many lines that one has suppressed, or else 0."""
        if now < self.until:
            return 0
        left_out = self.left_out
        self.until, self.lines, self.left_out = MonoNs(now + PERIOD_NS), {}, 0
        return left_out

    def admit(self, lines_max: int, content: Hashable = None) -> bool:
        """Count a line, and return whether to write it. A line that repeats the `content` of another is suppressed."""
        if len(self.lines) >= lines_max or content in self.lines:
            self.left_out += 1
            return False
        self.lines[len(self.lines) if content is None else content] = None
        return True


@mutable
class NoteLimit:
    """Counts the limited log lines of one node, and decides which are written."""

    period_end: MonoNs = MonoNs(0)
    _kinds: dict[str, LineAllowance] = field(factory=dict)
    _sources: dict[tuple[str, str], LineAllowance] = field(factory=dict)
    """By kind and source. It has no entry for a source whose lines were all suppressed, which bounds its size."""

    def admit(self, note: LimitedNote) -> Note | None:
        """Count a line, and return it with its texts clipped. Return None if the line is suppressed."""
        kind = self._kinds.setdefault(note.name, LineAllowance())
        source_key = note.name, clipped(note.source)
        source = self._sources.get(source_key) or LineAllowance()
        if not source.admit(SOURCE_LINES_MAX):
            kind.left_out += 1
            return None
        if not kind.admit(KIND_LINES_MAX):
            return None
        self._sources[source_key] = source
        fields = {
            key: clipped(content) if isinstance(content, str) else content
            for key, content in note.fields.items()
        }
        return Note("info", note.name, fields)

    def admit_distinct(self, name: str, content: Hashable) -> bool:
        """Count a line, and return whether to write it: not if one with this content was written in this period."""
        return self._kinds.setdefault(name, LineAllowance()).admit(KIND_LINES_MAX, content)

    def begin_period(self, now: MonoNs) -> list[Note]:
        """Renew all allowances, and return the lines that say what the last period has suppressed."""
        summaries = [
            Note("info", SUPPRESSED, {"kind": name, "count": kind.left_out})
            for name, kind in self._kinds.items()
            if kind.left_out
        ]
        self._kinds, self._sources = {}, {}
        self.period_end = MonoNs(now + PERIOD_NS)
        return summaries
