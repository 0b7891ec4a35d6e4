"""Times how long a second replica of a large tiered partition takes to be in sync, and shows what it has copied.

    python bench/tiering/new_replica.py [--mib 10240] [--tail-mib 100]

The store is a directory. Of the partition, only the tail is on its leader's disk.
"""

import argparse
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from confluent_kafka import Producer

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from bench.diskless.latency import rafka
from bench.peers import Nodes
from bench.tiering.cold_reads import BOTH, MIB, RECORD_BYTES, fill
from rafka.cli.network.connection import BrokerConnection
from rafka.client.errors import check
from rafka.core.api.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequest,
    ReassignablePartition,
    ReassignableTopic,
)
from rafka.core.api.alter_partition_reassignments_response import AlterPartitionReassignmentsResponse

PATIENCE_S = 600


def add_replica(bootstrap: str, producer: Producer) -> tuple[int, float]:
    """Return the broker of the new replica, and the seconds until it was in sync."""

    def in_sync() -> list[int]:
        return producer.list_topics("t", PATIENCE_S).topics["t"].partitions[0].isrs

    (leader,) = in_sync()
    added, began = 3 - leader, time.monotonic()
    wanted = ReassignableTopic(name="t", partitions=[ReassignablePartition(replicas=[leader, added])])
    with BrokerConnection(bootstrap, 30) as wire:
        request = AlterPartitionReassignmentsRequest(topics=[wanted])
        (topic,) = wire.call(request, AlterPartitionReassignmentsResponse).responses
    check(topic.partitions[0].error_code, "t")
    while added not in in_sync():
        assert time.monotonic() < began + PATIENCE_S
        time.sleep(0.02)
    return added, time.monotonic() - began


def main() -> None:
    """Fill the partition, add the replica, and print a line."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=10_240)
    parser.add_argument("--tail-mib", type=int, default=100)
    options = parser.parse_args()
    with ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (store := scratch / "store").mkdir()
        settings = (
            *BOTH,
            f"remote.storage.url={store}",
            "default.replication.factor=1",
            "min.insync.replicas=1",
        )
        nodes = Nodes(scratch, argparse.Namespace(brokers=2, flush="fsync"), settings)
        stack.callback(nodes.stop)
        producer = Producer({"bootstrap.servers": nodes.bootstrap, "log_level": 2})
        fill(nodes.bootstrap, "t", 1, options.mib * MIB // RECORD_BYTES)
        rafka("topic", "config", "t", "--set", "local.retention.ms=3600000", "-b", nodes.bootstrap)
        for _ in range(options.tail_mib * MIB // RECORD_BYTES):
            producer.produce("t", bytes(RECORD_BYTES))
        assert not producer.flush(PATIENCE_S)
        added, took = add_replica(nodes.bootstrap, producer)
        copied = sum(one.stat().st_size for one in nodes.directory.glob(f"node-{added}/t-0/*.log"))
        print(f"in sync after {took:.1f} s, with {copied / MIB:.0f} MiB copied")


if __name__ == "__main__":
    main()
