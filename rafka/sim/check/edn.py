"""Reads Jepsen's EDN histories: a sequence of operations, or one vector of them.

Keywords become strings, sets and lists become arrays, and `#tags` are dropped. The remaining translations:

    :f, :process     omitted in Elle's examples: a transaction, each in a new process
    a map's key      a string, as in JSON
    writes, cas      Jepsen repeats the arguments in the completion; here it holds the result
    crash, …         client faults and debug operations of the Kafka test: dropped
    ?                at the end of a field name: dropped
    :time            dropped: it may go backwards, and only the line order matters

Source: edn-format; jepsen.history, and the examples of Knossos and Elle.
"""

import json
import re
from collections.abc import Iterator
from typing import Any

from rafka.sim.check.history import History, HistoryError
from rafka.sim.check.reader import HistoryEvent, Reader

SUFFIX = ".edn"
_PART = re.compile(
    r"""[\s,]*(?:;[^\n]*(?:\n|$)[\s,]*)*"""
    r"""(\#\{|\#[^\s,()\[\]{}";]*|[\[\](){}]|"(?:\\.|[^"\\])*"|[^\s,()\[\]{}";]+|"|$)"""
)
"""Skips whitespace, commas and comments, and captures one token.

A token is `#{`, a tag, a bracket, a string, an atom, an unclosed quote, or the empty string at the end.
"""
_CLOSING = {"[": "]", "(": ")", "{": "}", "#{": "}"}
_CONSTANTS = {"nil": None, "true": True, "false": False}
_WITHOUT_RESULT = ("write", "acquire", "release", "add", "enqueue")
"""Object operations without a return value."""

_IGNORED = ("crash", "debug-topic-partitions")
"""Operations of `jepsen.tests.kafka` that do not observe a log. A crashed client continues as a new process."""


def read_edn(text: str) -> History:
    """Read a Jepsen history, counting each operation as one line. Raises HistoryError."""
    operations = list(things_in(text))
    if len(operations) == 1 and isinstance(operations[0], list):
        operations = operations[0]
    reader = Reader()
    invoked = 0
    for number, operation in enumerate(operations, 1):
        if not isinstance(operation, dict) or "type" not in operation:
            raise HistoryError(number, f"an operation is a map with a :type, not {operation!r}")
        if operation.get("f") in _IGNORED:
            continue
        invoked += operation["type"] == "invoke"
        reader.take(_event(operation, invoked), number)
    return reader.finish(len(operations))


def things_in(text: str) -> Iterator[Any]:
    """Yield the top-level values of an EDN text. Raises HistoryError with the line number."""
    parts = _Parts(text)
    while parts.next:
        yield parts.thing()


def _event(operation: dict[str, Any], invoked: int) -> HistoryEvent:
    """Convert an operation to an event. `invoked` counts the invocations so far, and is the default process."""
    event = {"process": invoked, "f": "txn", "value": None}
    event.update((name.removesuffix("?"), value) for name, value in operation.items())
    event.pop("time", None)
    if event["type"] != "invoke" and event["f"] in _WITHOUT_RESULT:
        event["value"] = None
    if event["type"] == "ok" and event["f"] == "cas":
        event["value"] = True
    return event


class _Parts:
    """A parser of EDN values, with one token of lookahead."""

    def __init__(self, text: str) -> None:
        self.next = ""
        """The next token, or "" at the end of the text."""
        self._text = text
        self._at = 0
        self._advance()

    def _advance(self) -> str:
        lexeme = self.next
        match = _PART.match(self._text, self._at)
        assert match is not None, "the last alternative takes whatever is left"
        self.next, self._at = match[1], match.end()
        return lexeme

    def _bad(self, why: str) -> HistoryError:
        return HistoryError(self._text.count("\n", 0, self._at) + 1, f"this is not EDN: {why}")

    def thing(self) -> Any:
        """Parse one value, including nested values."""
        lexeme = self._advance()
        if lexeme in _CLOSING:
            return self._collection(lexeme)
        if lexeme == "#_":
            raise self._bad("#_ discards a value, which a history must not do")
        if lexeme.startswith("#"):
            return self.thing()
        if lexeme in ("", '"', "]", ")", "}"):
            raise self._bad(f"{lexeme or 'its end'} comes too early")
        if lexeme[0] == '"':
            try:
                return json.loads(lexeme, strict=False)
            except ValueError as error:
                raise self._bad(f"{lexeme} has an escape that is none") from error
        if lexeme[0] == ":":
            return lexeme[1:]
        return _CONSTANTS[lexeme] if lexeme in _CONSTANTS else _number(lexeme)

    def _collection(self, opening: str) -> Any:
        elements = []
        while self.next != _CLOSING[opening]:
            elements.append(self.thing())
        self._advance()
        if opening != "{":
            return elements
        if len(elements) % 2:
            raise self._bad("a map has a key without a value")
        return {str(key): value for key, value in zip(elements[::2], elements[1::2], strict=True)}


def _number(part: str) -> int | float | str:
    """Parse a number; a symbol is returned as its name."""
    for number_type in (int, float):
        try:
            return number_type(part.removesuffix("N" if number_type is int else "M"))
        except ValueError:
            continue
    return part
