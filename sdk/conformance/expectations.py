"""How a check fails."""

import time
from collections.abc import Iterator
from typing import Final

PATIENCE_S: Final = 30.0
"""The longest wait for anything. Only a faulty SDK uses it up."""


class Violation(Exception):
    """The SDK did not do what README.md asks."""


def require(condition: object, complaint: str) -> None:
    """Raise Violation unless the condition holds."""
    if not condition:
        raise Violation(complaint)


def require_equal(found: object, expected: object, subject: str) -> None:
    """Raise Violation with the first difference."""
    if found == expected:
        return
    if isinstance(found, list) and isinstance(expected, list):
        for index, (one, other) in enumerate(zip(found, expected, strict=False)):
            require_equal(one, other, f"{subject}[{index}]")
        raise Violation(f"{subject}: expected {len(expected)} items, found {len(found)}")
    raise Violation(f"{subject}: expected {expected!r:.500}, found {found!r:.500}")


def rounds(subject: str) -> Iterator[None]:
    """Yield for each round of a loop that breaks when the subject has come. Raises Violation if it does not."""
    deadline = time.monotonic() + PATIENCE_S
    while time.monotonic() < deadline:
        yield
    raise Violation(f"the kit waited in vain for {subject}")
