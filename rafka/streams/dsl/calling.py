"""Checks the arguments of `map_async`, and adds its step to the graph."""

from collections.abc import Awaitable, Callable
from typing import Any

from rafka.streams.calls.queue import CallOrder, CallRule
from rafka.streams.dsl.flow import Flow, checked_exceptions, checked_function
from rafka.streams.errors import TopologyError
from rafka.streams.operators.operation import Catchable
from rafka.streams.operators.windows import TimeSpan, span_ms


def call_rule(
    function: Callable[[Any], Awaitable[Any]],
    parallel: int,
    order: CallOrder,
    timeout: TimeSpan,
    retries: int,
    retry_on: Catchable,
    backoff: TimeSpan,
) -> CallRule:
    """Return the rule that the arguments of `map_async` mean."""
    checked_function(function, "map_async", "value", is_async=True)
    for name, value, minimum in (("parallel", parallel, 1), ("retries", retries, 0)):
        if type(value) is not int or value < minimum:
            raise TopologyError(f"{name} is {value!r}: give a whole number from {minimum}")
    if order not in ("key", "partition"):
        raise TopologyError(f'order is {order!r}: use "key" or "partition"')
    checked_exceptions(retry_on, "retry_on=")
    timeout_ms, backoff_ms = span_ms(timeout, "timeout"), span_ms(backoff, "backoff", 0)
    return CallRule(function, parallel, order, timeout_ms, retries, retry_on, backoff_ms)


def called(flow: Flow, rule: CallRule, name: str | None) -> Flow:
    """Add a `map_async` step to a flow, and return the step's output. Each task builds the operator from `rule`."""
    return flow.stateful(
        "map_async", lambda _: (), layout="private", name=name, timing="timed", held_ports=("",), call=rule
    ).with_new_values()
