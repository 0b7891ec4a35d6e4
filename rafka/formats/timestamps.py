"""Parsing and formatting of times: ISO 8601, or an age."""

import re
import time
from datetime import UTC, datetime

MS = {"s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
AGE = re.compile(r"(\d{1,9})([smhd])", re.ASCII)
MILLISECONDS = re.compile(r"\d{13}", re.ASCII)
"""A timestamp as `consume --json` prints it. Shorter numbers could be seconds or dates."""


def moment_of(text: str) -> int:
    """Return ms since 1970 of an ISO 8601 time, UTC without a zone, or of an age: 90s, 15m, 2h, 7d.

    Times before 1970 become 0, because ListOffsets gives negative ones special meanings.

    Raises ValueError.
    """
    if age := AGE.fullmatch(text):
        return max(0, time.time_ns() // 1_000_000 - int(age[1]) * MS[age[2]])
    if MILLISECONDS.fullmatch(text):
        return int(text)
    try:
        return max(0, ms_of(text))
    except ValueError as error:
        raise ValueError(
            f"{text!r} is neither a time such as 2026-03-01T12:00:00Z nor an age such as 15m"
        ) from error


def ms_of(text: str) -> int:
    """Return ms since 1970 of an ISO 8601 time, which is UTC without a zone. Raises ValueError."""
    moment = datetime.fromisoformat(text)
    return round(moment.replace(tzinfo=moment.tzinfo or UTC).timestamp() * 1000)


def iso(timestamp: int | None) -> str:
    """Write ms since 1970 as an ISO 8601 time in UTC, or as the number if it is outside the calendar."""
    if timestamp is None:
        return ""
    try:
        moment = datetime.fromtimestamp(timestamp // 1000, UTC)
    except (ValueError, OverflowError, OSError):
        return str(timestamp)
    return f"{moment:%Y-%m-%dT%H:%M:%S}.{timestamp % 1000:03d}Z"
