"""The planner's building blocks: a relation, which is a partly built plan, and a builder that adds steps to it.

A "flow" is the output of a step in the stream topology. Its rows travel "packed", as JSON objects of texts. An
"evaluation" is a function that runs one query in DuckDB over batches of packed rows.
"""

import json
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

import attrs
from duckdb.sqltypes import INTEGER, DuckDBPyType

from rafka.serdes.plain import TEXT
from rafka.sql.carriers import (
    FLOATING,
    INTEGERS,
    Columns,
    packed,
    parsed_rows,
    parts_of,
    unpacked,
    with_scalars,
)
from rafka.sql.columns import literal, quoted
from rafka.sql.statement import query_text, table_node
from rafka.sql.views import steps
from rafka.sql.views.steps import BatchEvaluator, Evaluation, RowEvaluation
from rafka.sql.views.syntax import SyntaxNode, has_class, refuse
from rafka.streams.dsl.flow import Flow
from rafka.streams.operators.operation import BATCH, Push, Wiring

KEY = "__key"
"""The name of the column that holds the key by which rows are partitioned and grouped."""
ROWS = "__0"
"""The table name by which a relation's query refers to the rows of its flow."""
FROM = "__from"
"""The name by which a rewritten SELECT refers to the query that has replaced its FROM clause."""

UniqueKeys = tuple[tuple[str, ...], ...]
"""Tuples of column names, each of which identifies a row."""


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


def listed(columns: Sequence[str] | Columns) -> str:
    """Return names for a select list."""
    return ", ".join(map(quoted, columns))


def _over(tables: Sequence[Columns], query: str, rows: Callable[[int], str]) -> str:
    """Return a query with its tables __0, __1, … defined. `rows` returns the SQL for a table's packed rows."""
    parts = (f"__{index} AS ({unpacked(columns, rows(index))})" for index, columns in enumerate(tables))
    return f"WITH {', '.join(parts)} SELECT * FROM ({query})"


def _key_part(expression: str, kind: DuckDBPyType) -> str:
    """Return an expression whose text is the same for equal values, such as 0.0 and -0.0."""
    if kind.id in FLOATING:
        signless = f"WHEN isnan({expression}) THEN 'nan' WHEN {expression} = 0 THEN '0.0'"
        return f"CASE {signless} ELSE ({expression})::VARCHAR END"
    if kind.id == "interval":
        return f"normalized_interval({expression})::VARCHAR"
    # A nested type is refused if it has a float or an interval anywhere, which the "?" marks.
    if parts_of(kind) and "?" in with_scalars(
        kind, lambda scalar: "?" if scalar.id in {*FLOATING, "interval"} else ""
    ):
        refuse(f"a key of the type {kind}", "use its fields")
    if kind.id in INTEGERS or kind.id == "boolean":
        return expression
    return f"CAST({expression} AS {with_scalars(kind, lambda _: 'VARCHAR')})"


