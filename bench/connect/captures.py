"""Captures from PostgreSQL and MySQL: a snapshot, then one large transaction, then transactions of one row."""

import io
import json
from contextlib import ExitStack
from functools import partial
from urllib.request import urlopen

import fastavro
import msgspec

from bench.streams.harness import read
from rafka.client import Consumer, TopicPartition
from tests.connect.services import wait_until

ALTERNATING_TABLES = 4


class PostgresTables:
    """Makes tables of 8 columns, or wide ones of 32, with JSON and arrays."""

    COLUMNS = """id bigint PRIMARY KEY, customer int, item text, note text, total numeric(10,2), weight float8,
    paid bool, placed timestamptz"""
    ROW = (
        "n, n % 1000, 'item ' || n % 97, md5(n::text), n % 10000 / 4.0, n / 7.0, n % 2 = 0, clock_timestamp()"
    )
    WIDE_COLUMNS = (
        "address{0} jsonb, sizes{0} int[], tags{0} text[], day{0} date, count{0} int, label{0} text"
    )
    WIDE_CELLS = """jsonb_build_object('street', 'Main Street ' || n, 'floor', n % 9, 'lines', ARRAY[n, 2]),
    ARRAY[n % 5, n, 3], ARRAY['new', 'gift ' || n % 7], date '2024-01-01' + n % 365, n, 'label ' || n"""

    def __init__(self, bed, *, is_wide=False):
        self._server = bed.postgres
        self.source_settings = {"type": "postgres", **self._server.settings}
        repeats = range(4 if is_wide else 0)
        self._columns = ", ".join([self.COLUMNS, *map(self.WIDE_COLUMNS.format, repeats)])
        self._row = ", ".join([self.ROW, *(self.WIDE_CELLS for _ in repeats)])

    def create(self, table):
        self._server.run(f"CREATE TABLE {table} ({self._columns})")

    def insert(self, table, first, last):
        self._server.run(f"INSERT INTO {table} SELECT {self._row} FROM generate_series({first}, {last}) n")

    def insert_singly(self, tables, first, last):
        """Commit one transaction for each id, with a row for each table."""
        inserts = "".join(f"INSERT INTO {table} VALUES ({self._row}); " for table in tables)
        self._server.run(f"DO $$ BEGIN FOR n IN {first}..{last} LOOP {inserts} COMMIT; END LOOP; END $$")

    def is_followed(self):
        return self._server.run("SELECT 1 FROM pg_stat_replication WHERE state = 'streaming'")

    def content(self, table):
        return self._server.run(f"SELECT id, note, total::text FROM {table} ORDER BY id")

    def drop(self, table):
        self._server.drop_slots()
        self._server.run(f"DROP TABLE {table}")


class MysqlTables:
    """Makes tables with the same 8 columns."""

    COLUMNS = """id BIGINT PRIMARY KEY, customer INT, item VARCHAR(40), note VARCHAR(100), total DECIMAL(10,2),
    weight DOUBLE, paid BOOL, placed TIMESTAMP(6)"""
    ROW = "n, n % 1000, CONCAT('item ', n % 97), HEX(n * 987654321987), n % 10000 / 4, n / 7e0, n % 2, SYSDATE(6)"

    def __init__(self, bed):
        self._server = bed.mysql
        self.source_settings = {"type": "mysql", **self._server.reading()}

    def create(self, table):
        self._server.run(f"CREATE TABLE {table} ({self.COLUMNS})")

    def insert(self, table, first, last):
        numbers = (
            f"WITH RECURSIVE ids(n) AS (SELECT {first} UNION ALL SELECT n + 1 FROM ids WHERE n < {last})"
        )
        self._server.run(
            f"SET cte_max_recursion_depth = {last}; INSERT INTO {table} {numbers} SELECT {self.ROW} FROM ids"
        )

    def insert_singly(self, tables, first, last):
        inserts = "".join(f"INSERT INTO {table} VALUES ({self.ROW}); " for table in tables)
        loop = f"WHILE n <= {last} DO START TRANSACTION; {inserts} COMMIT; SET n = n + 1; END WHILE"
        self._server.run(
            f"CREATE PROCEDURE fill(n BIGINT) BEGIN {loop}; END; CALL fill({first}); DROP PROCEDURE fill"
        )

    def is_followed(self):
        return self._server.run(
            "SELECT 1 FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'"
        )

    def content(self, table):
        return list(self._server.run(f"SELECT id, note, CAST(total AS CHAR) FROM {table} ORDER BY id"))

    def drop(self, table):
        self._server.run(f"DROP TABLE {table}")


