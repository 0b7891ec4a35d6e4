"""Finds the error codes in a response, at any depth.

A response has a top-level code, or one for each topic, partition, group or resource. Their locations are derived from
the schema once per class, so only the fields that lead to a code are visited.
"""

from rafka.core.message import Message

_CODE = "error_code"


class _Plan:
    """Where the error codes are in the messages of one class."""

    __slots__ = ("has_code", "inside")

    def __init__(self, kind: type[Message]) -> None:
        self.has_code = any(row[0] == _CODE for row in kind.SCHEMA)
        """Whether the message itself has an error code."""
        # A row of the schema starts with the field's name, its type and, if it is a struct, its class.
        fields = [(row[0], row[1].startswith("[]"), _plan(row[2])) for row in kind.SCHEMA if row[2]]
        self.inside: list[tuple[str, bool, _Plan]] = [
            (name, is_array, plan) for name, is_array, plan in fields if plan.has_code or plan.inside
        ]
        """For each field that leads to a code: its name, whether it is an array, and the plan of its class."""


# A cache of a pure function.
_PLANS: dict[type[Message], _Plan] = {}


def _plan(kind: type[Message]) -> _Plan:
    plan = _PLANS.get(kind)
    if plan is None:
        plan = _PLANS[kind] = _Plan(kind)
    return plan


def errors_in(answer: Message) -> list[int]:
    """Return every non-zero error code in a response."""
    codes: list[int] = []
    _gather([answer], _PLANS.get(answer.__class__) or _plan(answer.__class__), codes)
    return codes


def _gather(messages: list[Message], plan: _Plan, codes: list[int]) -> None:
    """Collect the codes in messages of one class, and then those in all of their children."""
    if plan.has_code:
        codes += [message.error_code for message in messages if message.error_code]  # type: ignore[attr-defined]
    for name, is_array, inner in plan.inside:
        children: list[Message] = []
        for message in messages:
            if child := getattr(message, name):
                children += child if is_array else [child]
        _gather(children, inner, codes)
