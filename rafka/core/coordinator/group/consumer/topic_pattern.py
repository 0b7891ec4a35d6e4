"""Resolves a subscribed regular expression to topic names, a bounded amount of work at a time.

The matcher is an automaton that can stop in the middle of a name, and work is counted in the states that it visits.
A costly pattern from a client therefore cannot stall the broker's event loop.
"""

from collections.abc import Iterable
from typing import Final

from rafka.core.coordinator.group.modern.group import GroupError
from rafka.core.errors import ErrorCode
from rafka.core.regex.pattern import PartialMatch, Pattern, PatternError
from rafka.core.tenant.names import prefix_of

STEP_COST_MAX: Final = 3_000
"""The states that one step visits: some milliseconds at worst, and about a hundred names for a usual pattern."""
STEP_PAUSE_MS: Final = 10
"""Leaves most of the broker's time to other clients, however costly a pattern is."""
_NAME_COST: Final = 5
"""The cost of trying one name, besides the states that its match visits."""


class TopicPattern:
    """A subscribed regular expression, the topics that matched it, and the topics that are still to be tried.

    The constructor raises GroupError if the expression is invalid. In a tenant's group, names are matched as the
    tenant sees them, without the tenant's prefix.
    """

    def __init__(self, text: str, topics: Iterable[str], group_id: str) -> None:
        try:
            self._pattern = Pattern(text)
        except PatternError as error:
            message = f"SubscribedTopicRegex `{text[:1000]}` is not a valid regular expression: {error}."
            raise GroupError(ErrorCode.INVALID_REGULAR_EXPRESSION, message) from None
        self._prefix = prefix_of(group_id)
        self.matches: dict[str, None] = {}
        self.untried = self._candidates(topics)
        self.setup_cost = 5 * len(text) + self._pattern.size + len(self.untried) // 10
        """The estimated cost of this constructor, in visited states like the budget of `step`."""
        self._match: PartialMatch | None = None
        """The match that the last step left unfinished. Its topic is still in `untried`."""

    def _candidates(self, names: Iterable[str]) -> dict[str, None]:
        return {name: None for name in names if name.startswith(self._prefix) and name not in self.matches}

    def topics_changed(self, changed: Iterable[str], deleted: Iterable[str]) -> None:
        """Forget deleted topics, and queue the others."""
        for name in deleted:
            self.matches.pop(name, None)
            self.untried.pop(name, None)
        if self._match is not None and self._prefix + self._match.text not in self.untried:
            self._match = None
        self.untried.update(self._candidates(changed))

    def step(self, budget: int) -> int:
        """Try topics until the budget is spent. Return what is left of it."""
        while self.untried and budget > 0:
            match = self._match or self._pattern.begin(self.untried.popitem()[0].removeprefix(self._prefix))
            name = self._prefix + match.text
            budget = self._pattern.advance(match, budget) - _NAME_COST
            self._match = match if match.result is None else None
            self.untried.pop(name, None)
            if match.result:
                self.matches[name] = None
            elif match.result is None:  # the budget ran out in the middle of the name
                self.untried[name] = None
        return budget
