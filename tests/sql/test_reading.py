"""Applications read views, from Python and over HTTP. The judge is what the test has written to the sources."""

import asyncio
import json
import sys
from collections import Counter
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from itertools import islice
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest
import trio

import rafka.testing
from rafka.client import (
    Admin,
    BadLookup,
    Producer,
    TimedOut,
    View,
    ViewNotReadable,
    aio,
    on_trio,
)
from rafka.client.errors import NotThere
from rafka.client.lineage.divergence import DivergenceKind, ProgramDivergence, mark_diverged
from rafka.client.view_reader import reader
from rafka.sql.views.catalog import ViewCatalog
from rafka.web.clients import ClusterAccess
from rafka.web.rest.app import rest_app
from tests.cli.process import until
from tests.sql.running_views import capture, runner, sql
from tests.web.console.support import console_of
from tests.web.support import served

TOTALS = "CREATE MATERIALIZED VIEW {} AS SELECT who, shop, sum(amount) AS total FROM {} GROUP BY ALL"
ROWS = "/v3/clusters/-/views/{}/rows"


@pytest.fixture(autouse=True)
def _always_survey(monkeypatch):
    monkeypatch.setattr(reader, "SURVEY_MS", 0)


def send(broker, topic, key=None, value=None, **fields):
    with Producer(broker.bootstrap) as producer:
        return producer.send(topic, value or json.dumps(fields), key=key)


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    """A broker whose views run."""
    with rafka.testing.broker() as broker, Admin(broker.bootstrap) as admin:
        broker.create_topic("orders", 3)
        send(broker, "orders", who="Zoë", shop=7, amount=20)
        send(broker, "orders", who="ann", shop=7, amount=1)
        last = send(broker, "orders", who=None, shop=8, amount=2)
        sql(broker, TOTALS.format("totals", "orders"))
        with runner(broker, ViewCatalog(admin, broker.bootstrap), tmp_path_factory.mktemp("state")):
            with View(broker.bootstrap, "totals") as view:
                view.wait_for(last)
                until(lambda: view.find().total == 3, "the first rows")
            yield broker


@pytest.fixture(scope="module")
def http(broker):
    with served(rest_app(ClusterAccess(broker.bootstrap))) as client:
        yield client


def test_a_row_is_found_by_its_key_and_rows_by_other_columns(broker):
    with View(broker.bootstrap, "totals") as view:
        zoe = {"who": "Zoë", "shop": 7, "total": 20}
        assert view.get("Zoë", 7).row == view.get(shop=7, who="Zoë").row == view.get("Zoë", shop=7).row == zoe
        assert view.get("Zoë", 8).row is None
        assert view.get(None, 8).row["total"] == 2
        first = view.find({"shop": 7}, limit=1)
        second = view.find({"shop": 7}, limit=1, after=first.next)
        assert ([*first.rows, *second.rows], second.next) == (
            [zoe, {"who": "ann", "shop": 7, "total": 1}],
            None,
        )
        assert (first.freshness.state, first.freshness.failed_records, first.total) == ("running", 0, 3)


@pytest.mark.parametrize(
    ("key", "columns", "message"),
    [
        (["Zoë"], {}, r"its primary key is \(who, shop\)"),
        (["Zoë", 7, 1], {}, r"its primary key is \(who, shop\)"),
        (["Zoë", "seven"], {}, "shop holds a whole number"),
        (["Zoë", 7.5], {}, "shop holds a whole number"),
        ([7, 7], {}, "who holds text"),
        (["Zoë", 7], {"totl": 1}, "there is no column totl, only who, shop, total"),
    ],
)
def test_a_look_up_that_can_match_nothing_is_refused(broker, key, columns, message):
    with View(broker.bootstrap, "totals") as view, pytest.raises(BadLookup, match=message):
        view.get(*key, **columns)


def test_http_finds_a_row_however_its_key_is_spelled(http):
    def ask(**parameters):
        response = http.get(ROWS.format("totals"), params=parameters)
        return response.json()["rows"] if response.is_success else response.status_code

    zoe = [{"who": "Zoë", "shop": 7, "total": 20}]
    assert [ask(key=key) for key in ('["Zoë",7]', json.dumps(["Zoë", 7]), '["Zoë","7"]')] == [zoe] * 3
    assert ask(after="junk") == 400
    assert ask(who="Zoë", shop="7") == ask(**{"where.total": "20"}) == zoe
    assert [ask(key='["Zoë"]'), ask(key="Zoë"), ask(shop="x"), ask(shp="7"), ask(shop=["7", "8"])] == [
        400
    ] * 5
    assert ask(who="x') OR 1 --") == []
    assert http.get(ROWS.format("orders")).status_code == 404