class PlanBuilder:
    """Adds steps to a topology, and uses DuckDB to parse, print and type their SQL.

    `partitions` is the number of partitions of the repartition topics.
    """

    def __init__(self, evaluator: BatchEvaluator, partitions: int) -> None:
        self._evaluator, self._partitions = evaluator, partitions
        self.database = evaluator.database
        self.failures: list[Flow] = []
        """The FAILED port of every step so far."""
        self._names = 0

    def parsed(self, query: str) -> SyntaxNode:
        (text,) = self.database.execute("SELECT json_serialize_sql(?)", [query]).fetchall()[0]
        node: SyntaxNode = json.loads(text)["statements"][0]["node"]
        return node

    def expression(self, text: str) -> SyntaxNode:
        node: SyntaxNode = self.parsed(f"SELECT {text}")["select_list"][0]
        return node

    def text(self, expression: SyntaxNode) -> str:
        select = self.parsed("SELECT 1") | {"select_list": [expression | {"alias": ""}]}
        return f"({query_text(self.database, select).removeprefix('SELECT ')})"

    def select_text(self, node: SyntaxNode, alias: str, source: str) -> str:
        """Return a SELECT with a query in place of its FROM clause."""
        select = query_text(self.database, node | {"from_table": table_node(FROM, alias)})
        return f"WITH {FROM} AS ({source}) {select}"

    def bound(self, query: str) -> Columns:
        """Return the columns of a query. NULL is an integer, as in a table."""
        relation = self.database.sql(f"SELECT * FROM ({query})")
        kinds = (INTEGER if column_type.id == "null" else column_type for column_type in relation.types)
        return dict(zip(relation.columns, kinds, strict=True))

    def columns(self, query: str, *tables: Columns) -> Columns:
        """Return the columns of a query over tables that it calls __0, __1."""
        return self.bound(_over(tables, query, lambda _: "'[]'"))

    def type_of(self, relation: ViewRelation, alias: str, expression: str) -> DuckDBPyType:
        query = f"SELECT {expression} FROM ({relation.query}) AS {quoted(alias)}"
        return next(iter(self.columns(query, relation.stored).values()))

    def on(self, relation: ViewRelation, query: str, keys: UniqueKeys = (), **changes: Any) -> ViewRelation:
        """Return another query over the same flow."""
        columns = self.columns(query, relation.stored)
        return attrs.evolve(relation, query=query, columns=columns, is_unique=False, keys=keys, **changes)

    def key(self, relation: ViewRelation, alias: str, parts: Sequence[SyntaxNode], clause: str) -> str:
        """Return the SQL that combines some expressions into one key, a JSON array. `clause` is for the error
        message.
        """
        if has_class(list(parts), "COLLATE"):
            refuse(f"COLLATE in {clause}", "use lower() or strip_accents()")
        return self.key_of([(text, self.type_of(relation, alias, text)) for text in map(self.text, parts)])

    def key_of(self, parts: Sequence[tuple[str, DuckDBPyType]]) -> str:
        cells = ", ".join(_key_part(*part) for part in parts)
        return f"json_array({cells})::VARCHAR" if parts else literal(steps.WHOLE)

    def evaluation(self, query: str, *tables: Columns) -> Evaluation:
        self.columns(query, *tables)  # a mistake shows now, and not at the first record
        return partial(self._evaluator.run, _over(tables, query, lambda index: f"${index + 1}::VARCHAR"))

    def row_evaluation(self, query: str, table: Columns) -> RowEvaluation:
        """Return the evaluation of a row-by-row query that can tell which input row each result comes from."""
        cells = ", ".join(
            f'CAST(__input.__row."{index}" AS {kind}) AS {quoted(name)}'
            for index, (name, kind) in enumerate(table.items())
        )

        def traced(rows: str) -> str:
            return (
                f"SELECT __input.__index - 1, __result.* FROM unnest({parsed_rows(table, rows)})"
                " WITH ORDINALITY AS __input(__row, __index),"
                f" LATERAL (WITH {ROWS} AS (SELECT {cells}) SELECT * FROM ({query})) AS __result ORDER BY 1"
            )

        return RowEvaluation(
            self.evaluation(query, table), partial(self._evaluator.run, traced("$1::VARCHAR"))
        )

    def keyed_row_evaluation(
        self, query: str, table: Columns, key: str = KEY
    ) -> tuple[RowEvaluation, Columns]:
        """Like `keyed_rows`, for a row-by-row query."""
        columns = self.columns(query, table)
        return self.row_evaluation(f"SELECT {key}, {packed(columns)} FROM ({query})", table), columns

    def keyed_rows(self, query: str, *tables: Columns, key: str = KEY) -> tuple[Evaluation, Columns]:
        """Return the evaluation that gives the keys and the packed rows of a query, and the rows' columns."""
        columns = self.columns(query, *tables)
        return self.evaluation(f"SELECT {key}, {packed(columns)} FROM ({query})", *tables), columns

    def _name(self, kind: str) -> str:
        self._names += 1
        return f"{kind}-{self._names}"

    def step(
        self, build: Callable[[Wiring], Sequence[Push]], flow: Flow, *others: Flow, store: str = ""
    ) -> Flow:
        """Add a step and return its output. A step with state passes `store`, the prefix of its store's name."""
        if store:
            flow = flow.stateful(
                BATCH, build, *others, layout="private", name=self._name(store), timing="any"
            )
        else:
            flow = flow.then(BATCH, build, *others)
        self.failures.append(flow.port(steps.FAILED))
        return flow.with_new_values().with_new_keys(TEXT)

    def moved(self, flow: Flow, *, is_whole: bool = False) -> Flow:
        """Repartition rows by their keys. With `is_whole` there is only one key, and so one partition."""
        return flow.repartitioned("rows", self._name("rows"), 1 if is_whole else self._partitions)

    def by_key(
        self, relation: ViewRelation, key: str = KEY, *, is_whole: bool = False
    ) -> tuple[Flow, Columns]:
        """Repartition a relation's rows by one of its columns, and return the flow and its columns."""
        evaluate, columns = self.keyed_row_evaluation(relation.query, relation.stored, key)
        return self.moved(
            self.step(partial(steps.transform, evaluate), relation.flow), is_whole=is_whole
        ), columns


def stored_relation(flow: Flow, stored: Columns, *, can_retract: bool, **more: Any) -> ViewRelation:
    """Return the rows of a flow as they are, without their keys."""
    columns = {name: kind for name, kind in stored.items() if not name.startswith(KEY)}
    return ViewRelation(flow, stored, f"SELECT {listed(columns)} FROM {ROWS}", columns, can_retract, **more)
