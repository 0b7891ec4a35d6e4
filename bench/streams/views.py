"""What a view costs, beside an earlier release, Flink and DuckDB: `python bench/streams/views.py [--release PYTHON]`.

Each contestant runs each view in a process of its own, exactly once, on a Rafka broker with four partitions. After a
warm-up, the contestants take turns: a process is paused, a backlog is written, and the process is measured until it
has committed the backlog. The figures are medians. In the end, each result must equal DuckDB's.

Flink is its SQL client with one task slot, mini-batches, state on the heap, and a checkpoint every half second. It
warms up on the same backlogs, and the time of its JIT compiler is left out. It has no rows for Avro.
The figure for DuckDB is a floor: one thread runs the query once over the same JSON in files, and keeps nothing.

With `--only lone`, single records pass through the sum. With `--only idle`, one process runs 100 views without input.
With `--only lookup`, single rows are read over HTTP, from a view with as many rows as `--orders` says.
"""

import argparse
import gc
import json
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from contextlib import ExitStack, closing, contextmanager, suppress
from datetime import datetime, timedelta
from decimal import Decimal
from functools import cache, partial
from http.client import HTTPConnection
from pathlib import Path
from random import Random
from typing import NamedTuple

import duckdb
from harness import (
    KEEP_JIT_THREADS,
    PARTITIONS,
    STALL_S,
    Stalled,
    add_round_options,
    await_commits,
    batches_of,
    broker,
    clocks,
    cpu_s,
    measure,
    peak_mb,
    print_row,
    read,
    started,
    take_turns,
    total_offsets,
    warm_up,
    write,
)

from rafka.serdes import SchemaRegistry
from rafka.sql.views.catalog import ViewCatalog
from tests.jvm.support import LOGGING, jars

TABLES = {
    "bids": {"auction": "BIGINT", "bidder": "BIGINT", "price": "BIGINT", "channel": "VARCHAR", "url": "VARCHAR",
             "placed": "TIMESTAMP"},
    "orders": {"id": "BIGINT", "customer": "BIGINT", "total": "BIGINT"},
    "customers": {"id": "BIGINT", "name": "VARCHAR"},
    "pages": {"id": "BIGINT", "body": "VARCHAR"},
}  # fmt: skip
KEYS = 4000
ORDERS = 20_000
"""The default of --orders. All orders are inserted before the first round, so the backlogs consist of updates."""
BACKLOGS = 3
"""The rounds cycle through this many different backlogs."""
QUIET_S = 1.2
"""More than two of Flink's checkpoints."""
LONE_RECORDS = 30
IDLE_VIEWS = 100
IDLE_S = 10
LOOKUP_S = 3
RUN_COMMANDS = """
import json, sys
from rafka.cli.main import rafka
for words in json.loads(sys.argv[1]):
    rafka(words, standalone_mode=False)
"""


class View(NamedTuple):
    """A query, and how to feed it."""

    query: str
    key: str = ""
    """The columns of the result's primary key."""
    share: float = 1
    """Its backlog, as a part of --records."""
    is_avro: bool = False
    has_flink: bool = True
    orders: int = ORDERS

    @property
    def topics(self):
        """The sources. The first gets the backlog."""
        return [topic for topic in TABLES if topic in self.query]


PROJECTION = "SELECT auction, bidder, price * 0.908 AS euros, placed FROM bids"
SUM = "SELECT auction, count(*) AS n, sum(price) AS total FROM bids GROUP BY auction"
WINDOW = """SELECT date_trunc('minute', placed) AS opens, count(*) AS n, sum(price) AS total
    FROM bids GROUP BY date_trunc('minute', placed)"""
NEXMARK_17 = """SELECT auction, CAST(placed AS DATE) AS bid_day, count(*) AS n,
    count(*) FILTER (WHERE price < 100) AS cheap, count(*) FILTER (WHERE price BETWEEN 100 AND 899) AS usual,
    count(*) FILTER (WHERE price >= 900) AS dear, min(price) AS lowest, max(price) AS highest, avg(price) AS mean,
    sum(price) AS total FROM bids GROUP BY auction, CAST(placed AS DATE)"""
