"""A pipeline that keeps a table leaves no old row behind: it deletes the row, or stops before it writes."""

import json
import shutil

import pytest

from rafka.client import Producer
from rafka.client.reports.lineage.divergence import read_divergences
from rafka.connect import FatalError
from tests.connect.support import committed, drain, latest

FUNCTIONS = """
from attrs import evolve
def open_only(record): return record if record.value is None or record.value["status"] == "open" else None
def no_tombstones(record): return record if record.value else None
def deleting(record): return evolve(record, value=None) if record.value["status"] == "paid" else open_only(record)
def shifted(record): return open_only(evolve(record, key={"id": record.key["id"] + 1}, value=without_id(record)))
def without_id(record): return {"status": record.value["status"]}
"""
OPEN, PAID, SENT = ({"status": status} for status in ("open", "paid", "sent"))
OPEN_ONLY = 'type = "filter", field = "status", equals = "open"'
COMPACTED = {"type": "topic", "topic": "copy"}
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


@pytest.mark.parametrize("after", ["", 'type = "rename", fields = { id = "n" }', function("deleting")])
def test_a_filter_deletes_the_row_that_stops_matching(shop, after):
    write(shop, (1, OPEN), (2, PAID), (3, OPEN), (1, PAID), (2, OPEN), (3, None))
    transforms = f"{OPEN_ONLY} }}, {{ {after}" if after else OPEN_ONLY
    (shop.folder / "functions.py").write_text("def deleting(record): return record", "utf-8")
    assert not run(shop, transforms)
    assert shop.report.rows("orders") == [(2, "open")]
    assert shop.differences("copy") == []


def test_a_filter_deletes_the_row_from_a_copy_of_a_compacted_topic(shop):
    write(shop, (1, OPEN), (2, OPEN), (1, PAID), is_captured=False)
    run(shop, OPEN_ONLY, COMPACTED)
    assert latest(committed(shop.broker, "copy")) == [{"id": 2, "status": "open"}]


@pytest.mark.parametrize("key", [None, "2"], ids=["no key", "the key of a customer"])
@pytest.mark.parametrize(
    ("table", "settings", "ids"),
    [("", {"key": "id"}, [2]), ("id INT PRIMARY KEY, status TEXT", {}, [2]), ("", {}, [1, 2])],
    ids=["setting", "primary key", "events"],
)
def test_a_filter_deletes_by_the_key_of_the_table(shop, key, table, settings, ids):
    if table:
        shop.report.run(f"CREATE TABLE events ({table})")
    with Producer(shop.broker.bootstrap) as producer:
        for row_id, fields in ((1, OPEN), (2, OPEN), (1, PAID), ([4], PAID), (None, PAID)):
            producer.send("events", json.dumps({"id": row_id, **fields}), key=key)
    sink = shop.report.access | settings
    drain(shop.broker, *shop.pipeline("copy", "events", sink, f"transform = [{{ {OPEN_ONLY} }}]"))
    assert [row[0] for row in shop.report.rows("events")] == ids


def test_a_filter_deletes_a_row_between_two_connectors(shop):
    lines = [json.dumps({"id": row_id, **fields}) for row_id, fields in ((1, OPEN), (2, OPEN), (1, PAID))]
    (shop.folder / "in.jsonl").write_text("\n".join(lines) + "\n", "utf-8")
    source = {"type": "file", "path": "in.jsonl", "follow": False}
    sink = shop.report.access | {"table": "orders", "key": "id"}
    for task in shop.pipeline("copy", source, sink, f"transform = [{{ {OPEN_ONLY} }}]"):
        drain(shop.broker, task)
    assert shop.report.rows("orders") == [(2, "open")]


@pytest.mark.parametrize("sink", [None, COMPACTED], ids=["table", "topic"])
@pytest.mark.parametrize(
    "transform",
    [*map(function, ("open_only", "no_tombstones", "shifted")), BY_STATUS, 'type = "key", field = "status"'],
)
def test_a_transform_that_would_leave_a_row_stops_until_that_is_intended(shop, transform, sink):
    write(shop, (1, OPEN), (1, PAID))
    if "no_tombstones" in transform:
        write(shop, (1, None))
    with pytest.raises(FatalError, match='old_rows = "keep"'):
        run(shop, transform, sink)
    assert not run(shop, f'{transform}, old_rows = "keep"', sink)


def test_a_sink_refuses_a_key_that_can_change_before_it_creates_its_table(shop):
    write(shop, (1, OPEN), (1, SENT))
    with pytest.raises(FatalError, match=r"the key of its source \(id\)"):
        run(shop, key="status")
    assert not shop.report.run("SELECT 1 FROM sqlite_schema WHERE name = 'orders'")
    run(shop, key="status", old_rows="keep")
    assert len(shop.report.rows("orders")) == 2


def test_the_advice_to_return_tombstones_leads_to_an_equal_table(shop):
    write(shop, (1, OPEN), (2, OPEN), (1, PAID), is_captured=False)
    with pytest.raises(FatalError, match="return a tombstone"):
        run(shop, function("open_only"))
    assert not run(shop, function("deleting"))
    assert (shop.report.rows("orders"), shop.differences("copy")) == ([(2, "open")], [])


@pytest.mark.parametrize(("transform", "settings"), [(BY_STATUS, {}), ("", {"key": "status"})])
def test_events_get_other_keys_and_routes(shop, transform, settings):
    shop.admin.alter_configs("orders", {"cleanup.policy": "delete"})
    write(shop, (1, OPEN), (1, PAID), is_captured=False)
    assert not run(shop, transform, **settings)
    assert shop.differences("copy") == []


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
