"""The values that the parts of the planner pass to each other. The package's docstring defines the terms.

For example, `SELECT id FROM orders WHERE total > 10` is planned as this relation, without a step of its own:

    flow      the output of the step that reads `orders`
    stored    id, total
    query     SELECT id FROM __0 WHERE total > 10
    columns   id
"""

from collections.abc import Sequence
from typing import NamedTuple

import attrs

from rafka.sql.carriers import Columns
from rafka.sql.columns import quoted
from rafka.sql.views.nodes import BaseTable, Select, TableRef, TreeT
from rafka.sql.views.steps import Evaluation
from rafka.sql.views.syntax import with_aliases_expanded
from rafka.streams.dsl.flow import Flow

KEY = "__key"
"""The name of the column that holds the key by which rows are grouped."""
ROWS = "__0"
"""The table name by which a relation's query refers to the rows of its flow."""
FROM = "__from"
"""The name by which a rewritten SELECT refers to the query that has replaced its FROM clause."""

UniqueKeys = tuple[tuple[str, ...], ...]
"""Tuples of column names, each of which identifies a row. An empty tuple means that there is at most one row."""


@attrs.frozen
class ViewRelation:
    """A table in the middle of a plan: a flow of rows, and a row-by-row query that is yet to be applied to them.

    Such queries are nested into the query of the next step, so a projection or a filter costs no step of its own.
    """

    flow: Flow
    stored: Columns
    """The columns of the rows in the flow."""
    query: str
    columns: Columns
    """The columns of the query's result."""
    can_retract: bool
    """Whether a row may be retracted after it was added."""
    hidden: frozenset[str] = frozenset()
    """The columns that `*` leaves out."""
    is_unique: bool = False
    """Whether no two rows have the same KEY. That column is in the flow, but not in the query's result."""
    keys: UniqueKeys = ()
    """The known unique keys among `columns`. With `is_unique`, a key here lists the parts of KEY in their order."""
    query_with_key: str = f"FROM {ROWS}"
    """With `is_unique`: gives the rows of `query` with their KEY."""

    @property
    def has_one_row(self) -> bool:
        """Whether there is at most one row, once all changes have arrived."""
        return () in self.keys

    def aliased(self, alias: str) -> str:
        """Return the SQL that reads the relation in a FROM clause."""
        return f"({self.query}) AS {quoted(alias)}"

    def as_received(self) -> "ViewRelation":
        """Return the relation as a later step sees it, to which the results of `query` have been sent."""
        return attrs.evolve(self, stored=self.columns, query=f"FROM {ROWS}")


class KeyedFlow(NamedTuple):
    """A flow whose records have keys, and the columns of its rows."""

    flow: Flow
    columns: Columns


class KeyedQuery(NamedTuple):
    """An evaluation that returns a key and a packed row for each result, and the columns of those rows."""

    evaluate: Evaluation
    columns: Columns


@attrs.frozen
class SelectBlock:
    """A SELECT whose FROM clause has been planned."""

    select: Select
    source: ViewRelation
    """The plan that takes the place of the FROM clause."""
    alias: str
    """The name by which the SELECT's expressions refer to `source`."""
    columns: Columns
    """The columns that the result must have."""

    def with_select(self, select: Select) -> "SelectBlock":
        return attrs.evolve(self, select=select)

    def expand_aliases(self, tree: TreeT) -> TreeT:
        """Return expressions in which the aliases of the select list are replaced by what they stand for."""
        return with_aliases_expanded(tree, self.select.items, lower_names(self.source.columns))

    def with_independent_items(self) -> "SelectBlock":
        """Return this SELECT with a select list in which no item uses the alias of an earlier one."""
        items = self.select.items
        columns = lower_names(self.source.columns)
        expanded = [with_aliases_expanded(item, items[:index], columns) for index, item in enumerate(items)]
        return self.with_select(attrs.evolve(self.select, items=expanded))


def stored_relation(
    flow: Flow,
    stored: Columns,
    *,
    can_retract: bool,
    hidden: frozenset[str] = frozenset(),
    is_unique: bool = False,
    keys: UniqueKeys = (),
) -> ViewRelation:
    """Return the rows of a flow as they are, without their KEY columns."""
    columns = {name: kind for name, kind in stored.items() if not name.startswith(KEY)}
    query = f"SELECT {listed(columns)} FROM {ROWS}"
    return ViewRelation(flow, stored, query, columns, can_retract, hidden, is_unique, keys)


def alias_of(table: TableRef) -> str:
    """Return the name by which a query refers to a table."""
    if isinstance(table, BaseTable):
        return table.alias or table.name
    return table.alias or FROM


def listed(columns: Sequence[str] | Columns) -> str:
    """Return names for a select list."""
    return ", ".join(map(quoted, columns))


def lower_names(columns: Columns) -> set[str]:
    """Return the names of columns in lower case, in which SQL compares them."""
    return {name.lower() for name in columns}
