"""The rates that greedy clients get under each kind of quota; the exit code is 1 if one is off by more than 10 %.

    python bench/quotas.py [--seconds 6] [--connections 4]

The clients ignore throttle times, so only the broker holds them back. Each row also has the broker's CPU use, which
for request_percentage compares the computed request time with the real one.
"""

import argparse
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

from peers import ROOT, Rafka, cpu_seconds

from rafka.client import Admin
from rafka.core.api.create_topics_request import CreatableTopic, CreateTopicsRequest
from rafka.core.api.fetch_request import FetchPartition, FetchRequest, FetchTopic
from rafka.core.api.metadata_request import MetadataRequest, MetadataRequestTopic
from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest, TopicProduceData
from rafka.core.quota import cost
from rafka.core.record.builder import build_batch

sys.path.insert(0, str(ROOT))
from tests.clients.support import unique
from tests.jvm.differential.harness import Wire

WARM_UP_S = 2
BATCH = bytes(build_batch([bytes(1000)] * 16, timestamp=time.time_ns() // 1_000_000))


def produce(wire):
    topic = TopicProduceData(name="t", partition_data=[PartitionProduceData(records=BATCH)])
    response = wire.ask(ProduceRequest(acks=1, timeout_ms=30_000, topic_data=[topic]), 9)
    return 0 if response.responses[0].partition_responses[0].error_code else len(BATCH)


def fetch(wire):
    topic = FetchTopic(topic="t", partitions=[FetchPartition(partition_max_bytes=8 * len(BATCH))])
    return cost.fetched_bytes(wire.ask(FetchRequest(topics=[topic]), 12))


def describe(wire):
    request = MetadataRequest(topics=[MetadataRequestTopic(name="t")])
    return 100 * (
        cost.REQUEST_S + cost.ITEM_S * (cost.item_count(request) + cost.item_count(wire.ask(request)))
    )


def create(wire):
    topic = CreatableTopic(name=unique("t"), num_partitions=1, replication_factor=1)
    return not wire.ask(CreateTopicsRequest(topics=[topic])).topics[0].error_code


def connect(wire):
    Wire(wire.address).close()
    return 1


CASES = (
    ("user", "producer_byte_rate", 2_000_000, produce),
    ("user", "consumer_byte_rate", 5_000_000, fetch),
    ("user", "request_percentage", 5, describe),
    ("user", "controller_mutation_rate", 10, create),
    ("ip", "connection_creation_rate", 50, connect),
)


def used(bootstrap, step, start, end):
    total = 0
    with closing(Wire(bootstrap)) as wire:
        while time.monotonic() < end:
            amount = step(wire)
            total += amount * (start <= time.monotonic() < end)
    return total


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=float, default=6)
    parser.add_argument("--connections", type=int, default=4)
    args, shares = parser.parse_args(), []
    with tempfile.TemporaryDirectory(prefix="rafka-bench-") as temp, ExitStack() as stack:
        broker = Rafka(Path(temp), "os", "auto", ["controller.quota.window.num=1"])
        stack.callback(broker.stop)
        admin = stack.enter_context(Admin(broker.bootstrap))
        threads = stack.enter_context(ThreadPoolExecutor(args.connections))
        admin.create_topic("t")
        for kind, key, quota, step in CASES:
            admin.alter_client_quotas({kind: None}, {key: quota})
            start = time.monotonic() + WARM_UP_S
            runs = [
                threads.submit(used, broker.bootstrap, step, start, start + args.seconds)
                for _ in range(args.connections)
            ]
            time.sleep(WARM_UP_S)
            before = cpu_seconds(broker.pids)
            shares.append(sum(one.result() for one in runs) / args.seconds / quota)
            busy = (cpu_seconds(broker.pids) - before) / args.seconds
            print(f"{key:25} {quota:>9,}  measured {shares[-1]:6.1%}  CPU {busy:5.1%}")
            admin.alter_client_quotas({kind: None}, {key: None})
    sys.exit(any(abs(share - 1) > 0.1 for share in shares))


if __name__ == "__main__":
    main()
