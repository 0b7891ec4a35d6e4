"""The CPU time of an empty job, in the worker and in the server: `Worker` on Rafka beside Dramatiq on Redis.

    python bench/client/worker.py [--jobs 5000] [--runs 3] [--redis-server PATH]

Each worker is one process, and empties a queue that was filled before. The first jobs are not measured. Dramatiq's
rows need `pip install 'dramatiq[redis]'` and `--redis-server`. Both servers have their default settings, so Rafka
syncs each acknowledgement to disk and Redis does not. Figures are medians. Needs Linux.
"""

import argparse
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from rafka.hosting.ports import steady_port

WARM_UP_JOBS = 300
PRELUDE = f"""
import itertools, sys, time
address, queue, jobs = sys.argv[1], sys.argv[2], int(sys.argv[3]) + {WARM_UP_JOBS}
counter = itertools.count(1)
def count(*_):
    if next(counter) in ({WARM_UP_JOBS}, jobs):
        print(flush=True)
async def count_async(_):
    count()
"""
RAFKA = """
from rafka.client import Producer, Worker
with Producer(address) as producer:
    for _ in range(jobs):
        producer.enqueue(queue, '{{"id": 1}}')
Worker(address, queue, group_id=queue, declare=True, {}).run()
"""
DRAMATIQ = """
import dramatiq
from dramatiq.brokers.redis import RedisBroker
broker = RedisBroker(url=f"redis://{{address}}")
actor = dramatiq.actor(count, broker=broker, queue_name=queue)
for _ in range(jobs):
    actor.send({{"id": 1}})
dramatiq.Worker(broker, worker_threads={}).start()
time.sleep(600)
"""
RAFKA_ROWS = {
    "Worker, 1 thread": "handler=count",
    "Worker, 4 threads": "handler=count, concurrency=4",
    "Worker, 4 threads, prefetch=8": "handler=count, concurrency=4, prefetch=8",
    "Worker, 4 threads, prefetch=100": "handler=count, concurrency=4, prefetch=100",
    "Worker, 50 tasks": "handler=count_async, concurrency=50",
}


@contextmanager
def running(*words: object) -> Iterator["subprocess.Popen[bytes]"]:
    """Run a program for the duration of a block."""
    with subprocess.Popen(
        list(map(str, words)), stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def cpu_s(process: "subprocess.Popen[bytes]") -> float:
    """Return the CPU time of all threads of a process so far."""
    fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def measure(program: str, server: "subprocess.Popen[bytes]", address: str, jobs: int) -> list[float]:
    """Return the microseconds for each job, of the worker and of the server."""
    queue = f"jobs{os.urandom(4).hex()}"
    with running(sys.executable, "-c", PRELUDE + program, address, queue, jobs) as worker:
        assert worker.stdout is not None
        samples = []
        for _ in range(2):
            if not worker.stdout.readline():
                sys.exit("a worker has failed")
            samples.append((cpu_s(worker), cpu_s(server)))
    return [(after - before) / jobs * 1e6 for before, after in zip(*samples, strict=True)]


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--jobs", type=int, default=5000)
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--redis-server")
    arguments = parser.parse_args()
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory()))
        address = f"127.0.0.1:{steady_port()}"
        options = "--listen", address, "--data-dir", folder / "data", "--console", "none"
        broker = stack.enter_context(running(sys.executable, "-m", "rafka", "run", *options))
        rows = {name: (RAFKA.format(text), broker, address) for name, text in RAFKA_ROWS.items()}
        if arguments.redis_server:
            port = steady_port()
            redis = stack.enter_context(
                running(arguments.redis_server, "--bind", "127.0.0.1", "--port", port, "--dir", folder)
            )
            rows["Dramatiq, 1 thread"] = DRAMATIQ.format(1), redis, f"127.0.0.1:{port}"
            rows["Dramatiq, 4 threads"] = DRAMATIQ.format(4), redis, f"127.0.0.1:{port}"
        results: dict[str, list[list[float]]] = {name: [] for name in rows}
        for _ in range(arguments.runs):
            for name, row in rows.items():
                results[name].append(measure(*row, arguments.jobs))
    print(f"{'µs of CPU time for each job':<34}{'worker':>8}{'server':>8}{'both':>8}")
    for name, runs in results.items():
        worker_us, server_us = map(median, zip(*runs, strict=True))
        print(f"{name:<34}{worker_us:>8.0f}{server_us:>8.0f}{worker_us + server_us:>8.0f}")


if __name__ == "__main__":
    main()
