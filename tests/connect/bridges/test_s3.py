"""The S3 sink and source, against SeaweedFS."""

import gzip
import io
import json
import threading
from datetime import UTC, date, datetime
from decimal import Decimal
from http.server import BaseHTTPRequestHandler, HTTPServer
from itertools import count
from types import SimpleNamespace
from uuid import UUID

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from rafka.client import TopicPartition
from rafka.common.formats.datatypes import DataType, struct_type
from rafka.common.formats.table_header import TableHeader
from rafka.common.hosting.ports import steady_port
from rafka.connect import ConnectRecord, FatalError, RetriableError, SinkOffset
from rafka.connect.connectors.s3 import source
from rafka.connect.connectors.s3.arrow import arrow_writing, parquet_rows
from rafka.connect.connectors.s3.manifest import PartitionManifest
from rafka.connect.connectors.s3.parquet import parquet_file, typed_cells
from rafka.connect.connectors.s3.sink import S3Sink
from rafka.connect.connectors.s3.source import S3Source, S3SourceSettings
from rafka.connect.testing import SinkHarness, SourceHarness, check_sink, check_sink_topics, check_source
from rafka.objects.errors import ObjectStoreRefusal
from tests.connect.bridges.buckets import objects, rows, table
from tests.connect.bridges.servers import store_of
from tests.connect.services import MARKS, wait_until
from tests.connect.support import example, running, unique

pytestmark = MARKS
PLACE = TopicPartition("t", 0)


def parquet_of(found, columns, types=None):
    cells = {name: [row.get(name) for row in found] for name in (*columns, *found[0])}
    cells |= {name: typed_cells(name, cells[name], kind) for name, kind in columns.items()}
    return parquet_file(cells, columns, types)


@pytest.fixture
def bucket(s3):
    return s3.settings | {"prefix": unique()}


def test_each_record_is_in_one_file_wherever_the_worker_dies(s3):
    records = [{"n": n} for n in range(3)]
    assert (
        check_sink(
            S3Sink,
            lambda: s3.settings | {"prefix": unique(), "max_records": 2, "metadata": False},
            records,
            rows,
        )
        == records
    )


def test_the_files_of_a_topic_that_is_made_anew_replace_none_of_the_old(s3):
    check_sink_topics(
        S3Sink,
        lambda: s3.settings | {"prefix": unique(), "metadata": False},
        [{"n": n} for n in range(3)],
        rows,
    )


def test_a_crash_after_any_request_of_a_commit_leaves_all_or_nothing(s3):
    class Dying:
        def __init__(self, store, lives):
            self.store, self.lives = store, lives

        def __getattr__(self, name):
            if (lives := self.lives) == 0:
                raise ZeroDivisionError
            self.lives = lives - 1
            return getattr(self.store, name)

    outcomes = []
    for lives in count():
        store = store_of(settings := s3.settings | {"prefix": unique()})
        manifest = PartitionManifest(dying := Dying(store, -1), "p", PLACE)
        manifest.take_over()
        dying.lives = lives
        try:
            manifest.commit([("a", b"1"), ("b", b"2")], SinkOffset(9))
            break
        except ZeroDivisionError:
            (heir := PartitionManifest(store, "p", PLACE)).take_over()
        outcomes.append(heir.offset)
        assert objects(settings) == ({} if heir.offset is None else {"a": b"1", "b": b"2"})
        assert list(objects(settings, hidden=True)) == ["_rafka/p/t+0/manifest"]
    assert outcomes == [None] * 3 + [SinkOffset(9)] * 6


def test_a_copy_that_fails_behind_the_status_200_loses_no_file(bucket):
    class Pretending:
        def __getattr__(self, name):
            return (lambda *_: None) if name == "copy" else getattr(store_of(bucket), name)

    (manifest := PartitionManifest(Pretending(), "p", PLACE)).take_over()
    with pytest.raises(RetriableError, match="has not copied"):
        manifest.commit([("a", b"1")], SinkOffset(9))
    PartitionManifest(store_of(bucket), "p", PLACE).take_over()
    assert objects(bucket) == {"a": b"1"}


def test_a_worker_that_was_replaced_commits_nothing(bucket):
    old, new = (PartitionManifest(store_of(bucket), "p", PLACE) for _ in range(2))
    old.take_over()
    new.take_over()
    with pytest.raises(RetriableError, match="another worker"):
        old.commit([("a", b"old")], SinkOffset(5))
    new.commit([("b", b"new")], SinkOffset(3))
    assert objects(bucket) == {"b": b"new"}


