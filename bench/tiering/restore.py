"""Times a restore of a topic that is not tiered, from the command to the first record of every partition.

    python bench/tiering/restore.py [--mib 1024] [--partitions 4]

The store is a directory, whose objects are in the page cache. The backup begins once the topic is full.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition

sys.path.insert(0, str(Path(__file__).parent.parent))
from peers import ROOT, Rafka

MIB, RECORD_BYTES, PATIENCE_S = 1 << 20, 10_000, 600


def rafka(*words: object) -> str:
    """Run a command, and return its output."""
    command = [sys.executable, "-m", "rafka", *map(str, words)]
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def start(directory: Path, store: Path, stack: ExitStack) -> str:
    """Start a broker, and return its address."""
    directory.mkdir(exist_ok=True)
    broker = Rafka(directory, "os", "auto", [f"remote.storage.url={store}"])
    stack.callback(broker.stop)
    return broker.bootstrap


def back_up(bootstrap: str, partitions: int, size_bytes: int) -> None:
    """Fill the topic, and wait for a restore point."""
    rafka("topic", "create", "t", "--partitions", partitions, "-b", bootstrap)
    producer = Producer({"bootstrap.servers": bootstrap, "batch.size": 110_000})
    value = os.urandom(RECORD_BYTES)
    for number in range(size_bytes // RECORD_BYTES):
        producer.produce("t", value, partition=number % partitions)
        if number % 5_000 == 0:
            producer.flush(PATIENCE_S)
    assert not producer.flush(PATIENCE_S)
    rafka("backup", "enable", "--segments", "--every", "1s", "-b", bootstrap)
    rafka("backup", "status", "--wait", PATIENCE_S, "-b", bootstrap)


def read_first(bootstrap: str, partitions: int) -> float:
    """Return the time at which every partition has given its oldest record."""
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "bench", "enable.auto.commit": False})
    consumer.assign([TopicPartition("t", index, 0) for index in range(partitions)])
    seen, deadline = set[int | None](), time.monotonic() + PATIENCE_S
    while len(seen) < partitions:
        assert time.monotonic() < deadline
        seen |= {
            one.partition() for one in consumer.consume(100, 0.01) if one.offset() == 0 and not one.error()
        }
    read_at = time.monotonic()
    consumer.close()
    return read_at


def main() -> None:
    """Print a line for each way to restore."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=1024)
    parser.add_argument("--partitions", type=int, default=4)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as temp:
        (store := Path(temp, "store")).mkdir()
        with ExitStack() as stack:
            back_up(start(Path(temp, "origin"), store, stack), options.partitions, options.mib * MIB)
        for number, way in enumerate(("--as-tiered=t", "--download")):
            os.sync()
            directory, began = Path(temp, str(number)), time.monotonic()
            told = json.loads(
                rafka("restore", "--store", store, "--data-dir", directory / "data", way, "--json")
            )
            restore_s = time.monotonic() - began
            with ExitStack() as stack:
                read_s = read_first(start(directory, store, stack), options.partitions) - began
            print(
                f"{way}: {told['bytes'] / MIB:.0f} MiB in {restore_s:.1f} s, first read after {read_s:.1f} s"
            )


if __name__ == "__main__":
    main()
