"""Views that are replaced while they are in use, and what an operator sees of them."""

import asyncio
import json
import socket
import sqlite3
from contextlib import closing
from functools import partial

import attrs
import httpx2
import pytest

import rafka.testing
from rafka.cli.sql.reading import SpoolFiller
from rafka.client import Admin, Consumer, Producer, TopicPartition
from rafka.client.views import ReplacementPhase, ViewLineage
from rafka.connect.connectors.sqlite.sink import SqliteSink
from rafka.connect.pipeline.registry import RegistrySettings
from rafka.connect.pipeline.topics import TopicDecoder, TopicSourceSettings
from rafka.connect.testing import SinkHarness
from rafka.serdes.lookup import SchemaLookup
from rafka.sql.records import SchemaReaders
from rafka.sql.views import catalog as catalog_module
from rafka.sql.views.catalog import CatalogRecord, ViewCatalog
from rafka.sql.views.lineage import with_current_lineage
from rafka.sql.views.metrics import metrics_text
from rafka.sql.views.runner import ViewRunner
from rafka.web.clients import ClusterAccess
from rafka.web.console import sql_process
from rafka.web.registry.app import registry_app
from tests.cli.command import in_process
from tests.cli.process import until
from tests.sql.planned_views import defined
from tests.sql.running_views import SHORT_SESSIONS, capture, order, runner, running, sql, warnings_of
from tests.web.console.support import Page, console_of
from tests.web.support import served

COUNTS = "MATERIALIZED VIEW counts AS SELECT who, count(*) AS n FROM latest(orders) GROUP BY who"
ONLY_ANN = (
    "CREATE OR REPLACE MATERIALIZED VIEW counts AS"
    " SELECT who, count(*) / 2 AS n, 'x' AS added FROM latest(orders) WHERE who = 'ann' GROUP BY who"
)


@pytest.fixture
def broker():
    with rafka.testing.broker(settings=SHORT_SESSIONS) as broker:
        broker.create_topic("orders", 2)
        order(broker, 10)
        yield broker


@pytest.fixture
def catalog(broker):
    with Admin(broker.bootstrap) as admin:
        yield ViewCatalog(admin, broker.bootstrap)


def is_settled(catalog):
    contents = catalog.contents()
    return not (contents.replacements or contents.retired or contents.abandoned)


def records_of(broker, catalog, topic):
    """Return the committed records of a topic that nobody is writing to."""
    records = []
    with Consumer(broker.bootstrap, isolation_level="read_committed") as consumer:
        consumer.assign(partitions := catalog.partitions([topic]))
        consumer.seek_to_beginning()
        ends = consumer.end_offsets(partitions)
        while any(consumer.position(partition) < end for partition, end in ends.items()):
            records += consumer.poll(0.2)
    return records


def sink_rows(records, path, **settings):
    """Return the table of a SQLite sink that has read some records."""
    decode = TopicDecoder(TopicSourceSettings(topic=("t",), **settings), "json", types_rows=True)
    sink = SinkHarness(SqliteSink, {"path": str(path), "table": "t"})
    for record in records:
        sink.write([decode(record)])
    assert sink.dead_letters == []
    with closing(sqlite3.connect(path)) as database:
        return database.execute("SELECT * FROM t ORDER BY 1").fetchall()