def test_columns_folders_and_misfits(bucket):
    harness = SinkHarness(S3Sink, bucket | {"columns": {"at": "timestamp", "c": "double"}}, "p")
    harness.write(
        [
            ConnectRecord({"at": "2026-01-02T04:00:00+01:00", "c": 20, "x": 1, "big": 1 << 70}, "k"),
            {"x": 1.5, "nested": {"a": [1]}, "big": 1},
            {"c": "warm"},
            "[1]",
            ConnectRecord(None, "k", timestamp=86_400_000),
        ]
    )
    files = objects(bucket)
    assert list(files) == [f"records/date=1970-01-0{day}/p+records+0+{0:020}.parquet" for day in (1, 2)]
    first, tombstones = map(table, files.values())
    assert first.select(["at", "c", "x", "big", "nested", "_key", "_offset"]).to_pydict() == {
        "at": [datetime(2026, 1, 2, 3, tzinfo=UTC), None],
        "c": [20.0, None],
        "x": [1.0, 1.5],
        "big": [str(1 << 70), "1"],
        "nested": [None, '{"a":[1]}'],
        "_key": ["k", None],
        "_offset": [0, 1],
    }
    assert (tombstones.schema.field("c").type, tombstones["_offset"].to_pylist()) == (pa.float64(), [4])
    assert [one.value for one in harness.dead_letters] == [b'{"c":"warm"}', b"[1]"]


@pytest.mark.parametrize(
    ("settings", "row_count", "letter_count"),
    [
        ({}, 2, 0),
        ({"metadata": False}, 1, 1),
        ({"metadata": False, "tombstones": "skip"}, 1, 0),
        ({"tombstones": "skip"}, 1, 0),
    ],
)
def test_a_deletion_is_left_out_only_on_request(bucket, settings, row_count, letter_count):
    harness = SinkHarness(S3Sink, bucket | settings)
    harness.write([ConnectRecord({"n": 1}, "k"), ConnectRecord(None, "k")])
    assert (len(rows(bucket)), len(harness.dead_letters)) == (row_count, letter_count)


def test_metadata_replaces_no_field(bucket):
    (harness := SinkHarness(S3Sink, bucket)).write([{"_key": "own"}])
    assert [letter.value for letter in harness.dead_letters] == [b'{"_key":"own"}']


def test_source_types_include_those_of_a_table_header(bucket):
    header = TableHeader(
        {"city": "string", "total": "decimal(38,2)", "day": "date", "doc": "json"}, ("city",)
    )
    value = b'{"city":"Oslo","total":12345678901234567.50,"day":"2026-01-31","doc":{"x":1}}'
    record = ConnectRecord(value, b'["Oslo"]', headers=(header.encode(),))
    SinkHarness(S3Sink, bucket).write([record])
    (row,) = rows(bucket)
    assert (row["total"], row["day"]) == (Decimal("12345678901234567.50"), date(2026, 1, 31))
    assert (row["doc"], row["_key"]) == ('{"x":1}', '["Oslo"]')

    SinkHarness(S3Sink, untyped := bucket | {"prefix": unique(), "source_types": False}).write([record])
    assert [row["day"] for row in rows(untyped)] == ["2026-01-31"]


def test_seconds_in_a_timestamp_column_are_rejected(bucket):
    columns = {"seconds": "timestamp", "fractions": "timestamp", "millis": "timestamp", "count": "integer"}
    harness = SinkHarness(S3Sink, bucket | {"columns": columns}, "p")
    seconds = 1_772_400_000
    harness.write(
        [{"seconds": seconds}, {"fractions": seconds + 0.5}, {"millis": seconds * 1000, "count": seconds}]
    )
    assert len(harness.dead_letters) == 2
    assert [(row["count"], row["millis"].year) for row in rows(bucket)] == [(seconds, 2026)]


def test_a_transforms_times_and_ids_become_text_without_quotes():
    columns, cells = {"declared": "text"}, {"declared": UUID(int=1), "at": datetime(2026, 1, 2, tzinfo=UTC)}
    assert table(parquet_of([cells], columns)).to_pylist() == [
        {"declared": str(UUID(int=1)), "at": "2026-01-02T00:00:00+00:00"}
    ]


