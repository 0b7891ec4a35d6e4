"""What happens to a database or to a pipeline's file marks the pipeline if rows may be wrong, and not otherwise."""

import json
import re

import pytest

from rafka.client import Producer
from rafka.client.reports.lineage.divergence import (
    DivergenceKind,
    ProgramDivergence,
    mark_diverged,
    read_continuity,
    read_divergences,
)
from rafka.connect import FatalError
from rafka.connect.pipeline.file import load_pipeline
from rafka.connect.results.captures import CaptureResult
from rafka.operations.session import WaitLimit
from tests.connect.mysql.server import mysql_process
from tests.connect.postgres.server import postgres_server
from tests.connect.services import MARKS, wait_until
from tests.connect.support import committed, drain, latest, running, unique

OPEN_ONLY = 'transform = [{ type = "filter", field = "status", equals = "open" }]'
COMPACTED = {"type": "topic", "topic": "copy", "compact": True}
SERVERS = [pytest.param("postgres", marks=MARKS), pytest.param("mysql", marks=[*MARKS, pytest.mark.long])]
on_servers = pytest.mark.parametrize("server", SERVERS, indirect=True)


@pytest.fixture(scope="module")
def server(request, tmp_path_factory):
    with postgres_server(()) if request.param == "postgres" else mysql_process("mysql") as started:
        password = tmp_path_factory.mktemp("server") / "password"
        started.access = dict(started.settings, type=request.param, **{"password.file": str(password)})
        password.write_text(started.access.pop("password"), "utf-8")
        yield started


@pytest.fixture
def orders(shop):
    shop.topic("orders")
    shop.write("orders", {1: {"status": "open"}, 2: {"status": "paid"}})


def task_of(shop, name, source, sink, *lines):
    """Return the one task of a pipeline whose file has some more lines."""
    shop.pipeline(name, source, sink)
    path = shop.folder / f"{name}.toml"
    path.write_text("\n".join([path.read_text("utf-8"), *lines]), "utf-8")
    return load_pipeline(path).tasks[0]


def causes(shop, name):
    return " ".join(mark.cause for mark in shop.catalog.session.perform(read_divergences, f"connect-{name}"))


def ids(shop, topic):
    return sorted(row["id"] for row in latest(committed(shop.broker, topic)))


# ---- sinks ----


@pytest.mark.usefixtures("orders")
def test_a_filter_marks_a_sink_only_once_a_row_is_outdated(shop, caplog):
    task = task_of(shop, "open", "orders", shop.report.access, OPEN_ONLY)
    shop.write("orders", {2: {"status": "open"}, 3: {"status": "paid"}})
    shop.broker.produce("orders", (json.dumps({"id": [4]}), "{}"))
    with caplog.at_level("INFO"):
        assert not drain(shop.broker, task).is_diverged
    assert 'set old_rows = "delete"' in caplog.text
    shop.write("orders", {1: {"status": "paid"}})
    assert drain(shop.broker, task).is_diverged
    assert "the table orders keeps rows that no longer match" in causes(shop, "open")


@pytest.mark.usefixtures("orders")
def test_saying_that_old_rows_are_kept_changes_nothing(shop):
    drain(shop.broker, task_of(shop, "open", "orders", shop.report.access, OPEN_ONLY))
    shop.write("orders", {1: {"status": "paid"}})
    keeping = OPEN_ONLY.replace(" }", ', old_rows = "keep" }')
    assert not drain(shop.broker, task_of(shop, "open", "orders", shop.report.access, keeping)).is_diverged
    assert shop.report.rows("orders") == [(1, "open")]


@pytest.mark.parametrize(
    ("transform", "cause"),
    [
        ('type = "filter", field = "status", equals = "open"', "no longer match the filter on status"),
        ('type = "filter", field = "id", equals = 7', ""),
        ('type = "route", topic = "{status}"', "whose field status changes"),
        ('type = "route", topic = "{status}", old_rows = "keep"', ""),
        ('type = "key", field = "status"', "whose field status changes"),
        ('type = "key", field = "id"', ""),
    ],
)
def test_a_copy_is_marked_if_a_changeable_field_places_its_rows(shop, transform, cause):
    shop.topic("orders")
    with Producer(shop.broker.bootstrap) as producer:
        headers = [("rafka.generation", b"capture/orders/0")]
        producer.send("orders", b'{"id":1,"status":"paid"}', key=b'{"id":1}', headers=headers)
    task = task_of(shop, "copy", "orders", COMPACTED, f"transform = [{{ {transform} }}]")
    assert drain(shop.broker, task).is_diverged == bool(cause)
    assert cause in causes(shop, "copy")


