"""The planner's typed syntax tree, and the plans that its modules show as examples."""

import ast
import re
from pathlib import Path
from textwrap import dedent

import duckdb
import pytest

from rafka.client.views import ViewDefinition, ViewDetails, ViewLineage, ViewSource
from rafka.sql import views
from rafka.sql.statement import SqlStatement, nodes_of
from rafka.sql.views.duckdb_tree import query_from_json, query_to_json
from rafka.sql.views.nodes import ColumnRef, find_all, rewritten
from rafka.sql.views.planner import ViewPlanner

TABLES = {
    "orders": {
        "id": "BIGINT",
        "customer": "BIGINT",
        "product": "BIGINT",
        "total": "BIGINT",
        "placed": "TIMESTAMP",
    },
    "customers": {"id": "BIGINT", "name": "VARCHAR", "city": "VARCHAR"},
    "products": {"id": "BIGINT", "title": "VARCHAR"},
}
EVERY_CONSTRUCT = """
    WITH w(x) AS (SELECT c1 FROM t UNION ALL SELECT c2 FROM t)
    SELECT DISTINCT ON (c3) * EXCLUDE (x) REPLACE (c4 AS y), COLUMNS(lambda c5: c6), NULL, 'text',
        list(DISTINCT c7 ORDER BY c8 DESC) FILTER (c9), CASE WHEN c10 THEN c11::DECIMAL(9, 2) ELSE c12 COLLATE de END,
        sum(c13 ORDER BY c14) FILTER (c15) OVER (PARTITION BY c16 ORDER BY c17 ROWS BETWEEN c18 PRECEDING AND c19 FOLLOWING),
        lag(c20, c21, c22) OVER ()
    FROM (SELECT c23 FROM w) a(x) LEFT JOIN unnest(c24) ON c25 <= c26 ASOF JOIN latest(t) USING (x)
    WHERE c27 BETWEEN c28 AND c29 AND (c30 IN (SELECT c31 FROM t GROUP BY ALL) OR c32)
    GROUP BY c33 HAVING c34 QUALIFY c35 ORDER BY c36 LIMIT c37 OFFSET c38
"""


@pytest.fixture(scope="module")
def serialized():
    with duckdb.connect() as database:
        return SqlStatement(database, EVERY_CONSTRUCT).root


def test_the_typed_tree_loses_nothing(serialized):
    assert query_to_json(query_from_json(serialized)) == serialized


def test_clauses_are_visited_in_the_order_that_has_numbered_the_stores_of_existing_views(serialized):
    columns = find_all(query_from_json(serialized), ColumnRef)
    assert " ".join(column.names[0].removeprefix("c") for column in columns) == (
        "3 36 37 38 1 2 4 5 6 9 8 7 10 11 12 16 17 18 19 15 14 13 20 21 22 23 24 25 26 27 28 29 31 30 32 33 34 35"
    )


def test_a_rewrite_reaches_every_column_and_leaves_the_original(serialized):
    query = query_from_json(serialized)
    renamed = query_to_json(rewritten(query, ColumnRef, lambda _: ColumnRef(names=["new"])))
    assert [node["column_names"] for node in nodes_of(renamed) if "column_names" in node] == [["new"]] * 38
    assert query_to_json(query) == serialized


def drawing(operation):
    """Return the lines that show a step and its inputs, as the package's docstring describes them."""
    inputs = [outlet.operation for outlet in operation.inputs]
    label = getattr(operation.build, "func", operation.build).__name__
    if label == "read":
        label += f" {inputs.pop().topic}"
    if operation.name:
        label += f" [{operation.name}]"
    return [label, *(f"  {line}" for step in inputs for line in drawing(step))]


@pytest.mark.parametrize(
    "module",
    [
        *("planner", "sources", "outputs", "selects", "joins", "equi_joins"),
        *("grouping", "final_windows", "ranking", "limits", "subqueries", "thresholds"),
        *("set_operations", "proven_keys"),
    ],
)
def test_a_module_shows_the_real_plan_of_its_example(module):
    """The plans have the names of stores and topics, so a difference may also mean that views would lose their state."""
    code = Path(views.__file__).with_name(f"{module}.py").read_text("utf-8")
    paragraphs = ast.get_docstring(ast.parse(code), clean=False).split("\n\n")
    query, shown = (dedent(paragraph) for paragraph in paragraphs if paragraph.startswith("    "))
    sources = {
        table: ViewSource(topic, columns, {name: name for name in columns}, is_latest=table != topic)
        for topic, columns in TABLES.items()
        for table in (topic, f"latest({topic})")
    }
    details = ViewDetails(query, 0, {}, key=["id"])
    planner = ViewPlanner(query, sources, None, details=details)
    view = ViewDefinition(
        "v", True, query, "", 2, sources, planner.columns, ViewLineage([], {}), has_sorted_state=True
    )
    sink = planner.topology(view).ends[0]
    without_remarks = [re.sub(r"(?<=\S)  .*", "", line) for line in shown.splitlines()]
    assert drawing(sink.inputs[0].operation) == without_remarks


def test_a_deeply_nested_expression_is_planned():
    expression = "CASE WHEN id > 1 THEN id ELSE " * 240 + "0" + " END" * 240
    sources = {"orders": ViewSource("orders", TABLES["orders"], {})}
    assert ViewPlanner(f"SELECT {expression} AS n FROM orders", sources, None).columns == {"n": "BIGINT"}