MAX = "SELECT customer, count(*) AS n, max(total) AS highest FROM latest(orders) GROUP BY customer"
JOIN = "SELECT o.id, o.total, c.name FROM latest(orders) o JOIN latest(customers) c ON o.customer = c.id"
MANY_MATCHES = "SELECT b.price, c.id FROM bids b JOIN customers c ON b.auction % 200 = c.id % 200"
VIEWS = {
    "projection": View(PROJECTION),
    "window": View(WINDOW, "opens"),
    "filter": View("SELECT auction, price FROM bids WHERE auction % 123 = 0"),
    "q17": View(NEXMARK_17, "auction, bid_day"),
    "sum": View(SUM, "auction"),
    "avro-projection": View(PROJECTION, share=0.5, is_avro=True, has_flink=False),
    "avro-sum": View(SUM, "auction", is_avro=True, has_flink=False),
    "max": View(MAX, "customer", share=0.2),
    "join": View(JOIN, "id", share=0.2),
    "many-matches": View(MANY_MATCHES, share=0.05, has_flink=False),
    "large-records": View("SELECT id, upper(body) AS body FROM pages", share=0.02, has_flink=False),
}


class Part(NamedTuple):
    """Consecutive rows of a topic."""

    topic: str
    first: int
    count: int
    orders: int = ORDERS


def parts_of(view, count):
    """Return the parts that are there before a contestant starts, and the backlogs of `count` records each."""
    topic, *tables = view.topics
    preloaded = view.orders if topic == "orders" else count // 5
    backlogs = [Part(topic, preloaded + number * count, count, view.orders) for number in range(BACKLOGS)]
    return [*(Part(table, 0, KEYS) for table in tables), Part(topic, 0, preloaded, view.orders)], backlogs


