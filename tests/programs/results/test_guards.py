"""Each reason for which a rebuild is refused, or keeps a mark. The command imports the topologies from this module."""

import sqlite3
from contextlib import closing

import pytest

from rafka.client import TopicPartition
from rafka.client.lineage.divergence import (
    DivergenceKind,
    ProgramDivergence,
    mark_diverged,
    read_divergences,
)
from rafka.client.lineage.record import APPLICATION, ProgramRecord, register_program
from rafka.common.hosting.ports import steady_port
from rafka.connect.connectors.mysql.source import MysqlSource
from rafka.connect.results.replay import SinkReplay
from rafka.connect.results.replay_batch import ReplayDecoder
from rafka.connect.results.sinks import SinkResult
from rafka.core.errors import RafkaError
from rafka.programs.results.difference import TopicDifference
from rafka.programs.results.reading import committed_batches
from rafka.streams import stream, table
from tests.connect.support import committed, drain

ROWS = [(1, 1), (2, 1), (3, 1)]
EVENTS = stream("items").to("output")
COUNTS = table("items").group_by(lambda item: item["n"]).count().to("output")
GAP = ProgramDivergence(DivergenceKind.GAP, "a gap", 1)


@pytest.fixture(autouse=True)
def items(shop):
    shop.topic("items", policy="delete")
    shop.topic("output", policy="delete")
    shop.write("items", {number: {"n": 1} for number in (1, 2, 3)})


def refusal(shop, name, *options):
    return shop.rebuild(name, "--dry-run", *options, code=1).stderr


def test_the_comparison_after_a_rebuild_needs_no_second_replay_to_find_a_wrong_row(shop, monkeypatch):
    drain(shop.broker, *shop.pipeline("copy", "items", shop.report.access | {"key": "id"}))
    shop.report.run("DELETE FROM items WHERE id < 3")
    with closing(sqlite3.connect(shop.report.access["path"])) as connection:
        connection.execute(
            "CREATE TRIGGER spoil AFTER INSERT ON items BEGIN UPDATE items SET n = 9 WHERE id = 2; END"
        )
    decoded = []
    decode = ReplayDecoder.decode
    monkeypatch.setattr(
        ReplayDecoder, "decode", lambda self, batch: decoded.extend(batch.origins) or decode(self, batch)
    )
    output = shop.rebuild("copy", code=3).stdout
    assert 'changed  items {"id": 2} in n' in output
    assert shop.report.rows("items") == [(1, 1), (2, 9), (3, 1)]
    assert [origin.offset for origin in decoded] == [0, 1, 2]


def compact(shop):
    shop.admin.alter_configs("items", {"cleanup.policy": "compact"})


def trim(shop):
    shop.admin.delete_records({TopicPartition("items", 0): 2})


def recreate(shop):
    shop.admin.delete_topic("items")
    shop.topic("items", policy="delete")


def capture(shop, name="capture", key="PRIMARY KEY"):
    shop.source.run(f"CREATE TABLE {name} (id INT {key}, n INT)")
    shop.pipeline(name, shop.source.access | {"table": name}, "items")


def run_sink(shop, **settings):
    drain(shop.broker, *shop.pipeline("report", "items", shop.report.access | settings))


def application(shop, topology_name):
    """Register the stopped application `app`, and return the options that give its code."""
    record = ProgramRecord(kind=APPLICATION, state="stopped", inputs=("items",), outputs=("output",))
    shop.catalog.session.perform(register_program, "app", record)
    return "--application", f"app={__name__}:{topology_name}"


def after(monkeypatch, owner, method_name, event):
    """Let an event follow the next call of a method."""
    method = getattr(owner, method_name)

    def with_event(*arguments, **options):
        result = method(*arguments, **options)
        monkeypatch.setattr(owner, method_name, method)
        event()
        return result

    monkeypatch.setattr(owner, method_name, with_event)


# ---- sources -------------------------------------------------------------------------------------------


def test_a_source_without_a_key_is_not_read_again(shop):
    capture(shop, key="")
    assert "reads no table with a key" in refusal(shop, "capture", "--allow-loss")


def test_a_source_does_not_delete_the_rows_of_another_writer(shop):
    capture(shop)
    capture(shop, "other")
    assert "pipeline other also writes to items" in refusal(shop, "capture")


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        ({"operations": ["insert"]}, "its topics have selected events"),
        ({"operations": ["insert", "update"], "truncate": "delete"}, "the topics keep deleted rows"),
        ({"truncate": "skip"}, "the topics keep rows that are gone"),
        ({"truncate": "delete"}, "log has no key, so it is not read again"),
    ],
)
def test_a_source_that_would_leave_wrong_rows_says_so(shop, monkeypatch, settings, reason):
    for method_name in ("open", "close"):
        monkeypatch.setattr(MysqlSource, method_name, lambda *_: None)
    monkeypatch.setattr(MysqlSource, "table_keys", lambda _: {"items": True, "log": False})
    server = {
        "type": "mysql",
        "host": "127.0.0.1",
        "port": steady_port(),
        "database": "shop",
        "user": "reader",
    }
    shop.pipeline("capture", server | {"tables": ["items", "log"]} | settings, "items")
    assert reason in refusal(shop, "capture")


def test_a_snapshot_is_refused_if_readers_would_count_its_rows_twice(shop):
    run_sink(shop, mode="insert")
    shop.sql("CREATE MATERIALIZED VIEW total AS SELECT count(*) AS n FROM items")
    capture(shop)
    reasons = refusal(shop, "capture", *application(shop, "EVENTS"))
    assert "it would get the rows of items twice" in reasons
    assert "it would count the rows of the snapshot again" in reasons
    assert "it would process the rewritten records twice" in reasons


