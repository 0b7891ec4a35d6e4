"""Reads tiered topics from a directory, on Rafka and on Apache Kafka with its LocalTieredStorage plug-in, in turns.

    python bench/tiering/cold_reads.py [--mib 1000] [--partitions 1 16 100] [--rounds 3] [--no-kafka]

Kafka needs a JDK, and Maven to download the broker and the plug-in. Each topic has `--mib` of
records of 10 kB that have left the broker's log, and one librdkafka consumer reads all its partitions. The objects are
in the page cache. The first round only warms the brokers up; the figures are the medians of the others.
"""

import argparse
import os
import statistics
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

sys.path.insert(0, str(Path(__file__).parent.parent))
from apache_kafka import Kafka, accept_peers_option
from peers import Rafka, cpu_seconds

from rafka.cli.network.connection import BrokerConnection
from rafka.client.offsets import TopicPartition as Place
from rafka.client.offsets import offsets_request
from rafka.core.api.list_offsets_response import ListOffsetsResponse
from rafka.core.node.requests.list_offsets import EARLIEST_LOCAL
from rafka.speedups import BUILD

MIB, RECORD_BYTES = 1 << 20, 10_000
BOTH = ("remote.log.manager.task.interval.ms=1000", "log.retention.check.interval.ms=1000")
KAFKA = (
    "log.initial.task.delay.ms=1000",
    "remote.log.storage.system.enable=true",
    "remote.log.storage.manager.class.name=org.apache.kafka.server.log.remote.storage.LocalTieredStorage",
    "remote.log.metadata.manager.listener.name=PLAINTEXT",
    "rlmm.config.remote.log.metadata.topic.num.partitions=1",
    "rlmm.config.remote.log.metadata.topic.replication.factor=1",
    "rlmm.config.remote.log.metadata.topic.min.isr=1",
)
TIERED = {
    "remote.storage.enable": "true",
    "segment.bytes": str(128 * MIB),
    "local.retention.ms": "5000",
    "file.delete.delay.ms": "0",
}


class Figures(NamedTuple):
    """Of one reading of a topic."""

    mib_per_s: float
    cpu_s_per_gib: float
    read_per_byte: float


def usage(pid: str) -> tuple[float, int]:
    """Return a process's CPU time and the bytes that it has read from files, on Linux."""
    read_bytes = int(Path(f"/proc/{pid}/io").read_text("ascii").split()[1])
    return cpu_seconds(pid), read_bytes


def fill(bootstrap: str, topic: str, partitions: int, each: int) -> None:
    """Write records to each partition, and wait until none is in its log. One broker must lead them all."""
    admin = AdminClient({"bootstrap.servers": bootstrap})
    admin.create_topics([NewTopic(topic, partitions, config=TIERED)])[topic].result()
    producer, value = (
        Producer({"bootstrap.servers": bootstrap, "batch.size": 110_000}),
        os.urandom(RECORD_BYTES),
    )
    for number in range(partitions * each):
        producer.produce(topic, value, partition=number // each)
        while len(producer) > 5_000:
            producer.poll(0.01)
    producer.flush()
    request = offsets_request({Place(topic, index): EARLIEST_LOCAL for index in range(partitions)})
    known = admin.list_topics(topic)
    leader = known.brokers[known.topics[topic].partitions[0].leader]
    with BrokerConnection(f"{leader.host}:{leader.port}", 30) as wire:
        for _ in range(300):
            if all(
                one.offset == each for one in wire.call(request, ListOffsetsResponse).topics[0].partitions
            ):
                return
            time.sleep(1)
    sys.exit(f"the records of {topic} have not left the log of {bootstrap}")


def read(broker: Rafka | Kafka, topic: str, partitions: int, each: int) -> Figures:
    """Read a topic once."""
    settings = {"bootstrap.servers": broker.bootstrap, "group.id": "g", "enable.auto.commit": False}
    consumer = Consumer(settings | {"fetch.queue.backoff.ms": 10})
    consumer.list_topics(topic)
    before, began, left = usage(broker.pids), time.monotonic(), partitions * each
    consumer.assign([TopicPartition(topic, index, 0) for index in range(partitions)])
    while left:
        records = consumer.consume(min(left, 500), 60)
        if not records or any(one.error() for one in records):
            sys.exit(f"{left} records of {topic} cannot be read from {broker.bootstrap}")
        left -= len(records)
    took, after, size_bytes = time.monotonic() - began, usage(broker.pids), partitions * each * RECORD_BYTES
    consumer.close()
    mib = size_bytes / MIB
    return Figures(mib / took, (after[0] - before[0]) * 1024 / mib, (after[1] - before[1]) / size_bytes)


def main() -> None:
    """Start the brokers, and print a line for each and for each count of partitions."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=1000)
    parser.add_argument("--partitions", type=int, nargs="+", default=[1, 16, 100])
    parser.add_argument("--rounds", type=int, default=3)
    accept_peers_option(parser)
    parser.add_argument("--no-kafka", action="store_true")
    options = parser.parse_args()
    with ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (scratch / "store").mkdir()
        rafka = Rafka(scratch, "os", "auto", (*BOTH, f"remote.storage.url={scratch}/store"))
        stack.callback(rafka.stop)
        brokers: dict[str, Rafka | Kafka] = {f"Rafka, {BUILD}": rafka}
        if not options.no_kafka:
            settings = (*BOTH, *KAFKA, f"rsm.config.dir={scratch}")
            brokers["Kafka"] = Kafka(scratch, "os", 1, settings, plugins=["tiered_storage"])
            stack.callback(brokers["Kafka"].stop)
        for partitions in options.partitions:
            load = f"cold-{partitions}", partitions, options.mib * MIB // RECORD_BYTES // partitions
            for broker in brokers.values():
                fill(broker.bootstrap, *load)
            rounds = [[read(one, *load) for one in brokers.values()] for _ in range(1 + options.rounds)]
            for name, figures in zip(brokers, zip(*rounds[1:], strict=True), strict=True):
                speeds = [one.mib_per_s for one in figures]
                speed, cpu, factor = map(statistics.median, zip(*figures, strict=True))
                print(
                    f"{partitions} partitions, {name}: {speed:.0f} MiB/s ({min(speeds):.0f} to {max(speeds):.0f}), "
                    f"{cpu:.2f} s of CPU a GiB, {factor:.2f} bytes read for one; load {os.getloadavg()[0]:.1f}",
                    flush=True,
                )


if __name__ == "__main__":
    main()
