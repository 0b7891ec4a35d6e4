"""Measures a diskless topic on one real broker, whose store is a directory that delays each request.

    python bench/diskless/latency.py [--partitions 1000] [--rate 200] [--seconds 10] [--put-ms 100] [--get-ms 30]

It writes records of 1 kB to all partitions in turn, and prints the latency of their acknowledgements, the puts and the
broker's CPU time. Then it kills the broker, deletes the caches, and prints how long after the restart every partition
has taken a write again.
"""

import argparse
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from confluent_kafka import Producer

DELAYED = """
import sys, time
from rafka.cli.main import main
from rafka.objects.directory import DirectoryStore

def delay(name, seconds):
    original = getattr(DirectoryStore, name)
    setattr(DirectoryStore, name, lambda *args, **more: time.sleep(seconds) or original(*args, **more))

delay("put", int(sys.argv.pop(1)) / 1000)
delay("get", int(sys.argv.pop(1)) / 1000)
sys.exit(main())
"""


def cpu_seconds(pid: int) -> float:
    """Return a process's CPU time so far, on Linux."""
    fields = Path(f"/proc/{pid}/stat").read_text("ascii").rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


@contextmanager
def broker(scratch: Path, options: argparse.Namespace) -> Iterator[tuple[str, int]]:
    """Yield the address and the process id of a broker, and kill it afterwards."""
    ready = scratch / "ready"
    ready.unlink(missing_ok=True)
    words = [
        str(options.put_ms),
        str(options.get_ms),
        "run",
        "--listen",
        "127.0.0.1:0",
        "--log-level",
        "error",
    ]
    words += ["--data-dir", str(scratch / "data"), "--ready-file", str(ready)]
    process = subprocess.Popen(
        [sys.executable, "-c", DELAYED, *words, "--set", f"remote.storage.url={scratch}/store"]
    )
    try:
        while process.poll() is None and not (ready.exists() and ready.read_text("ascii")):
            time.sleep(0.01)
        yield ready.read_text("ascii").split()[0], process.pid
    finally:
        process.kill()
        process.wait()


def write(producer: Producer, partitions: int, count: int, rate: float) -> list[float]:
    """Write records at a rate, and return the seconds until each was acknowledged."""
    took: list[float] = []
    began = time.monotonic()
    for number in range(count):
        while (ahead := began + number / rate - time.monotonic()) > 0:
            producer.poll(ahead)
        producer.produce(
            "t",
            bytes(1000),
            partition=number % partitions,
            on_delivery=lambda error, message: error or took.append(message.latency()),
        )
    producer.flush(120)
    if len(took) < count:
        sys.exit(f"{count - len(took)} records were not acknowledged")
    return took


def producer_of(bootstrap: str) -> Producer:
    """Return a producer that retries soon."""
    return Producer({"bootstrap.servers": bootstrap, "retry.backoff.max.ms": 300})


def main() -> None:
    """Run both measurements, and print the figures."""
    parser = argparse.ArgumentParser(description=__doc__)
    for name, default in {
        "partitions": 1000,
        "rate": 200,
        "seconds": 10,
        "put-ms": 100,
        "get-ms": 30,
    }.items():
        parser.add_argument(f"--{name}", type=int, default=default)
    options = parser.parse_args()
    partitions, count = options.partitions, options.rate * options.seconds
    with tempfile.TemporaryDirectory() as name:
        scratch = Path(name)
        (scratch / "store").mkdir()
        with broker(scratch, options) as (bootstrap, pid):
            words = [
                "t",
                "--partitions",
                str(partitions),
                "--config",
                "diskless.enable=true",
                "-b",
                bootstrap,
            ]
            subprocess.run([sys.executable, "-m", "rafka", "topic", "create", *words], check=True)
            producer = producer_of(bootstrap)
            write(producer, partitions, partitions, options.rate)
            before, cpu = len(list(scratch.glob("store/segments/*/bundles/*"))), cpu_seconds(pid)
            began = time.monotonic()
            cuts = statistics.quantiles(write(producer, partitions, count, options.rate), n=100)
            took, cpu = time.monotonic() - began, cpu_seconds(pid) - cpu
            bundles = len(list(scratch.glob("store/segments/*/bundles/*")))
            print(f"p50 {cuts[49] * 1000:.0f} ms, p99 {cuts[98] * 1000:.0f} ms")
            print(f"{(bundles - before) / took:.2f} puts a second, {cpu / took:.0%} of a core")
            del producer
        for cache in scratch.glob("data/t-*"):
            shutil.rmtree(cache)
        with broker(scratch, options) as (bootstrap, pid):
            began, cpu = time.monotonic(), cpu_seconds(pid)
            write(producer_of(bootstrap), partitions, partitions, 1e9)
            took, cpu = time.monotonic() - began, cpu_seconds(pid) - cpu
            print(f"writable after {took:.1f} s and {cpu:.1f} s of CPU, from {bundles} bundles")


if __name__ == "__main__":
    main()
