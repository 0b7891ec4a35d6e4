"""The filter of the record browser: a text to find, or an expression.

    expression  term { "or" term }
    term        factor { "and" factor }
    factor      "not" factor | "(" expression ")" | string | path [ operator literal ]
    path        ( "$" | "value" | "key" | "headers" | … ) { .name | ..name | .* | [0] | [*] | ["name"] }

A path may select several values, and a comparison holds if it holds for one. A filter arrives in a link, so its time is
linear in the record: patterns do not backtrack, and a path selects no value twice.
"""

import json
import operator
import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

from rafka.core.errors import RafkaError
from rafka.core.regex.pattern import Pattern
from rafka.web.console.records.content import RecordFilter, ShownRecord

LENGTH_MAX = 1000
DEPTH_MAX = 32
PATTERN_WORK_MAX = 5_000_000
ROOTS: dict[str, Callable[[ShownRecord], list[object]]] = {
    "$": lambda record: [record.value.data],
    "value": lambda record: [record.value.data],
    "key": lambda record: [record.key.data],
    "headers": lambda record: [{name: one.data} for name, one in record.headers],
    "partition": lambda record: [record.partition],
    "offset": lambda record: [record.offset],
    "timestamp": lambda record: [record.timestamp],
    "size": lambda record: [record.size],
}
ORDERS = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}
ROOT = "|".join(map(re.escape, ROOTS))
OPERATOR = r"[=!<>]=|[=<>]|contains\b|matches\b"
STRING = r""""(?:[^"\\]|\\.)*"|'[^']*'"""
NUMBER = r"-?[0-9]+(?:\.[0-9]+)?(?:[eE][-+]?[0-9]+)?"
EXPRESSION = re.compile(
    rf"(?:not\b|[\s(])*(?:(?:{ROOT})(?:[.\[]|\s*(?:{OPERATOR}))|(?:{STRING})\s*(?:$|\)|and\b|or\b))"
)
"""The beginning of a filter that is not a plain text."""


def parse_filter(text: str) -> RecordFilter:
    """Compile a filter. Raises RafkaError, which names the place of the mistake."""
    if len(text) > LENGTH_MAX:
        raise RafkaError(f"The filter is longer than {LENGTH_MAX} characters.")
    return _CompiledFilter(text)


class _CompiledFilter:
    """It reaches a worker as its text."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._holds = _Parser(text).parse() if EXPRESSION.match(text) else _search(text)

    def __call__(self, record: ShownRecord) -> bool:
        return self._holds(record)

    def __reduce__(self) -> tuple[object, ...]:
        return _CompiledFilter, (self._text,)


class _Parser:
    def __init__(self, text: str) -> None:
        self._rest = text.strip()

    def parse(self) -> RecordFilter:
        found = self._expression(0)
        self._need("$", "and, or, or an operator such as ==")
        return found

    def _take(self, pattern: str) -> str | None:
        found = re.match(pattern, self._rest)
        if found is None:
            return None
        self._rest = self._rest[found.end() :].lstrip()
        return found[0]

    def _need(self, pattern: str, wanted: str) -> str:
        if (found := self._take(pattern)) is None:
            where = f"before “{self._rest[:20]}”" if self._rest else "at its end"
            raise RafkaError(f"The filter needs {wanted} {where}. To find it as text, put it in quotes.")
        return found

    def _expression(self, depth: int) -> RecordFilter:
        terms = [[self._factor(depth)]]
        while word := self._take(r"and\b|or\b|&&|\|\|"):
            if word in ("or", "||"):
                terms.append([])
            terms[-1].append(self._factor(depth))
        return lambda record: any(all(holds(record) for holds in term) for term in terms)

    def _factor(self, depth: int) -> RecordFilter:
        if depth > DEPTH_MAX:
            raise RafkaError(f"The filter is nested more than {DEPTH_MAX} levels deep.")
        if self._take(r"not\b"):
            negated = self._factor(depth + 1)
            return lambda record: not negated(record)
        if self._take(r"\("):
            inner = self._expression(depth + 1)
            self._need(r"\)", "a closing parenthesis")
            return inner
        if quoted := self._take(STRING):
            return _search(_unquoted(quoted))
        root, steps = ROOTS[self._need(ROOT, f"one of {', '.join(ROOTS)}")], self._steps()
        if name := self._take(OPERATOR):
            test = _comparison(name, self._literal())
            return lambda record: any(map(test, _selected(root(record), steps)))
        return lambda record: any(
            one is not None and one is not False for one in _selected(root(record), steps)
        )

    def _steps(self) -> list[tuple[bool, str | int | None]]:
        """Return each step's selector (None: all children), and whether it applies at any depth."""
        steps: list[tuple[bool, str | int | None]] = []
        while mark := self._take(r"\.\.?|\["):
            selector: str | int
            if mark == "[":
                word = self._need(rf"\*|-?[0-9]+|{STRING}", "an index, * or a name in quotes")
                selector = word if word == "*" else int(word) if word[-1].isdigit() else _unquoted(word)
                self._need(r"\]", "a closing bracket")
            else:
                selector = word = self._need(r"\*|[\w-]+", "the name of a field")
            steps.append((mark == "..", None if word == "*" else selector))
        return steps

    def _literal(self) -> object:
        if quoted := self._take(STRING):
            return _unquoted(quoted)
        word = self._need(r"""[^\s()"'=<>]+""", "a number or a text")
        with suppress(ValueError):
            return json.loads(word)
        return word


