"""Applies the settings `gaps` and `truncate` of the sources `postgres` and `mysql`.

A gap is a change that the log does not have.
"""

from collections.abc import Sequence
from typing import Protocol
from zlib import crc32

from rafka.connect.connector import ConnectorContext
from rafka.connect.errors import FatalError, rebuild_advice

GONE_ROWS_ADVICE = (
    'set truncate = "delete" to delete the rows that are gone from the topic, or "skip" to keep them'
)
KEYLESS_ADVICE = (
    'without a key its rows cannot be deleted from the topic: to keep them there, set truncate = "skip"'
)


class GapSettings(Protocol):
    """The settings that say what to do after a gap."""

    @property
    def gaps(self) -> str: ...
    @property
    def accepted_gaps(self) -> Sequence[str]: ...


def gap_id(*facts: object) -> str:
    """Return a short id for a gap. The facts must be the same after a restart, and differ for another gap."""
    return f"{crc32(ascii(facts).encode()):08x}"


def needs_snapshot(problem: str, gap: str, settings: GapSettings, context: ConnectorContext) -> bool:
    """Report the gap with the id `gap`, and return whether a snapshot should repair it. Raises FatalError."""
    if settings.gaps == "skip" or gap in settings.accepted_gaps:
        context.report_gap(f"{problem}; the source goes on without those changes")
        return False
    if settings.gaps == "stop":
        raise FatalError(
            f'{problem}: {rebuild_advice(context.pipeline)}. Or set gaps = "snapshot" to read the rows again after'
            f' each gap, add "{gap}" to accepted_gaps to skip this gap, or set gaps = "skip" to skip all'
        )
    context.report_gap(f"{problem}; a snapshot follows")
    return True
