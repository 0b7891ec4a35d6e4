"""Tracks how a table derives from a store, so that a filter can find the row that a change has replaced.

A filter on a table should forward a deletion only if the previous row passed. It can compute that row from the
upstream store's previous value, and so needs no store of its own.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

import attrs

from rafka.streams.dsl.flow import Flow, checked_function
from rafka.streams.operators import stateless
from rafka.streams.operators.tables import TableJoinRule


@attrs.frozen
class RowView:
    """Computes a table's row from a row of the store or the join that the table derives from."""

    root: Flow | TableJoinRule
    """The output of a step with a store, or the rule of a join of tables."""
    steps: tuple[Callable[[Any, Any], Any], ...] = ()
    """The maps and filters since the root. Each takes a key and a row, and returns the new row or None."""

    def then(self, step: Callable[[Any, Any], Any]) -> "RowView":
        return RowView(self.root, (*self.steps, step))

    def __call__(self, key: Any, value: Any) -> Any:
        for step in self.steps:
            value = None if value is None else step(key, value)
        return value


@attrs.frozen
class Rows:
    """The changes of a table."""

    flow: Flow
    view: RowView | None
    """How to compute the rows from a store. None if no store has what they are made of."""

    def kept(self, test: Callable[[Any], object]) -> "Rows":
        """Return the table with only the rows that pass `test`."""
        checked_function(test, "filter", "value")
        view = self.view
        if view is None:
            return Rows(self.flow.then("filter", partial(stateless.keep_rows, test)), None)
        join = view.root if isinstance(view.root, TableJoinRule) else None
        # After maps or filters, the store is no longer the direct input, so it is added as a second input.
        roots = [view.root] if view.steps and isinstance(view.root, Flow) else []
        flow = self.flow.then("filter", partial(stateless.keep_stored_rows, test, view, join), *roots)
        return Rows(flow, view.then(lambda _, value: value if test(value) else None))

    def mapped(self, flow: Flow, change: Callable[..., Any], *, with_key: bool = False) -> "Rows":
        """Return the rows of a flow that has applied `change` to these."""
        if self.view is None:
            return Rows(flow, None)
        return Rows(flow, self.view.then(change if with_key else lambda _, value: change(value)))
