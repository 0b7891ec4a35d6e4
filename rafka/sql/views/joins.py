"""Plans a FROM clause with several tables as one relation.

A "relation" is a table in the middle of a plan: a flow of rows through the stream topology, with an SQL query that
is yet to be applied to them. The nodes are those of DuckDB's syntax tree.

A column name that occurs in more than one table also gets a hidden name, "table.column", by which qualified
references find it after the join.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import duckdb
from duckdb.sqltypes import DuckDBPyType

from rafka.sql.columns import quoted
from rafka.sql.statement import query_text, table_node
from rafka.sql.views import steps
from rafka.sql.views.keys import joined_keys, renamed_keys
from rafka.sql.views.relations import FROM, KEY, PlanBuilder, ViewRelation, stored_relation
from rafka.sql.views.syntax import SyntaxNode, conjuncts, has_class, reference, refuse, rewritten

_EXPANDING = ("unnest", "range", "generate_series", "json_each")
"""The table functions that may be joined. Each turns one row into several."""
_RIGHT_KEY = f"{KEY}_right"


def _leaves(table: SyntaxNode) -> Iterator[SyntaxNode]:
    if table["type"] == "JOIN":
        yield from _leaves(table["left"])
        yield from _leaves(table["right"])
    else:
        yield table


def alias_of(table: SyntaxNode) -> str:
    """Return the name by which a query knows a table."""
    return str(table["alias"] or table.get("table_name") or FROM)


class JoinedTables:
    """The join in a FROM clause, planned as `relation`. `relation_of` plans each of its tables and subqueries."""

    def __init__(
        self, plan: PlanBuilder, table: SyntaxNode, relation_of: Callable[[SyntaxNode], ViewRelation]
    ) -> None:
        self._plan = plan
        leaves = [leaf for leaf in _leaves(table) if leaf["type"] != "TABLE_FUNCTION"]
        relations = [relation_of(leaf) for leaf in leaves]
        counts = Counter(name.lower() for relation in relations for name in relation.columns)
        self._names: dict[str, dict[str, tuple[str, str]]] = {}
        """By table and column in lower case: the column's original name, and its name in the join."""
        self._relations: dict[int, ViewRelation] = {}
        for leaf, relation in zip(leaves, relations, strict=True):
            alias = alias_of(leaf).lower()
            hidden = {name: f"{alias}.{name}" for name in relation.columns if counts[name.lower()] > 1}
            self._names[alias] = {name.lower(): (name, hidden.get(name, name)) for name in relation.columns}
            more = "".join(f", {quoted(name)} AS {quoted(other)}" for name, other in hidden.items())
            query = f"SELECT *{more} FROM ({relation.query})"
            qualified_keys = renamed_keys(relation.keys, dict(self._names[alias].values()))
            keys = tuple(dict.fromkeys(relation.keys + qualified_keys))
            self._relations[id(leaf)] = plan.on(relation, query, hidden=frozenset(hidden.values()), keys=keys)
        self.relation = self._joined(table)

    def unqualified(self, tree: Any) -> Any:
        """Replace each `table.column` in expressions with the column's name in the join."""

        def replace(node: SyntaxNode) -> SyntaxNode | None:
            table, *rest = node.get("column_names") or [""]
            if rest and (names := self._names.get(table.lower(), {}).get(rest[0].lower())):
                return reference(names[1], *rest[1:], alias=node["alias"])
            return None

        return rewritten(tree, replace)

    def select_list(self, items: list[SyntaxNode]) -> list[SyntaxNode]:
        """Return a select list over the join, with the columns of each `table.*` spelled out."""
        select = []
        for item in items:
            names = self._names.get(item.get("relation_name", "").lower())
            if names is None:
                alias = item["alias"] or item.get("column_names", [""])[-1]
                select.append(self.unqualified(item | {"alias": alias}))
            elif item["replace_list"] or item["rename_list"] or item["qualified_exclude_list"]:
                refuse("table.* with REPLACE or RENAME in a join", "list the columns")
            else:
                excluded = set(map(str.lower, item["exclude_list"]))
                select += [
                    reference(joined_name, alias=original)
                    for name, (original, joined_name) in names.items()
                    if name not in excluded
                ]
        return select

    def _joined(self, table: SyntaxNode) -> ViewRelation:
        if table["type"] == "TABLE_FUNCTION":
            refuse(f"{table['function']['function_name']}() as a first table", "begin with a topic")
        if table["type"] != "JOIN":
            return self._relations[id(table)]
        left = self._joined(table["left"])
        table = table | {"condition": self.unqualified(table["condition"])}
        if table["right"]["type"] == "TABLE_FUNCTION":
            return self._expanded(left, table)
        if table["ref_type"] not in ("REGULAR", "ASOF"):
            refuse(f"a {table['ref_type']} JOIN", "write JOIN … ON with an equality")
        return self._by_keys(left, self._joined(table["right"]), table)

    def _text(self, table: SyntaxNode, left: SyntaxNode, right: SyntaxNode) -> str:
        """Return the SQL of a join node, with other tables in place of its two sides."""
        select = self._plan.parsed("SELECT *") | {"from_table": table | {"left": left, "right": right}}
        return query_text(self._plan.database, select)

    def _expanded(self, left: ViewRelation, table: SyntaxNode) -> ViewRelation:
        """Join each row with the rows that a table function such as `unnest` makes from it."""
        name = table["right"]["function"]["function_name"].lower()
        if name not in _EXPANDING or table["join_type"] not in ("INNER", "LEFT"):
            refuse(
                f"this join with {name}()", f"a comma or LEFT JOIN may come before {', '.join(_EXPANDING)}"
            )
        join_query = self._text(table, table_node(FROM), self.unqualified(table["right"]))
        expanded = self._plan.on(left, f"WITH {FROM} AS ({left.query}) {join_query}")
        new_columns = list(expanded.columns)[len(left.columns) :]
        aliases = table["right"]["column_name_alias"]
        names = zip([*aliases, *new_columns[len(aliases) :]], new_columns, strict=False)
        self._names[(table["right"]["alias"] or name).lower()] = {
            alias.lower(): (alias, column) for alias, column in names
        }
        return expanded

    def _by_keys(self, left: ViewRelation, right: ViewRelation, table: SyntaxNode) -> ViewRelation:
        """Plan an equi-join: repartition both sides by the expressions that must be equal, and join them key by
        key.
        """
        plan, kind = self._plan, table["join_type"]
        equalities = list(self._equalities(left, right, table))
        if not equalities:
            refuse(
                "a join without an equality",
                "let ON compare an expression of each side with =, in like types",
            )
        sides = []
        for index, (side, name) in enumerate(((left, KEY), (right, _RIGHT_KEY))):
            key = plan.key_of(
                [(f"TRY_CAST({pair[index]} AS {common})", common) for pair, common in equalities]
            )
            sides.append(plan.by_key(plan.on(side, f"SELECT *, {key} AS {name} FROM ({side.query})"), name))
        (left_flow, left_columns), (right_flow, right_columns) = sides
        key = KEY if kind in ("SEMI", "ANTI") else f"coalesce({KEY}, {_RIGHT_KEY})"
        query = self._text(table, table_node("__0"), table_node("__1"))
        evaluate, columns = plan.keyed_rows(query, left_columns, right_columns, key=key)
        # In these joins each left row's results are independent of the other left rows, so only changed rows need
        # joining. Any other join is computed again for all rows of a changed key.
        if table["ref_type"] == "REGULAR" and kind in ("INNER", "LEFT", "SEMI", "ANTI"):
            build = partial(steps.join, evaluate, kind == "INNER")
        else:
            build = partial(steps.recompute, evaluate, None, 2, False)
        only_grows = table["ref_type"] == "REGULAR" and kind in ("INNER", "SEMI")
        return stored_relation(
            plan.step(build, left_flow, right_flow, store="join"),
            columns,
            can_retract=left.can_retract or right.can_retract or not only_grows,
            hidden=(left.hidden | right.hidden) & columns.keys(),
            keys=joined_keys(left, right, table),
        )

    def _equalities(
        self, left: ViewRelation, right: ViewRelation, table: SyntaxNode
    ) -> Iterator[tuple[tuple[str, str], DuckDBPyType]]:
        """Yield the pairs of expressions that must be equal, each with the type in which they are compared."""
        # The last column in the USING of an ASOF join is its inequality.
        using = table["using_columns"][: -1 if table["ref_type"] == "ASOF" else None]
        pairs = [(quoted(name), quoted(name)) for name in using]
        for condition in conjuncts(table["condition"]):
            if condition["type"] not in ("COMPARE_EQUAL", "COMPARE_NOT_DISTINCT_FROM") or has_class(
                condition, "COLLATE"
            ):
                continue
            if has_class(condition["left"], "COLUMN_REF") and has_class(condition["right"], "COLUMN_REF"):
                first, second = self._plan.text(condition["left"]), self._plan.text(condition["right"])
                # Either expression may belong to the left side. The wrong order fails to bind below, and is
                # skipped.
                pairs += [(first, second), (second, first)]
        for pair in pairs:
            try:
                kinds = [
                    self._plan.type_of(side, FROM, text)
                    for side, text in zip((left, right), pair, strict=True)
                ]
                common = self._plan.bound(f"SELECT coalesce(NULL::{kinds[0]}, NULL::{kinds[1]})")
            except duckdb.BinderException:
                continue
            yield pair, next(iter(common.values()))