def test_a_view_is_replaced_under_its_readers(broker, catalog, tmp_path):
    assert sql(broker, f"CREATE OR REPLACE {COUNTS}") == [["counts"]]
    sql(broker, "CREATE MATERIALIZED VIEW everybody AS SELECT sum(n) AS n FROM counts")
    old = catalog.definitions()["counts"]
    assert catalog.statuses(catalog.contents(), ["counts"])[0].lag == 10
    with runner(broker, catalog, tmp_path):
        until(lambda: sql(broker, "FROM everybody") == [[10]], "the views are filled")
        assert "has no column n" in sql(broker, ONLY_ANN.replace("AS n", "AS m"), code=1)
        assert "its own records" in sql(
            broker, "CREATE OR REPLACE MATERIALIZED VIEW counts AS FROM everybody", code=1
        )
        sql(broker, ONLY_ANN)
        until(lambda: catalog.definitions()["counts"].application != old.application, "the view has switched")
        until(lambda: sql(broker, "FROM counts") == [["ann", 2.5, "x"]], "the new rows are visible")
        order(broker, 14)
        until(lambda: is_settled(catalog) and sql(broker, "FROM everybody") == [[3.5]], "the reader follows")
        until(lambda: [row[7] for row in sql(broker, "SHOW VIEWS")] == [0, 0], "there is no lag")
        assert all(row[8] > 0 for row in sql(broker, "SHOW VIEWS"))
        metrics = metrics_text(catalog).decode()
        assert 'rafka_view_state{view="counts",version="current",state="running"} 1' in metrics
        assert 'rafka_view_lag_records{view="counts",version="current"} 0' in metrics
        with console_of(broker) as console:
            assert console.go("/views").rows[0][:5] == ["counts", "View", "orders", "running", "0"]
    assert sink_rows(records_of(broker, catalog, "counts"), tmp_path / "copy.db") == [("ann", 3.5, "x")]
    leftovers = [name for name in catalog.admin.list_topics() if old.application in name or "staged" in name]
    assert leftovers == []


@pytest.mark.parametrize("interface", ["command", "console"])
def test_a_query_that_overlaps_a_switch_has_the_columns_of_the_rows_that_it_reads(
    broker, catalog, tmp_path, monkeypatch, interface
):
    def switch():
        monkeypatch.undo()
        with runner(broker, catalog, tmp_path):
            until(lambda: not catalog.contents().replacements, "the view has switched")

    def fill(filler):
        switch()
        filler.fill()

    async def start_child(folder):
        await asyncio.to_thread(switch)
        return await sql_process._start_child(folder)

    sql(broker, f"CREATE {COUNTS}")
    sql(broker, ONLY_ANN.replace("AS n", "AS half"))
    if interface == "command":
        monkeypatch.setattr(SpoolFiller, "fill", fill)
        assert sql(broker, "FROM counts") == [["ann", 2.5, "x"]]
        return
    monkeypatch.setattr(sql_process, "_start_child", start_child)
    with console_of(broker) as console:
        ask = partial(console.client.get, "/sql?query=FROM+counts", headers={"x-fragment": "1"})
        assert "has just been replaced" in ask().text
        assert Page(console.client, ask()).rows == [["ann", "2.5", "x"]]


@pytest.mark.long
def test_a_replacement_survives_a_kill_in_each_phase(broker, catalog, tmp_path):
    def phase():
        replacement = catalog.contents().replacements.get("counts")
        return replacement and replacement.phase

    sql(broker, f"CREATE {COUNTS}")
    with running(broker, tmp_path):
        until(lambda: sql(broker, "SELECT sum(n) FROM counts") == [[10]], "the view is filled")
        sql(broker, ONLY_ANN)
        new = catalog.contents().replacements["counts"].version.application
        until(lambda: new in catalog.active_groups(), "the new version runs")
    for count, awaited in enumerate((ReplacementPhase.FINISHING, ReplacementPhase.SWITCHING, None), 12):
        order(broker, count)
        with running(broker, tmp_path):
            until(lambda awaited=awaited: phase() in (awaited, None), f"the phase is {awaited}")
    order(broker, 20)
    with running(broker, tmp_path):
        until(lambda: is_settled(catalog) and sql(broker, "FROM counts") == [["ann", 5, "x"]], "it is done")


@pytest.mark.long
def test_two_runners_finish_a_switch_that_was_cut_off(broker, catalog, tmp_path):
    sql(broker, f"CREATE {COUNTS}")
    with runner(broker, catalog, tmp_path):
        until(lambda: sql(broker, "SELECT sum(n) FROM counts") == [[10]], "the view is filled")
    sql(broker, ONLY_ANN)
    version = catalog.contents().replacements["counts"].version
    # This is what a runner leaves behind if it dies just before it commits the switch.
    dead = Producer(broker.bootstrap, transactional_id=f"{version.application}-switch")
    transaction = dead.transaction()
    transaction.__enter__()
    dead.send("counts", b'{"who":"eve","n":1}', key=b'["eve"]', headers=[version.lineage.header()])
    CatalogRecord.of(version).enqueue(dead)
    dead.flush()
    with runner(broker, catalog, tmp_path / "a"), runner(broker, catalog, tmp_path / "b"):
        until(lambda: is_settled(catalog), "the view has switched")
        until(lambda: sql(broker, "FROM counts") == [["ann", 2.5, "x"]], "the new rows are visible")
    with pytest.raises(catalog_module.BrokerError):
        transaction.__exit__(None, None, None)
    dead.close()


