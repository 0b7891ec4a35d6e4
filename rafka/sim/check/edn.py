"""Reads Jepsen's EDN histories: a sequence of operations, or one vector of them.

Keywords become strings, sets and lists become arrays, and `#tags` are dropped. The remaining translations:

    :f, :process     omitted in Elle's examples: a transaction, each in a new process
    a map's key      a string, as in JSON
    writes, cas      Jepsen repeats the arguments in the completion; here it holds the result
    crash, …         client faults and debug operations of the Kafka test: dropped
    ?                at the end of a field name: dropped
    :time            dropped: it may go backwards, and only the line order matters

Source: jepsen.history, and the examples of Knossos and Elle.
"""

import re
from collections.abc import Iterable, Mapping
from decimal import Decimal
from typing import Any

from rafka.sim.check.history import History, HistoryError
from rafka.sim.check.reader import HistoryEvent, Reader

SUFFIX = ".edn"
_TAG = re.compile(r"#([A-Za-z][\w./-]*)")
_WITHOUT_RESULT = ("write", "acquire", "release", "add", "enqueue")
"""Object operations without a return value."""

_IGNORED = ("crash", "debug-topic-partitions")
"""Operations of `jepsen.tests.kafka` that do not observe a log. A crashed client continues as a new process."""


def read_edn(text: str) -> History:
    """Read a Jepsen history, counting each operation as one line. Raises HistoryError."""
    operations = things_in(text)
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


def things_in(text: str) -> list[Any]:
    """Return the top-level values of an EDN text. Raises HistoryError."""
    try:
        import edn_format
    except ImportError as error:
        raise HistoryError(0, "reading EDN needs a library; run: pip install edn-format") from error
    for tag in set(_TAG.findall(text)):  # the library refuses a tag that it does not know
        edn_format.add_tag(tag, lambda tagged: tagged)
    try:
        return [_as_json(thing) for thing in edn_format.loads_all(text)]
    # It lets through whatever the conversion of a ratio, an #inst or a #uuid raises.
    except (ValueError, TypeError, AttributeError, ArithmeticError, RecursionError) as error:
        raise HistoryError(0, f"this is not EDN: {error}") from error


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


def _as_json(thing: object) -> Any:
    match thing:
        case str() | int() | float() | None:
            return thing
        case Decimal():
            return float(thing)
        case Mapping():
            return {str(_as_json(key)): _as_json(item) for key, item in thing.items()}
        case frozenset():
            return sorted(map(_as_json, thing), key=repr)  # its own order differs between runs
        case Iterable():
            return [_as_json(item) for item in thing]
        case _:
            return str(thing).removeprefix(":")
