"""Keeps qualified column names such as `o.id` working after their tables have been joined into one relation.

A column whose name occurs in several tables gets a hidden copy, which is named "table.column". For example,

    SELECT o.id, c.name FROM orders o JOIN customers c ON o.customer = c.id

is planned as if it were

    SELECT "o.id" AS id, name
    FROM (SELECT *, id AS "o.id" FROM orders) JOIN (SELECT *, id AS "c.id" FROM customers) ON customer = "c.id"
"""

from collections.abc import Mapping
from typing import NamedTuple

import attrs

from rafka.sql.views.nodes import ColumnRef, Expression, Select, Star, TreeT, rewritten
from rafka.sql.views.syntax import output_name, refuse


class _JoinedColumn(NamedTuple):
    name_in_table: str
    name_in_join: str


class JoinScope:
    """The names that the columns of a FROM clause's tables have in the joined relation."""

    def __init__(self) -> None:
        self._tables: dict[str, dict[str, _JoinedColumn]] = {}
        """By the table's alias and then by the column's name, both in lower case."""

    def add_table(self, alias: str, names_in_join: Mapping[str, str]) -> None:
        """Add a table, given the name that each of its columns has in the join."""
        self._tables[alias.lower()] = {
            name.lower(): _JoinedColumn(name, name_in_join) for name, name_in_join in names_in_join.items()
        }

    def unqualified(self, tree: TreeT) -> TreeT:
        """Replace each `table.column` in expressions with the column's name in the join."""
        return rewritten(tree, ColumnRef, self._unqualified_column)

    def unqualified_select(self, select: Select) -> Select:
        """Return a SELECT that reads the joined relation, with the columns of each `table.*` written out."""
        items = []
        for item in select.items:
            if isinstance(item, Star) and item.table_name.lower() in self._tables:
                items += self._columns_of_star(item)
            else:
                named_item = item.with_alias(output_name(item))
                items.append(self.unqualified(named_item))
        return attrs.evolve(self.unqualified(select), items=items)

    def _unqualified_column(self, reference: ColumnRef) -> ColumnRef | None:
        if len(reference.names) < 2:
            return None
        table, name, *nested_fields = reference.names
        column = self._tables.get(table.lower(), {}).get(name.lower())
        if column is None:
            return None
        return ColumnRef(names=[column.name_in_join, *nested_fields], alias=reference.alias)

    def _columns_of_star(self, star: Star) -> list[Expression]:
        if star.replacements or star.renamings or star.qualified_excluded:
            refuse("table.* with REPLACE or RENAME in a join", "list the columns")
        excluded = {name.lower() for name in star.excluded}
        return [
            ColumnRef(names=[column.name_in_join], alias=column.name_in_table)
            for name, column in self._tables[star.table_name.lower()].items()
            if name not in excluded
        ]
