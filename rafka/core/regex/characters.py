"""The sets of characters in RE2's syntax. Perl and POSIX classes are ASCII only."""

import unicodedata
from typing import Final

from rafka.core.shape import value

POSIX_CLASSES: Final = {
    "alnum": "09AZaz",
    "alpha": "AZaz",
    "ascii": "\x00\x7f",
    "blank": "\t\t  ",
    "cntrl": "\x00\x1f\x7f\x7f",
    "digit": "09",
    "graph": "!~",
    "lower": "az",
    "print": " ~",
    "punct": "!/:@[`{~",
    "space": "\t\r  ",
    "upper": "AZ",
    "word": "09AZ__az",
    "xdigit": "09AFaf",
}
"""Each class as the first and the last character of its ranges: "09AZ" is [0-9A-Z]."""
PERL_CLASSES: Final = {"d": "09", "s": "\t\n\f\r  ", "w": POSIX_CLASSES["word"]}
ALL_CHARACTERS: Final = "\x00\U0010ffff"
_SUBCATEGORIES: Final = {
    "C": "cfos",
    "L": "lmotu",
    "M": "cen",
    "N": "dlo",
    "P": "cdefios",
    "S": "ckmo",
    "Z": "lps",
}
CATEGORIES: Final = frozenset(
    major + minor for major, minors in _SUBCATEGORIES.items() for minor in ("", *minors)
)


@value
class CharacterSet:
    """The union of some ranges, a Unicode category and other sets, or the complement of that union."""

    ranges: str = ""
    """The first and the last character of each range, concatenated: "09az" is [0-9a-z]."""
    category: str = ""
    parts: tuple["CharacterSet", ...] = ()
    is_negated: bool = False
    ignores_case: bool = False

    def has(self, character: str) -> bool:
        """Whether a character is in the set."""
        cases = (character, character.lower(), character.upper()) if self.ignores_case else (character,)
        is_listed = any(map(self._lists, cases)) or any(part.has(character) for part in self.parts)
        return is_listed != self.is_negated

    def _lists(self, character: str) -> bool:
        if len(character) != 1:  # the upper case of "ß" is "SS"
            return False
        if self.category:
            return unicodedata.category(character).startswith(self.category)
        return any(
            self.ranges[index] <= character <= self.ranges[index + 1]
            for index in range(0, len(self.ranges), 2)
        )
