"""Passes one record to several steps. A user's function may change its argument, so each step gets its own copy."""

from collections.abc import Sequence
from copy import deepcopy
from datetime import date, datetime
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

from rafka.streams.operators.keys import Windowed
from rafka.streams.operators.operation import Push, discard

IMMUTABLE: Final = frozenset((str, int, float, bool, bytes, type(None), Decimal, datetime, date, UUID))


def detached(value: Any) -> Any:
    """Return an equal value that shares nothing mutable with this one. What cannot be copied, like a lock, is
    shared.
    """
    kind = type(value)
    if kind in IMMUTABLE or (kind is Windowed and type(value.key) in IMMUTABLE):
        return value
    if kind is dict:
        return {name: item if type(item) in IMMUTABLE else detached(item) for name, item in value.items()}
    if kind is list:
        return [item if type(item) in IMMUTABLE else detached(item) for item in value]
    try:
        return deepcopy(value)
    except TypeError:
        return value


def fan_out(readers: Sequence[tuple[Push, bool]]) -> Push:
    """Return a function that passes a record to all readers. Each reader comes with whether it may change the
    record.
    """
    if len(readers) <= 1:
        return readers[0][0] if readers else discard
    *others, (last, _) = readers

    def push(key: Any, value: Any, time: int) -> None:
        for reader, may_change in others:
            if may_change:
                reader(key if type(key) is str else detached(key), detached(value), time)
            else:
                reader(key, value, time)
        last(key, value, time)

    return push
