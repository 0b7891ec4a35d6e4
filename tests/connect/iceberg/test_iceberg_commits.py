"""The Iceberg sink writes each record once, and keeps its table's metadata small."""

import random
import time
from datetime import UTC, datetime
from itertools import count
from pathlib import Path

import pytest
from pyiceberg.table import StaticTable

from rafka.client import Producer
from rafka.connect import ConnectRecord, FatalError, RetriableError, SettingError
from rafka.connect.connectors.iceberg import table as tables
from rafka.connect.connectors.iceberg.retention import MAX_AGE, MIN_COUNT
from rafka.connect.connectors.iceberg.sink import IcebergSink
from rafka.connect.connectors.iceberg.warehouse import FolderWarehouse
from rafka.connect.testing import SinkHarness, check_sink
from rafka.connect.worker.memory import MemoryInput
from tests.connect.iceberg.lake import (
    TABLE,
    Writer,
    catalog_of,
    in_folder,
    numbers,
    polars_rows,
    rest_catalog,
    rows_of,
    table_of,
)
from tests.connect.services import wait_until
from tests.connect.support import Run, drain, example, unique


def counted(*bounds):
    return [{"n": n} for n in range(*bounds)]


@pytest.fixture
def lake(tmp_path):
    return in_folder(tmp_path)


def test_each_record_is_one_row_wherever_the_worker_dies(tmp_path):
    assert check_sink(IcebergSink, lambda: in_folder(tmp_path / unique()), counted(2), rows_of) == counted(2)


def test_a_crash_behind_any_file_of_a_commit_leaves_nothing_of_it(lake, monkeypatch):
    put, lives = FolderWarehouse.put, [-1]

    def dying(*arguments):
        put(*arguments)
        lives[0] -= 1
        if lives[0] == 0:
            raise ZeroDivisionError

    monkeypatch.setattr(FolderWarehouse, "put", dying)
    with Writer(lake) as writer:
        writer.write(counted(1))
    for lives[0] in count(1):
        with Writer(lake) as writer:
            assert (writer.next, numbers(lake)) == (1, [0])
            try:
                writer.write(counted(1, 3))
                break
            except ZeroDivisionError:
                assert lives == [0]
    assert numbers(lake) == [0, 1, 2]


@pytest.mark.parametrize("rival", ["the same partition", "another partition", "only dead letters"])
def test_a_rival_commits_between_the_check_of_the_offsets_and_the_commit(lake, monkeypatch, rival):
    with Writer(lake) as first:
        first.write(counted(1))
    with Writer(lake) as slow, Writer(lake, int(rival == "another partition")) as fast:

        def overtaken(commit):
            monkeypatch.undo()
            fast.write([{"n": "bad" if rival == "only dead letters" else 7}])
            return commit.commit_transaction()

        monkeypatch.setattr(tables._SingleCommit, "commit_transaction", overtaken)
        if rival == "another partition":
            slow.write([{"n": 1}])
        else:
            with pytest.raises(RetriableError, match="another worker has written offset 1"):
                slow.write([{"n": 1}])
    expected = {"the same partition": [0, 7], "another partition": [0, 1, 7], "only dead letters": [0]}
    assert numbers(lake) == expected[rival]


def test_offsets_outlive_the_group_a_rewrite_and_every_snapshot_of_the_sink(lake):
    harness = SinkHarness(IcebergSink, lake)
    harness.write(counted(2))
    table = table_of(lake)
    table.overwrite(table.scan().to_arrow())
    table.maintenance.expire_snapshots().older_than(datetime(2200, 1, 1, tzinfo=UTC)).commit()
    assert [one.summary[tables.PIPELINE] for one in table.snapshots()] == [None]
    harness.input.committed.clear()
    harness.write(counted(2, 3))
    assert numbers(lake) == [0, 1, 2]


def test_another_topic_of_the_name_is_read_whole_and_a_return_to_the_first_repeats_nothing(lake):
    one, other = SinkHarness(IcebergSink, lake, "p"), SinkHarness(IcebergSink, lake, "p")
    other.make_topics_anew()
    one.write(counted(2))
    other.write(counted(2, 5))
    one.write(counted(5, 6))
    other.write([])
    assert numbers(lake) == list(range(6))
    assert (one.log, other.log) == ([], ["records-0 was made anew, and is read from its beginning"])