def test_cells_have_their_types_and_are_compared_as_those(broker):
    capture(broker, [(1, "19.90", b'{"a": [1]}'), (2, "0.10", b"[]")])
    query = """SELECT id, total, day, paid, doc, total::DOUBLE / 4 AS quarter, id = 1 AS "it's", 'x' AS "a""b",
        (total + 12345678901234567890)::DECIMAL(38, 2) AS wide, paid::TIMESTAMP AS local FROM latest(sales)"""
    sql(broker, f"CREATE MATERIALIZED VIEW typed AS {query}")
    with View(broker.bootstrap, "typed", allow_stale=True) as view:
        until(lambda: view.find().total == 2, "both rows")
        paid = datetime(2026, 1, 31, 10, tzinfo=UTC)
        row = {
            "id": 1,
            "total": Decimal("19.90"),
            "day": date(2026, 1, 31),
            "paid": paid,
            "doc": {"a": [1]},
            "quarter": 4.975,
            "it's": True,
            'a"b': "x",
            "wide": Decimal("12345678901234567909.90"),
            "local": paid.replace(tzinfo=None),
        }
        assert view.get(1).row == row
        for column, cell in row.items():
            assert row in view.find({column: cell}).rows, column
        assert view.find({"total": "19.9"}).rows == view.find({"wide": row["wide"]}).rows == [row]
        assert len(view.find({"paid": paid.astimezone(timezone(timedelta(hours=2)))}).rows) == 2
        assert view.find({"paid": paid + timedelta(microseconds=1)}).rows == []
        with pytest.raises(BadLookup, match="a time with a zone"):
            view.find({"paid": row["local"]})


def test_a_writer_reads_its_own_writes_through_a_join_and_a_second_view(broker, http):
    for topic, fields in (
        ("visits", {"who": "w0", "shop": 0, "amount": 0}),
        ("shops", {"shop": 0, "city": "c0"}),
    ):
        broker.create_topic(topic, 2)
        send(broker, topic, **fields)
    send(broker, "shops", shop=1, city="c1")
    sql(broker, TOTALS.format("spent", "visits"))
    by_city = "SELECT city, sum(total) AS total FROM spent JOIN shops USING (shop) GROUP BY city"
    sql(broker, f"CREATE MATERIALIZED VIEW cities AS {by_city}")
    random, expected = Random(1), Counter()
    with View(broker.bootstrap, "cities") as view:
        for turn in range(6):
            shop, amount = random.randrange(2), random.randrange(1, 99)
            expected[f"c{shop}"] += amount
            sent = send(broker, "visits", who=f"w{turn % 3}", shop=shop, amount=amount)
            if turn % 2 == 0:
                view.wait_for(sent, 120)
                rows = view.find({"city": f"c{shop}"}).rows
            else:
                place = f"visits:{sent.partition}:{sent.offset}"
                rows = http.get(ROWS.format("cities"), params={"city": f"c{shop}", "wait_for": place}).json()[
                    "rows"
                ]
            assert rows == [{"city": f"c{shop}", "total": expected[f"c{shop}"]}]
        with pytest.raises(BadLookup, match="cities does not read orders"):
            view.wait_for(SimpleNamespace(topic="orders", partition=0, offset=0))
        with pytest.raises(BadLookup, match="has no offset 99"):
            view.wait_for(SimpleNamespace(topic="visits", partition=0, offset=99))
        with pytest.raises(BadLookup, match="0 PostgreSQL servers"):
            view.wait_for("0/16B3748")


def test_a_follower_gets_the_rows_and_then_their_changes(broker):
    broker.create_topic("stock", cleanup_policy="compact")
    broker.produce("stock", '{"count": 1}', key="a")
    sent = send(broker, "stock", "a", count=2)
    sql(broker, "CREATE MATERIALIZED VIEW counts AS SELECT _key AS item, count FROM latest(stock)")
    with View(broker.bootstrap, "counts") as view:
        view.wait_for(sent)
        changes = view.follow()
        assert next(changes) == (None, {"item": "a", "count": 2})
        broker.produce("stock", None, key="a")
        assert next(changes) == ({"item": "a", "count": 2}, None)


