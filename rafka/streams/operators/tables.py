"""Tables in stores, and the joins that look into them by key."""

from collections.abc import Callable
from functools import partial
from typing import Any

from rafka.streams.operators.operation import Push, Wiring, discard
from rafka.streams.operators.packing import pack_key

_Combine = Callable[[Any, Any], Any]


def materialize(wiring: Wiring) -> list[Push]:
    """Keep the latest value of each key. The deletion of a key that is not there goes no further."""
    store, forward = wiring.store, wiring.forward

    def push(key: Any, value: Any, time: int) -> None:
        if key is None:
            wiring.context.dropped["null"] += 1
            return
        packed = pack_key(key)
        if value is not None:
            store.put(packed, value, time)
        elif store.get(packed) is None:
            return
        else:
            store.delete(packed)
        forward(key, value, time)

    return [push]


def join_stream(combine: _Combine, keeps_unmatched: bool, wiring: Wiring) -> list[Push]:
    """Join each record of a stream with the table's value at that moment. The table's changes give no results."""
    get, forward, dropped = wiring.table(1).get, wiring.forward, wiring.context.dropped

    def push(key: Any, value: Any, time: int) -> None:
        if value is None or (key is None and not keeps_unmatched):
            dropped["null"] += 1
        elif key is not None and (row := get(pack_key(key))):
            forward(key, combine(value, row[0]), time)
        elif keeps_unmatched:
            forward(key, combine(value, None), time)

    return [push, discard]


def join_tables(combine: _Combine, keeps: tuple[bool, bool], wiring: Wiring) -> list[Push]:
    """Join two tables by key. keeps: for each side, whether a row without a match is in the result."""
    stores, forward = (wiring.table(0), wiring.table(1)), wiring.forward

    def push(side: int, key: Any, value: Any, time: int) -> None:
        match, then = stores[1 - side].get(pack_key(key)) or (None, time)
        left, right = (match, value) if side else (value, match)
        if (left is not None and (right is not None or keeps[0])) or (right is not None and keeps[1]):
            forward(key, combine(left, right), max(time, then))
        elif value is None and (keeps[side] or not keeps[1 - side]):
            # Also without a match: if both tables derive from one, the match may just have gone in the same step.
            forward(key, None, max(time, then))

    return [partial(push, 0), partial(push, 1)]
