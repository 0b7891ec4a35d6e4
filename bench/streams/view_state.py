"""How a view's speed and memory depend on the size of its state: `python bench/streams/view_state.py [VIEW]`.

The view's tasks run on the engine's own stores in SQLite, without a broker. Each change updates a random order, and
each batch of changes is one commit. A "row of state" is an entry in one of the view's stores.

The view itself writes the first 100,000 rows of state. For a larger size, copies of those rows under neighbouring keys
are written straight into the stores, so the rows that the changes touch are spread evenly over the whole file.
"""

import argparse
import json
import resource
import sqlite3
import tempfile
import time
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing
from pathlib import Path
from random import Random

from rafka.client.offsets import TopicPartition
from rafka.client.views import SourceSchemas, ViewSource
from rafka.sql.views.planner import ViewPlanner, definition_of
from rafka.streams.operators.state import entries
from rafka.streams.runtime.engine.storage import ChangelogCheckpoint, StateUpdate, TransactionalStore
from rafka.streams.runtime.sqlite import SqliteStorage
from rafka.streams.task import StreamTask

BASE_ROWS = 100_000
BATCH = 2_000
CUSTOMERS = 4_000
CHECKPOINT = ChangelogCheckpoint(b"", 0, 0)
VIEWS = {
    "sum": "SELECT customer, count(*) AS n, sum(total) AS total FROM latest(orders) GROUP BY customer",
    "max": "SELECT customer, count(*) AS n, sum(total) AS total, max(total) AS most FROM latest(orders) GROUP BY 1",
    "top": "SELECT id, total FROM latest(orders) ORDER BY total DESC LIMIT 10",
    "join": "SELECT o.id, o.total, c.name FROM latest(orders) o JOIN latest(customers) c ON o.customer = c.id",
}
TABLES = {
    "orders": {"id": "BIGINT", "customer": "BIGINT", "total": "DECIMAL(12,2)"},
    "customers": {"id": "BIGINT", "name": "VARCHAR"},
}


class RunningView:
    """The tasks of a view with one partition, on the state in a file."""

    def __init__(self, query, path):
        sources = {
            f"latest({topic})": ViewSource(topic, columns, {name: name for name in columns}, is_latest=True)
            for topic, columns in TABLES.items()
            if topic in query
        }
        schemas = {table: SourceSchemas([], [], ["id"]) for table in sources}
        view = definition_of("view", query, sources, 1, {}, is_view=True, schemas=schemas)
        parts = ViewPlanner(view.query, sources, 1, None).topology(view).plan("bench").subtopologies
        self.storage = SqliteStorage(path)
        self.stores = {
            TopicPartition(store.name, 0): TransactionalStore(self.storage, TopicPartition(store.name, 0))
            for part in parts
            for store in part.stores
        }
        self.commit()
        counts = {topic: 1 for part in parts for topic in (*part.input_topics, *part.sink_topics)}
        by_name = {changelog.topic: store for changelog, store in self.stores.items()}
        self.readers = {}
        for part in parts:
            self.readers |= dict.fromkeys(part.input_topics, StreamTask(part, 0, by_name, counts))
        self.written = Counter()

    def process(self, topic, values):
        """Process one batch to its end, and commit it."""
        records = [(b"%07d--" % value["id"], json.dumps(value).encode(), (), 0) for value in values]
        pending = [(topic, records)]
        for name, rows in pending:
            if task := self.readers.get(name):
                task.process(name, [(*row, 0) for row in rows])
                task.end_batch()
                task.flush()
                pending += [(output, results) for (output, _), results in task.take_output().items()]
            else:
                self.written[name] += len(rows)
        self.commit()

    def commit(self):
        self.storage.write([StateUpdate(log, store.seal(), CHECKPOINT) for log, store in self.stores.items()])
        for store in self.stores.values():
            store.forget_sealed()

    def state_rows(self):
        return sum(1 for store in self.stores.values() for _ in entries(store, b"", b"\xff"))


def orders_of(ids, random):
    return [
        {"id": number, "customer": number % CUSTOMERS, "total": random.randrange(10**6) / 100}
        for number in ids
    ]


def load(query, path):
    """Let the view process orders until it has BASE_ROWS rows of state. Return the numbers of orders and of rows."""
    view, random, orders = RunningView(query, path), Random(0), 0
    with closing(view.storage):
        view.process("customers", [{"id": number, "name": f"name {number}"} for number in range(CUSTOMERS)])
        while (rows := view.state_rows()) < BASE_ROWS:
            view.process("orders", orders_of(range(orders, orders + 2 * BATCH), random))
            orders += 2 * BATCH
    return orders, rows


def pad(path, copies):
    """Copy each row of state with other values in the ninth and tenth byte of its key. Return the rows' count."""
    with closing(sqlite3.connect(path)) as database:
        database.executescript("PRAGMA journal_mode = OFF; CREATE TEMP TABLE infixes (infix BLOB)")
        database.executemany(
            "INSERT INTO infixes VALUES (?)", [(number.to_bytes(2),) for number in range(copies)]
        )
        for (number,) in database.execute("SELECT number FROM copies").fetchall():
            database.executescript(f"""
                CREATE TEMP TABLE originals AS SELECT * FROM copy_{number};
                INSERT OR IGNORE INTO copy_{number}
                    SELECT CAST(substr(key, 1, 8) || infix || substr(key, 11) AS BLOB), value
                    FROM originals CROSS JOIN infixes;
                DROP TABLE originals""")
        tables = database.execute("SELECT 'copy_' || number FROM copies").fetchall()
        return sum(database.execute(f"SELECT count(*) FROM {table}").fetchone()[0] for (table,) in tables)


def measure(query, path, orders, changes):
    """Return the changes for each second of CPU, and the peak memory in MiB."""
    view, random, seconds = RunningView(query, path), Random(time.time_ns()), 0
    batch_count = max(1, changes // BATCH)
    with closing(view.storage):
        for _ in range(batch_count):
            batch = orders_of(random.sample(range(orders), BATCH), random)
            began = time.process_time()
            view.process("orders", batch)
            seconds += time.process_time() - began
    assert view.written.keys() == {"view"}, view.written
    return batch_count * BATCH / seconds, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024


def in_new_process(function, *arguments):
    with ProcessPoolExecutor(1) as pool:
        return pool.submit(function, *arguments).result()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("view", nargs="?", choices=VIEWS, default="max")
    parser.add_argument("--rows", type=int, default=10_000_000, help="the larger size of the state")
    parser.add_argument("--changes", type=int, default=10_000)
    options = parser.parse_args()
    query = VIEWS[options.view]
    with tempfile.TemporaryDirectory() as folder:
        path = f"{folder}/state"
        orders, rows = in_new_process(load, query, path)
        print(f"{query}\n{'rows of state':>14} {'changes/s':>10} {'peak MiB':>9} {'file MiB':>9}")
        for copies in (0, -(-options.rows // rows) - 1):
            if copies:
                rows = in_new_process(pad, path, copies)
            rate, memory = in_new_process(measure, query, path, orders, options.changes)
            size = Path(path).stat().st_size >> 20
            print(f"{rows:>14,} {rate:>10,.0f} {memory:>9.0f} {size:>9,}", flush=True)


if __name__ == "__main__":
    main()