@pytest.mark.long
def test_a_rebuild_forgets_deleted_records_and_a_wider_column_does_not(broker, catalog, tmp_path):
    broker.create_topic("sales", 1)
    capture(broker, [(1, "1.00", b"{}"), (2, "2.00", b"{}")])
    sql(broker, "CREATE MATERIALIZED VIEW income AS SELECT sum(total) FROM sales")
    sql(broker, "INSERT INTO copy SELECT total FROM sales")
    with runner(broker, catalog, tmp_path):
        until(lambda: sql(broker, "FROM income") == [[3]], "the view is filled")
        until(lambda: sql(broker, "SELECT count(*) FROM copy") == [[2]], "the copy is filled")
        catalog.admin.delete_records({TopicPartition("sales", 0): 1})
        capture(broker, [(3, "0.0049", b"{}")], scale=4)
        until(lambda: "sales may have lost records" in warnings_of(broker, "FROM income"), "the view stops")
        expected = [[0.0049], [1], [2]]
        until(lambda: sql(broker, "SELECT total FROM copy ORDER BY 1") == expected, "the copy goes on")
        catalog.rebuild("income")
        until(lambda: sql(broker, "FROM income") == [[2.0049]], "the view is rebuilt")


def test_a_view_is_dropped_with_its_new_version(broker, catalog, monkeypatch):
    monkeypatch.setattr(catalog_module, "LOOK_S", 0)
    sql(broker, f"CREATE {COUNTS}")
    assert "get other keys" in warnings_of(
        broker, "CREATE OR REPLACE MATERIALIZED VIEW counts AS FROM orders"
    )
    assert "write FORMAT JSON" in sql(broker, ONLY_ANN.replace(" AS", " FORMAT AVRO AS", 1), code=1)
    sql(broker, ONLY_ANN)
    catalog.create_staged_topic(catalog.contents().replacements["counts"].version)
    ((*_, replacement),) = sql(broker, "SHOW VIEWS")
    assert (replacement["state"], replacement["lag"]) == ("stopped", 10)
    sql(broker, "DROP VIEW counts")
    catalog.clean_up(catalog.contents())
    assert is_settled(catalog)
    assert catalog.admin.list_topics() == ["_rafka_views", "orders"]


def test_the_lineage_of_a_reader_includes_the_new_sources_of_a_replaced_view():
    view = defined("SELECT note FROM orders")
    reader = attrs.evolve(view, columns={"shown": "VARCHAR"}, lineage=ViewLineage(["v"], {"shown": ["note"]}))
    replaced = attrs.evolve(view, lineage=ViewLineage(["customers"], {"note": ["name"]}))
    lineage = with_current_lineage(reader, {"v": replaced}).lineage
    assert (lineage.topics, lineage.made_of(["name"])) == (["customers", "v"], {"shown"})


