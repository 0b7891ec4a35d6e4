"""Arguments that choose topics: names, wildcard patterns or regular expressions."""

import fnmatch
import re
from collections.abc import Collection, Iterable, Sequence

import click

from rafka.core.errors import RafkaError

WILDCARD = re.compile(r"[*?\[]")
"""No topic name has these characters."""


class TopicPatterns:
    """The topics that a command's arguments choose."""

    def __init__(self, topics: Sequence[str], *, is_regex: bool = False) -> None:
        """Raise a usage error for an invalid pattern."""
        self.patterns = {
            text: compile_regex(text if is_regex else fnmatch.translate(text), "TOPIC")
            for text in topics
            if is_regex or WILDCARD.search(text)
        }
        """The arguments that are patterns, compiled, by their text."""
        self.names = [name for name in dict.fromkeys(topics) if name not in self.patterns]
        """The other arguments, which are plain topic names."""
        self._is_regex = is_regex

    def choose(self, known: Iterable[str]) -> list[str]:
        """Return the names, and then the known topics that a pattern matches."""
        matched = [
            name
            for name in sorted(known)
            if any(pattern.fullmatch(name) for pattern in self.patterns.values())
        ]
        return list(dict.fromkeys(self.names + matched))

    def check_matches(self, topics: Collection[str]) -> None:
        """Raise RafkaError for a pattern that matches none of the topics."""
        for text, pattern in self.patterns.items():
            if not any(map(pattern.fullmatch, topics)):
                rule = (
                    "it must match the whole name" if self._is_regex else "regular expressions need --regex"
                )
                raise RafkaError(f"no topic matches {text} ({rule}): `rafka topic list` shows the topics")


def compile_regex(text: str, parameter: str, flags: int = 0) -> re.Pattern[str]:
    """Compile a user's regular expression. Raises a usage error."""
    try:
        return re.compile(text, flags)
    except (re.error, OverflowError) as error:
        raise click.BadParameter(
            f"{text!r} is not a regular expression: {error}", param_hint=parameter
        ) from error
