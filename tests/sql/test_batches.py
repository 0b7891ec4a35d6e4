"""The sizes of a view's batches, the threads of a runner, and the reader by columns."""

import gc
import json
import threading
from pathlib import Path
from random import Random

import duckdb
import pytest

import rafka.testing
from rafka.client import Admin, Producer
from rafka.sql.records import SchemaReaders
from rafka.sql.spool import SpoolFormat, TopicSpool
from rafka.sql.views import steps
from rafka.sql.views.catalog import ViewCatalog
from rafka.sql.views.steps import BatchEvaluator
from rafka.streams.operators import batch_limit
from rafka.streams.runtime.shared_threads import CAN_SHARE
from tests.cli.process import until
from tests.sql.running_views import runner, sql
from tests.sql.written_bytes import Registry, records_in

LIMIT = 1 << 20


@pytest.fixture
def views(tmp_path):
    with (
        rafka.testing.broker() as broker,
        Admin(broker.bootstrap) as admin,
        runner(broker, ViewCatalog(admin, broker.bootstrap), tmp_path),
    ):
        yield broker


@pytest.fixture
def evaluations(monkeypatch):
    """The bytes of each query's input, and the number of its results."""
    sizes, run = [], BatchEvaluator.run

    def run_and_note(self, query, *tables):
        tables = list(map(list, tables))
        results = run(self, query, *tables)
        sizes.append((sum(len(row) for table in tables for row in table), len(results)))
        return results

    monkeypatch.setattr(BatchEvaluator, "run", run_and_note)
    monkeypatch.setattr(batch_limit, "BATCH_BYTES", LIMIT)
    return sizes


def thread_count():
    """Return the number of threads, on Linux with those that DuckDB has started."""
    gc.collect()  # a database that was used for planning keeps its threads until it is freed
    return len(list(Path("/proc/self/task").glob("*"))) or threading.active_count()


def produce(broker, topic, rows, **options):
    broker.create_topic(topic, 1)
    with Producer(broker.bootstrap, **options) as producer:
        for number, row in enumerate(rows, 1):
            producer.enqueue(topic, json.dumps(row).encode())
            if options and number % 5 == 0:
                producer.flush()


def test_a_backlog_of_large_records_is_taken_in_batches_of_limited_size(views, evaluations, monkeypatch):
    monkeypatch.setattr(steps, "PUT_OFF_BYTES", 2 * LIMIT)
    produce(views, "pages", [{"body": "x" * 50_000}] * 200, compression_type="gzip")
    sql(views, "CREATE MATERIALIZED VIEW sizes AS SELECT sum(length(body)) AS n FROM pages")
    until(lambda: sql(views, "FROM sizes") == [[10_000_000]], "the view is filled")
    # The sum gathers batches until one takes it beyond its limit.
    assert LIMIT / 2 < max(size_bytes for size_bytes, _ in evaluations) < 2 * LIMIT + 1.3 * LIMIT


def test_the_batches_of_a_join_with_many_matches_shrink(views, evaluations):
    produce(views, "few", [{"k": 1, "b": number} for number in range(10)])
    produce(views, "many", [{"k": 0, "a": 0}])
    sql(views, "CREATE MATERIALIZED VIEW pairs AS SELECT max(a + b) AS most FROM many JOIN few USING (k)")
    with Producer(views.bootstrap) as producer:
        producer.send("many", b'{"k": 1, "a": 0}')
        until(lambda: sql(views, "FROM pairs") == [[9]], "one side is stored")
        for number in range(1, 9001):
            producer.enqueue("many", b'{"k": 1, "a": %d}' % number)
    until(lambda: sql(views, "FROM pairs") == [[9009]], "the view is filled")
    # The first batch cannot know its matches. Its rows pass through the join's query and through the next one.
    counts = sorted(count for _, count in evaluations)
    assert counts[-1] <= 10 * batch_limit.MULTIPLYING_RECORDS
    assert counts[-3] <= LIMIT // batch_limit.ROW_BYTES


@pytest.mark.skipif(not CAN_SHARE, reason="this platform's selector takes too few sockets")
def test_the_threads_of_a_runner_do_not_grow_with_its_views(views):
    def add_views(names):
        for name in names:
            sql(views, f"CREATE MATERIALIZED VIEW {name} AS SELECT count(*) AS n FROM latest(rows)")
        for name in names:
            until(lambda name=name: sql(views, f"FROM {name}") == [[1]], "the view is filled")

    views.create_topic("rows", 2)
    with Producer(views.bootstrap) as producer:
        producer.enqueue("rows", b'{"k": 1}', key=b"1")
    add_views(["first"])
    count_before = thread_count()
    add_views(["second", "third", "fourth"])
    # The client with which the runner registers its views may have been opened meanwhile.
    until(lambda: thread_count() <= count_before + 1, "the runner has no more threads")


@pytest.mark.parametrize("form", ["json", "headers", "avro"])
@pytest.mark.parametrize("types", [{}, {"d": "DECIMAL(9,3)", "k": "INTEGER"}])
def test_a_query_sees_the_same_table_by_columns_as_record_by_record(form, types, tmp_path, monkeypatch):
    records = [(*record[1:], offset) for offset, record in enumerate(records_in(form, Random(1)))]
    spool_format = SpoolFormat({name: duckdb.sqltype(kind) for name, kind in types.items()})

    def table_of(some_records):
        spool = TopicSpool(tmp_path / "spool", {"_headers"}, SchemaReaders(Registry()), spool_format)
        spool.add(1, some_records)
        lines = [json.loads(line) for line in (tmp_path / "spool").read_bytes().splitlines()]
        return (
            lines,
            spool.select(),
            spool.schemas(),
            spool.typed_strings(),
            list(spool.warnings()),
            spool.keyless,
        )

    read_one, single_reads = TopicSpool._line, []
    monkeypatch.setattr(TopicSpool, "_line", lambda *words: single_reads.append(words[2]) or read_one(*words))
    usual = table_of(records[:400])
    assert all(value is None for _, value, *_ in single_reads)
    mixed = table_of(records)
    monkeypatch.setattr("rafka.sql.spool.in_halves", lambda _, read, rows: list(map(read, rows)))
    assert usual == table_of(records[:400])
    assert mixed == table_of(records)
