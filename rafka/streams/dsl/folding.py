"""The folds behind count, sum, reduce and aggregate, checked as they are made."""

import operator
from collections.abc import Callable
from copy import deepcopy
from typing import Any

from rafka.streams.dsl.flow import checked_function
from rafka.streams.operators.folds import Fold

_Binary = Callable[[Any, Any], Any]

COUNT = Fold("count", lambda _: 1, lambda count, _: count + 1, operator.add, lambda count, _: count - 1)


def summing(amount: Callable[[Any], Any] | None) -> Fold:
    """Return the sum of the values, or of a number in each. It starts at 0, so that texts are not concatenated."""
    if amount is None:
        return Fold("sum", lambda value: 0 + value, operator.add, operator.add, operator.sub)
    checked_function(amount, "sum", "value")
    return Fold(
        "sum",
        lambda value: 0 + amount(value),
        lambda total, value: total + amount(value),
        operator.add,
        lambda total, value: total - amount(value),
    )


def reducing(add: _Binary, subtract: _Binary | None = None) -> Fold:
    """Return the fold that starts with the first value."""
    for function in filter(None, (add, subtract)):
        checked_function(function, "reduce", "result", "value")
    return Fold("reduce", lambda value: value, add, add, subtract)


def aggregating(
    initial: Any, add: _Binary, merge: _Binary | None = None, subtract: _Binary | None = None
) -> Fold:
    """Return the fold that starts with a copy of `initial`, or with what that returns if it can be called."""
    for function in (add, *filter(None, (merge, subtract))):
        checked_function(function, "aggregate", "aggregate", "value")
    if callable(initial):
        checked_function(initial, "The start of aggregate")
        return Fold("aggregate", lambda value: add(initial(), value), add, merge, subtract)
    return Fold("aggregate", lambda value: add(deepcopy(initial), value), add, merge, subtract)
