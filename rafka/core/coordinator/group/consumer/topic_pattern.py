"""Resolves a subscribed regular expression to topic names, a bounded amount of work at a time."""

from collections.abc import Iterable
from typing import Final

from rafka.core.coordinator.group.modern.group import GroupError
from rafka.core.errors import ErrorCode
from rafka.core.regex.pattern import Pattern, PatternError
from rafka.core.tenant.names import prefix_of

STEP_COST_MAX: Final = 30_000
"""Characters times pattern size in one step: about a hundred names for a usual pattern."""


class TopicPattern:
    """A pattern, the topics that matched it, and those still to be tried. Raises: GroupError if it is invalid.

    The group of a tenant matches the names that the tenant sees.
    """

    def __init__(self, text: str, topics: Iterable[str], group_id: str) -> None:
        try:
            self._pattern = Pattern(text)
        except PatternError as error:
            message = f"SubscribedTopicRegex `{text[:1000]}` is not a valid regular expression: {error}."
            raise GroupError(ErrorCode.INVALID_REGULAR_EXPRESSION, message) from None
        self._prefix = prefix_of(group_id)
        self.untried = self._candidates(topics)
        self.matches: dict[str, None] = {}

    def _candidates(self, names: Iterable[str]) -> dict[str, None]:
        return {name: None for name in names if name.startswith(self._prefix)}

    def topics_changed(self, changed: Iterable[str], deleted: Iterable[str]) -> None:
        """Forget deleted topics, and queue the others."""
        for name in deleted:
            self.matches.pop(name, None)
            self.untried.pop(name, None)
        self.untried.update(self._candidates(changed))

    def step(self, budget: int) -> int:
        """Try topics until the budget is spent. Return what is left of it."""
        while self.untried and budget > 0:
            name, _ = self.untried.popitem()
            budget -= len(name) * max(self._pattern.size, 10)
            if self._pattern.fullmatch(name.removeprefix(self._prefix)):
                self.matches[name] = None
        return budget
