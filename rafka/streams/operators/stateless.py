"""The operators without state. A function that takes only the value is never called with None."""

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from rafka.streams.operators.operation import Push, ReplacedRow, Wiring, discard
from rafka.streams.operators.routing.forks import detached


def keep(test: Callable[[Any], object], wiring: Wiring) -> list[Push]:
    """Forward the records whose value passes, and deletions."""
    forward = wiring.forward

    def push(key: Any, value: Any, time: int) -> None:
        if value is None or test(value):
            forward(key, value, time)

    return [push]


def keep_items(test: Callable[[Any, Any], object], wiring: Wiring) -> list[Push]:
    """Forward the records that pass."""
    forward = wiring.forward

    def push(key: Any, value: Any, time: int) -> None:
        if test(key, value):
            forward(key, value, time)

    return [push]


def keep_rows(test: Callable[[Any], object], wiring: Wiring) -> list[Push]:
    """Filter a table whose previous rows are unknown: every row that does not pass becomes a deletion."""
    forward = wiring.forward
    return [lambda key, value, time: forward(key, value if value is not None and test(value) else None, time)]


def keep_stored_rows(
    test: Callable[[Any], object], view: Callable[[Any, Any], Any], join: object, wiring: Wiring
) -> list[Push]:
    """Filter a table whose previous rows are known: forward the rows that pass, and delete those that no longer do.

    The previous row comes from the table join with the rule `join`, or else from the store of the last input.
    `view` applies the steps in between to it.
    """
    root = wiring.context.replaced.setdefault(join, ReplacedRow()) if join else wiring.table(-1).watch()
    forward = wiring.forward

    def push(key: Any, value: Any, time: int) -> None:
        if value is not None and test(value):
            forward(key, value, time)
        elif (old := view(key, detached(root.previous))) is not None and test(old):
            forward(key, None, time)

    return [push, discard] if len(wiring.input_stores) > 1 else [push]


def map_values(change: Callable[[Any], Any], wiring: Wiring) -> list[Push]:
    """Replace each value."""
    forward = wiring.forward
    return [lambda key, value, time: forward(key, None if value is None else change(value), time)]


def map_with_key(change: Callable[[Any, Any], Any], wiring: Wiring) -> list[Push]:
    """Replace each value, knowing its key."""
    forward = wiring.forward
    return [lambda key, value, time: forward(key, None if value is None else change(key, value), time)]


def map_items(change: Callable[[Any, Any], tuple[Any, Any]], wiring: Wiring) -> list[Push]:
    """Replace each key and value."""
    forward = wiring.forward

    def push(key: Any, value: Any, time: int) -> None:
        pair: object = change(key, value)
        if not isinstance(pair, tuple) or len(pair) != 2:
            raise TypeError(f"map_items needs a pair of key and value, not {pair!r:.60}")
        forward(pair[0], pair[1], time)

    return [push]


def flat_map(expand: Callable[[Any], Iterable[Any]], wiring: Wiring) -> list[Push]:
    """Replace each record by any number of values under its key."""
    forward = wiring.forward

    def push(key: Any, value: Any, time: int) -> None:
        if value is not None:
            for new_value in expand(value):
                forward(key, new_value, time)

    return [push]


def key_by(key_of: Callable[[Any], Any], wiring: Wiring) -> list[Push]:
    """Replace each key. A record without a value can have none, and is left out."""
    forward, drop = wiring.forward, wiring.context.drop

    def push(key: Any, value: Any, time: int) -> None:
        if value is None:
            drop("null", key, value, time)
        else:
            forward(key_of(value), value, time)

    return [push]


def branch(tests: Sequence[Callable[[Any], object]], wiring: Wiring) -> list[Push]:
    """Forward each record to the port of the first test that it passes, or else to the last port."""
    *ports, rest = (wiring.outputs.get(str(index), discard) for index in range(len(tests) + 1))
    choices = list(zip(tests, ports, strict=True))

    def push(key: Any, value: Any, time: int) -> None:
        if value is not None:
            for test, forward in choices:
                if test(value):
                    forward(key, value, time)
                    return
        rest(key, value, time)

    return [push]


def merge(count: int, wiring: Wiring) -> list[Push]:
    """Forward the records of several inputs."""
    return [wiring.forward] * count
