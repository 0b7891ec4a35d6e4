"""A view's life on a broker: made, run, killed, read by the command, over HTTP and in the console, and dropped."""

import json
import time
from decimal import Decimal

import attrs
import pytest
from click.testing import CliRunner

import rafka.testing
from rafka.cli.main import rafka as command
from rafka.client import Admin, Producer
from rafka.client.views import VIEWS_TOPIC, ViewDefinition, ViewLineage
from rafka.serdes import SchemaRegistry
from rafka.web.clients import ClusterAccess
from rafka.web.registry.app import registry_app
from rafka.web.rest.app import rest_app
from tests.cli.process import until
from tests.sql.running_views import capture, marked_answer, order, running, sql, warnings_of
from tests.web.console.support import console_of
from tests.web.support import served

TOTALS = "CREATE MATERIALIZED VIEW totals AS SELECT upper(who) AS name, sum(amount) AS total FROM orders GROUP BY ALL"


def test_the_life_of_a_view(tmp_path):
    with rafka.testing.broker() as broker:
        broker.create_topic("orders", 2)
        order(broker, 200)
        assert sql(broker, TOTALS, "--column", "orders.amount=DECIMAL(9,2)") == [["totals"]]
        sql(broker, "INSERT INTO rich SELECT name FROM totals WHERE total > 15")
        assert "DROP VIEW totals ends it" in sql(broker, TOTALS, code=1)
        with running(broker, tmp_path):
            until(
                lambda: sql(broker, "FROM totals ORDER BY 1") == [["ANN", 10], ["BOB", 10]],
                "the view is filled",
            )
            order(broker, 199)
        with running(broker, tmp_path) as process:
            until(
                lambda: sql(broker, "FROM totals ORDER BY 1") == [["ANN", 20], ["BOB", 19.9]],
                "each counts once",
            )
            until(
                lambda: sql(broker, "SELECT count(*) FROM latest(rich)") == [[2]], "the view's reader follows"
            )
            assert [row[:3] for row in sql(broker, "SHOW VIEWS")] == [
                ["rich", "insert", "running"],
                ["totals", "view", "running"],
            ]
            read_on_the_web(broker)
            assert "read by rich" in sql(broker, "DROP VIEW totals", code=1)
            sql(broker, "DROP INSERT INTO rich")
            sql(broker, "DROP MATERIALIZED VIEW totals;")
            process.terminate()
            assert process.wait(60) == 0
        with Admin(broker.bootstrap) as admin:
            assert admin.list_topics() == ["_rafka_views", "orders", "rich"]
        assert sql(broker, "SHOW VIEWS") == []


def read_on_the_web(broker):
    with served(rest_app(ClusterAccess(broker.bootstrap))) as client:
        (view,) = client.get("/v3/clusters/-/views").json()["data"]
        first = client.get(view["rows"]["related"], params={"limit": 1})
        assert first.text.startswith('{"rows":[{"name":"ANN","total":20.00}],"total":2,"next":"[\\"ANN\\"]",')
        assert (first.json()["state"], first.json()["failed_records"]) == ("running", 0)
        for parameters in ({"after": first.json()["next"]}, {"key": '["BOB"]'}):
            assert client.get(view["rows"]["related"], params=parameters).json()["rows"] == [
                {"name": "BOB", "total": 19.9}
            ]
    with console_of(broker) as console:
        assert console.go("/views").click("totals").click("total").rows == [
            ["ANN", "20.00"],
            ["BOB", "19.90"],
        ]
    with console_of(broker, masks=["orders:who"]) as console:
        assert console.go("/views/totals").rows == [["•••••", "20.00"], ["•••••", "19.90"]]
        for path in ("/topics/totals", "/topics/totals/download", "/views/rich", "/views/totals?q=bob"):
            assert "BOB" not in console.go(path).html
    with console_of(broker, masks=["who"]) as console, Admin(broker.bootstrap) as admin:
        own = [one for one in admin.list_topics() if one.startswith("_rafka_view-totals")]
        assert own
        for topic in own:
            assert "bob" not in console.go(f"/topics/{topic}/download").html.lower(), topic


