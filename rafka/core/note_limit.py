"""Limits the rate and the length of the log lines that clients can cause, such as those about topics and groups.

Each kind of line has its own allowance for a period, so a flood of one kind hides no other. Within a kind, one
source (a client, a group or a topic) gets only a part of the allowance, so it does not hide the other sources either.
At the end of a period, one more line for each kind says how many were suppressed.
"""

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
class _KindCounts:
    """The lines of one kind in the current period."""

    written: int = 0
    written_by_source: dict[str, int] = field(factory=dict)
    """Has no entry for a source whose lines were all suppressed, which bounds its size."""
    suppressed: int = 0


@mutable
class NoteLimit:
    """Counts the limited log lines of one node, and decides which are written."""

    period_end: MonoNs = MonoNs(0)
    is_muted: bool = False
    """Set to replay a recording of a release that wrote none of these lines."""
    _counts: dict[str, _KindCounts] = field(factory=dict)

    def admit(self, note: LimitedNote) -> Note | None:
        """Count a line, and return it with its texts clipped. Return None if the line is suppressed."""
        counts = self._counts.get(note.name)
        if counts is None:
            counts = self._counts[note.name] = _KindCounts()
        source = clipped(note.source)
        source_lines = counts.written_by_source.get(source, 0)
        if counts.written >= KIND_LINES_MAX or source_lines >= SOURCE_LINES_MAX:
            counts.suppressed += 1
            return None
        counts.written += 1
        counts.written_by_source[source] = source_lines + 1
        fields = {
            key: clipped(content) if isinstance(content, str) else content
            for key, content in note.fields.items()
        }
        return Note("info", note.name, fields)

    def admit_first(self, name: str) -> bool:
        """Count a line of a kind that is written only once in a period, and return whether it is the first."""
        counts = self._counts.setdefault(name, _KindCounts())
        if counts.written:
            counts.suppressed += 1
            return False
        counts.written = 1
        return True

    def begin_period(self, now: MonoNs) -> list[Note]:
        """Renew all allowances, and return the lines that say what the last period has suppressed."""
        summaries = [
            Note("info", SUPPRESSED, {"kind": name, "count": counts.suppressed})
            for name, counts in self._counts.items()
            if counts.suppressed
        ]
        self._counts = {}
        self.period_end = MonoNs(now + PERIOD_NS)
        return summaries
