"""Recognizes the two ways in which a continuous query may depend on time:

    WHERE placed > now() - INTERVAL 1 DAY                  a clock comparison, which `thresholds.py` plans
    HAVING start + INTERVAL 1 HOUR <= watermark(placed)    a window closing, which `final_windows.py` plans

In a clock comparison, one side does not read the clock. The other side, the threshold, must rise with the clock and
read no column, so that it passes each row only once. `hour(now())`, for example, is no valid threshold.

The parameter `columns` names the tables' columns in lower case, because a column hides a keyword like `current_date`.
"""

from collections.abc import Collection
from typing import NamedTuple

from rafka.sql.statement import WATERMARK
from rafka.sql.views.nodes import (
    Cast,
    ColumnRef,
    Expression,
    FunctionCall,
    QueryNode,
    Select,
    Subquery,
    SyntaxTree,
    TypeName,
    WindowCall,
    contains,
    find_all,
)
from rafka.sql.views.syntax import Inequality, all_of, conjuncts, inequalities

_CLOCK_TYPES = {
    **dict.fromkeys(
        ("now", "current_timestamp", "get_current_timestamp", "transaction_timestamp"), "TIMESTAMPTZ"
    ),
    **dict.fromkeys(("localtimestamp", "current_localtimestamp"), "TIMESTAMP"),
    **dict.fromkeys(("current_date", "today"), "DATE"),
}
"""The type of each function that reads the clock."""
_CLOCK_KEYWORDS = ("current_timestamp", "localtimestamp", "current_date")
"""The clock functions that are written without parentheses."""
_RISING_ARGUMENTS = {
    "+": (0, 1),
    **dict.fromkeys(("-", "epoch", "epoch_ms", "epoch_us"), (0,)),
    **dict.fromkeys(("date_trunc", "time_bucket", "timezone"), (1,)),
}
"""For some functions, the positions of the arguments with which the result rises.

A local time falls back when summer time ends. The rows that it has passed then stay passed.
"""


class WindowClosing(NamedTuple):
    """The condition `window_end <= watermark(time)`, or the same with `<`."""

    window_end: Expression
    operator: str
    watermark: FunctionCall | WindowCall


def clock_type(expression: Expression, columns: Collection[str]) -> str | None:
    """Return the SQL type of a call of the clock, such as `now()`, or None for any other expression."""
    match expression:
        case FunctionCall() | WindowCall() if not expression.written_arguments:
            return _CLOCK_TYPES.get(expression.name)
        case ColumnRef(dotted_name=name) if name in _CLOCK_KEYWORDS and name not in columns:
            return _CLOCK_TYPES[name]
        case _:
            return None


def clock_calls(tree: SyntaxTree, columns: Collection[str]) -> list[Expression]:
    """Return the calls of `now()` and its like."""
    return [expression for expression in find_all(tree, Expression) if clock_type(expression, columns)]


def clock_comparisons(condition: Expression, columns: Collection[str]) -> list[Inequality]:
    """Return the comparisons that a condition with the clock consists of, or none if it has any other form.

    One half of a BETWEEN may be an ordinary comparison without the clock.
    """
    if not clock_calls(condition, columns):
        return []
    comparisons = []
    for inequality in inequalities(condition):
        valid_forms = [form for form in inequality.both_ways() if _has_valid_sides(form, columns)]
        if not valid_forms:
            return []
        comparisons.append(valid_forms[0])
    return comparisons


def window_closing(condition: Expression) -> WindowClosing | None:
    """Return the parts of a condition that closes windows, or None for any other condition."""
    parts = inequalities(condition)
    if len(parts) != 1:
        return None
    for value, operator, threshold in parts[0].both_ways():
        if operator not in ("<", "<="):
            continue
        if isinstance(threshold, FunctionCall | WindowCall) and threshold.name == WATERMARK:
            return WindowClosing(value, operator, threshold)
    return None


def without_window_closing(having: Expression | None) -> Expression | None:
    """Return the other conditions of a HAVING clause."""
    return all_of([condition for condition in conjuncts(having) if not window_closing(condition)])


def supported_clocks(root: QueryNode, columns: Collection[str]) -> list[Expression]:
    """Return the calls in a query that read the clock or the watermark in a way that can be planned."""
    calls = []
    for select in find_all(root, Select):
        for condition in conjuncts(select.where) + conjuncts(select.having):
            for comparison in clock_comparisons(condition, columns):
                calls += clock_calls(comparison.threshold, columns)
        for condition in conjuncts(select.having):
            if closing := window_closing(condition):
                calls.append(closing.watermark)
                break  # a SELECT may have only one
    return calls


def _has_valid_sides(comparison: Inequality, columns: Collection[str]) -> bool:
    if clock_calls(comparison.value, columns):
        return False
    return _rises_with_clock(comparison.threshold, columns) or not clock_calls(comparison.threshold, columns)


def _rises_with_clock(expression: Expression, columns: Collection[str]) -> bool:
    """Return whether an expression is the clock, shifted, rounded or converted."""
    if clock_type(expression, columns):
        return True
    match expression:
        case Cast(value=value, target=TypeName(name=type_name)):
            return type_name.upper().startswith(("TIMESTAMP", "DATE")) and _rises_with_clock(value, columns)
        case FunctionCall(name="-", arguments=[_]):
            return False
        case FunctionCall(name=name, arguments=arguments):
            varying = [index for index, argument in enumerate(arguments) if _can_vary(argument, columns)]
            if len(varying) != 1 or varying[0] not in _RISING_ARGUMENTS.get(name, ()):
                return False
            return _rises_with_clock(arguments[varying[0]], columns)
        case _:
            return False


def _can_vary(expression: Expression, columns: Collection[str]) -> bool:
    if clock_calls(expression, columns):
        return True
    return contains(expression, ColumnRef) or contains(expression, Subquery)