def test_the_rows_of_a_new_version_are_never_read_with_the_old_key_and_types(broker, monkeypatch):
    sent = send(broker, "tips", who="ann", shop=1, amount=5)
    sql(broker, TOTALS.format("tipped", "tips"))
    with View(broker.bootstrap, "tipped") as view:
        view.wait_for(sent)
        changes = view.follow()
        assert next(changes).new == view.get("ann", 1).row == {"who": "ann", "shop": 1, "total": 5}
        monkeypatch.setattr(reader, "SURVEY_MS", 3_600_000)
        sql(
            broker,
            "CREATE OR REPLACE MATERIALIZED VIEW tipped AS "
            "SELECT who, CAST(sum(amount) / 50 AS DECIMAL(9, 2)) AS total FROM tips GROUP BY ALL",
        )
        row = next(change.new for change in changes if change.new)
        assert row == view.get("ann").row == {"who": "ann", "total": Decimal("0.10")}


def test_failed_records_are_counted_and_take_no_reader_down(broker, http):
    broker.create_topic("mixed")
    send(broker, "mixed", who="ann", shop=1, amount=1)
    sql(broker, TOTALS.format("sums", "mixed"))
    with View(broker.bootstrap, "sums") as view:
        for count in (1, 2):
            view.wait_for(send(broker, "mixed", value="{not JSON"))
            answer = view.get("ann", 1)
            assert (answer.row["total"], answer.freshness.failed_records) == (1, count)
    assert http.get(ROWS.format("sums")).json()["failed_records"] == 2


def test_a_failed_view_and_those_that_read_it_are_refused_unless_stale_rows_are_allowed(broker, http):
    broker.create_topic("doomed")
    sent = send(broker, "doomed", who="ann", shop=1, amount=100)
    sql(broker, TOTALS.format("balances", "doomed"))
    sql(broker, "CREATE MATERIALIZED VIEW whole AS SELECT sum(total) AS total FROM balances")
    with View(broker.bootstrap, "whole") as view:
        view.wait_for(sent)
        broker.delete_topic("doomed")
        broker.create_topic("doomed")
        with pytest.raises(
            ViewNotReadable, match=r"the view balances has failed: .*rafka rebuild.*allow_stale"
        ):
            view.find()
    assert http.get(ROWS.format("balances")).status_code == 503
    stale = http.get(ROWS.format("balances"), params={"allow_stale": "true"}).json()
    assert (stale["rows"][0]["total"], stale["state"], "has failed" in stale["problem"]) == (
        100,
        "broken",
        True,
    )


def test_a_diverged_view_is_refused(broker):
    broker.create_topic("gaps")
    sent = send(broker, "gaps", who="ann", shop=1, amount=1)
    sql(broker, TOTALS.format("marked", "gaps"))
    with View(broker.bootstrap, "marked") as view, Admin(broker.bootstrap) as admin:
        view.wait_for(sent)
        group = ViewCatalog(admin, broker.bootstrap).contents().definitions["marked"].application
        gap = ProgramDivergence(DivergenceKind.LOST_OUTPUT, "it has lost records")
        admin.perform(lambda cluster: mark_diverged(cluster.topology, group, ["marked"], [gap]), "marking")
        with pytest.raises(ViewNotReadable, match="may be wrong, because view marked has diverged"):
            view.find()


@pytest.mark.parametrize(("module", "run"), [(aio, lambda main: asyncio.run(main())), (on_trio, trio.run)])
def test_the_asynchronous_readers_give_the_same_answers(broker, module, run):
    async def main():
        async with module.View(broker.bootstrap, "totals") as view:
            await view.wait_for(send(broker, "orders", who="ann", shop=7, amount=0))
            changes = view.follow()
            first = await anext(changes)
            await changes.aclose()
            return (
                (await view.get("ann", 7)).row["total"],
                len((await view.find({"shop": 7})).rows),
                first.old,
            )

    assert run(main) == (1, 2, None)