class Arrivals:
    """Tells how far a topic has got whose rows have ascending ids, in their keys if they have any."""

    def __init__(self, consumer, topic):
        self._consumer = consumer
        self._partition = TopicPartition(topic, 0)
        self._markers = 0
        consumer.assign([self._partition])

    def latest_id(self, goal):
        """Offsets also count transactions' markers, so near the goal the last record decides."""
        end = self._consumer.end_offsets([self._partition])[self._partition]
        if end < goal:
            return max(0, end - self._markers)
        self._consumer.seek(self._partition, end - 3)
        record = self._consumer.poll(30)[-1]
        last = json.loads(record.key or record.value)["id"]
        self._markers = end - last
        return last


def row_reader(bed, form, topic):
    """Return the function that decodes a value of a topic to its row."""
    if form == "avro":
        with urlopen(f"{bed.registry['url']}/subjects/{topic}-value/versions/latest") as response:
            schema = fastavro.parse_schema(json.loads(json.load(response)["schema"]))
        return lambda value: fastavro.schemaless_reader(io.BytesIO(value[5:]), schema)
    return msgspec.json.decode if form == "rows" else lambda value: msgspec.json.decode(value)["after"]


def check_and_drop(bed, database, form, table, topic):
    batches = read(bed.admin, bed.bootstrap, topic, partitions=1)
    rows = map(row_reader(bed, form, topic), (value for batch in batches for _, value, *_ in batch))
    assert [(row["id"], row["note"], str(row["total"])) for row in rows] == database.content(table)
    database.drop(table)
    bed.admin.delete_topic(topic)


def new_table(bed, database, pipeline, table):
    """Create a table, and return its topic, which has the name that Debezium gives it."""
    database.create(table)
    topic = f"{pipeline}.public.{table}"
    bed.admin.create_topic(topic, partitions=1, configs={"retention.ms": "-1"})
    return topic


def capture(tables_of, form, side, bed, *, row_share=1.0):
    """Yield the jobs of one table with their costs. It gets `row_share` of the usual number of rows."""
    database, table, rows = tables_of(bed), bed.new_name(), int(bed.rows * row_share)
    topic = new_table(bed, database, table, table)
    database.insert(table, 1, rows)
    backlogs = {
        "one large transaction": (rows, 2 * rows, partial(database.insert, table)),
        "transactions of one row": (2 * rows, 2 * rows + rows // 2, partial(database.insert_singly, [table])),
    }
    with ExitStack() as stack:
        consumer = stack.enter_context(Consumer(bed.bootstrap, isolation_level="read_uncommitted"))
        arrivals = Arrivals(consumer, topic)
        source = stack.enter_context(side.capture(database, table, [table], form))
        in_snapshot = partial(arrivals.latest_id, rows)
        yield "snapshot", source.measure(source.await_rows(in_snapshot, 1), in_snapshot, rows)
        for job, (before, goal, insert) in backlogs.items():
            wait_until(database.is_followed)
            write_backlog = partial(insert, before + 1, goal)
            yield job, source.measure_backlog(write_backlog, partial(arrivals.latest_id, goal), before, goal)
    check_and_drop(bed, database, form, table, topic)


def alternating_tables(tables_of, side, bed):
    """Yield the cost of transactions that each have one row for each of several tables."""
    database, pipeline = tables_of(bed), bed.new_name()
    tables = [bed.new_name() for _ in range(ALTERNATING_TABLES)]
    topics = [new_table(bed, database, pipeline, table) for table in tables]
    first_ids, last_id = 10, bed.rows // len(tables)
    database.insert_singly(tables, 1, first_ids)

    def arrived(goal):
        return len(tables) * arrivals.latest_id(goal)

    with ExitStack() as stack:
        consumer = stack.enter_context(Consumer(bed.bootstrap, isolation_level="read_uncommitted"))
        arrivals = Arrivals(consumer, topics[-1])
        source = stack.enter_context(side.capture(database, pipeline, tables, "rows"))
        before, goal = len(tables) * first_ids, len(tables) * last_id
        source.await_rows(partial(arrived, first_ids), before)
        wait_until(database.is_followed)
        write_backlog = partial(database.insert_singly, tables, first_ids + 1, last_id)
        yield "", source.measure_backlog(write_backlog, partial(arrived, last_id), before, goal)
    for table, topic in zip(tables, topics, strict=True):
        check_and_drop(bed, database, "rows", table, topic)
