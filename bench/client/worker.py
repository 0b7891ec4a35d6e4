"""The cost of an empty job: `Worker` on Rafka beside Dramatiq on Redis.

    python bench/client/worker.py [--jobs 4000] [--runs 3] [--redis-server PATH]

Each worker is one process, and empties a queue that was filled before. The first jobs are not measured, and a run ends
when every job has been seen. CPU time is that of the worker and the server together, and memory that of the worker.
Both servers have their default settings, so Rafka syncs each acknowledgement to disk and Redis does not. The workers
take turns, and the figures are medians. With `--redis-server`, the first run downloads Dramatiq. Needs Linux.
"""

import argparse
import os
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from bench.streams.harness import Cost, cpu_s, environment, peak_mb, print_row, take_turns
from rafka.common.hosting.ports import steady_port

WARM_UP_JOBS = 300
PRELUDE = f"""
import itertools, json, os, sys, time
address, queue = sys.argv[1:3]
threads, prefetch, jobs = map(int, sys.argv[3:])
jobs += {WARM_UP_JOBS}
waiting, counter = set(range(jobs)), itertools.count(1)
def handle(job):
    waiting.discard(job["id"])
    if next(counter) == {WARM_UP_JOBS} or not waiting:
        print(flush=True)
"""
RAFKA = """
from rafka.client import Producer, Worker
with Producer(address) as producer:
    for number in range(jobs):
        producer.enqueue(queue, json.dumps({"id": number}))
options = {"group_id": queue, "declare": True, "concurrency": threads, "prefetch": prefetch}
Worker(address, queue, handler=lambda record: handle(json.loads(record.value)), **options).run()
"""
DRAMATIQ = """
os.environ["dramatiq_queue_prefetch"] = str(prefetch)
import dramatiq
from dramatiq.brokers.redis import RedisBroker
broker = RedisBroker(url=f"redis://{address}")
actor = dramatiq.actor(handle, broker=broker, queue_name=queue)
for number in range(jobs):
    actor.send({"id": number})
dramatiq.Worker(broker, worker_threads=threads).start()
time.sleep(600)
"""
ROWS = {
    "1 thread": (1, 0),
    "4 threads": (4, 0),
    "4 threads, 8 ahead": (4, 8),
    "4 threads, 100 ahead": (4, 100),
}
"""The threads, and the jobs to fetch ahead. 0 is the default: none for Rafka, and two for each thread for Dramatiq."""


@contextmanager
def running(*words):
    """Run a program for the duration of a block."""
    with subprocess.Popen(
        list(map(str, words)), stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def measure(python, program, server, address, *, threads, prefetch, jobs):
    """Run a worker on a new queue, and return its cost."""
    queue = f"jobs{os.urandom(4).hex()}"
    with running(python, "-P", "-c", PRELUDE + program, address, queue, threads, prefetch, jobs) as worker:
        samples = []
        for _ in range(2):
            if not worker.stdout.readline():
                sys.exit("a worker has failed")
            samples.append((time.monotonic(), cpu_s(worker) + cpu_s(server)))
        seconds, cpu = (after - before for before, after in zip(*samples, strict=True))
        return Cost(cpu / jobs * 1e6, jobs / seconds, peak_mb(worker))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--jobs", type=int, default=4000)
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--redis-server")
    parser.add_argument(
        "--release", metavar="PYTHON", help="the interpreter of another installation of Rafka"
    )
    arguments = parser.parse_args()
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory()))
        workers = {}
        for name, python in {"rafka": sys.executable, "release": arguments.release}.items():
            if python:
                address = f"127.0.0.1:{steady_port()}"
                options = "--listen", address, "--data-dir", folder / name, "--console", "none"
                broker = stack.enter_context(running(python, "-P", "-m", "rafka", "run", *options))
                workers[name] = python, RAFKA, broker, address
        if arguments.redis_server:
            python, port = environment("dramatiq", "dramatiq[redis]==2.2.1", "hiredis"), steady_port()
            redis = stack.enter_context(
                running(arguments.redis_server, "--bind", "127.0.0.1", "--port", port, "--dir", folder)
            )
            workers["dramatiq"] = python, DRAMATIQ, redis, f"127.0.0.1:{port}"
        for title, (threads, prefetch) in ROWS.items():
            contestants = {
                name: partial(measure, *worker, threads=threads, prefetch=prefetch, jobs=arguments.jobs)
                for name, worker in workers.items()
            }
            print_row(title, take_turns(contestants, arguments.runs))


if __name__ == "__main__":
    main()