@pytest.mark.parametrize("kind", ["parquet", "jsonl", "jsonl.gz"])
def test_the_source_reads_what_the_sink_writes(bucket, kind):
    records = [{"id": n, "text": "é\n"} for n in range(3)]
    SinkHarness(S3Sink, bucket | {"format": kind, "metadata": False}).write(records)
    found = SourceHarness(S3Source, bucket | {"follow": False, "key": "id"}).read()
    assert [(one.key, json.loads(one.value)) for one in found] == [(b"%d" % n, records[n]) for n in range(3)]


def parquet(columns, **options):
    pq.write_table(pa.table(columns), file := io.BytesIO(), **options)
    return file.getvalue()


def read_back(bucket, data, name="a.parquet"):
    store_of(bucket).put(name, data)
    return [
        json.loads(one.value, parse_float=str)
        for one in SourceHarness(S3Source, bucket | {"follow": False}).read()
    ]


def test_times_of_spark_keep_their_years(bucket):
    ends = [datetime(9999, 12, 31), datetime(1, 1, 1)]  # noqa: DTZ001
    data = parquet({"at": ends}, use_deprecated_int96_timestamps=True, store_schema=False)
    assert read_back(bucket, data) == [{"at": one.isoformat()} for one in ends]


def test_values_that_python_has_no_class_for_arrive_whole(bucket):
    instant = pa.timestamp("ns", "UTC")
    columns = {
        "time": (pa.time64("ns"), 1, "00:00:00.000000001"),
        "duration": (pa.duration("ns"), -(10**18) - 1, "-1000000000.000000001"),
        "never": (pa.date32(), 2**31 - 1, "infinity"),
        "far": (pa.date32(), 3_000_000, "+10183-09-21"),
        "usual": (pa.timestamp("ms", "+01:00"), 1, "1970-01-01T01:00:00.001000+01:00"),
        "nan": (pa.float64(), float("nan"), "NaN"),
        "list": (pa.list_(instant), [1, None], ["1970-01-01T00:00:00.000000001Z", None]),
        "struct": (pa.struct({"at": instant}), {"at": -1}, {"at": "1969-12-31T23:59:59.999999999Z"}),
        "map": (pa.map_(pa.int8(), pa.time64("ns")), [(1, 2)], [[1, "00:00:00.000000002"]]),
        "view": (pa.list_view(pa.time64("ns")), [1], ["00:00:00.000000001"]),
        "coded": (pa.dictionary(pa.int8(), pa.string()), "a", "a"),
    }
    data = parquet({name: pa.array([value, None], kind) for name, (kind, value, _) in columns.items()})
    assert read_back(bucket, data) == [
        {name: one[2] for name, one in columns.items()},
        dict.fromkeys(columns),
    ]


@pytest.mark.parametrize("name", ["a.parquet", "a.csv"])
def test_folders_give_their_columns(bucket, name):
    data = parquet({"id": ["1"]}) if name == "a.parquet" else b"id\n1\n"
    found = read_back(bucket, data, f"raw/year=2024/city=a%2Fb/id=2/zip=__HIVE_DEFAULT_PARTITION__/{name}")
    assert found == [{"id": "1", "year": "2024", "city": "a/b", "zip": None}]


def test_no_folder_has_the_name_of_a_field(bucket):
    harness = SinkHarness(S3Sink, bucket | {"folders": "hour"}, "p")
    harness.write([{"Hour": 7}, {"date": 1, "record_date": 2}])
    assert list(objects(bucket)) == [
        f"records/record_date=1970-01-01/record_hour=00/p+records+0+{0:020}.parquet"
    ]
    assert [one.value for one in harness.dead_letters] == [b'{"date":1,"record_date":2}']


def test_the_folders_keep_their_names_and_give_no_columns_on_request(bucket):
    SinkHarness(S3Sink, bucket | {"rename_folders": False}, "p").write([{"hour": 1}, {"date": 2}])
    assert list(objects(bucket)) == [f"records/date=1970-01-01/p+records+0+{0:020}.parquet"]
    store_of(bucket).put("region=eu/a.jsonl", b'{"n":1}\n')
    records = SourceHarness(S3Source, bucket | {"folder_columns": False}).read(3)
    assert records[-1].value == b'{"n":1}'