@pytest.mark.usefixtures("orders")
def test_a_table_without_a_key_may_be_drained_but_not_dropped(shop):
    task = task_of(shop, "log", "orders", shop.report.access | {"mode": "insert"})
    for statement, is_marked in (
        ("SELECT 1", False),
        ("DELETE FROM orders", False),
        ("DROP TABLE orders", True),
    ):
        shop.report.run(statement)
        shop.write("orders", {3: {"status": "open"}})
        assert drain(shop.broker, task).is_diverged == is_marked


@pytest.mark.usefixtures("orders")
def test_an_idle_sink_notices_an_emptied_table_unless_it_has_deleted_the_rows(shop, monkeypatch):
    monkeypatch.setattr("rafka.connect.worker.loops.DESTINATION_EVERY_S", 0)
    task = task_of(shop, "copy", "orders", shop.report.access)
    for rows in ({}, {1: None, 2: None}, {3: {"status": "open"}}):
        shop.write("orders", rows)
        assert not drain(shop.broker, task).is_diverged
    shop.report.run("DELETE FROM orders")
    assert drain(shop.broker, task).is_diverged


@pytest.mark.usefixtures("orders")
def test_a_sink_that_starts_at_the_latest_records_reports_a_lost_destination(shop):
    source = {"type": "topic", "topic": "orders", "start": "latest"}
    task = task_of(shop, "copy", source, shop.report.access)
    for rows in ({}, {3: {"status": "open"}}):
        shop.write("orders", rows)
        assert not drain(shop.broker, task).is_diverged
    (shop.folder / "report.db").unlink()
    drain(shop.broker, task)
    assert "the destination lacks what was written" in causes(shop, "copy")


@pytest.mark.usefixtures("orders")
@pytest.mark.parametrize("is_finalized", [False, True])
def test_notes_and_definitions_wait_for_the_upgrade(shop, monkeypatch, is_finalized):
    monkeypatch.setattr(
        "rafka.client.capabilities.is_unfinalized", lambda _, level: level >= 500 and not is_finalized
    )
    drain(shop.broker, task_of(shop, "copy", "orders", shop.report.access))
    shop.rebuild("copy")
    assert bool(shop.catalog.session.perform(read_continuity, "connect-copy").definition) == is_finalized
    assert len(shop.report.run("SELECT * FROM rafka_offsets WHERE part = -2147483648")) == is_finalized


@pytest.mark.usefixtures("orders")
def test_a_result_is_not_rebuilt_from_an_input_that_has_lost_records(shop):
    shop.pipeline("capture", shop.source.access | {"table": "orders"}, "orders")
    drain(shop.broker, task_of(shop, "copy", "orders", shop.report.access))
    mark = ProgramDivergence(DivergenceKind.LOST_OUTPUT, "orders has lost records")
    shop.catalog.session.perform(mark_diverged, "connect-capture", ["orders"], [mark])
    assert "run `rafka rebuild capture` instead" in shop.rebuild("copy", code=1).stderr


# ---- captures ----


def filled_table(server, rows="(1, 'a'), (2, 'b'), (3, 'c')"):
    server.run(f"CREATE TABLE {(table := unique())} (id INT PRIMARY KEY, note TEXT)")
    server.run(f"INSERT INTO {table} VALUES {rows}")
    return table


def capture_of(shop, server, name, table, *lines, **settings):
    user = {"user": "reader"} if server.access["type"] == "mysql" else {}
    source = server.access | user | {"tables": [table], "heartbeat": "200ms"}
    return task_of(shop, name, source, {"type": "topic", "topic": "orders", **settings}, *lines)


def capture_until(shop, task, expected_ids):
    with running(shop.broker, task):
        wait_until(lambda: ids(shop, "orders") == expected_ids)


def lose_log(server, name, loss):
    if loss == "purged log":
        server.run("FLUSH BINARY LOGS")
        server.run(f"PURGE BINARY LOGS TO '{server.run('SHOW BINARY LOGS')[-1][0]}'")
    elif loss == "advanced slot":
        wait_until(lambda: not server.run("SELECT 1 FROM pg_replication_slots WHERE active"))
        server.run(f"SELECT pg_replication_slot_advance('rafka_{name}', pg_current_wal_lsn())")
    else:
        server.drop_slots()
    if loss == "other database":
        server.run(f"CREATE DATABASE {name} TEMPLATE postgres")
        return {"database": name}
    return {}


