"""JSON as its standard defines it. Python's module also reads and writes NaN and Infinity."""

import json
import math
from typing import Any, NamedTuple


class JsonText(NamedTuple):
    """A value that is kept as JSON, which is cheap to hand to a worker."""

    data: bytes


def _finite(text: str) -> float:
    if not math.isfinite(number := float(text)):
        raise ValueError(f"{text[:40]} is not a finite number")
    return number


def load_json(text: str | bytes) -> Any:
    """Parse JSON. Raises ValueError."""
    try:
        return json.loads(text, parse_constant=_finite, parse_float=_finite)
    except RecursionError:
        raise ValueError("it is nested too deeply") from None


def is_json(data: bytes) -> bool:
    """Return whether bytes are JSON in UTF-8."""
    try:
        load_json(data.decode())
    except ValueError:
        return False
    return True


def dump_json(value: object) -> bytes:
    """Serialize to one line of UTF-8. Half of a surrogate pair stays an escape."""
    text = json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
    return text.encode(errors="backslashreplace")
