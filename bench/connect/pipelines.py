"""Pipelines that read a topic or a file. Each has written a few rows before it gets its backlog."""

import csv
import sqlite3
from contextlib import closing
from functools import partial

import msgspec
import pyarrow.parquet as pq

from bench.connect.captures import Arrivals, PostgresTables
from bench.connect.orders import TYPES, json_lines, orders, produce
from bench.streams.harness import read
from rafka.client import Consumer, TopicPartition
from tests.connect.bridges import buckets

FIRST_ROWS = 100
LAKE_EVERY = "3s"
"""The setting `every` of the sinks that gather rows for a minute by default. Their rates include one such wait."""


def all_rows(bed):
    return orders(FIRST_ROWS + bed.rows)


def backlog_cost(bed, running, write, arrived):
    """Return the cost of a pipeline. `write` gives it rows, and `arrived` counts those that it has finished."""
    rows = all_rows(bed)
    write(rows[:FIRST_ROWS])
    with running as pipeline:
        pipeline.await_rows(arrived, FIRST_ROWS)
        return pipeline.measure_backlog(partial(write, rows[FIRST_ROWS:]), arrived, FIRST_ROWS, len(rows))


def topic_cost(side, bed, name, **tables):
    """Return the cost of a pipeline that reads a new topic of the same name."""
    bed.admin.create_topic(name, partitions=1)

    def committed():
        return bed.admin.group_offsets(f"connect-{name}").get(TopicPartition(name, 0), 0)

    running = side.pipeline(name, source={"type": "topic", "topic": name}, **tables)
    cost = backlog_cost(bed, running, partial(produce, bed, name), committed)
    bed.admin.delete_topic(name)
    return cost


def topic_rows(bed, topic):
    batches = read(bed.admin, bed.bootstrap, topic, partitions=1)
    rows = [msgspec.json.decode(value) for batch in batches for _, value, *_ in batch]
    bed.admin.delete_topic(topic)
    return rows


def own_fields(rows):
    """Return rows without the columns that a sink adds, in the order of their ids."""
    return sorted(({name: row[name] for name in TYPES} for row in rows), key=lambda row: row["id"])


def file_source(side, bed):
    name = bed.new_name()
    bed.admin.create_topic(name, partitions=1)
    path = bed.folder / f"{name}.jsonl"

    def append(rows):
        with path.open("ab") as file:
            file.write(msgspec.json.Encoder().encode_lines(rows))

    def arrived():
        return arrivals.latest_id(len(all_rows(bed)))

    source = {"type": "file", "path": str(path), "follow": True}
    running = side.pipeline(name, source=source, sink={"type": "topic", "topic": name})
    with Consumer(bed.bootstrap, isolation_level="read_uncommitted") as consumer:
        arrivals = Arrivals(consumer, name)
        yield "", backlog_cost(bed, running, append, arrived)
    assert topic_rows(bed, name) == all_rows(bed)


def json_file(side, bed):
    name = bed.new_name()
    path = bed.folder / f"{name}.jsonl"
    yield "", topic_cost(side, bed, name, sink={"type": "file", "path": str(path)})
    assert json_lines(path) == all_rows(bed)


def csv_file(side, bed):
    name = bed.new_name()
    path = bed.folder / f"{name}.csv"
    yield "", topic_cost(side, bed, name, sink={"type": "file", "path": str(path)})
    with path.open(newline="") as file:
        header, *lines = csv.reader(file)
    assert header == list(TYPES)
    assert lines == [
        [str(cell).replace("True", "true").replace("False", "false") for cell in row.values()]
        for row in all_rows(bed)
    ]


def parquet_in_s3(side, bed):
    name = bed.new_name()
    bucket = bed.bucket | {"prefix": name}
    yield "", topic_cost(side, bed, name, sink={"type": "s3", "every": LAKE_EVERY, **bucket})
    assert own_fields(buckets.rows(bucket)) == all_rows(bed)


def iceberg(side, bed):
    name = bed.new_name()
    folder = bed.folder / name
    sink = {"type": "iceberg", "table": "shop.orders", "folder": str(folder), "every": LAKE_EVERY}
    yield "", topic_cost(side, bed, name, sink=sink)
    tables = (pq.ParquetFile(path).read(list(TYPES)) for path in folder.rglob("*.parquet"))
    assert own_fields(row for table in tables for row in table.to_pylist()) == all_rows(bed)


def sqlite_sink(side, bed):
    name = bed.new_name()
    path = bed.folder / f"{name}.db"
    yield "", topic_cost(side, bed, name, sink={"type": "sqlite", "path": str(path)})
    with closing(sqlite3.connect(path)) as database:
        stored = database.execute(f"SELECT {', '.join(TYPES)} FROM {name} ORDER BY id").fetchall()
    assert stored == [tuple(row.values()) for row in all_rows(bed)]


def postgres_sink(side, bed):
    """Upsert rows in the form in which the side's own capture writes them."""
    table = bed.new_name()
    bed.admin.create_topic(table, partitions=1)
    tables = PostgresTables(bed)
    tables.create(table)
    write = partial(produce, bed, table, value_of=side.sink_value, headers=side.sink_headers)
    with bed.postgres.connect() as connection:

        def arrived():
            return connection.execute(f"SELECT max(id) FROM {table}").fetchone()[0] or 0

        yield "", backlog_cost(bed, side.postgres_sink(table), write, arrived)
    assert tables.content(table) == [(row["id"], row["note"], row["total"]) for row in all_rows(bed)]
    tables.drop(table)
    bed.admin.delete_topic(table)


def transforms_cost(side, bed, transforms, expected):
    name, output = bed.new_name(), bed.new_name()
    bed.admin.create_topic(output, partitions=1)
    cost = topic_cost(side, bed, name, transform=transforms, sink={"type": "topic", "topic": output})
    assert topic_rows(bed, output) == expected
    return cost


def two_transforms(side, bed):
    renamed = [
        {"buyer" if name == "customer" else name: cell for name, cell in row.items() if name != "note"}
        for row in all_rows(bed)
    ]
    transforms = [
        {"type": "select", "without": ["note"]},
        {"type": "rename", "fields": {"customer": "buyer"}},
    ]
    yield "select and rename", transforms_cost(side, bed, transforms, renamed)
    masked = [row | {"note": "***"} for row in all_rows(bed) if row["customer"] > 99]
    transforms = [{"type": "filter", "field": "customer", "above": 99}, {"type": "mask", "fields": ["note"]}]
    yield "filter and mask", transforms_cost(side, bed, transforms, masked)