@cache
def rows_of(part):
    topic, random, began = part.topic, Random(part.first), datetime.fromisoformat("2026-01-01")
    makers = {
        "bids": lambda number: (
            random.randrange(KEYS),
            random.randrange(100_000),
            random.randrange(1000),
            random.choice(["app", "web"]),
            f"https://example.com/item/{random.randrange(10**9)}",
            str(began + timedelta(seconds=number // 100)),
        ),
        "orders": lambda number: (
            order := number if number < part.orders else random.randrange(part.orders),
            order % KEYS,
            random.randrange(10**6),
        ),
        "customers": lambda number: (number, f"customer {number}"),
        "pages": lambda number: (number, random.randbytes(10_000).hex()),
    }
    numbers = range(part.first, part.first + part.count)
    return [dict(zip(TABLES[topic], makers[topic](number), strict=True)) for number in numbers]


@cache
def json_of(part):
    return [json.dumps(row).encode() for row in rows_of(part)]


@cache
def batches_for(part, encode=None):
    """Return the batches of a part, whose values are JSON unless there is an encoder."""
    rows, now_ms = rows_of(part), time.time_ns() // 10**6
    values = map(encode, rows) if encode else json_of(part)
    keys = (None if part.topic == "bids" else b'{"id":%d}' % row["id"] for row in rows)
    return batches_of((key, value, now_ms) for key, value in zip(keys, values, strict=True))


def avro_encoder(registry, topic):
    types = {name: "long" if kind == "BIGINT" else "string" for name, kind in TABLES["bids"].items()}
    fields = [{"name": name, "type": kind} for name, kind in types.items()]
    return SchemaRegistry(registry).avro({"type": "record", "name": "Bid", "fields": fields}).encoder(topic)


@cache
def comparable(text):
    """Return a row of JSON without the differences in how the contestants spell numbers and times."""
    cells = json.loads(text, parse_float=lambda number: round(Decimal(number), 6)).values()
    return tuple(cell.replace("T", " ") if isinstance(cell, str) else cell for cell in cells)


@contextmanager
def in_duckdb(view, parts):
    """Yield a relation with the view's result over some parts, which may repeat."""
    with tempfile.TemporaryDirectory() as folder, duckdb.connect(config={"threads": 1}) as database:
        paths = {part: Path(folder, f"{part.topic}-{part.first}") for part in parts}
        for part, path in paths.items():
            path.write_bytes(b"\n".join(json_of(part)))
        for topic in view.topics:
            files = [str(paths[part]) for part in parts if part.topic == topic]
            numbered = f"SELECT *, row_number() OVER () AS position FROM read_json({files}, columns = {TABLES[topic]})"
            last = "QUALIFY position = max(position) OVER (PARTITION BY id)" * ("latest(" in view.query)
            database.execute(f"CREATE VIEW {topic} AS SELECT * EXCLUDE (position) FROM ({numbered}) {last}")
        yield database.sql(without_latest(view.query)).set_alias("result")


def expected_result(view, parts):
    with in_duckdb(view, parts) as result:
        texts = result.aggregate("to_json(result), count(*)", "ALL").fetchall()
    return comparable_rows((text.encode(), count) for text, count in texts)


def floor_us(view, count):
    """Return the CPU time for each record that DuckDB needs to turn the input into the JSON of the result."""
    preloaded, backlogs = parts_of(view, count)
    with in_duckdb(view, [*preloaded, backlogs[0]]) as result:
        began = time.process_time()
        result.project("to_json(result)").create("output")
        return (time.process_time() - began) / (preloaded[-1].count + count) * 1e6


def comparable_rows(counted_texts):
    rows = Counter()
    for text, count in counted_texts:
        rows[comparable(text)] += count
    return rows


def without_latest(query):
    return query.replace("latest(orders)", "orders").replace("latest(customers)", "customers")


class Testbed(NamedTuple):
    """A broker with a schema registry."""

    folder: Path
    bootstrap: str
    admin: object
    registry: str

    def create_views(self, python, queries):
        """Create views with the release that is to run them, and return their consumer groups."""
        commands = [
            [
                "sql",
                f"CREATE MATERIALIZED VIEW {name} AS {query}",
                "-b",
                self.bootstrap,
                "--registry",
                self.registry,
            ]
            + ["--column", "bids.placed=TIMESTAMP"] * ("bids" in query)
            for name, query in queries.items()
        ]
        subprocess.run(
            [python, "-c", RUN_COMMANDS, json.dumps(commands)],
            cwd=self.folder,
            check=True,
            capture_output=True,
        )
        definitions = ViewCatalog(self.admin, self.bootstrap).definitions()
        return [definitions[name].application for name in queries]

    def runner(self, python):
        words = [python, "-m", "rafka", "sql", "--run", "-b", self.bootstrap, "--registry", self.registry]
        return started(words, self.folder / "runner.log")


def free_address():
    with closing(socket.create_server(("127.0.0.1", 0))) as probe:
        return f"127.0.0.1:{probe.getsockname()[1]}"


@contextmanager
def testbed(*topics):
    address = free_address()
    with broker("--registry-listen", address) as (folder, bootstrap, admin):
        for topic in topics:
            admin.create_topic(topic, partitions=PARTITIONS)
        yield Testbed(folder, bootstrap, admin, f"http://{address}")


def flink(bed, view):
    """Start Flink's SQL client on a view."""
    with in_duckdb(view, [Part(topic, 0, 1) for topic in view.topics]) as result:
        types = dict(zip(result.columns, map(str, result.types), strict=True))

    def table(name, columns, key, options):
        cells = [f"{column} {kind}" for column, kind in columns.items()]
        cells += [f"PRIMARY KEY ({key}) NOT ENFORCED"] if key else []
        options |= {"topic": name, "properties.bootstrap.servers": bed.bootstrap, "value.format": "json"}
        options |= {"connector": "upsert-kafka", "key.format": "json"} if key else {"connector": "kafka"}
        settings = ", ".join(f"'{option}' = '{value}'" for option, value in options.items())
        definition = ", ".join(cells).replace("VARCHAR", "STRING").replace("HUGEINT", "BIGINT")
        return f"CREATE TABLE `{name}` ({definition}) WITH ({settings});"

    statements = []
    for topic in view.topics:
        options = {"properties.group.id": "bench", "properties.isolation.level": "read_committed"}
        options |= {"scan.startup.mode": "earliest-offset"} if topic == "bids" else {}
        statements.append(table(topic, TABLES[topic], "" if topic == "bids" else "id", options))
    options = {"sink.delivery-guarantee": "exactly-once", "sink.transactional-id-prefix": "bench"}
    statements.append(
        table("result", types, view.key, options | {"properties.transaction.timeout.ms": 600_000})
    )
    query = without_latest(view.query).replace("date_trunc('minute', placed)", "FLOOR(placed TO MINUTE)")
    statements.append(f"INSERT INTO `result` {query.replace('avg(price)', 'avg(CAST(price AS DOUBLE))')};")
    (bed.folder / "job.sql").write_text("\n".join(statements))
    settings = {
        "execution.target": "local",
        "parallelism.default": 1,
        "table.dml-sync": "true",
        "table.exec.mini-batch.enabled": "true",
        "table.exec.mini-batch.allow-latency": "500ms",
        "table.exec.mini-batch.size": 65_536,
        "pipeline.object-reuse": "true",
        "execution.checkpointing.interval": "500ms",
        "execution.checkpointing.dir": (bed.folder / "checkpoints").as_uri(),
    } | dict.fromkeys(["rest.bind-address", "jobmanager.bind-host", "taskmanager.bind-host"], "127.0.0.1")
    (bed.folder / "config.yaml").write_text("".join(f"{name}: {value}\n" for name, value in settings.items()))
    bed.admin.create_topic("result", partitions=PARTITIONS)
    java = ["java", "-Xmx1g", KEEP_JIT_THREADS, f"-Djava.io.tmpdir={bed.folder}", LOGGING]
    client = ["-cp", f"{jars('engines/flink')}/*", "org.apache.flink.table.client.SqlClient"]
    words = ["env", f"FLINK_CONF_DIR={bed.folder}", *java, *client, "-f", "job.sql", "--history", "history"]
    return started(words, bed.folder / "runner.log")


def flink_waiter(bed, process):
    """Return a function that waits until the result has grown and come to rest. It gives the clocks of that growth.

    Flink's committed offsets are no use here, because an idle source commits them up to ten seconds late.
    """
    size = 0

    def await_results():
        nonlocal size
        grown, give_up_at = None, time.monotonic() + STALL_S
        while grown is None or time.monotonic() < grown[0] + QUIET_S:
            if (new_size := total_offsets(bed.admin, "result")) > size:
                size, grown = new_size, clocks(process)
            if process.poll() is not None or time.monotonic() > give_up_at:
                raise Stalled("Flink has stalled or ended")
            time.sleep(0.02)
        return grown

    return await_results


def result_of(bed):
    appended, latest = Counter(), {}
    partitions = len(bed.admin.describe_topic("result").partitions)
    for batch in read(bed.admin, bed.bootstrap, "result", partitions=partitions):
        appended.update(row[1] for row in batch if not row[0])
        latest.update(row[:2] for row in batch if row[0])
    appended.update(filter(None, latest.values()))
    return comparable_rows(appended.items())


@contextmanager
def contestant(python, view, count):
    """Start a view, yield a function that runs a round, and check the result. Without a `python`, Flink runs."""
    topic = view.topics[0]
    written, backlogs = parts_of(view, count)
    with testbed(*view.topics) as bed:
        encode = avro_encoder(bed.registry, topic) if view.is_avro else None
        for part in written:
            write(bed.bootstrap, part.topic, batches_for(part, encode))
        (group,) = bed.create_views(python, {"result": view.query}) if python else ["bench"]
        with bed.runner(python) if python else flink(bed, view) as process:
            await_offsets = partial(await_commits, bed.admin, topic, process, group=group)
            await_results = await_offsets if python else flink_waiter(bed, process)

            def run_round():
                written.append(backlog := backlogs[len(written) % BACKLOGS])
                return measure(
                    process, bed.bootstrap, topic, batches_for(backlog, encode), count, await_results
                )

            await_results()
            yield run_round
            expected = expected_result(view, written)
            await_offsets()
            assert result_of(bed) == expected, "the result differs from DuckDB's"


def compare(view, count, pythons, options):
    """Return the median cost of each contestant."""
    with ExitStack() as stack:
        contestants = {
            name: stack.enter_context(contestant(python, view, count)) for name, python in pythons.items()
        }
        if options.flink and view.has_flink:
            contestants["Flink"] = stack.enter_context(contestant(None, view, count))
            warm_up(contestants["Flink"], options.warm_up)
        return take_turns(contestants, options.rounds)


def lone_records(python):
    """Return the median milliseconds until a record's result is committed, and those of CPU time for each."""
    with testbed("bids") as bed:
        write(bed.bootstrap, "bids", batches_for(Part("bids", 0, KEYS)))
        (group,) = bed.create_views(python, {"result": SUM})
        catalog = ViewCatalog(bed.admin, bed.bootstrap)
        partitions = catalog.partitions(["result"])
        with bed.runner(python) as process:
            await_commits(bed.admin, "bids", process, group=group)
            delays, cpu_before, random = [], cpu_s(process), Random(1)
            for number in range(LONE_RECORDS):
                time.sleep(0.15 + random.random() / 10)
                ends, began = catalog.stable_ends(partitions), time.monotonic()
                write(bed.bootstrap, "bids", batches_for(Part("bids", KEYS + number, 1)))
                while catalog.stable_ends(partitions) == ends:
                    time.sleep(0.003)
                delays.append(time.monotonic() - began)
            cpu_ms = (cpu_s(process) - cpu_before) / LONE_RECORDS * 1000
            return f"arrives after {statistics.median(delays) * 1000:.0f} ms, for {cpu_ms:.0f} ms of CPU time"


def idle_views(python):
    """Return the threads, the CPU load and the memory of a runner, while its views have no input."""
    with testbed("bids") as bed:
        write(bed.bootstrap, "bids", batches_for(Part("bids", 0, 100)))
        groups = bed.create_views(
            python, {f"view{number}": (SUM, PROJECTION)[number % 2] for number in range(IDLE_VIEWS)}
        )
        with bed.runner(python) as process:
            for group in groups:
                await_commits(bed.admin, "bids", process, group=group)
            time.sleep(5)
            cpu_before = cpu_s(process)
            time.sleep(IDLE_S)
            load = (cpu_s(process) - cpu_before) / IDLE_S
            threads = len(list(Path(f"/proc/{process.pid}/task").iterdir()))
            return f"{threads} threads, {load:.0%} of a core, {peak_mb(process):.0f} MB"


def lookups(python, orders):
    """Return the time of the first look-up by key over HTTP, and the median time and the CPU time of later ones."""
    with testbed("orders") as bed:
        write(bed.bootstrap, "orders", batches_for(Part("orders", 0, orders, orders)))
        (group,) = bed.create_views(
            python, {"result": "SELECT id, sum(total) AS total FROM orders GROUP BY id"}
        )
        address, random = free_address(), Random(1)
        words = [python, "-m", "rafka", "http", "-b", bed.bootstrap, "--listen", address]
        with bed.runner(python) as runner, started(words, bed.folder / "http.log") as server:
            await_commits(bed.admin, "orders", runner, group=group)
            connection = HTTPConnection(address)

            def look_up():
                """Return the seconds that the row of a random order has taken, or None if it is refused."""
                began, order = time.monotonic(), random.randrange(orders)
                connection.request("GET", f"/v3/clusters/-/views/result/rows?key=%5B{order}%5D")
                response = connection.getresponse()
                answer = json.load(response)
                if response.status == 413:
                    return None
                assert len(answer["rows"]) == 1, answer
                return time.monotonic() - began

            while True:
                with suppress(ConnectionRefusedError):
                    connection.connect()
                    break
                assert server.poll() is None
                time.sleep(0.1)
            if (first_s := look_up()) is None:
                return "refused as too large"
            delays, cpu_before, end = [], cpu_s(server), time.monotonic() + LOOKUP_S
            while time.monotonic() < end:
                delays.append(look_up())
            cpu_ms = (cpu_s(server) - cpu_before) / len(delays) * 1000
            later = f"{statistics.median(delays) * 1000:.1f} ms for {cpu_ms:.1f} ms of CPU time"
            return f"the first takes {first_s:.1f} s, a later one {later}, {peak_mb(server):.0f} MB"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--records", type=int, default=200_000)
    parser.add_argument(
        "--orders", type=int, default=ORDERS, help="the rows of the table for max, join and lookup"
    )
    parser.add_argument(
        "--release", metavar="PYTHON", help="the interpreter of another installation of Rafka"
    )
    parser.add_argument("--flink", action="store_true", help="run Flink too, which needs Java and Maven")
    parser.add_argument("--only", nargs="+", choices=[*VIEWS, "lone", "idle", "lookup"], default=VIEWS)
    add_round_options(parser)
    options = parser.parse_args()
    gc.disable()  # it would visit millions of cached rows again and again
    pythons = {"this": sys.executable} | ({"release": options.release} if options.release else {})
    others = {"lone": lone_records, "idle": idle_views, "lookup": partial(lookups, orders=options.orders)}
    for name in options.only:
        if name in others:
            results = map(others[name], pythons.values())
            for version, result in zip(pythons, results, strict=True):
                print(f"{name:<24} {version}: {result}", flush=True)
            continue
        view = VIEWS[name]._replace(orders=options.orders)
        count = int(options.records * view.share)
        costs = compare(view, count, pythons, options)
        print_row(name, costs | {"DuckDB": f"{floor_us(view, count):.2f} µs"})
        if options.release:
            cpu, _, memory = (
                ours / theirs for ours, theirs in zip(costs["this"], costs["release"], strict=True)
            )
            print(f"{'':<24} {cpu:.2f} x the release's CPU time, {memory:.2f} x its memory", flush=True)


if __name__ == "__main__":
    main()