def test_the_types_of_a_source_pass_through_parquet():
    original = pa.table(
        {
            "price": pa.array([Decimal("1234567890123456.78"), None], pa.decimal128(18, 2)),
            "at": pa.array([1, 2**62], pa.timestamp("ns", "UTC")),
            "day": pa.array([0, 3_000_000], pa.date32()),
            "time": pa.array([1, None], pa.time64("us")),
            "small": pa.array([1, -1], pa.int16()),
            "ratio": pa.array([0.1, float("inf")], pa.float32()),
            "data": pa.array([b"\xff", b""]),
            "days": pa.array([[1, None], []], pa.list_(pa.date32())),
            "items": pa.array([[{"day": 1}, None], None], pa.list_(pa.struct({"day": pa.date32()}))),
        }
    )
    ((types, found, _),) = parquet_rows(io.BytesIO(parquet(original)))
    assert table(parquet_of(found, {}, types)).equals(original)
    odd = [{"day": "infinity", "small": 1.5, "days": "[0:1]={}"}]
    assert table(parquet_of(odd, {}, types)).to_pylist() == odd


def test_a_declared_column_has_one_type_in_every_file():
    types = {kind: DataType(kind) for kind in ("uuid", "decimal", "duration")}
    assert table(parquet_of([dict.fromkeys(types)], {}, types)).schema.types == [pa.string()] * 3


def test_a_field_that_a_struct_does_not_declare_is_kept():
    data = parquet_of([{"at": {"x": 1, "y": 2}}], {}, {"at": struct_type({"x": DataType("int8")})})
    assert table(data).to_pylist() == [{"at": '{"x":1,"y":2}'}]


def test_duckdbs_intervals_are_no_bytes(tmp_path):
    row = "SELECT MAP {1: 2} AS before, [INTERVAL '1 month 2 days 3.5 seconds'] AS waits, 'a'::BLOB AS after"
    with duckdb.connect() as database:
        database.execute(f"COPY ({row}) TO '{tmp_path / 'a.parquet'}'")
    ((_, found, _),) = parquet_rows(io.BytesIO((tmp_path / "a.parquet").read_bytes()))
    assert found == [{"before": [[1, 2]], "waits": ["P1M2DT3.5S"], "after": b"a"}]


def test_the_source_goes_on_within_an_object(bucket, monkeypatch):
    monkeypatch.setattr(source, "BATCH_RECORDS", 2)
    store_of(bucket).put("a b/Q1%20.CSV", "\ufeffReport\r\n\r\nid;name\r\n1;Zoë\r\n2;Bo\r\n3;Cy\r\n".encode())
    store_of(bucket).put("b.jsonl.gz", gzip.compress(b'{"id":4}\n'))
    found = check_source(S3Source, bucket | {"follow": False})
    assert [int(json.loads(one.value)["id"]) for one in found] == [1, 2, 3, 4]


def test_a_half_read_object_waits_for_its_encoding_and_then_goes_on(bucket):
    tag = store_of(bucket).put("a.csv", "n\n1\n2\né\n".encode("utf-16"))["e_tag"]

    def read(**settings):
        harness = SourceHarness(S3Source, bucket | {"follow": False} | settings)
        harness.output.commit([], {"a.csv": {"tag": tag, "records": 2, "done": False}})
        return [json.loads(one.value) for one in harness.read()]

    with pytest.raises(FatalError, match=r"a\.csv .* line 1: this is not UTF-8 .* encoding cp1252"):
        read()
    assert read(encoding="utf-16") == [{"n": "é"}]


@pytest.mark.parametrize("kind", ["parquet", "jsonl.gz"])
def test_a_source_that_is_killed_within_an_object_would_leave_no_file(bucket, kind, monkeypatch, tmp_path):
    monkeypatch.setattr(source, "BATCH_RECORDS", 1)
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    SinkHarness(S3Sink, bucket | {"format": kind}).write([{"n": 1}, {"n": 2}])
    harness, left = SourceHarness(S3Source, bucket | {"follow": False}), []
    harness.output.step = lambda _: left.extend(tmp_path.iterdir())
    assert (len(harness.read()), left) == (2, [])


def test_new_and_replaced_objects_are_read_and_damaged_ones_set_aside(bucket):
    store, harness = store_of(bucket), SourceHarness(S3Source, bucket | {"every": "10ms", "max_object": 1000})
    damaged = {
        "1.parquet": b"no",
        "2.json.gz": b"no",
        "3.png": b"no",
        "4.jsonl.gz": gzip.compress(b"1\n" * 600),
    }
    for name, data in (damaged | {"5.jsonl": b"1\nno\n2\n", "_tmp/6.jsonl": b"6"}).items():
        store.put(name, data)
    harness.read(2)
    store.put("0.jsonl", b"3")
    store.put("5.jsonl", b"4")
    assert [one.value for one in harness.read(4)] == [b"1", b"2", b"3", b"4"]
    assert [one.value for one in harness.dead_letters] == [*(name.encode() for name in damaged), b"no"]


