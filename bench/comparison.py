"""The CPU time and the peak memory of `rafka compare`: python bench/comparison.py ROWS [capture] [view] [sink]

A SQLite table, a topic with four partitions and a view of `latest()` all get the same rows, in random order for the
topics. They are filled directly, which is faster than running the programs. One row differs, and must be found.

Each comparison runs in its own process, and the figures are that process's alone: its user and system time, and its
peak resident memory (Linux only). ROWS must be a multiple of 20,000.
"""

import json
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

import rafka.testing
from rafka.client import Admin, Producer
from rafka.client.blocking.session import AdminSession
from rafka.client.lineage.record import PIPELINE, ProgramRecord, register_program

PARTITIONS = 4
BATCH_ROWS = 5000
STRIDE = 7_368_787
"""A prime, whose multiples visit all ids in a scattered order."""
QUERY = "SELECT id, customer, total FROM latest(orders)"
MEASURED = """
import atexit, runpy, time
peak = lambda: next(line.split()[1] for line in open("/proc/self/status") if line.startswith("VmHWM"))
atexit.register(lambda: print(time.process_time(), peak()))
runpy.run_module("rafka", run_name="__main__")
"""


def fill_topics(bootstrap: str, topics: list[str], rows: int) -> None:
    with Producer(bootstrap) as producer:
        for number, first in enumerate(range(0, rows, BATCH_ROWS)):
            ids = [index * STRIDE % rows for index in range(first, first + BATCH_ROWS)]
            keys = [b'{"id":%d}' % row_id for row_id in ids]
            values = [
                b'{"id":%d,"customer":"customer %d","total":%d}' % (row_id, row_id, row_id % 1000)
                for row_id in ids
            ]
            for topic in topics:
                # A view with state has only one partition.
                partition = number % PARTITIONS if topic == "orders" else 0
                producer.enqueue_batch(topic, values, keys=keys, partition=partition)
        producer.send("orders", b'{"id":0,"customer":"other","total":0}', key=b'{"id":0}', partition=0)


def fill_table(path: Path, rows: int) -> None:
    with closing(sqlite3.connect(path)) as database, database:
        database.executescript(
            "CREATE TABLE orders (id INTEGER PRIMARY KEY, customer TEXT, total BIGINT);"
            f"WITH RECURSIVE ids(id) AS (SELECT 0 UNION ALL SELECT id + 1 FROM ids LIMIT {rows})"
            " INSERT INTO orders SELECT id, 'customer ' || id, id % 1000 FROM ids;"
            "CREATE TABLE rafka_offsets (pipeline, topic, part, next_offset);"
        )
        offsets = [(index, rows // PARTITIONS + (index == 0)) for index in range(PARTITIONS)]
        database.executemany("INSERT INTO rafka_offsets VALUES ('sink', 'orders', ?, ?)", offsets)


def define_pipelines(session: AdminSession, folder: Path) -> None:
    table = '{ type = "sqlite", path = "shop.db", table = "orders" }'
    topic = '{ type = "topic", topic = "orders" }'
    (folder / "capture.toml").write_text(f"source = {table}\nsink = {topic}")
    (folder / "sink.toml").write_text(f"source = {topic}\nsink = {table}")
    session.perform(
        register_program,
        "connect-capture",
        ProgramRecord(kind=PIPELINE, state="stopped", outputs=("orders",)),
    )
    session.perform(
        register_program, "connect-sink", ProgramRecord(kind=PIPELINE, state="stopped", inputs=("orders",))
    )


def main(rows: int, names: list[str]) -> None:
    if rows <= 0 or rows % (PARTITIONS * BATCH_ROWS):
        sys.exit(f"ROWS must be a multiple of {PARTITIONS * BATCH_ROWS:,}")
    with (
        TemporaryDirectory() as directory,
        rafka.testing.broker() as broker,
        Admin(broker.bootstrap) as admin,
    ):

        def command(*words: str) -> list[str]:
            arguments = [sys.executable, "-c", MEASURED, *words, "--json", "-b", broker.bootstrap]
            return subprocess.run(
                arguments, stdout=subprocess.PIPE, text=True, check=False
            ).stdout.splitlines()

        broker.create_topic("orders", PARTITIONS)
        define_pipelines(AdminSession(admin, broker.bootstrap, {}), Path(directory))
        if "view" in names:
            statement = "CREATE MATERIALIZED VIEW view PRIMARY KEY (id) AS " + QUERY
            command(
                "sql", statement, "--column=id=BIGINT", "--column=customer=VARCHAR", "--column=total=BIGINT"
            )
        if names != ["view"]:
            fill_table(Path(directory, "shop.db"), rows)
        fill_topics(broker.bootstrap, ["orders", "view"] if "view" in names else ["orders"], rows)
        for name in names:
            difference, totals, usage = command("compare", name, "--pipelines", directory)
            assert (json.loads(difference)["key"], json.loads(totals)["rows"]) == ({"id": 0}, rows)
            seconds, peak_kib = map(float, usage.split())
            print(f"{name}: {rows:,} rows, {seconds:.1f} s of CPU, {peak_kib / 1024:.0f} MiB", flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2:] or ["capture", "sink", "view"])