@pytest.mark.long
def test_views_on_the_engine_equal_their_queries(tmp_path):
    queries = {
        "nothing": "SELECT count(*) AS n, sum(amount) AS total FROM orders WHERE amount < 0",
        "hops": """SELECT start, count(*) FROM orders, generate_series(time_bucket(INTERVAL 1 MINUTE, _time)
            - INTERVAL 4 MINUTE, _time, INTERVAL 1 MINUTE) hops(start) GROUP BY start""",
        "cities": """SELECT p.home.city, count(*), max(o._offset) FROM orders o
            LEFT JOIN latest("the-people") p ON o.who = p._key GROUP BY ALL""",
        "whole": """SELECT *, _headers, encode(_value) AS b, _value::JSON AS j, 1 / 0 AS x FROM "the-people" """,
    }
    with rafka.testing.broker() as broker, Producer(broker.bootstrap) as producer:
        broker.create_topic("orders", 2)
        broker.create_topic("the-people", 3)
        order(broker, 30)
        for who, city in (("ann", "Oslo"), ("bob", "Rome"), ("ann", "Köln")):
            producer.send("the-people", json.dumps({"home": {"city": city}}).encode(), key=who.encode())
        producer.flush()
        for name, query in queries.items():
            sql(broker, f"CREATE MATERIALIZED VIEW {name} AS {query}")
        with running(broker, tmp_path):
            for name, query in queries.items():
                expected = sql(broker, f"FROM ({query}) ORDER BY ALL")
                until(lambda: sql(broker, f"FROM {name} ORDER BY ALL") == expected, name)  # noqa: B023


@pytest.mark.long
def test_a_source_gets_more_partitions_and_is_then_replaced(tmp_path):
    queries = {
        "some": "SELECT _key FROM orders WHERE who = 'ann'",
        "last": "SELECT count(*) FROM latest(orders)",
    }

    # A view has a row for each key in each partition, where a one-time latest() fails.
    one_time = queries | {"last": "SELECT count(DISTINCT (_partition, _key)) FROM orders"}

    def agree():
        return all(
            marked_answer(broker, f'FROM "{name}" ORDER BY ALL')[0]
            == sql(broker, f"FROM ({query}) ORDER BY ALL")
            for name, query in one_time.items()
        )

    with rafka.testing.broker() as broker, Admin(broker.bootstrap) as admin:
        broker.create_topic("orders", 1)
        order(broker, 10)
        for name, query in queries.items():
            sql(broker, f"CREATE MATERIALIZED VIEW {name} AS {query}")
        with running(broker, tmp_path):
            until(agree, "the views are filled")
            admin.create_partitions("orders", 3)
            order(broker, 20)
            until(agree, "the new partitions are read")
            admin.delete_topic("orders")
            broker.create_topic("orders", 3)
            assert [row[2] for row in sql(broker, "SHOW VIEWS")] == ["broken", "broken"]
            until(lambda: {one.state.lower() for one in admin.list_groups()} == {"empty"}, "both stop")