@pytest.mark.parametrize(
    "metadata",
    ["_delta_log/00000000000000000000.json", "metadata/00001-a.metadata.json", ".hoodie/hoodie.properties"],
)
def test_the_folder_of_a_table_is_refused_since_it_keeps_removed_rows(bucket, metadata):
    for name in (f"accounts/{metadata}", "accounts/data/old.parquet", "accounts-export/all.jsonl"):
        store_of(bucket).put(name, b"1")
    with pytest.raises(FatalError, match="accounts/ holds a table"):
        SourceHarness(S3Source, bucket).read(1)
    with pytest.raises(FatalError, match="accounts/ holds a table"):
        SourceHarness(S3Source, bucket | {"prefix": f"{bucket['prefix']}/accounts/data"}).read(1)
    for selection in ({"match": "accounts-export/*"}, {"prefix": f"{bucket['prefix']}/accounts-export"}):
        assert len(SourceHarness(S3Source, bucket | selection).read(1)) == 1


@pytest.mark.parametrize("folder", ["data", "day=1"])
def test_keys_that_cannot_rule_out_a_table_above_the_prefix_are_refused(bucket, monkeypatch, folder):
    for name in (folder, "export"):
        store_of(bucket).put(f"{name}/a.parquet", b"damaged")
    real_store = S3SourceSettings.store

    def forbidden(*_, **__):
        raise ObjectStoreRefusal("access denied")

    def limited_store(settings):
        return real_store(settings) if settings.prefix else SimpleNamespace(list=forbidden)

    def reads(name, **more):
        harness = SourceHarness(
            S3Source, bucket | {"prefix": f"{bucket['prefix']}/{name}", "follow": False} | more
        )
        harness.read()
        return len(harness.dead_letters) == 1

    monkeypatch.setattr(S3SourceSettings, "store", limited_store)
    with pytest.raises(FatalError, match=f"{folder}/ may be a part of a table"):
        reads(folder)
    assert reads(folder, outside_table=True)
    assert reads("export")


@pytest.mark.parametrize("selection", [{"prefix": "/2026-05"}, {"match": "*.csv"}])
def test_a_run_that_selects_nothing_fails(bucket, selection):
    store_of(bucket).put("2026-05-01.jsonl", b"1")
    settings = (
        bucket | selection | {"follow": False, "prefix": bucket["prefix"] + selection.get("prefix", "")}
    )
    with pytest.raises(FatalError, match=next(iter(selection))):
        SourceHarness(S3Source, settings).read()


def test_an_inbox_that_was_emptied_is_no_error(bucket):
    store_of(bucket).put("a.jsonl", b"1")
    harness = SourceHarness(S3Source, bucket | {"follow": False})
    harness.read()
    store_of(bucket).delete("a.jsonl")
    assert [len(harness.read()) for _ in range(2)] == [1, 1]


def test_an_archived_object_becomes_a_dead_letter():
    def entry(name):
        return f"<Contents><Key>{name}</Key><Size>1</Size><ETag>t</ETag><LastModified>2020-01-01T00:00:00Z</LastModified></Contents>"

    class Handler(BaseHTTPRequestHandler):  # SeaweedFS has no storage classes
        def do_GET(self):
            status, body = 200, f"<ListBucketResult>{entry('a.jsonl')}{entry('b.jsonl')}</ListBucketResult>"
            if self.path.endswith("a.jsonl"):
                status, body = 403, "<Error><Code>InvalidObjectState</Code></Error>"
            elif self.path.endswith("b.jsonl"):
                body = "2"
            self.send_response_only(status)
            self.send_header("Content-Length", str(len(body)))
            self.send_header("ETag", "t")
            self.end_headers()
            self.wfile.write(body.encode())

    with HTTPServer(("127.0.0.1", 0), Handler) as site:
        threading.Thread(target=site.serve_forever, args=[0.02], daemon=True).start()
        settings = {"bucket": "b", "access_key": "a", "secret_key": "s"}
        harness = SourceHarness(S3Source, settings | {"endpoint": f"http://127.0.0.1:{site.server_port}"})
        try:
            assert [record.value for record in harness.read(1)] == [b"2"]
        finally:
            site.shutdown()
    assert [letter.value for letter in harness.dead_letters] == [b"a.jsonl"]