def _unquoted(quoted: str) -> str:
    with suppress(ValueError):  # single quotes, or an escape of a pattern such as \d
        return str(json.loads(quoted))
    return quoted[1:-1]


def _search(text: str) -> RecordFilter:
    wanted = text.casefold()

    def holds(record: ShownRecord) -> bool:
        value = record.value
        texts = [value.text, record.key.text, *(f"{name}={one.text}" for name, one in record.headers)]
        if value.is_json and "\\" in value.text:  # many encoders write ü as an escape
            texts += [one for one in _selected([value.data], [(True, None)]) if isinstance(one, str)]
        return wanted in "\0".join(texts).casefold()

    return holds


def _selected(values: list[object], steps: Iterable[tuple[bool, str | int | None]]) -> list[object]:
    for is_deep, selector in steps:
        parents = _containers(values) if is_deep else values
        values = [child for one in parents for child in _children(one, selector)]
    return values


def _containers(values: list[object]) -> list[object]:
    """Return the objects and arrays at any depth, each once."""
    found: dict[int, object] = {}
    stack = list(values)
    while stack:
        one = stack.pop()
        if isinstance(one, dict | list) and id(one) not in found:
            found[id(one)] = one
            stack += _children(one, None)
    return list(found.values())


def _children(data: object, selector: str | int | None) -> Iterable[object]:
    if isinstance(data, dict):
        return data.values() if selector is None else [data[selector]] if selector in data else ()
    if isinstance(data, list) and not isinstance(selector, str):
        return data if selector is None else [data[selector]] if -len(data) <= selector < len(data) else ()
    return ()


def _comparison(name: str, literal: object) -> Callable[[object], bool]:
    if name == "matches":
        pattern = Pattern(f"(?s:.*)(?:{Pattern(str(literal)).text})(?s:.*)")
        return lambda one: pattern.fullmatch(_text_of(one), PATTERN_WORK_MAX)
    if name == "contains":
        return lambda one: literal in one if isinstance(one, list) else _text_of(literal) in _text_of(one)
    if name == "!=":
        return lambda one: not _compare(operator.eq, one, literal)
    return lambda one: _compare(ORDERS.get(name, operator.eq), one, literal)


def _text_of(data: object) -> str:
    return data if isinstance(data, str) else json.dumps(data, ensure_ascii=False)


def _compare(order: Callable[[Any, Any], Any], found: object, literal: object) -> bool:
    """Compare two values. Beside a number, a text of digits counts as one: keys and CSV cells are text."""
    try:
        if isinstance(found, str) and type(literal) in (int, float) and re.fullmatch(NUMBER, found):
            found = int(found) if found.lstrip("-").isdigit() else float(found)
        return isinstance(found, bool) == isinstance(literal, bool) and bool(order(found, literal))
    except (TypeError, ValueError):
        return False
