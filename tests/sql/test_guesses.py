"""A view without options follows its topic: current rows if it is compacted, and types that widen or stop it."""

import json
from decimal import Decimal

import attrs
import duckdb
import pytest

import rafka.testing
from rafka.client import Admin, Producer
from rafka.core.errors import RafkaError
from rafka.sql.guesses import TypeGuess
from rafka.sql.views.catalog import CatalogRecord, ViewCatalog
from rafka.sql.views.planner import ViewPlanner
from rafka.streams import TestDriver
from tests.cli.process import until
from tests.sql.planned_views import defined, deliver_batch
from tests.sql.running_views import marked_answer, runner, sql

TOTAL = "CREATE MATERIALIZED VIEW total AS SELECT sum(amount) AS total FROM orders"


@pytest.fixture
def broker():
    with rafka.testing.broker() as running:
        running.create_topic("orders", 1)
        yield running


@pytest.fixture
def catalog(broker):
    with Admin(broker.bootstrap) as admin:
        yield ViewCatalog(admin, broker.bootstrap)


def send(broker, *amounts, topic="orders", key=None):
    with Producer(broker.bootstrap) as producer:
        for amount in amounts:
            producer.send(topic, json.dumps({"amount": amount}).encode(), key=key)


def await_rows(broker, query, rows):
    until(lambda: marked_answer(broker, query)[0] == rows, f"{query} gives {rows}")


def test_the_name_of_a_compacted_topic_means_its_current_rows(broker, catalog, tmp_path):
    broker.create_topic("accounts", 1, cleanup_policy="compact")
    send(broker, 10, 20, topic="accounts", key=b"ann")
    send(broker, 5, topic="accounts", key=b"bob")
    broker.produce("accounts", (b"bob", None))
    for name, table in (("rows", "accounts"), ("records", "changes(accounts)"), ("stored", "accounts")):
        sql(broker, f"CREATE MATERIALIZED VIEW {name} AS SELECT count(*), sum(amount) FROM {table}")
    # The previous release has stored a plain name as all records.
    view = catalog.definitions()["stored"]
    sources = {"accounts": attrs.evolve(view.sources["accounts"], is_latest=False)}
    catalog.write(CatalogRecord.of(attrs.evolve(view, sources=sources)))
    with runner(broker, catalog, tmp_path):
        await_rows(broker, 'FROM "rows", records, "stored"', [[1, 20, 4, 35, 4, 35]])


def test_a_whole_number_widens_to_an_exact_decimal_and_a_null_to_its_first_value(broker, catalog, tmp_path):
    broker.create_topic("games", 1)
    send(broker, 20)
    send(broker, None, topic="games")
    sql(broker, TOTAL)
    sql(broker, "CREATE MATERIALIZED VIEW best AS SELECT max(amount) AS best FROM games")
    sql(broker, "INSERT INTO copies SELECT amount FROM orders")
    sql(broker, "CREATE MATERIALIZED VIEW above AS SELECT sum(total) AS total FROM total")
    with runner(broker, catalog, tmp_path):
        await_rows(broker, "FROM total, above", [[20, 20]])
        send(broker, 19.99, 1)
        send(broker, 9, 10, topic="games")
        await_rows(broker, "FROM total, best", [[40.99, 10]])
        await_rows(broker, "SELECT amount FROM copies", [[20], [19.99], [1]])
        await_rows(broker, "FROM above", [[40.99]])
        assert sql(broker, 'FROM "total-failed"') == sql(broker, 'FROM "above-failed"') == []


def test_a_view_fails_at_a_record_that_no_wider_type_holds_until_the_type_is_declared(
    broker, catalog, tmp_path
):
    send(broker, 20)
    sql(broker, TOTAL)
    application = catalog.definitions()["total"].application
    with runner(broker, catalog, tmp_path):
        await_rows(broker, "FROM total", [[20]])
        send(broker, "secret", 1)
        until(lambda: "ALTER" in str(sql(broker, "SHOW VIEWS")), "the view fails")
        shown = str(sql(broker, "SHOW VIEWS"))
        assert "was taken for BIGINT, but has another type at offset 1 of partition 0" in shown
        assert "--column orders.amount=TYPE" in shown
        assert "secret" not in shown
        assert "knows no field amonut" in sql(broker, "ALTER VIEW total", "--column", "amonut=INT", code=1)
        assert "not valid" in sql(broker, "ALTER VIEW total", "--column", "amount=VARCHAR", code=1)
        sql(broker, "ALTER VIEW total", "--column", "orders.amount=BIGINT")
        await_rows(broker, "FROM total", [[21]])
        assert catalog.definitions()["total"].application == application
        assert sql(broker, 'SELECT "offset" FROM "total-failed"') == [[1]]


@pytest.mark.parametrize(
    ("kind", "values", "expected"),
    [
        ("BIGINT", [None, 1, Decimal("2.0"), "3"], "BIGINT"),
        ("BIGINT", [1, 2**63], "HUGEINT"),
        ("BIGINT", [Decimal("0.30000000000000004")], "DOUBLE"),
        ("DECIMAL(38,9)", [10**29], "DOUBLE"),
        ("DOUBLE", [1, "many"], None),
        ("BIGINT", [True], None),
        ("BOOLEAN", [2], None),
        ("VARCHAR", [9, {}], "VARCHAR"),
        ("BIGINT[]", [7], None),
        ("STRUCT(a BIGINT[])", [{"a": [1, Decimal("0.5")], "new": 1}], 'STRUCT("a" DECIMAL(38,9)[])'),
        ("STRUCT(blank VARCHAR[])", [{"blank": []}, {"blank": ["a", 9]}], 'STRUCT("blank" BIGINT[])'),
    ],
)
def test_a_guess_takes_the_narrowest_type_that_holds_a_value(kind, values, expected):
    assert TypeGuess(duckdb.sqltype(kind), [("blank", "")]).holding(values) == expected


def test_a_sum_that_overflows_stops_its_view():
    view = defined("SELECT sum(total) AS total FROM orders")
    planner = ViewPlanner(view.query, view.sources, None, details=view.details)
    record = ("orders", 0, (None, b'{"total": %d}' % (9 * 10**35), (), 0))
    driver = TestDriver(planner.topology(view), partitions=2)
    deliver_batch(driver, [record])
    with pytest.raises(RafkaError, match="cast the argument to DOUBLE"):
        deliver_batch(driver, [record])


def test_a_one_time_query_does_not_compare_a_field_of_mixed_types(broker):
    send(broker, 9, 10, "n/a")
    for query in (
        "SELECT max(amount) FROM orders",
        "FROM orders WHERE amount > '5'",
        "SELECT amount FROM orders ORDER BY 1",
        "SELECT amount AS total FROM orders ORDER BY total",
    ):
        assert "--column orders.amount=TYPE" in sql(broker, query, code=1)
    assert sql(broker, "SELECT max(try_cast(amount AS DOUBLE)), count(amount) FROM orders") == [[10, 3]]
    assert sql(broker, "SELECT amount FROM orders ORDER BY _offset") == [["9"], ["10"], ["n/a"]]
    assert sql(broker, "SELECT min(amount) FROM orders", "--column", "orders.amount=VARCHAR") == [["10"]]