def test_an_offset_with_the_tag_0_holds_for_a_copy_of_the_topic(lake):
    SinkHarness(IcebergSink, lake, "p").write(counted(2))
    with table_of(lake).transaction() as change:
        change.set_properties({"rafka.offset.p/records/0": "0:2"})
    copy = SinkHarness(IcebergSink, lake, "p")
    copy.make_topics_anew()
    copy.write(counted(3))
    assert numbers(lake) == [0, 1, 2]


def test_a_table_that_is_dropped_under_the_sink_is_filled_anew(lake, monkeypatch):
    def dropping(*_):
        monkeypatch.undo()
        with catalog_of(lake) as catalog:
            catalog.drop_table(TABLE)

    monkeypatch.setattr(MemoryInput, "commit", dropping)
    SinkHarness(IcebergSink, lake | {"max_records": 2}).write(counted(3))
    assert numbers(lake) == [0, 1, 2]


def test_metadata_stays_small_and_what_a_tag_needs_stays(lake, monkeypatch, tmp_path):
    monkeypatch.setitem(tables.NEW_TABLE, "write.metadata.previous-versions-max", "2")
    monkeypatch.setitem(tables.NEW_TABLE, "commit.manifest.min-count-to-merge", "3")
    with Writer(lake | {"keep_snapshots": 2}) as writer:
        writer.write(counted(1))
        table = table_of(lake)
        table.manage_snapshots().create_tag(first := table.current_snapshot().snapshot_id, "audit").commit()
        for n in range(1, 8):
            writer.write([{"n": n}])
    table = table_of(lake)
    assert (len(table.snapshots()), len(table.scan(snapshot_id=first).to_arrow())) == (3, 1)
    assert len(table.current_snapshot().manifests(table.io)) <= 3
    needed = {table.metadata_location, *(one.metadata_file for one in table.metadata.metadata_log)}
    needed.add(f"{table.location()}/metadata/version-hint.text")
    for one in table.snapshots():
        needed |= {one.manifest_list, *(manifest.manifest_path for manifest in one.manifests(table.io))}
    assert {f"file://{path}" for path in tmp_path.glob("lake/events/metadata/*")} == needed
    assert polars_rows(table) == counted(8)


@pytest.mark.parametrize(
    ("properties", "branch", "count"),
    [
        ({MAX_AGE: "604800000"}, {}, 5),
        ({MAX_AGE: "1"}, {}, 1),
        ({MIN_COUNT: "3"}, {}, 3),
        ({MAX_AGE: "1"}, {"max_snapshot_age_ms": 604_800_000}, 5),
        ({MIN_COUNT: "4"}, {"min_snapshots_to_keep": 2}, 2),
        ({MAX_AGE: "a week"}, {}, 5),
    ],
)
def test_the_retention_of_the_table_and_its_branch_keeps_snapshots(lake, properties, branch, count):
    with Writer(lake | {"keep_snapshots": 1}) as writer:
        writer.write(counted(1))
        table = table_of(lake)
        table.transaction().set_properties(properties).commit_transaction()
        table.manage_snapshots().create_branch(
            table.current_snapshot().snapshot_id, "main", **branch
        ).commit()
        for n in range(1, 5):
            writer.write([{"n": n}])
    assert len(table_of(lake).snapshots()) == count


def hinted_rows(lake):
    return len(StaticTable.from_metadata(table_of(lake).location()).scan().to_arrow())


def test_a_reader_without_a_catalog_finds_the_newest_commit(lake, monkeypatch, tmp_path):
    put = FolderWarehouse.put

    def overtaken(warehouse, location, data):
        if location.endswith(tables.VERSION_HINT):
            monkeypatch.undo()
            other.write(counted(1))
        put(warehouse, location, data)

    with Writer(lake) as writer, Writer(lake, partition=1) as other:
        writer.write(counted(1))
        assert hinted_rows(lake) == 1
        monkeypatch.setattr(FolderWarehouse, "put", overtaken)
        writer.write(counted(1))
        assert hinted_rows(lake) == 3
    (tmp_path / "lake/events/metadata" / tables.VERSION_HINT).unlink()
    with Writer(lake):
        assert hinted_rows(lake) == 3


def test_a_rest_catalog_whose_commits_land_and_fail(lake):
    with rest_catalog(lake) as rest:
        settings = lake | {"catalog": rest.url, "token": "sesame", "max_records": 1}
        rest.faults += [504, 409, 503]
        (harness := SinkHarness(IcebergSink, settings)).check()
        harness.write([*counted(3), {"n": 3, "more": True}])
        assert rest.faults == []
        with pytest.raises(FatalError, match="the catalog refuses"):
            SinkHarness(IcebergSink, settings | {"token": "wrong"}).check()
        with pytest.raises(FatalError, match="is not in the folder"):
            SinkHarness(IcebergSink, settings | {"folder": lake["folder"] + "/other"}).write(counted(1))
    assert numbers(lake) == [0, 1, 2, 3]
    with pytest.raises(RetriableError, match="the catalog"):
        harness.check()


