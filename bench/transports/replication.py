"""Measures replication to three replicas on one machine, over TCP and over UCX's shared memory.

    python bench/transports/replication.py [--flush os|fsync] [--seconds 2] [--poll-us 0 100]

Each row has a new cluster of three nodes. librdkafka writes to one partition with acks=all: first one record of 200
bytes at a time, for the latency, then records of 16 KiB as fast as they are taken. CPU is that of the three nodes.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from confluent_kafka import KafkaError, KafkaException, Message, Producer
from confluent_kafka.admin import AdminClient, NewTopic

from rafka.core.config.security.authorization import STANDARD_AUTHORIZER

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from bench.peers import cpu_seconds

TOPIC = "copied"
SMALL, LARGE = bytes(200), bytes(16 << 10)
LARGE_IN_FLIGHT = 256
IDLE_S = 1.0
AUTHORIZED = (f"authorizer.class.name={STANDARD_AUTHORIZER}", "super.users=User:ANONYMOUS")
"""UCX needs an authorizer where nodes and clients share a listener, so every row has one."""
ROW = "{:<18}{:>11}{:>10}{:>16}{:>9}{:>14}{:>12}"


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--flush", choices=["os", "fsync"], default="os")
    parser.add_argument("--seconds", type=float, default=2.0)
    parser.add_argument("--poll-us", type=int, nargs="+", default=[0, 100])
    args = parser.parse_args()
    os.environ["UCX_TLS"] = "sysv"
    rows = {"TCP": ["inter.node.transport=tcp"]} | {
        f"UCX, poll {us} µs": ["inter.node.transport=ucx", f"inter.node.ucx.poll.us={us}"]
        for us in args.poll_us
    }
    print(ROW.format("", "median µs", "p99 µs", "CPU µs/record", "MiB/s", "CPU µs/MiB", "idle CPU %"))
    for name, settings in rows.items():
        with tempfile.TemporaryDirectory(prefix="rafka-replication-") as temp:
            words = [
                word for one in (*settings, *AUTHORIZED, f"flush={args.flush}") for word in ("--set", one)
            ]
            bootstrap = cluster(temp, "up", "--port", "0", *words).strip().removeprefix("bootstrap.servers=")
            try:
                pids = [node["pid"] for node in json.loads(Path(temp, "cluster.json").read_text())["nodes"]]
                figures = measure(bootstrap, pids, args.seconds)
                check_transport(Path(temp), is_ucx=name != "TCP")
            finally:
                cluster(temp, "down")
        print(ROW.format(name, *figures), flush=True)


def cluster(directory: str, *words: str) -> str:
    command = [sys.executable, "-m", "rafka", "cluster", *words, "--data-dir", directory]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def check_transport(directory: Path, *, is_ucx: bool) -> None:
    lines = [line for log in directory.glob("node-*.log") for line in log.read_text().splitlines()]
    refusals = [line for line in lines if "stays on TCP" in line]
    if refusals or any("connection on UCX" in line for line in lines) != is_ucx:
        sys.exit("\n".join(["the nodes did not use the transport of this row", *refusals]))


def cpu_us(pids: list[int]) -> float:
    return sum(map(cpu_seconds, pids)) * 1e6


def delivered(error: KafkaError | None, _message: Message) -> None:
    if error is not None:
        raise KafkaException(error)


def round_trips(producer: Producer, seconds: float) -> list[float]:
    times, until = [], time.monotonic() + seconds
    while (began := time.monotonic()) < until:
        producer.produce(TOPIC, SMALL)
        while not producer.poll(1):
            pass
        times.append((time.monotonic() - began) * 1e6)
    return times


def stream(producer: Producer, seconds: float) -> float:
    """Return the MiB that were acknowledged."""
    count, until = 0, time.monotonic() + seconds
    while time.monotonic() < until:
        producer.produce(TOPIC, LARGE)
        count += 1
        if len(producer) >= LARGE_IN_FLIGHT:
            producer.poll(1)
    producer.flush()
    return count * len(LARGE) / (1 << 20)


def measure(bootstrap: str, pids: list[int], seconds: float) -> list[str]:
    admin = AdminClient({"bootstrap.servers": bootstrap})
    admin.create_topics([NewTopic(TOPIC, 1, 3, config={"min.insync.replicas": "3"})])[TOPIC].result()
    options = {"bootstrap.servers": bootstrap, "acks": "all", "on_delivery": delivered}
    single, batching = (Producer(options | {"linger.ms": ms, "socket.nagle.disable": True}) for ms in (0, 2))
    stream(batching, 0.1)
    round_trips(single, seconds / 4)
    before = cpu_us(pids)
    times = round_trips(single, seconds)
    after_small, began = cpu_us(pids), time.monotonic()
    mebibytes = stream(batching, seconds)
    after_large, took = cpu_us(pids), time.monotonic() - began
    time.sleep(IDLE_S)
    idle = (cpu_us(pids) - after_large) / IDLE_S / 1e4
    figures = (
        statistics.median(times),
        statistics.quantiles(times, n=100)[-1],
        (after_small - before) / len(times),
        mebibytes / took,
        (after_large - after_small) / mebibytes,
    )
    return [*(f"{one:,.0f}" for one in figures), f"{idle:.1f}"]


if __name__ == "__main__":
    main()
