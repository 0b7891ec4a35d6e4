r"""Parses RE2's syntax into a tree. Groups and greediness do not decide whether a text matches, and are dropped.

Unicode scripts such as `\p{Greek}` are refused, because Python has no table of them. General categories work.

Source: RE2's "Syntax" page.
"""

import re
from typing import Final, TypeAlias

from rafka.core.errors import RafkaError
from rafka.core.regex.characters import ALL_CHARACTERS, CATEGORIES, PERL_CLASSES, POSIX_CLASSES, CharacterSet
from rafka.core.shape import value

_COUNT_MAX: Final = 1000
_DEPTH_MAX: Final = 50
_CONTROLS: Final = {"a": "\a", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}
_REPETITION: Final = r"(?:([*+?])|\{(0|[1-9][0-9]{0,8})(?:(,)(0|[1-9][0-9]{0,8})?)?\})\??"
"""A repetition operator. The groups are one of "*+?", or else the minimum, the comma and the maximum in braces."""
_FLAGS: Final = r"\(\?([imsU]*)(?:-([imsU]+))?"
"""The start of a group with flags. The groups are the flags to set and those to clear."""


class PatternError(RafkaError):
    """A pattern is invalid or too large. The message does not quote the pattern."""


@value
class Anchor:
    """A condition on a position in the text."""

    kind: str
    """"A" or "z" for the ends of the text, "^" or "$" for those of a line, "b" or "B" for word boundaries."""


@value
class Alternation:
    """Any one of some sequences."""

    branches: list[list["Term"]]


@value
class Repetition:
    """A term from `low` to `high` times; None: without limit."""

    term: "Term"
    low: int
    high: int | None


Term: TypeAlias = CharacterSet | Anchor | Alternation | Repetition


class PatternParser:
    """Reads one pattern from left to right."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._at = 0
        self._flags: set[str] = set()

    def parse(self) -> Alternation:
        """Return the tree. Raises: PatternError."""
        tree = self._alternation(0)
        if self._at < len(self._text):
            raise self._error("unexpected )")
        return tree

    def _take(self, token: str) -> re.Match[str] | None:
        """Match a regular expression at the current position, and move past it if it matches."""
        match = re.compile(token, re.DOTALL).match(self._text, self._at)
        if match is not None:
            self._at = match.end()
        return match

    def _error(self, why: str) -> PatternError:
        return PatternError(f"{why} at position {self._at}")

    def _alternation(self, depth: int) -> Alternation:
        if depth > _DEPTH_MAX:
            raise self._error(f"more than {_DEPTH_MAX} nested groups")
        branches: list[list[Term]] = [[]]
        while self._text[self._at : self._at + 1] not in ("", ")"):
            terms = branches[-1]
            if self._take(r"\|"):
                branches.append([])
            elif match := self._take(_REPETITION):
                if not terms:
                    raise self._error("missing argument to repetition operator")
                terms[-1] = self._repetition(terms[-1], match)
            elif match := self._take(_FLAGS + r"\)"):
                self._set_flags(match)
            elif match := self._take(r"\\Q(.*?)(?:\\E|\Z)"):
                terms += [self._set(character * 2) for character in match[1]]
            else:
                terms.append(self._group(depth) if self._text[self._at] == "(" else self._atom())
        return Alternation(branches)

    def _repetition(self, term: Term, match: re.Match[str]) -> Repetition:
        if isinstance(term, Repetition):
            raise self._error("invalid nested repetition operator")
        operator, first, comma, last = match.groups()
        if operator:
            return Repetition(term, int(operator == "+"), 1 if operator == "?" else None)
        low, high = int(first), int(last or first)
        if not low <= high <= _COUNT_MAX:
            raise self._error("invalid repeat count")
        return Repetition(term, low, None if comma and not last else high)

    def _set_flags(self, match: re.Match[str]) -> None:
        self._flags = (self._flags | set(match[1])) - set(match[2] or "")

    def _group(self, depth: int) -> Alternation:
        outer = self._flags
        if match := self._take(_FLAGS + ":"):
            self._set_flags(match)
        elif not self._take(r"\(\?P?<\w+>|\((?!\?)"):
            raise self._error("invalid or unsupported Perl syntax")
        inner = self._alternation(depth + 1)
        if not self._take(r"\)"):
            raise self._error("missing closing )")
        self._flags = outer
        return inner

    def _atom(self) -> Term:
        if match := self._take(r"\\([AzbB])"):
            return Anchor(match[1])
        if match := self._take(r"[$^]"):
            return Anchor(match[0] if "m" in self._flags else {"^": "A", "$": "z"}[match[0]])
        if self._take(r"\."):
            return CharacterSet("" if "s" in self._flags else "\n\n", is_negated=True)
        if match := self._take(r"\[(\^?)"):
            parts = [self._class_item()]  # the first may be "]"
            while not self._take(r"\]"):
                parts.append(self._class_item())
            return CharacterSet(parts=tuple(parts), is_negated=bool(match[1]))
        return self._escaped_class() or self._set(self._character() * 2)

    def _class_item(self) -> CharacterSet:
        if match := self._take(r"\[:(\^?)(.{0,100}?):\]"):
            if match[2] not in POSIX_CLASSES:
                raise self._error("unknown POSIX class")
            return self._set(POSIX_CLASSES[match[2]], is_negated=bool(match[1]))
        if escaped := self._escaped_class():
            return escaped
        first = self._character()
        last = self._character() if self._take(r"-(?!\])") else first
        if last < first:
            raise self._error("invalid character class range")
        return self._set(first + last)

    def _escaped_class(self) -> CharacterSet | None:
        if match := self._take(r"\\([dswDSW])"):
            return self._set(PERL_CLASSES[match[1].lower()], is_negated=match[1].isupper())
        if match := self._take(r"\\([pP])(?:\{(\^?)(\w+)\}|(\w))"):
            name, is_negated = match[3] or match[4], (match[1] == "P") != bool(match[2])
            if name == "Any":
                return self._set(ALL_CHARACTERS, is_negated=is_negated)
            if name not in CATEGORIES:
                raise self._error("not a general category of Unicode")
            return self._set("", name, is_negated=is_negated)
        return None

    def _character(self) -> str:
        if match := self._take(r"[^\\]|\\(?![0-9A-Za-z])[\x00-\x7f]"):
            return match[0][-1]
        if match := self._take(r"\\([afnrtv])"):
            return _CONTROLS[match[1]]
        if match := self._take(r"\\(0[0-7]{0,2}|[1-7][0-7]{1,2})"):
            return chr(int(match[1], 8))
        match = self._take(r"\\x(?:([0-9A-Fa-f]{2})|\{([0-9A-Fa-f]{1,8})\})")
        if match and (code := int(match[1] or match[2], 16)) <= ord(ALL_CHARACTERS[1]):
            return chr(code)
        raise self._error(
            "invalid escape sequence" if match or self._at < len(self._text) else "missing closing ]"
        )

    def _set(self, ranges: str, category: str = "", *, is_negated: bool = False) -> CharacterSet:
        """Return a set under the current flags. `ranges` has the first and last character of each range: "aa" is
        [a].
        """
        return CharacterSet(ranges, category, (), is_negated, "i" in self._flags)