@pytest.mark.long
def test_a_sql_sink_and_another_view_follow_views_in_avro(broker, catalog, tmp_path):
    queries = {
        "days": "SELECT day, total, count(*) AS n, sum(id) AS ids, max(paid) AS paid, list(id ORDER BY id) AS listed,"
        " INTERVAL 1 DAY AS span FROM latest(sales) GROUP BY ALL",
        "keyless": "SELECT total FROM latest(sales)",
    }
    broker.create_topic("sales", 1)
    capture(broker, [(1, "9.50", b"{}"), (2, "0.25", b"{}")])
    with served(registry_app(ClusterAccess(broker.bootstrap))) as client:
        url = str(client.base_url)
        for name, query in queries.items():
            sql(broker, f"CREATE MATERIALIZED VIEW {name} FORMAT AVRO AS {query}")
        sql(
            broker,
            "CREATE MATERIALIZED VIEW whole AS SELECT sum(total), sum(ids) FROM days",
            "--registry",
            url,
        )
        with runner(broker, catalog, tmp_path, SchemaReaders(SchemaLookup(url, "", None, 2, 10))):
            until(lambda: sql(broker, "FROM whole") == [[9.75, 3]], "the views are filled")
            capture(broker, [(2, "9.50", b"{}")])
            until(lambda: sql(broker, "FROM whole") == [[9.5, 3]], "a group is deleted")
            until(
                lambda: sql(broker, "FROM keyless", "--registry", url) == [[9.5], [9.5]], "a row is replaced"
            )
        assert sql(broker, "FROM days", "--registry", url) == sql(
            broker,
            f"FROM ({queries['days']})".replace(
                "day, total", "day::DATE AS day, total::DECIMAL(38, 2) AS total"
            ).replace("max(paid)", "max(paid::TIMESTAMPTZ)"),
        )
        key_schema = json.loads(client.get("/subjects/days-key/versions/latest").json()["schema"])
        day_type, total_type = (field["type"][1] for field in key_schema["fields"])
        assert (day_type["logicalType"], total_type["type"]) == ("date", "string")
        settings = {"format": "avro", "registry": RegistrySettings(url=url)}
        (row,) = sink_rows(records_of(broker, catalog, "days"), tmp_path / "days.db", **settings)
        assert row[:3] == ("2026-01-31", "9.50", 2)
        rows = sink_rows(records_of(broker, catalog, "keyless"), tmp_path / "keyless.db", **settings)
        assert [total for _, total in rows] == ["9.50", "9.50"]


def test_a_sink_follows_a_view_whose_decimal_key_gains_places(broker, catalog, tmp_path):
    broker.create_topic("sales", 1, cleanup_policy="compact")
    capture(broker, [(1, "9.50", b"{}"), (2, "0.25", b"{}")])
    sql(
        broker,
        "CREATE MATERIALIZED VIEW prices FORMAT AVRO AS SELECT total, count(*) FROM latest(sales) GROUP BY 1",
    )
    with served(registry_app(ClusterAccess(broker.bootstrap))) as client:
        url = str(client.base_url)
        with runner(broker, catalog, tmp_path, SchemaReaders(SchemaLookup(url, "", None, 2, 10))):
            until(lambda: len(sql(broker, "FROM prices", "--registry", url)) == 2, "the view is filled")
            capture(broker, [(2, "0.0049", b"{}"), (3, "9.5000", b"{}")], scale=4)
            until(
                lambda: sql(broker, "FROM prices ORDER BY 1", "--registry", url) == [[0.0049, 1], [9.5, 2]],
                "the view is rebuilt",
            )
        settings = {"format": "avro", "registry": RegistrySettings(url=url)}
        rows = sink_rows(records_of(broker, catalog, "prices"), tmp_path / "prices.db", **settings)
    assert rows == [("0.0049", 1), ("9.50", 2)]


@pytest.mark.long
def test_the_error_of_a_view_survives_its_next_attempt(broker, catalog, tmp_path, monkeypatch):
    monkeypatch.setattr("rafka.sql.views.runner.RETRY_S", 5)
    failures, take_failure = [], ViewRunner._take_failure
    monkeypatch.setattr(
        ViewRunner, "_take_failure", lambda *arguments: failures.append(take_failure(*arguments))
    )
    broker.create_topic("sales", 1)
    capture(broker, [(1, "9.50", b"{}")])
    sql(broker, "CREATE MATERIALIZED VIEW prices AS SELECT total FROM latest(sales)")
    capture(broker, [(2, "0.25", b"{}")], total_name="renamed")

    def error():
        return json.loads(in_process("sql", "SHOW VIEWS", "--json", "-b", broker.bootstrap).stdout)["error"]

    with runner(broker, catalog, tmp_path):
        until(lambda: len(failures) == 2, "the view fails again")
        monkeypatch.setattr("rafka.sql.views.runner.RETRY_S", 600)
        until(lambda: error().startswith("the column total of sales"), "the runner's error is shown")


