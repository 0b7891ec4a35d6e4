"""Rows that a sink leaves behind mark it, and keep `compare` and `rebuild` from reporting success."""

import json
import shutil

import pytest

from rafka.client import Producer
from rafka.client.reports.lineage.divergence import read_divergences
from tests.connect.services import wait_until
from tests.connect.support import committed, drain

FUNCTIONS = """
from attrs import evolve
def open_only(record): return record if record.value is None or record.value["status"] == "open" else None
def no_tombstones(record): return record if record.value else None
def deleting(record): return evolve(record, value=None) if record.value["status"] == "paid" else open_only(record)
def shifted(record): return open_only(evolve(record, key={"id": record.key["id"] + 1}, value=without_id(record)))
def without_id(record): return {"status": record.value["status"]}
"""
OPEN, PAID, SENT = ({"status": status} for status in ("open", "paid", "sent"))
BY_STATUS = 'type = "route", topic = "{status}"'


def function(name):
    return f'type = "python", function = "functions.py:{name}"'


@pytest.fixture(autouse=True)
def _orders(shop):
    shop.topic("orders")
    (shop.folder / "functions.py").write_text(FUNCTIONS, "utf-8")


def write(shop, *rows, is_captured=True):
    """Write pairs of an id and fields, as a capture does or as any other producer does."""
    headers = [("rafka.generation", b"capture/orders/0")] * is_captured
    with Producer(shop.broker.bootstrap) as producer:
        for row_id, fields in rows:
            value = fields and json.dumps({"id": row_id, **fields}).encode()
            producer.send("orders", value, key=b'{"id":%d}' % row_id, headers=headers)


def run(shop, transform="", sink=None, **settings):
    """Run the pipeline `copy` to the end of its topic, and return the causes of its mark."""
    lines = [f"transform = [{{ {transform} }}]"] if transform else []
    drain(shop.broker, *shop.pipeline("copy", "orders", sink or shop.report.access | settings, *lines))
    return " ".join(mark.cause for mark in shop.catalog.session.perform(read_divergences, "connect-copy"))


@pytest.mark.parametrize(
    ("transform", "settings", "rows", "left"),
    [
        (function("open_only"), {}, [(1, OPEN), (2, PAID), (3, OPEN), (1, PAID)], 1),
        (function("no_tombstones"), {}, [(1, OPEN), (2, OPEN), (1, None), (3, None)], 1),
        (function("shifted"), {}, [(1, OPEN), (2, PAID), (3, OPEN), (3, PAID)], 4),
        (BY_STATUS, {}, [(1, OPEN), (2, OPEN), (2, PAID), (2, OPEN)], 2),
        ("", {"key": "status"}, [(1, OPEN), (2, PAID), (1, SENT)], "open"),
    ],
    ids=["dropped", "undeleted", "rekeyed", "routed", "keyed"],
)
def test_a_row_that_is_left_behind_is_named_until_that_is_intended(shop, transform, settings, rows, left):
    write(shop, *rows)
    assert "old_rows" in run(shop, transform, **settings)
    assert shop.differences("copy") == [("extra", left)]
    assert "left behind" in shop.rebuild("copy", code=3).stdout
    if transform:
        run(shop, f'{transform}, old_rows = "keep"')
    else:
        run(shop, **settings, old_rows="keep")
    shop.rebuild("copy")
    assert not shop.diverged()


def test_the_advice_to_return_tombstones_leads_to_an_equal_table(shop):
    write(shop, (1, OPEN), (2, OPEN), (1, PAID), is_captured=False)
    assert "return tombstones" in run(shop, function("open_only"))
    assert shop.differences("copy") == [("extra", 1)]
    run(shop, function("deleting"))
    shop.rebuild("copy")
    assert (shop.report.rows("orders"), shop.diverged()) == ([(2, "open")], [])


@pytest.mark.parametrize(
    ("transform", "settings", "is_captured", "rows"),
    [
        (function("open_only"), {}, True, [(1, PAID), (1, OPEN), (2, OPEN), (2, None), (2, PAID)]),
        (function("deleting"), {}, True, [(1, OPEN), (2, OPEN), (1, PAID), (1, SENT)]),
        (function("shifted"), {}, False, [(1, OPEN), (2, PAID), (1, PAID)]),
        (BY_STATUS, {}, False, [(1, OPEN), (1, PAID)]),
        ("", {"key": "status"}, False, [(1, OPEN), (1, PAID)]),
        ("", {"key": "status"}, True, [(1, OPEN), (2, PAID), (1, OPEN)]),
    ],
)
def test_events_and_rows_that_stay_in_place_raise_no_alarm(shop, transform, settings, is_captured, rows):
    write(shop, *rows, is_captured=is_captured)
    assert not run(shop, transform, **settings)
    assert shop.differences("copy") == []


def test_a_key_that_another_row_has_taken_over_is_no_difference(shop):
    write(shop, (1, OPEN), (2, OPEN), (1, PAID))
    run(shop, key="status")
    assert shop.differences("copy") == []


@pytest.mark.parametrize(("name", "is_marked"), [("open_only", True), ("deleting", False)])
def test_a_function_marks_a_copy_that_keeps_a_dropped_row(shop, name, is_marked):
    write(shop, (1, OPEN), (1, PAID), (1, SENT))
    assert bool(run(shop, function(name), {"type": "topic", "topic": "copy", "compact": True})) == is_marked


def test_a_routed_table_is_compared_after_its_records_are_gone(shop):
    write(shop, (1, OPEN), (1, PAID))
    run(shop, BY_STATUS)
    shop.broker.advance(days=8)
    write(shop, (1, PAID))
    shop.broker.advance(minutes=1)
    wait_until(lambda: all(b"open" not in record.value for record in committed(shop.broker, "orders")))
    run(shop, BY_STATUS)
    assert shop.differences("copy") == [("extra", 1)]
    shop.rebuild("copy", code=3)
    shop.report.run("DELETE FROM open")
    shop.rebuild("copy")


def test_the_table_of_an_earlier_route_is_named_and_left_alone(shop):
    write(shop, (1, OPEN))
    run(shop, 'type = "route", topic = "old"')
    run(shop, 'type = "route", topic = "new"')
    assert "no record goes to the table old" in shop.rebuild("copy").stdout
    assert shop.report.rows("old") == shop.report.rows("new") == [(1, "open")]


@pytest.mark.parametrize("loss", ["restored", "restored after the rebuild", "deleted"])
def test_a_sink_is_marked_if_its_database_goes_back_to_before_a_rebuild(shop, loss):
    database = shop.folder / "report.db"
    write(shop, (1, OPEN))
    run(shop)
    shop.report.run("UPDATE orders SET status = 'wrong'")
    shutil.copy(database, shop.folder / "restored")
    shop.rebuild("copy")
    shutil.copy(database, shop.folder / "restored after the rebuild")
    shop.rebuild("copy")  # it corrects nothing, so the backup is as good as its result
    database.unlink()
    if loss != "deleted":
        shutil.copy(shop.folder / loss, database)
    assert ("before its last rebuild" in run(shop)) == (loss == "restored")
    shop.command("lineage", "--accept", "copy", code=None)
    assert not run(shop)