def test_a_view_of_recent_records_with_a_schema(tmp_path):
    fields = {
        "sum": {"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 2},
        "tags": {"type": "map", "values": "long"},
    }
    schema = {"type": "record", "name": "R", "fields": [{"name": n, "type": t} for n, t in fields.items()]}
    with (
        rafka.testing.broker() as broker,
        served(registry_app(ClusterAccess(broker.bootstrap))) as client,
        Producer(broker.bootstrap) as producer,
    ):
        broker.create_topic("paid", 1)
        registry = "--registry", str(client.base_url)
        write = SchemaRegistry(registry[1]).avro(schema).encoder("paid")

        def pay(tag, age_s):
            value = write({"sum": Decimal("12345678901234567890.12"), "tags": {tag: 1}})
            producer.send("paid", value, timestamp=int((time.time() - age_s) * 1000))
            producer.flush()

        pay("old", 7200)
        query = "CREATE MATERIALIZED VIEW recent AS SELECT (sum * 2)::VARCHAR AS twice, tags FROM paid"
        sql(broker, query, "--keep", "1h", *registry)
        pay("leaving", 3599)
        pay("new", 0)
        with running(broker, tmp_path, *registry):
            expected = [["24691357802469135780.24", {"new": 1}]]
            until(lambda: sql(broker, "FROM recent") == expected, "only the last hour is left")


@pytest.mark.long
def test_a_captured_table_keeps_its_key_and_types_until_a_view_cannot_follow(tmp_path):
    def described():
        return {row[0]: (row[2], row[5], row[6]) for row in sql(broker, "SHOW VIEWS")}

    with rafka.testing.broker() as broker:
        broker.create_topic("sales", 2)
        capture(broker, [(1, "9.50", b'{"x":1}'), (2, "100.00", b'{"x":2}'), (3, "20.00", b"null")])
        query = "SELECT max(total), min(total), max(day + 1), max(hour(paid)), sum(doc.x) FROM latest(sales)"
        assert sql(broker, query) == [[100, 9.5, "2026-02-01", 10, 3]]
        sql(
            broker,
            "CREATE MATERIALIZED VIEW large AS SELECT id, total, doc FROM latest(sales) WHERE total > 50",
        )
        assert "large may be out of date, because its state is stopped" in warnings_of(broker, "FROM large")
        capture(broker, [(2, "1.00", b"{}"), (4, "60.00", b'{"x":1.5,"y":[2]}'), (5, "oops", b"{}")])
        with running(broker, tmp_path):
            until(
                lambda: marked_answer(broker, "FROM large")[0] == [[4, 60, {"x": 1.5, "y": [2]}]],
                "the view is filled",
            )
            until(lambda: "oops" in described()["large"][2], "the dead letter is the last error")
            assert described()["large"][:2] == ("running", ["id"])
            until(
                lambda: "has skipped records" in marked_answer(broker, "FROM large")[1], "a reader is warned"
            )
            assert "out of date" not in marked_answer(broker, "FROM large")[1]
            capture(broker, [(6, "70.0049", b"{}")], scale=4)
            query = "SELECT id, total FROM large ORDER BY id"
            until(
                lambda: marked_answer(broker, query)[0] == [[4, 60], [6, 70.0049]],
                "the view follows the new scale",
            )
            capture(broker, [(7, "1.00", b"{}")], total_name="price")
            until(lambda: described()["large"][0] == "failed", "the view stops")
            cause = "the column total of sales has been dropped or renamed"
            assert cause in marked_answer(broker, "FROM large")[1]
            health = CliRunner().invoke(command, ["health", "--programs", "-b", broker.bootstrap])
            assert health.exit_code == 1
            assert "view large has failed" in health.stdout
            assert cause in health.stdout


def test_a_view_fails_if_a_column_is_dropped_whose_type_the_user_has_declared(tmp_path):
    def state_and_error(name):
        return next((row[2], row[6]) for row in sql(broker, "SHOW VIEWS") if row[0] == name)

    create = "CREATE MATERIALIZED VIEW {} AS SELECT id, {} FROM latest(sales)"
    with rafka.testing.broker() as broker:
        broker.create_topic("sales", 1)
        capture(broker, [(1, "9.50", b"{}")])
        sql(broker, create.format("created", "total"), "--column", "total=DOUBLE")
        sql(broker, create.format("altered", "total"))
        sql(broker, "ALTER VIEW altered", "--column", "total=DECIMAL(38,2)")
        sql(broker, create.format("early", "discount"), "--column", "discount=DOUBLE")
        capture(broker, [(2, "1.00", b"{}")], total_name="price")
        with running(broker, tmp_path):
            until(
                lambda: len(sql(broker, "FROM early")) == 2, "a column that no schema has had is not missed"
            )
            for name in ("created", "altered"):
                until(lambda name=name: state_and_error(name)[0] == "failed", f"{name} stops")
                assert "the column total of sales has been dropped or renamed" in state_and_error(name)[1]


def test_a_query_that_treats_a_typed_column_as_text_is_told_the_cast():
    paid = "2026-01-31T10:00:00Z"
    with rafka.testing.broker() as broker:
        broker.create_topic("sales", 1)
        capture(broker, [(1, "9.50", b"{}"), (2, "100.00", b"{}")])
        for column, condition in [
            ("paid", "substr({}, 1, 7) = '2026-01'"),
            ("paid", "{} LIKE '2026-%'"),
            ("paid", "{} <> ''"),
            ("day", "year(strptime({}, '%Y-%m-%d')) = 2026"),
            ("day", "{} >= '2026-01'"),
            ("total", "length({}) > 3"),
            ("total", "nullif({}, '') IS NOT NULL"),
        ]:
            query = f"SELECT count(*) AS n FROM sales WHERE total > 0 AND {condition}"
            cast = f"{column}::VARCHAR"
            for statement in (query, f"CREATE MATERIALIZED VIEW v AS {query}"):
                error = sql(broker, statement.format(column), code=1)
                assert (error.count("To use it as text"), f"write {cast}" in error) == (1, True), error
            assert sql(broker, query.format(cast)) == [[2]], query
        for query, row in {
            "SELECT total, day, paid FROM sales ORDER BY total LIMIT 1": ["9.50", "2026-01-31", paid],
            "SELECT DISTINCT 'at ' || paid FROM sales": ["at 2026-01-31 10:00:00+00"],
            "SELECT sum(total::DECIMAL(9, 2)) FROM sales": [109.5],
        }.items():
            assert sql(broker, query) == [row], query
        assert sql(broker, "SELECT DISTINCT 'at ' || paid FROM sales", "--column", "paid=VARCHAR") == [
            [f"at {paid}"]
        ]
        error = sql(broker, "SELECT lower(id), paid, total FROM sales", code=1)
        assert "lower(BIGINT)" in error
        assert "as text" not in error
        view = (
            "CREATE MATERIALIZED VIEW v AS SELECT left(paid, 7) AS month, max(total) FROM sales GROUP BY ALL"
        )
        assert "as text" not in warnings_of(broker, view, "--column", "paid=VARCHAR")
        assert [row[1] for row in sql(broker, "DESCRIBE v")] == ["VARCHAR", "DECIMAL(38,2)"]


def test_the_target_of_an_insert_keeps_its_results_and_doubtful_queries_get_warnings():
    with (
        rafka.testing.broker() as broker,
        Admin(broker.bootstrap) as admin,
        Producer(broker.bootstrap, allow_loss=True) as producer,
    ):
        admin.create_topic("orders", configs={"retention.ms": "-1"})
        admin.create_topic("short", configs={"retention.ms": "60000"})
        producer.send("orders", b'{"who": "cy"}', timestamp=1000)
        order(broker, 2)
        producer.send("orders", b'{"who": "nobody"}')
        producer.flush()
        assert "orders has records without a key" in warnings_of(broker, "FROM latest(orders)")
        assert "warning" not in warnings_of(broker, "INSERT INTO copy FROM orders")
        assert admin.describe_configs("copy")["retention.ms"].value == "-1"
        assert "short --set retention.ms=-1" in sql(broker, "INSERT INTO short FROM orders", code=1)
        sql(broker, "INSERT INTO short FROM orders", "--allow-loss")
        assert "does not guarantee that (who) is unique" in warnings_of(
            broker, "INSERT INTO people PRIMARY KEY (who) SELECT who, amount FROM orders"
        )
        assert admin.describe_configs("people")["cleanup.policy"].value == "compact"
        counting = "INSERT INTO {} SELECT who, count(*) FROM orders GROUP BY who"
        assert "warning" not in warnings_of(broker, counting.format("counts"))
        assert admin.describe_configs("counts")["cleanup.policy"].value == "compact"
        admin.create_topic("expiring")
        assert "cleanup.policy=compact" in sql(broker, counting.format("expiring"), code=1)
        assert sql(broker, counting.format("expiring"), "--allow-loss") == [["expiring"]]


def test_a_query_cannot_claim_the_topics_of_others():
    with rafka.testing.broker() as broker, Producer(broker.bootstrap) as producer:
        for topic in ("orders", "totals-failed"):
            broker.create_topic(topic, 1)
        order(broker, 2)
        assert "there is a topic totals-failed already" in sql(broker, TOTALS, code=1)
        view = ViewDefinition(
            "v", True, "FROM orders", "_rafka_view-v-00000000", 1, {}, {}, ViewLineage([], {})
        )
        for key, one in (
            (b"v", view),
            (b"other", view),
            (b"w", attrs.evolve(view, name="w", application="totals")),
            (b"5", attrs.evolve(view, name=5)),
        ):
            producer.send(VIEWS_TOPIC, one.encode(), key=key)
        producer.flush()
        assert [row[0] for row in sql(broker, "SHOW VIEWS")] == ["v"]
        assert "there is no view w" in sql(broker, "DROP VIEW w", code=1)


def test_a_view_that_has_never_run_is_dropped():
    with rafka.testing.broker() as broker, Admin(broker.bootstrap) as admin:
        broker.create_topic("orders", 1)
        order(broker, 2)
        sql(broker, TOTALS)
        assert sql(broker, "DROP VIEW totals") == [["totals"]]
        assert admin.list_topics() == ["_rafka_views", "orders"]


@pytest.mark.long
def test_final_windows_and_expiring_rows_on_a_broker(tmp_path):
    final = """INSERT INTO minutes SELECT time_bucket(INTERVAL 1 MINUTE, _time) AS start, who, count(*) AS n
        FROM orders GROUP BY ALL HAVING start + INTERVAL 1 MINUTE <= watermark(_time)"""
    fresh = "CREATE MATERIALIZED VIEW fresh AS SELECT who FROM orders WHERE epoch_ms(until) > now()"
    with rafka.testing.broker() as broker, Producer(broker.bootstrap) as producer:
        broker.create_topic("orders", 2)
        start_ms = (int(time.time()) // 60 - 10) * 60_000

        def send(partition, seconds, who, until_ms=0):
            for second in seconds:
                value = json.dumps({"who": who, "until": until_ms}).encode()
                producer.send("orders", value, partition=partition, timestamp=start_ms + second * 1000)
            producer.flush()

        def counts():
            return sql(broker, "SELECT who, n FROM minutes ORDER BY start, who")

        # The first partition alone would close every window before the second is read.
        send(0, range(150), "ann")
        send(1, range(0, 150, 2), "bob")
        sql(broker, final)
        sql(broker, fresh)
        assert [row[-1] for row in sql(broker, "EXPLAIN VIEW fresh")] == [True, True]
        with running(broker, tmp_path):
            until(lambda: sql(broker, "SELECT count(*) FROM minutes") == [[4]], "two minutes have closed")
            assert counts() == [["ann", 60], ["bob", 30]] * 2
            send(0, [180], "cy", int(time.time() + 15) * 1000)
            send(1, [180, 5], "bob")
            until(lambda: sql(broker, "FROM fresh") == [["cy"]], "the row is there")
            until(lambda: sql(broker, "FROM fresh") == [], "the row has expired")
            until(lambda: counts()[4:] == [["ann", 30], ["bob", 15]], "the third minute has closed")
            assert sql(broker, 'SELECT error FROM "minutes-failed"') == [
                ["the row is late: its window has closed"]
            ]


def test_a_record_without_a_valid_timestamp_counts_as_in_a_one_time_query(tmp_path):
    queries = {
        "counts": "SELECT who, count(*) AS records, count(_time) AS times FROM orders GROUP BY who",
        "last": "SELECT _key AS id, _time IS NULL AS lacks_time FROM latest(orders)",
    }
    now_ms = time.time_ns() // 10**6
    with rafka.testing.broker() as broker:
        broker.create_topic("orders", 2, message_timestamp_after_max_ms=2**63 - 1)
        with Producer(broker.bootstrap, allow_loss=True) as producer:
            for key, timestamp in enumerate([now_ms, -1, now_ms * 1000, now_ms, -1, now_ms]):
                producer.send("orders", b'{"who": "ann"}', key=b"%d" % key, timestamp=timestamp)
        assert sql(broker, queries["counts"]) == [["ann", 6, 3]]
        for name, query in queries.items():
            sql(broker, f"CREATE MATERIALIZED VIEW {name} AS {query}")
        sql(broker, f"CREATE MATERIALIZED VIEW recent AS {queries['counts']}", "--keep", "1d")
        with running(broker, tmp_path):
            for name, query in queries.items():
                expected = sorted(sql(broker, query))
                until(lambda: sorted(sql(broker, f"FROM {name}")) == expected, name)  # noqa: B023
            until(
                lambda: marked_answer(broker, "FROM recent")[0] == [["ann", 3, 3]],
                "only records with an age count",
            )
            until(
                lambda: len(sql(broker, 'SELECT error FROM "recent-failed"')) == 3, "the others are reported"
            )
