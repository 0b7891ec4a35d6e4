"""The state of a view: what a change costs, and how the state grows."""

import json

import attrs
import duckdb
import pytest

from rafka.client.views import ViewDefinition
from rafka.core.errors import RafkaError
from rafka.sql.views.catalog import view_statement
from rafka.sql.views.growth import Growth
from rafka.sql.views.key_expressions import sort_key
from rafka.sql.views.planner import ViewPlanner, definition_of
from rafka.streams.stores import MemoryStore
from tests.sql.generated_queries import SOURCES, deliver, planned
from tests.sql.planned_views import defined, stored_entries


@pytest.mark.pure
@pytest.mark.parametrize(
    "query",
    [
        "SELECT k, count(*), sum(n), max(n), arg_min(s, n) FROM latest(a) GROUP BY k",
        "SELECT n FROM latest(a) ORDER BY n DESC LIMIT 3",
        "SELECT n FROM latest(a) WHERE n >= (SELECT max(n) - 2 FROM latest(a))",
        *(
            pytest.param(query, marks=pytest.mark.long)
            for query in (
                "FROM (SELECT n, rank() OVER (PARTITION BY k ORDER BY n DESC) AS place FROM latest(a)) WHERE place < 4",
                "SELECT n FROM latest(a) WHERE n = (SELECT max(n) FROM latest(a))",
                "SELECT n FROM latest(a) WHERE n NOT IN (SELECT n - 1 FROM latest(a))",
            )
        ),
    ],
)
def test_deleting_the_greatest_row_reads_few_others(query, monkeypatch):
    driver, read = planned(query), []
    deliver(driver, [("a", f"key{n}", {"k": 1, "n": n, "s": "x"}) for n in range(300)])
    driver.read("v")
    plain_range = MemoryStore.range

    def counted_range(*arguments):
        read.extend(page := plain_range(*arguments))
        return page

    monkeypatch.setattr(MemoryStore, "range", counted_range)
    deliver(driver, [("a", "key299", None)])
    assert driver.read("v")
    assert 0 < len(read) < 30


@pytest.mark.long
def test_a_top_n_of_added_rows_stores_only_those_n():
    driver = planned("SELECT n FROM a ORDER BY n LIMIT 2")
    deliver(driver, [("a", "x", {"n": n}) for n in (5, 6)])
    before = stored_entries(driver)
    deliver(driver, [("a", "x", {"n": n}) for n in range(50)])
    assert stored_entries(driver) == before


@pytest.mark.long
@pytest.mark.parametrize(
    ("query", "key"),
    [
        ("SELECT o.id, c.name FROM latest(orders) o, latest(customers) c WHERE c.id = o.customer", ["id"]),
        (
            "FROM latest(orders) WHERE customer NOT IN (SELECT id FROM latest(customers)) ORDER BY total LIMIT 5",
            ["id"],
        ),
        (
            "SELECT id, (SELECT count(*) FROM orders WHERE customer = c.id) AS n FROM latest(customers) c",
            ["id"],
        ),
        (
            "SELECT customer FROM orders GROUP BY ALL HAVING sum(total) > (SELECT avg(total) FROM orders)",
            ["customer"],
        ),
        ("FROM orders QUALIFY row_number() OVER (PARTITION BY customer ORDER BY id DESC) = 1", ["customer"]),
        ("SELECT id, note COLLATE NOCASE AS note FROM latest(orders)", []),
        ("FROM latest(orders) WHERE epoch_ms(customer) > now()", ["id"]),
    ],
)
def test_a_primary_key_is_derived(query, key):
    assert defined(query).primary_key == key


@pytest.mark.parametrize(
    ("query", "growths"),
    [
        ("FROM a JOIN latest(b) USING (k)", "KEYS RECORDS KEYS RECORDS"),
        ("SELECT k, max(n) FROM a GROUP BY k", "GROUPS GROUPS"),
        ("SELECT median(n) FROM a WHERE t > now()", "RECENT RECENT FIXED FIXED"),
        ("FROM a ORDER BY n LIMIT 3", "FIXED FIXED"),
    ],
)
def test_the_plan_says_how_each_state_grows(query, growths):
    view = definition_of("v", query, SOURCES, 2, {}, is_view=True)
    states = ViewPlanner(view.query, SOURCES, None).kept_state(view)
    assert [state.growth for state in states] == [Growth[name] for name in growths.split()]


def test_a_definition_records_whether_the_state_is_sorted():
    view = defined("SELECT customer, max(total) FROM latest(orders) GROUP BY customer")
    assert json.loads(view.encode())["has_sorted_state"]
    assert ViewDefinition.decode(view.encode()).has_sorted_state
    assert "has_sorted_state" not in json.loads(attrs.evolve(view, has_sorted_state=False).encode())


def test_explain_goes_before_a_statement_that_has_a_query():
    assert view_statement("explain insert into t from a")[:3] == ("insert", "t", "from a")
    assert view_statement("EXPLAIN (FROM a)").is_explained
    assert view_statement("EXPLAIN VIEW v;")[:2] == ("explain", "v")
    for text in ("EXPLAIN DROP VIEW v", "EXPLAIN EXPLAIN FROM a", "EXPLAIN"):
        with pytest.raises(RafkaError, match="write EXPLAIN before"):
            view_statement(text)


def test_duckdb_computes_the_sort_keys_that_stores_hold():
    values = ["1", "-1.5::DOUBLE", "'a'", "DATE '2026-01-01'", "2.50::DECIMAL(20,2)", "[NULL, 1]"]
    key = sort_key([(value, duckdb.sql(f"SELECT {value}").types[0], "DESC NULLS LAST") for value in values])
    stored = (
        "017FFFFFFE01BFF8000000000000019DFF017FFFB019017FFFFFFFFFFFFFFFFFFFFFFFFFFFFF050101027FFFFFFEFF0100"
    )
    assert duckdb.sql(f"SELECT hex({key})").fetchall() == [(stored,)]
