"""ssl.principal.mapping.rules: the first rule that matches a certificate's subject gives the user name.

    RULE:pattern/replacement/      with L or U at the end for lower or upper case
    DEFAULT                        the subject itself

The patterns are the operator's and the subjects are signed by a trusted authority, so backtracking is acceptable.
Java's syntax is refused where Python would read it differently. Sources: Kafka's `SslPrincipalMapper`; KIP-371.
"""

import re
import warnings
from collections.abc import Sequence
from typing import Final, NamedTuple

_RULE: Final = r"(?:DEFAULT|RULE:((?:\\.|[^\\/])*+)/((?:\\.|[^\\/])*+)/([LU]?)|)\s*+(?:,\s*+|\Z)"
"""One rule and the comma after it. The groups are the pattern, the replacement and the case."""


class PrincipalRule(NamedTuple):
    """One rule that maps a certificate's subject to a user name."""

    pattern: re.Pattern[str]
    template: str
    """The replacement, in the syntax of `re.sub`."""
    case: str
    """"L" for lower case, "U" for upper case, or "" to keep the case."""


def parse_rules(text: str) -> list[PrincipalRule]:
    """Read a list of rules. Raises: ValueError with the reason."""
    rules, position = [], 0
    while position < len(text):
        rule_match = re.compile(_RULE).match(text, position)
        if rule_match is None:
            raise ValueError(
                f"{text[position : position + 60]} is neither DEFAULT nor RULE:pattern/replacement/[LU]"
            )
        if rule_match[1] is not None:
            pattern = java_pattern(rule_match[1])
            rules.append(PrincipalRule(pattern, java_template(rule_match[2], pattern), rule_match[3]))
        elif rule_match[0].startswith("DEFAULT"):
            rules.append(PrincipalRule(re.compile(r"(?s)\A.*"), r"\g<0>", ""))
        position = rule_match.end()
    if not rules:
        raise ValueError("has no rule, so every certificate would be refused")
    return rules


def mapped_name(rules: Sequence[PrincipalRule], subject: str) -> str | None:
    """Return the user name for a subject; None if no rule matches."""
    for rule in rules:
        if rule.pattern.fullmatch(subject):
            name = rule.pattern.sub(rule.template, subject)  # Kafka replaces every match, not the full one
            return name.lower() if rule.case == "L" else name.upper() if rule.case == "U" else name
    return None


def java_pattern(pattern: str) -> re.Pattern[str]:
    """Translate a Java pattern and compile it. Raises ValueError for syntax that is not supported."""

    def translate(token: re.Match[str]) -> str:
        if token[1] is not None:  # the literal text between \Q and \E
            return re.escape(token[1])
        return {"(?<": "(?P<", r"\z": r"\Z"}.get(token[0], token[0])

    translated = re.sub(r"\\Q(.*?)(?:\\E|$)|\\.|\(\?<(?=[A-Za-z])", translate, pattern)
    for members in re.findall(r"\[([^\]]*)", re.sub(r"\\.", "", translated)):
        if "[" in members or "&&" in members:
            raise ValueError(
                f"{pattern} has nested or intersected character classes, which are not supported"
            )
    try:
        with warnings.catch_warnings(action="error"):
            return re.compile(translated, re.ASCII)
    except (re.error, Warning, OverflowError, RecursionError) as error:
        raise ValueError(f"{pattern} is not a supported regular expression: {error}") from None


def java_template(replacement: str, pattern: re.Pattern[str]) -> str:
    """Translate Java's replacement. A reference to a missing group number is literal text, as in Kafka."""

    def translate(token: re.Match[str]) -> str:
        escaped, digits, name = token.groups()
        if escaped is not None:
            return token[0] if escaped == "\\" else str(escaped)
        if digits is not None:
            # The group's number is the longest run of the digits that names an existing group.
            length = next((n for n in range(len(digits), 0, -1) if int(digits[:n]) <= pattern.groups), 0)
            return rf"\g<{digits[:length]}>{digits[length:]}" if length else token[0]
        if name not in pattern.groupindex:
            raise ValueError(rf"{replacement} has a $ that names no group; write a dollar sign as \$")
        return rf"\g<{name}>"

    return re.sub(r"\\(.)|\$(?:([0-9]{1,9})|\{(\w+)\})?", translate, replacement)