def test_a_role_that_may_create_no_namespaces_creates_its_table_in_one_that_exists(lake):
    with rest_catalog(lake) as rest, catalog_of(lake) as catalog:
        catalog.create_namespace("lake")
        rest.may_create_namespaces = False
        SinkHarness(IcebergSink, lake | {"catalog": rest.url, "token": "sesame"}).write(counted(2))
    assert numbers(lake) == [0, 1]


def test_a_check_creates_nothing(tmp_path):
    SinkHarness(IcebergSink, in_folder(tmp_path / "new")).check()
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("wrong", "message"),
    [
        ({"table": "events"}, "table: expected NAMESPACE.NAME"),
        ({"catalog": "postgresql://me:word@127.0.0.1/db"}, "catalog: a password does not belong"),
        ({"catalog": "sqlite:///relative.db"}, "catalog: expected"),
        ({"token": "t"}, "token: only a REST catalog"),
        ({"columns": {"a": "decimal(39, 2)"}}, "columns.a: expected"),
        ({"partition_by": ["bucket(0, a)"]}, "partition_by: expected"),
        ({"s3": {"bucket": "a/b", "access_key": "a", "secret_key": "s"}}, "s3.bucket: expected"),
    ],
)
def test_wrong_settings(lake, wrong, message):
    with pytest.raises(SettingError, match=message):
        SinkHarness(IcebergSink, lake | wrong)


def test_the_manuals_pipeline_backfills_a_topic(broker, tmp_path):
    broker.produce("readings", '{"celsius": 21}')
    assert drain(broker, example("iceberg.md", 0, tmp_path, {})).written == 1
    settings = {"folder": tmp_path / "warehouse", "table": "lake.readings"}
    assert repr(polars_rows(table_of(settings))) == "[{'celsius': 21.0}]"


@pytest.mark.long
@pytest.mark.timeout(3600)
def test_each_offset_is_one_row_after_100_kills(broker, lake, tmp_path):
    broker.create_topic("events", partitions=3)
    (path := tmp_path / "kills.toml").write_text(
        f'[source]\ntype = "topic"\ntopic = "events"\n[sink]\ntype = "iceberg"\ntable = "{TABLE}"\n'
        'folder = "."\nevery = "10ms"\nmax_records = 40\nkeep_snapshots = 4\n'
    )
    sent, chance = 0, random.Random(1)

    def written():
        return len(list(Path(tmp_path).glob("lake/events/data/*")))

    with Producer(broker.bootstrap) as producer:
        for _ in range(50):  # a supervisor's pauses grow with each death
            with Run(broker, path) as run:
                for _ in range(2):
                    before = written()
                    for n in range(sent, sent := sent + 120):
                        producer.send("events", b'{"n": %d}' % n, partition=n % 3)
                    producer.flush()
                    wait_until(lambda before=before: written() > before)
                    time.sleep(chance.uniform(0, 0.1))  # to anywhere in this commit or the next
                    run.kill_worker("sink")
    with Run(broker, path):
        wait_until(lambda: int(table_of(lake).current_snapshot().summary["total-records"]) >= sent)
    assert numbers(lake) == list(range(sent))


def test_the_records_own_columns_in_the_mode_key_value(lake):
    headers = (("a", b"\xff"), ("a", None))
    SinkHarness(IcebergSink, lake | {"mode": "key_value"}).write(
        [
            ConnectRecord(b"\x00\xff", b'{"k":  1}', "t", headers, 1500, 2),
            ConnectRecord(None, topic="u", timestamp=-1),
        ]
    )
    full, tombstone = table_of(lake).scan().to_arrow().sort_by("_kafka_topic").to_pylist()
    assert full == {
        "_kafka_topic": "t",
        "_kafka_partition": 2,
        "_kafka_offset": 0,
        "_kafka_timestamp": datetime(1970, 1, 1, 0, 0, 1, 500_000, UTC),
        "_kafka_key": b'{"k":  1}',
        "_kafka_headers": [{"key": "a", "value": b"\xff"}, {"key": "a", "value": None}],
        "value": b"\x00\xff",
    }
    assert tombstone == dict.fromkeys(full) | {"_kafka_topic": "u", "_kafka_partition": 0, "_kafka_offset": 0}