def test_a_wrong_key_is_named_but_not_shown(bucket):
    with pytest.raises(FatalError, match="check the keys") as caught:
        SinkHarness(S3Sink, bucket | {"secret_key": "mistaken"}).write([{"n": 1}])
    assert "mistaken" not in str(caught.value)


def test_the_environment_does_not_redirect_an_endpoint(bucket, monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL_S3", f"http://127.0.0.1:{steady_port()}")
    SinkHarness(S3Sink, bucket).write([{"n": 1}], timeout_s=20)
    assert [row["n"] for row in rows(bucket)] == [1]


def test_a_name_that_cannot_be_listed_is_not_waited_for():
    entry = "<Key>a//b</Key><Size>1</Size><LastModified>2020-01-01T00:00:00Z</LastModified>"

    class Handler(BaseHTTPRequestHandler):  # SeaweedFS cannot store such a name
        def do_GET(self):
            self.send_response_only(200)
            self.end_headers()
            self.wfile.write(f"<ListBucketResult><Contents>{entry}</Contents></ListBucketResult>".encode())

    with HTTPServer(("127.0.0.1", 0), Handler) as site:
        threading.Thread(target=site.handle_request, daemon=True).start()
        settings = {"bucket": "b", "access_key": "a", "secret_key": "s"}
        with pytest.raises(FatalError, match=r"a//b.*rename"):
            SourceHarness(S3Source, settings | {"endpoint": f"http://127.0.0.1:{site.server_port}"}).read()


def test_the_manuals_sink_waits_for_the_store(s3, bucket, broker, tmp_path, monkeypatch):
    for name in ("access_key", "secret_key"):
        monkeypatch.setenv(f"S3_{name.upper()}", bucket[name])
    place = f'"lake"\nendpoint = "{bucket["endpoint"]}"\nprefix = "{bucket["prefix"]}"\nevery = "10ms"'
    broker.produce("readings", '{"celsius": 1}')
    with running(broker, example("s3.md", 0, tmp_path, {'"lake"': place})) as run:
        wait_until(lambda: run.progress.written == 1)
        s3.kill()
        broker.produce("readings", '{"celsius": 2}')
        wait_until(lambda: run.progress.state in ("waiting", "failed"))
        s3.start()
        wait_until(lambda: run.progress.written == 2 or run.progress.state == "failed")
    assert [(row["celsius"], row["_offset"]) for row in rows(bucket)] == [(1, 0), (2, 1)]


def test_files_after_a_cut_get_new_names_and_the_manifest_keeps_the_epoch(bucket):
    manifest = PartitionManifest(store_of(bucket), "p", PLACE)
    manifest.take_over()
    manifest.commit([], SinkOffset(9, 7).at_epoch(7, 0), 5)
    after_cut = SinkOffset(9, 7).at_epoch(7, 1000)
    assert (manifest.generation_of(after_cut, 9), manifest.generation_of(after_cut, 5)) == (0, 1)
    manifest.commit([], after_cut, 5)
    successor = PartitionManifest(store_of(bucket), "p", PLACE)
    successor.take_over()
    assert successor.offset.position == after_cut.position
    assert successor.generation_of(SinkOffset(12, 7), 9) == 1


@pytest.mark.parametrize(
    ("declared", "texts"),
    [
        (DataType("date"), ["0000-01-01", "2024-02-29", "2023-02-29", "9999-12-31", "2024-02-29\n"]),
        (DataType("timestamp"), ["0001-01-01T00:00:00", "1969-12-31T23:59:59.5", "2024-01-01T24:00:00"]),
        (DataType("timestamp", has_zone=True), ["9999-12-31T23:59:59.999999Z", "2024-01-01T23:59:60Z"]),
        (DataType("decimal", precision=4, scale=2), ["-99.99", "0.5", "-0", "100", "1.234", "1.230", "NaN"]),
        (DataType("decimal", precision=2, scale=2), ["0.99", "-0.01", "1.0"]),
        (DataType("decimal", precision=40, scale=0), ["9" * 40, "9" * 41, "007"]),
    ],
)
def test_arrow_parses_usual_texts_to_the_values_that_the_conversion_gives(declared, texts):
    def outcome(writing, text):
        try:
            return writing.array([text, None])
        except (ValueError, TypeError):
            return None

    quick = arrow_writing(declared)
    for text in texts:
        assert outcome(quick, text) == outcome(quick._replace(usual_text=""), text), text
