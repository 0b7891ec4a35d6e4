"""Requests a second and broker CPU over TLS, of Rafka and Apache Kafka side by side.

    python bench/tls [--seconds 1] [--rounds 2] [--warmup 20] [--only rafka]

Both brokers have the same certificate and leave flushing to the system. load.go repeats one request; the end
offset proves that every produce was stored. Rounds alternate, and the best counts. Needs Linux, Go, a JDK and Maven.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from apache_kafka import Kafka, accept_peers_option
from confluent_kafka import Consumer, Producer, TopicPartition
from kafka.record.default_records import DefaultRecordBatchBuilder
from peers import Rafka
from transactions import usage

from rafka.core.api.fetch_request import FetchPartition, FetchRequest, FetchTopic
from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest, TopicProduceData
from rafka.net.kafka.session import request_bytes
from rafka.tls.authority import init_directory

ROUND_BYTES_MAX = 250_000_000
"""A fast broker must not fill the page cache."""


class Load(NamedTuple):
    title: str
    connections: int
    in_flight: int
    records: int
    record_bytes: int
    fetch_bytes: int = 0

    @property
    def topic(self):
        return f"batches-of-{self.records}"


LOADS = [
    Load("one 100-byte record, 32 connections", 32, 1, 1, 100),
    Load("one 100-byte record, one connection", 1, 1, 1, 100),
    Load("16 KiB batches produced", 1, 5, 15, 1024),
    Load("16 KiB batches fetched 1 MiB at a time", 1, 1, 15, 1024, 1 << 20),
]


def request_of(load):
    if load.fetch_bytes:
        wanted = FetchPartition(fetch_offset=1, partition_max_bytes=load.fetch_bytes)
        body = FetchRequest(topics=[FetchTopic(topic=load.topic, partitions=[wanted])])
        return request_bytes(body, api_key=1, version=11, correlation_id=1, client_id="bench")
    batch = DefaultRecordBatchBuilder(2, 0, False, -1, -1, -1, 1 << 20)
    for offset in range(load.records):
        batch.append(offset, int(time.time() * 1000), None, os.urandom(load.record_bytes), [])
    data = TopicProduceData(
        name=load.topic, partition_data=[PartitionProduceData(records=bytes(batch.build()))]
    )
    body = ProduceRequest(acks=-1, timeout_ms=30_000, topic_data=[data])
    return request_bytes(body, api_key=0, version=8, correlation_id=1, client_id="bench")


class Target:
    def __init__(self, broker, program, ca, stack):
        stack.callback(broker.stop)
        self.broker, self.suite = broker, ""
        self.command = [program, f"-bootstrap={broker.bootstrap}", f"-ca={ca}"]
        settings = {
            "bootstrap.servers": broker.bootstrap,
            "security.protocol": "SSL",
            "ssl.ca.location": str(ca),
        }
        producer = Producer(settings)
        for topic in {load.topic for load in LOADS}:
            producer.produce(topic, b"creates the topic")
        assert producer.flush(60) == 0
        self.consumer = stack.enter_context(closing(Consumer(settings | {"group.id": "bench"})))

    def end_offset(self, load):
        return self.consumer.get_watermark_offsets(TopicPartition(load.topic, 0), 30)[1]

    def measure(self, load, seconds):
        """Return requests a second, and the broker's CPU microseconds for each."""
        request = request_of(load)
        command = [
            *self.command,
            f"-conns={load.connections}",
            f"-inflight={load.in_flight}",
            f"-secs={seconds}",
        ]
        command.append(f"-most={ROUND_BYTES_MAX // len(request) // load.connections}")
        os.sync()
        offset, cpu = self.end_offset(load), usage(self.broker)[0]
        *figures, self.suite = subprocess.check_output(command, input=request).decode().split()
        cpu = usage(self.broker)[0] - cpu
        requests, received, elapsed = map(float, figures)
        if load.fetch_bytes:
            assert received / requests > 0.98 * load.fetch_bytes, "fetches came back short"
        else:
            assert self.end_offset(load) - offset == requests * load.records, "records were refused"
        return requests / elapsed, 1e6 * cpu / requests


def compare(targets, args):
    print("| load | figure | Rafka | Kafka | Rafka : Kafka |\n|---|---|--:|--:|--:|")
    for load in LOADS:
        until = time.monotonic() + args.warmup
        while len(targets) > 1 and time.monotonic() < until:
            targets[1].measure(load, args.seconds)
        rounds = [[one.measure(load, args.seconds) for one in targets] for _ in range(args.rounds)]
        for column, (title, best) in enumerate([("requests/s", max), ("CPU µs a request", min)]):
            ours, *theirs = (best(one[column] for one in samples) for samples in zip(*rounds, strict=True))
            others = f"{theirs[0]:,.0f} | {ours / theirs[0]:.2f}" if theirs else " | "
            print(f"| {load.title} | {title} | {ours:,.0f} | {others} |", flush=True)
    print("\ncipher suites:", ", ".join(one.suite for one in targets))


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    accept_peers_option(parser)
    parser.add_argument("--rounds", type=int, default=2)
    parser.add_argument("--seconds", type=float, default=1, help="of a round")
    parser.add_argument(
        "--warmup", type=float, default=20, help="seconds of each load for Kafka's JIT compiler"
    )
    parser.add_argument("--only", choices=["rafka"])
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="rafka-bench-") as temp, ExitStack() as stack:
        files, program = init_directory(Path(temp, "tls")), Path(temp, "load")
        subprocess.run(["go", "build", "-o", program, Path(__file__).with_name("load.go")], check=True)
        settings = [f"{name}={text}" for name, text in files.server_settings().items()]
        settings.append("listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT")
        targets = [Target(Rafka(Path(temp), "os", "auto", settings), program, files.ca, stack)]
        if not args.only:
            targets.append(Target(Kafka(Path(temp), "os", 1, settings), program, files.ca, stack))
        compare(targets, args)


if __name__ == "__main__":
    main()