@pytest.mark.long
def test_a_view_that_keeps_going_back_to_its_last_commit_counts_as_failed(broker, catalog, tmp_path):
    sql(broker, "CREATE MATERIALIZED VIEW people FORMAT AVRO AS SELECT who FROM orders")
    with served(registry_app(ClusterAccess(broker.bootstrap))) as client:
        url = str(client.base_url)
    with runner(broker, catalog, tmp_path, SchemaReaders(SchemaLookup(url, "", None, 0, 10))):
        until(lambda: sql(broker, "SHOW VIEWS")[0][2] == "failed", "the missing registry is noticed")
        assert "view people keeps restarting" in in_process("health", "-b", broker.bootstrap).stdout


@pytest.mark.long
def test_a_view_is_replaced_while_records_arrive_and_the_runner_serves_metrics(broker, catalog, tmp_path):
    rows = "MATERIALIZED VIEW numbers AS SELECT id, id * {} AS product FROM latest(ids) WHERE id % {} = 0"
    written = 0

    def write(count):
        nonlocal written
        for number in range(written, written + count):
            producer.enqueue("ids", b'{"id":%d}' % number, key=b'{"id":%d}' % number)
        producer.flush()
        written += count
        return True

    def has_rows(factor, step):
        expected = range(0, written, step)
        totals = sql(broker, "SELECT count(*), sum(product) FROM numbers")
        return totals == [[len(expected), factor * sum(expected)]]

    broker.create_topic("ids", 3)
    with closing(socket.create_server(("127.0.0.1", 0))) as probe:
        address = f"127.0.0.1:{probe.getsockname()[1]}"
    with Producer(broker.bootstrap) as producer, running(broker, tmp_path, "--metrics-listen", address):
        write(6000)
        sql(broker, f"CREATE {rows.format(1, 2)}")
        until(lambda: has_rows(1, 2), "the view is filled")
        sql(broker, f"CREATE OR REPLACE {rows.format(10, 3)}")
        assert 'version="next"' in httpx2.get(f"http://{address}/metrics").text
        # The new version processes all records again, and both versions compete with the writer for the CPU.
        until(lambda: write(5) and is_settled(catalog), "the view has switched", patience_s=120)
        until(lambda: has_rows(10, 3), "the view has exactly the new rows")


def test_a_new_version_that_would_forget_deleted_records_needs_consent():
    totals = "MATERIALIZED VIEW totals AS SELECT who, sum(amount) AS total{} FROM orders GROUP BY who"
    with rafka.testing.broker() as broker, Admin(broker.bootstrap) as admin:
        order(broker, 3)
        sql(broker, "CREATE " + totals.format(""))
        admin.delete_records({TopicPartition("orders", 0): 1})
        replacement = "CREATE OR REPLACE " + totals.format(", count(*) AS n")
        assert "--allow-loss" in sql(broker, replacement, code=1)
        assert not ViewCatalog(admin, broker.bootstrap).contents().replacements
        assert sql(broker, replacement, "--allow-loss") == [["totals"]]


def test_a_new_version_inherits_the_options_that_are_not_given():
    statement = (
        "CREATE OR REPLACE MATERIALIZED VIEW totals AS SELECT who, sum(amount) AS {} FROM orders GROUP BY who"
    )

    def replaced(name, *options):
        sql(broker, statement.format(name), *options)
        source = (
            ViewCatalog(admin, broker.bootstrap).contents().replacements["totals"].version.sources["orders"]
        )
        return source.columns["amount"], source.columns["who"], source.key_format, source.keep_ms

    with rafka.testing.broker() as broker, Admin(broker.bootstrap) as admin:
        order(broker, 3)
        types = "--column", "amount=DECIMAL(9,2)", "--column", "who=JSON"
        sql(broker, statement.format("a"), *types, "--key-format", "bytes", "--keep", "1h")
        assert replaced("b") == ("DECIMAL(9,2)", "JSON", "bytes", 3_600_000)
        assert replaced("c", "--column", "amount=DOUBLE", "--keep", "1s") == ("DOUBLE", "JSON", "bytes", 1000)