def test_a_view_that_has_never_run_is_refused_and_a_stopped_one_tells_its_lag(tmp_path):
    with rafka.testing.broker() as broker, Admin(broker.bootstrap) as admin:
        sent = send(broker, "orders", who="ann", shop=1, amount=1)
        sql(broker, TOTALS.format("totals", "orders"))
        with View(broker.bootstrap, "totals") as view, View(broker.bootstrap, "orders") as topic:
            with pytest.raises(ViewNotReadable, match="has not run yet: start `rafka sql --run`"):
                view.find()
            with pytest.raises(NotThere, match="such a view"):
                topic.find()
            with runner(broker, ViewCatalog(admin, broker.bootstrap), tmp_path):
                view.wait_for(sent)
            sent = send(broker, "orders", who="ann", shop=1, amount=1)
            until(lambda: view.find().freshness.state == "stopped", "the runner has left")
            assert view.find().freshness.lag >= 1
            with pytest.raises(TimedOut, match="waiting for the view totals"):
                view.wait_for(sent, 0.1)


def write_rows(broker, rows):
    """Write to a view's topic as its runner would."""
    for who, total in rows:
        value = None if total is None else json.dumps({"who": who, "shop": 1, "total": total})
        broker.produce("totals", value, key=json.dumps([who, 1]))


def test_an_idle_reader_drops_a_row_whose_tombstone_compaction_has_removed():
    with rafka.testing.broker() as broker:
        send(broker, "orders", who="ann", shop=1, amount=1)
        sql(broker, TOTALS.format("totals", "orders"))
        write_rows(broker, [("ann", 1), ("bob", 2)])
        with View(broker.bootstrap, "totals", allow_stale=True) as view:
            changes = view.follow()
            assert view.find().total == len(list(islice(changes, 2))) == 2
            write_rows(broker, [("ann", None)])
            for total in (3, 4, 5):
                broker.advance(days=8)
                write_rows(broker, [("cleo", total)])
            until(lambda: all(value for _, value in broker.records("totals")), "the tombstone is gone")
            assert [row["who"] for row in view.find().rows] == ["bob", "cleo"]
            assert [(old and old["who"], new and new["total"]) for old, new in islice(changes, 2)] == [
                ("ann", None),
                (None, 5),
            ]


def test_the_console_shows_stale_rows_on_request_and_a_large_view_by_pages(monkeypatch):
    with rafka.testing.broker() as broker, console_of(broker) as console:
        send(broker, "orders", who="ann", shop=1, amount=1)
        sql(broker, TOTALS.format("totals", "orders"))
        write_rows(broker, [(f"user-{number:02}", number) for number in range(52)])
        page = console.go("/views/totals")
        assert ("has not run yet" in page.text, "user-00" in page.text) == (True, False)
        monkeypatch.setattr("rafka.web.console.pages.views.SEARCHED_BYTES_MAX", 0)
        assert page.click("Show the rows anyway").click("Next").rows == [
            ["user-50", "1", "50"],
            ["user-51", "1", "51"],
        ]


@pytest.mark.skipif(sys.platform != "linux", reason="reads unnamed files through /proc")
def test_an_open_reader_writes_no_row_to_a_file_once_its_view_is_encrypted(monkeypatch):
    def on_disk(text):
        files = [
            path for path in Path("/proc/self/fd").iterdir() if path.resolve().name.endswith("(deleted)")
        ]
        return any(text.encode() in path.read_bytes() for path in files)

    def write(prefix):
        broker.produce("totals", *((json.dumps([who, 1]), json.dumps({"who": who, "shop": 1, "total": 1}))
                                   for who in (f"{prefix}{number}{'.' * 500}" for number in range(400))))  # fmt: skip

    monkeypatch.setattr("rafka.client.drivers.row_index.CACHE_KIB", 40)
    with rafka.testing.broker(settings={"encryption.keys": "pay=" + "a" * 64}) as broker:
        send(broker, "orders", who="ann", shop=1, amount=1)
        sql(broker, TOTALS.format("totals", "orders"))
        with View(broker.bootstrap, "totals", allow_stale=True) as view, Admin(broker.bootstrap) as admin:
            write("public")
            assert (view.find().total, on_disk("public")) == (400, True)
            admin.alter_configs("totals", {"encryption.key": "pay"})
            write("secret")
            assert (view.find().total, on_disk("secret")) == (800, False)
