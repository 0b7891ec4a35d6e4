"""The latest log output of all test brokers in this process, for the report of a failed test.

The pytest plugin imports this in every run, so it imports nothing of the broker until there is output to show.
"""

from collections import deque
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from rafka.core.effects import Note

RECENT: "deque[tuple[int, str, Note]]" = deque(maxlen=100)
"""Each entry is the wall time in nanoseconds, the broker's address, and the log entry."""


def recent_text() -> str:
    """Return `RECENT` as lines; "" if it is empty."""
    if not RECENT:
        return ""
    from rafka.io.log_output import text_line

    return "".join(f"{address} {text_line(note, wall_ns)}" for wall_ns, address, note in RECENT.copy())
