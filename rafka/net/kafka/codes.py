"""Finds the error codes in a response, at any depth.

A response has a top-level code, or one for each topic, partition, group or resource. Their locations are derived from
the schema once per class, so only the fields that lead to a code are visited.
"""

from rafka.core.message import Message

_CODE = "error_code"


class _Plan:
    """The locations of codes: in the message itself, and in its fields, each with whether it is an array."""

    __slots__ = ("has_code", "inside")

    def __init__(self, kind: type[Message]) -> None:
        self.has_code = any(row[0] == _CODE for row in kind.SCHEMA)
        fields = [(row[0], row[1].startswith("[]"), _plan(row[2])) for row in kind.SCHEMA if row[2]]
        self.inside: list[tuple[str, bool, _Plan]] = [
            (name, is_array, plan) for name, is_array, plan in fields if plan.has_code or plan.inside
        ]


# A cache of a pure function.
_PLANS: dict[type[Message], _Plan] = {}


def _plan(kind: type[Message]) -> _Plan:
    found = _PLANS.get(kind)
    if found is None:
        found = _PLANS[kind] = _Plan(kind)
    return found


def errors_in(answer: Message) -> list[int]:
    """Return every non-zero error code in a response."""
    found: list[int] = []
    _gather([answer], _PLANS.get(answer.__class__) or _plan(answer.__class__), found)
    return found


def _gather(messages: list[Message], plan: _Plan, found: list[int]) -> None:
    """Collect the codes in messages of one class, and then those in all of their children."""
    if plan.has_code:
        found += [one.error_code for one in messages if one.error_code]  # type: ignore[attr-defined]
    for name, is_array, inner in plan.inside:
        children: list[Message] = []
        for message in messages:
            if child := getattr(message, name):
                children += child if is_array else [child]
        _gather(children, inner, found)