@pytest.mark.parametrize(
    ("server", "loss"),
    [
        *(
            pytest.param("postgres", loss, marks=MARKS)
            for loss in ("lost slot", "advanced slot", "other database")
        ),
        pytest.param("mysql", "purged log", marks=[*MARKS, pytest.mark.long]),
    ],
    indirect=["server"],
)
def test_the_advice_after_a_loss_leads_to_an_equal_topic(shop, server, loss, monkeypatch):
    name = unique()
    table = filled_table(server)
    shop.topic("orders")
    capture_until(shop, capture_of(shop, server, name, table), [1, 2, 3])
    server.run(f"UPDATE {table} SET id = 4 WHERE id = 1")
    monkeypatch.setattr(server, "access", server.access | lose_log(server, name, loss))
    task = capture_of(shop, server, name, table)
    with pytest.raises(FatalError) as failure:
        drain(shop.broker, task)
    (advised,) = re.findall(r"run `rafka rebuild (\w+)`, and start the pipeline again", str(failure.value))
    wait_for_worker = CaptureResult.begin_rebuild

    def start_while_waiting(result, *arguments):
        """Start the pipeline once the command has stored its request."""
        wait_for_worker(result, WaitLimit(shop.catalog.session, 0), None)
        shop.start([task])
        return wait_for_worker(result, *arguments)

    monkeypatch.setattr(CaptureResult, "begin_rebuild", start_while_waiting)
    shop.rebuild(advised)
    wait_until(lambda: ids(shop, "orders") == [2, 3, 4])
    assert not shop.diverged()


@on_servers
def test_a_table_that_returns_to_a_capture_loses_its_deleted_rows(shop, server):
    name = unique()
    table = filled_table(server)
    shop.topic("orders")
    capture_until(shop, capture_of(shop, server, name, table), [1, 2, 3])
    capture_until(shop, capture_of(shop, server, name, filled_table(server, "(9, 'z')")), [1, 2, 3, 9])
    server.run(f"DELETE FROM {table} WHERE id = 1")
    with running(shop.broker, capture_of(shop, server, name, table)):
        wait_until(lambda: ids(shop, "orders") == [2, 3, 9])
        assert not shop.diverged()
        shop.rebuild(name)
    assert ids(shop, "orders") == [2, 3]


@on_servers
def test_a_rebuild_deletes_the_rows_of_another_pipeline_only_once_that_is_retired(shop, server):
    old, new = unique(), unique()
    table = filled_table(server)
    shop.topic("orders")
    capture_until(shop, capture_of(shop, server, old, table), [1, 2, 3])
    server.run(f"DELETE FROM {table} WHERE id = 1")
    with running(shop.broker, capture_of(shop, server, new, table)):
        wait_until(lambda: "already had records" in causes(shop, new))
        shop.rebuild(new, "--allow-loss", code=None)
        assert ids(shop, "orders") == [1, 2, 3]
        shop.admin.delete_group(f"connect-{old}@rafka-lineage")
        shop.rebuild(new)
    assert ids(shop, "orders") == [2, 3]
    assert not shop.diverged()


@pytest.mark.parametrize("server", SERVERS[:1], indirect=True)
def test_a_rebuild_keeps_a_row_that_has_become_too_large(shop, server):
    name = unique()
    table = filled_table(server)
    shop.topic("orders")
    with running(
        shop.broker, capture_of(shop, server, name, table, 'dead_letters = "letters"', max_record=10_000)
    ):
        wait_until(lambda: ids(shop, "orders") == [1, 2, 3])
        server.run(f"UPDATE {table} SET note = repeat('x', 10000) WHERE id = 1")
        wait_until(lambda: "its dead letters have the reasons" in causes(shop, name))
        shop.rebuild(name, code=3)
    assert ids(shop, "orders") == [1, 2, 3]
    assert shop.diverged() == [name]


@on_servers
@pytest.mark.usefixtures("orders")
def test_a_server_finds_outdated_rows_and_emptied_tables(shop, server):
    table = unique()
    name = unique()
    task = task_of(shop, name, "orders", server.access | {"table": table}, OPEN_ONLY)
    shop.broker.produce("orders", (json.dumps({"id": "no number"}), "{}"))
    assert not drain(shop.broker, task).is_diverged
    shop.write("orders", {1: {"status": "paid"}})
    shop.broker.produce("orders", (json.dumps({"id": "no number"}), "{}"))
    drain(shop.broker, task)
    assert "no longer match" in causes(shop, name)
    server.run(f"TRUNCATE {table}")
    shop.write("orders", {3: {"status": "open"}})
    drain(shop.broker, task)
    assert "has lost its rows" in causes(shop, name)
