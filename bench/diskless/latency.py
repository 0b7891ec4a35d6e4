"""Measures a diskless topic on real brokers, whose store is a directory that delays each request.

    python bench/diskless/latency.py [--nodes 1] [--partitions 1000] [--rate 200] [--seconds 10]
                                     [--put-ms 100] [--get-ms 30]

It writes records of 1 kB to all partitions in turn, and prints the latency of their acknowledgements, the puts and the
brokers' CPU time. Then it kills the leader of `__remote_extents`, and prints when every partition has taken a write
again. In a cluster that counts from the kill. A single node is started without its caches, and it counts from then.

The delays come on top of the directory's own time. With `--store /dev/shm` that is nearly none.
"""

import argparse
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from confluent_kafka import Producer

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from bench.peers import cpu_seconds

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


def rafka(*words: object) -> None:
    """Run a command."""
    subprocess.run([sys.executable, "-m", "rafka", *map(str, words)], check=True, stdout=subprocess.DEVNULL)


@contextmanager
def brokers(
    scratch: Path, store: str, options: argparse.Namespace
) -> Iterator[tuple[str, list[subprocess.Popen[bytes]]]]:
    """Yield the addresses and the processes of all nodes, and kill them afterwards."""
    files = [scratch / f"node-{number + 1}.ready" for number in range(options.nodes)]
    with ExitStack() as stack:
        processes = []
        for ready in files:
            ready.unlink(missing_ok=True)
            words = [options.put_ms, options.get_ms, "run", "--log-level", "error", "--ready-file", ready]
            words += ["--data-dir", ready.with_suffix(""), "--set", f"remote.storage.url={store}"]
            words += ["--config", ready.with_suffix(".toml")] if files[1:] else ["--listen", "127.0.0.1:0"]
            processes.append(
                stack.enter_context(subprocess.Popen([sys.executable, "-c", DELAYED, *map(str, words)]))
            )
            stack.callback(processes[-1].kill)
        deadline = time.monotonic() + 60
        while not all(one.exists() and one.read_text("ascii") for one in files):
            if time.monotonic() > deadline or any(one.poll() is not None for one in processes):
                sys.exit("a node has not started")
            time.sleep(0.01)
        yield ",".join(one.read_text("ascii").split()[0] for one in files), processes


def write(producer: Producer, partitions: int, count: int, rate: float) -> list[float]:
    """Write records at a rate, and return the seconds until each was acknowledged."""
    took: list[float] = []
    began = time.monotonic()
    for number in range(count):
        while (ahead := began + number / rate - time.monotonic()) > 0:
            producer.poll(max(ahead, 0.001))  # it spins for less than a millisecond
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
    return Producer({"bootstrap.servers": bootstrap, "retry.backoff.max.ms": 300, "log_level": 2})


def bundles_in(store: str) -> int:
    """Count the bundles."""
    return len(list(Path(store).glob("segments/*/bundles/*")))


def measure_latency(producer: Producer, pids: list[int], store: str, options: argparse.Namespace) -> None:
    """Print the figures of steady writes."""
    write(producer, options.partitions, options.partitions, options.rate)
    before, cpu, began = bundles_in(store), sum(map(cpu_seconds, pids)), time.monotonic()
    cuts = statistics.quantiles(
        write(producer, options.partitions, options.rate * options.seconds, options.rate), n=100
    )
    took, cpu = (time.monotonic() - began) * len(pids), sum(map(cpu_seconds, pids)) - cpu
    print(f"p50 {cuts[49] * 1000:.0f} ms, p99 {cuts[98] * 1000:.0f} ms")
    print(f"each node: {(bundles_in(store) - before) / took:.2f} puts a second, {cpu / took:.0%} of a core")


def measure_takeover(producer: Producer, pids: list[int], store: str, partitions: int) -> None:
    """Print how long it takes from now until every partition has acknowledged a write."""
    began, cpu, bundles = time.monotonic(), sum(map(cpu_seconds, pids)), bundles_in(store)
    write(producer, partitions, partitions, 1e9)
    took, cpu = time.monotonic() - began, sum(map(cpu_seconds, pids)) - cpu
    print(f"writable after {took:.1f} s and {cpu:.1f} s of CPU, with {bundles} bundles in the store")


def main() -> None:
    """Run both measurements, and print the figures."""
    parser = argparse.ArgumentParser(description=__doc__)
    defaults = {"nodes": 1, "partitions": 1000, "rate": 200, "seconds": 10, "put-ms": 100, "get-ms": 30}
    for name, default in defaults.items():
        parser.add_argument(f"--{name}", type=int, default=default)
    parser.add_argument("--store", help="the directory in which the store is made")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as name, tempfile.TemporaryDirectory(dir=options.store) as store:
        scratch, partitions = Path(name), options.partitions
        if options.nodes > 1:
            rafka("cluster", "up", "--data-dir", scratch, "--nodes", options.nodes, "--port", 0)
            rafka("cluster", "down", "--data-dir", scratch)
        with brokers(scratch, store, options) as (bootstrap, processes):
            rafka(
                "topic",
                "create",
                "t",
                "--partitions",
                partitions,
                "--config",
                "diskless.enable=true",
                "-b",
                bootstrap,
            )
            producer = producer_of(bootstrap)
            measure_latency(producer, [one.pid for one in processes], store, options)
            if options.nodes > 1:
                lost = producer.list_topics(timeout=30).topics["__remote_extents"].partitions[0].leader
                processes.pop(lost - 1).kill()
                measure_takeover(producer, [one.pid for one in processes], store, partitions)
                return
            del producer
        for cache in scratch.glob("node-1/t-*"):
            shutil.rmtree(cache)
        with brokers(scratch, store, options) as (bootstrap, processes):
            measure_takeover(producer_of(bootstrap), [processes[0].pid], store, partitions)


if __name__ == "__main__":
    main()
