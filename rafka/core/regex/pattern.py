"""Matches the patterns that clients send, in time linear in the text.

Python's `re` backtracks, so one pattern could stop the broker, and google-re2 has no wheels for musl. A pattern is
compiled to a nondeterministic automaton (Thompson, 1968). The steps between its sets of states are cached up to a
bound, so a character usually costs one look-up, and at worst one visit of each state.
"""

from typing import Final

from rafka.core.regex.characters import PERL_CLASSES, CharacterSet
from rafka.core.regex.syntax import Alternation, Anchor, PatternError, PatternParser, Repetition, Term

__all__ = ["Pattern", "PatternError"]

PATTERN_SIZE_MAX: Final = 8000
"""The limit on a pattern's characters, and on its terms once counted repetitions are written out."""
_CACHED_STATES_MAX: Final = 20_000
_ACCEPT: Final = 0
_WORD: Final = CharacterSet(PERL_CLASSES["w"])


class Pattern:
    """A regular expression in RE2's syntax. Raises: PatternError."""

    def __init__(self, text: str) -> None:
        if len(text) > PATTERN_SIZE_MAX:
            raise PatternError(f"the pattern has more than {PATTERN_SIZE_MAX} characters")
        self.text = text
        self.size = 0
        """The most work that one character of a text can cost."""
        self.work = 0
        """The states visited so far, over all texts. A cached step visits none."""
        self._states: list[tuple[CharacterSet | Anchor | None, list[int]]] = [(None, [])]
        """Each state's condition and successors."""
        self._start = frozenset([self._compile(PatternParser(text).parse(), _ACCEPT)])
        self._steps: dict[tuple[frozenset[int], str, str], tuple[frozenset[int], str]] = {}
        self._cached_states = 0

    def fullmatch(self, text: str, work_max: int | None = None) -> bool:
        """Whether the whole text matches. Raises: PatternError once `work` exceeds `work_max`."""
        states, before = self._start, ""
        for character in (*text, ""):
            step = states, before, character
            states, before = self._steps.get(step) or self._step(*step)
            if work_max is not None and self.work > work_max:
                raise PatternError("the pattern is too expensive for these texts")
            if not states:
                return False
        return True

    def __reduce__(self) -> tuple[type["Pattern"], tuple[str]]:
        return Pattern, (self.text,)

    def _step(self, states: frozenset[int], before: str, character: str) -> tuple[frozenset[int], str]:
        """Return the states after a character, and its kind. The character "" is the end of the text."""
        after = character if character in ("", "\n") else "w" if _WORD.has(character) else " "
        seen, stack = set(states), list(states)
        reached: set[int] = set()
        while stack:
            condition, successors = self._states[stack.pop()]
            if isinstance(condition, CharacterSet):
                if character and condition.has(character):
                    reached.update(successors)
            elif condition is None or _holds(condition, before, after):
                stack += [one for one in successors if one not in seen]
                seen.update(successors)
        self.work += len(seen)
        if not character and _ACCEPT in seen:
            reached.add(_ACCEPT)
        if self._cached_states > _CACHED_STATES_MAX:
            self._steps.clear()
            self._cached_states = 0
        self._cached_states += len(reached) + 8  # an entry itself takes the memory of about eight states
        result = self._steps[states, before, character] = frozenset(reached), after
        return result

    def _compile(self, term: Term, successor: int) -> int:
        """Add the states of a term, and return the first."""
        if isinstance(term, Alternation):
            self._grow(len(term.branches))
            firsts = []
            for branch in term.branches:
                first = successor
                for one in reversed(branch):
                    first = self._compile(one, first)
                firsts.append(first)
            return self._add(None, list(dict.fromkeys(firsts)))
        self._grow(max(1, len(term.parts)) if isinstance(term, CharacterSet) else 1)
        return self._repeat(term, successor) if isinstance(term, Repetition) else self._add(term, [successor])

    def _repeat(self, repetition: Repetition, successor: int) -> int:
        first, required = successor, repetition.low
        if repetition.high is None:
            choices = [successor]
            first = self._add(None, choices)
            choices.append(self._compile(repetition.term, first))
            if required:
                first, required = choices[1], required - 1
        else:
            for _ in range(repetition.high - required):
                first = self._add(None, [successor, self._compile(repetition.term, first)])
        for _ in range(required):
            first = self._compile(repetition.term, first)
        return first

    def _grow(self, size: int) -> None:
        self.size += size
        if self.size > PATTERN_SIZE_MAX:
            raise PatternError(f"the pattern expands to more than {PATTERN_SIZE_MAX} terms")

    def _add(self, condition: CharacterSet | Anchor | None, successors: list[int]) -> int:
        self._states.append((condition, successors))
        return len(self._states) - 1


def _holds(anchor: Anchor, before: str, after: str) -> bool:
    """Whether an anchor matches between two kinds of character: "w" of a word, a newline, " " any other, "" none."""
    if anchor.kind in "bB":
        return ((before == "w") != (after == "w")) == (anchor.kind == "b")
    neighbour = before if anchor.kind in "A^" else after
    return neighbour == "" or (neighbour == "\n" and anchor.kind in "^$")
