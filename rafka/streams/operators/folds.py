"""Folds, which define aggregations, and the operators that keep one aggregate for each key without windows.

A stored row is the pair of an aggregate and its latest event time.

When the change of a table's row becomes a dead letter, its group's aggregate still counts the row's former value.
That value is a "leftover". `Leftovers.take(group, value)` returns what the aggregate really counts for a row with that
value, so that the row's next change subtracts the right amount.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

import attrs

from rafka.streams.operators.leftovers import Leftovers
from rafka.streams.operators.operation import Push, Wiring
from rafka.streams.operators.packing import pack_key
from rafka.streams.operators.routing.forks import detached
from rafka.streams.operators.state import CachedStore

NO_RESULT = "the aggregating function returned None: return the aggregate, also after changing it in place"


@attrs.frozen
class Fold:
    """The functions that define an aggregation such as count or sum."""

    name: str
    first: Callable[[Any], Any]
    """Returns the aggregate of a single value."""
    add: Callable[[Any, Any], Any]
    """Returns an aggregate with one more value."""
    merge: Callable[[Any, Any], Any] | None = None
    """Combines two aggregates. Session windows need this."""
    subtract: Callable[[Any, Any], Any] | None = None
    """Returns an aggregate with one value less. The aggregation of a table needs this."""
    finish: Callable[[Any], Any] | None = None
    """Turns the stored aggregate into what the user sees, if the two differ. It may return None for an empty group."""

    @property
    def timing(self) -> str:
        """Whether the result depends on the order of the values. See `Operation.timing`."""
        return "any" if self.name in ("count", "sum", "mean", "min", "max", "top", "distinct") else "ordered"


def checked(result: Any) -> Any:
    """Return a fold's result. None would read as a deletion, and is nearly always a forgotten `return`."""
    if result is None:
        raise TypeError(NO_RESULT)
    return result


def aggregate(fold: Fold, wiring: Wiring) -> list[Push]:
    """Fold a stream by key, and forward each new result."""
    get = wiring.store.get
    put = wiring.store.put
    forward = wiring.forward
    drop = wiring.context.drop
    first = fold.first
    add = fold.add
    cache, dirty = wiring.store.shortcut()

    def push(key: Any, value: Any, time: int) -> None:
        if key is None or value is None:
            drop("null", key, value, time)
            return
        packed = key.encode() if type(key) is str else pack_key(key)
        row = cached = cache.get(packed)
        if type(cached) is not tuple:
            row = get(packed)
        if row is None:
            result = first(value)
        else:
            result = add(row[0], value)
            if row[1] > time:  # noqa: PLR1730 – faster than max()
                time = row[1]
        # A number that replaces a number goes straight into the cache. See `CachedStore.shortcut`.
        if type(cached) is tuple and type(result) is type(cached[0]):
            cache[packed] = (result, time)
            dirty[packed] = None
        else:
            put(packed, checked(result), time)
        forward(key, result, time)

    return [push]


def regroup(group_of: Callable[[Any], Any], wiring: Wiring) -> list[Push]:
    """Turn a table's changes into changes of its groups. Each is a pair: the value that leaves, and the one that
    enters.
    """
    store = wiring.store
    forward = wiring.forward

    def push(key: Any, value: Any, time: int) -> None:
        packed = pack_key(key)
        row = store.get(packed)
        old_group, old = row[0] if row else (None, None)
        group = None if value is None else group_of(value)
        if group is not None:
            store.put(packed, [group, value], time)
        elif row:
            store.delete(packed)
        if row and group is not None and pack_key(group) == pack_key(old_group):
            forward(group, [old, value], time)
            return
        if row:
            forward(old_group, [old, None], time)
        if group is not None:
            forward(group, [None, value], time)

    return [push]


def aggregate_groups(fold: Fold, wiring: Wiring) -> list[Push]:
    """Fold the pairs of `regroup`. A change within a group gives one result, not two."""
    store = wiring.store
    forward = wiring.forward
    subtract = fold.subtract
    assert subtract is not None
    leftovers = Leftovers(store)

    def without_deleted_rows(group: bytes, result: Any) -> Any:
        """Subtract the rows whose deletions have become dead letters, since no further change of them will come."""
        while (leftover := leftovers.take(group, None)) is not None:
            # If the subtraction itself fails, it already has its dead letter, and must not fail the changes of other
            # rows.
            with suppress(Exception):
                result = checked(subtract(detached(result), leftover))
        return result

    def push(key: Any, change: Any, time: int) -> None:
        packed = pack_key(key)
        old, new = change
        result, previous_time = store.get(packed) or (None, time)
        if leftovers:
            old = None if old is None else leftovers.take(packed, old)
            if old is None and new is None:
                return
            result = without_deleted_rows(packed, result)
        if old is not None and result is not None:
            result = checked(subtract(result, old))
        if new is not None:
            result = checked(fold.first(new) if result is None else fold.add(result, new))
        if result is not None:
            store.put(packed, result, max(time, previous_time))
            forward(key, result, max(time, previous_time))

    return [push]


def note_failed_change(store: CachedStore, key: Any, change: Any) -> None:
    """Note in the store of `aggregate_groups` that a change has become a dead letter. See `leftovers.py`."""
    leftovers = Leftovers(store)
    packed = pack_key(key)
    old, new = change
    leftover = None if old is None else leftovers.take(packed, old)
    if new is not None or leftover is not None:
        leftovers.add(packed, new, leftover)
