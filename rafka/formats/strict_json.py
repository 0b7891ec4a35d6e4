"""JSON as its standard defines it. Python's module also reads and writes NaN and Infinity."""

import json
import math
import re
from typing import Any, NamedTuple, Self

_STRING_OR_SPACE = re.compile(r'("(?:[^"\\]++|\\.)*+")|\s+')


class JsonText(NamedTuple):
    """A value that is kept as JSON, which is cheap to hand to a worker."""

    data: bytes


class ExactFloat(float):
    """A JSON number with a fraction or an exponent. Its text, and so a decimal or an integer of it, has every digit."""

    __slots__ = ("_text",)
    _text: str

    def __new__(cls, text: str) -> Self:
        number = super().__new__(cls, _finite(text))
        number._text = text
        return number

    def __str__(self) -> str:
        return self._text

    def __int__(self) -> int:
        from decimal import Decimal

        return int(Decimal(self._text))


def _finite(text: str) -> float:
    if not math.isfinite(number := float(text)):
        raise ValueError(f"{text[:40]} is not a finite number")
    return number


def load_json(text: str | bytes, *, is_exact: bool = False) -> Any:
    """Parse JSON. is_exact: each float is an ExactFloat. Raises ValueError."""
    try:
        return json.loads(text, parse_constant=_finite, parse_float=ExactFloat if is_exact else _finite)
    except RecursionError:
        raise ValueError("it is nested too deeply") from None


def is_json(data: bytes) -> bool:
    """Return whether bytes are JSON in UTF-8."""
    try:
        load_json(data.decode())
    except ValueError:
        return False
    return True


def is_container(data: bytes) -> bool:
    """Whether bytes are a JSON object or array."""
    return data.lstrip().startswith((b"{", b"[")) and is_json(data)


def without_space(text: str) -> str:
    """Remove the white space between the tokens of valid JSON."""
    return _STRING_OR_SPACE.sub(r"\1", text)


def dump_json(value: object) -> bytes:
    """Serialize to one line of UTF-8. Half of a surrogate pair stays an escape."""
    text = json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
    return text.encode(errors="backslashreplace")