# ---- views and applications ----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("loss", "reason"),
    [(compact, "may no longer have all the records"), (recreate, "was deleted and created again")],
)
def test_a_view_needs_all_the_events_that_it_has_counted(shop, loss, reason):
    shop.sql("CREATE MATERIALIZED VIEW total AS SELECT count(*) AS n FROM items")
    loss(shop)
    assert reason in refusal(shop, "total")


def test_a_view_does_not_count_the_copies_of_a_moved_row(shop):
    shop.admin.create_partitions("items", 2)
    shop.broker.produce("items", *[(b'{"id":%d}' % number, '{"n": 2}') for number in (1, 2, 3)], partition=1)
    shop.sql("CREATE MATERIALIZED VIEW total AS SELECT count(*) AS n FROM latest(items)")
    assert "partitions that their keys have left" in refusal(shop, "total")
    assert "partitions that their keys have left" in refusal(shop, "app", *application(shop, "COUNTS"))


def test_a_query_that_only_appends_is_not_rebuilt(shop):
    shop.sql("INSERT INTO copies SELECT id FROM items")
    assert "it only appends records" in refusal(shop, "copies", "--allow-loss")


@pytest.mark.parametrize(
    ("loss", "reason"), [(compact, "compaction removes records"), (trim, "no longer has its oldest records")]
)
def test_an_application_needs_all_the_records_of_a_stream(shop, loss, reason):
    loss(shop)
    assert reason in refusal(shop, "app", *application(shop, "EVENTS"))


def test_an_application_does_not_delete_the_rows_of_another_writer(shop):
    shop.pipeline("copy", "items", "output")
    assert "pipeline copy also writes to output" in refusal(shop, "app", *application(shop, "COUNTS"))


def test_an_application_that_has_run_during_its_rebuild_keeps_its_output(shop, monkeypatch):
    def commit():
        shop.admin.alter_group_offsets("app", {TopicPartition("items", 0): 1})

    after(monkeypatch, TopicDifference, "read", commit)
    settings = ("--set=idle_ms=0", "--set=fetch_wait_ms=40")
    assert (
        "it has run meanwhile" in shop.rebuild("app", *application(shop, "COUNTS"), *settings, code=3).stdout
    )
    assert (committed(shop.broker, "output"), shop.diverged()) == ([], ["app"])


# ---- sinks ---------------------------------------------------------------------------------------------


def test_a_table_without_a_key_needs_the_records_that_compaction_removes(shop):
    run_sink(shop, mode="insert")
    compact(shop)
    assert "compaction removes records from items" in refusal(shop, "report")


def test_a_sink_gets_no_records_from_before_its_start(shop):
    shop.pipeline("report", {"type": "topic", "topic": "items", "start": "latest"}, shop.report.access)
    assert "has left out the records from before its first start" in refusal(shop, "report")


def test_a_stopped_sink_is_not_emptied_because_its_topic_was_created_again(shop):
    run_sink(shop)
    recreate(shop)
    shop.pipeline("report", "items", shop.report.access)
    assert "items may have been deleted and created again" in refusal(shop, "report")


def test_accepting_a_recreated_topic_does_not_let_a_rebuild_delete_its_earlier_rows(shop):
    def run():
        source = {"type": "topic", "topic": ["items", "output"]}
        drain(shop.broker, *shop.pipeline("report", source, shop.report.access))

    run()
    recreate(shop)
    shop.write("items", {9: {"n": 1}})
    with pytest.raises(RafkaError, match="made anew"):
        run()
    shop.command("lineage", "--accept", "report")
    run()
    assert "items may have been deleted and created again" in refusal(shop, "report")


@pytest.mark.parametrize(
    ("method_name", "event", "reason"),
    [
        ("stage_in_transaction", recreate, "was replaced meanwhile"),
        ("stage", lambda shop: shop.admin.create_partitions("items", 2), "have changed meanwhile"),
    ],
)
def test_a_sink_keeps_its_rows_if_its_topic_changes_during_the_replay(
    shop, monkeypatch, method_name, event, reason
):
    run_sink(shop)
    shop.write("items", {1: None})
    after(monkeypatch, SinkReplay, method_name, lambda: event(shop))
    assert reason in shop.rebuild("report", code=3).stdout
    assert shop.report.rows("items") == ROWS


def test_records_that_are_deleted_while_they_are_read_do_not_count_as_compacted(shop):
    trim(shop)
    with pytest.raises(RafkaError, match="has lost records while it was read"):
        list(committed_batches(shop.catalog.session, TopicPartition("items", 0), range(3)))


# ---- the command ---------------------------------------------------------------------------------------


def test_a_dependent_stays_marked_until_it_is_rebuilt_itself(shop):
    perform = shop.catalog.session.perform
    run_sink(shop)
    capture(shop)
    perform(mark_diverged, "connect-capture", ["items"], [GAP])
    shop.rebuild("capture", "--wait", "1ms", code=3)
    shop.command("lineage", "--accept", "capture")
    assert shop.diverged() == ["report"]


def test_a_divergence_during_a_rebuild_keeps_its_mark(shop, monkeypatch):
    perform = shop.catalog.session.perform
    later = ProgramDivergence(DivergenceKind.GAP, "a later gap", 2)
    run_sink(shop)
    perform(mark_diverged, "connect-report", ["items"], [GAP])
    after(
        monkeypatch,
        SinkResult,
        "finish_rebuild",
        lambda: perform(mark_diverged, "connect-report", ["items"], [later]),
    )
    shop.rebuild("report")
    assert perform(read_divergences, "connect-report") == (later,)
