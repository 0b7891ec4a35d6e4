"""Transactions a second and broker CPU, of Rafka and Apache Kafka side by side; and the memory of idle ids.

    python bench/transactions.py [--flush os|fsync] [--producers 16] [--only rafka]
    python bench/transactions.py --idle-ids 10000

The load is Kafka's Java producer with its default settings, and records of 100 bytes. Both brokers are warmed
up, rounds alternate between them, and the best round counts. Needs Linux, a JDK and Maven.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path

from apache_kafka import Kafka, accept_peers_option
from peers import ROOT, Rafka, cpu_seconds

sys.path.insert(0, str(ROOT))
from tests.clients.support import create
from tests.core.coordinator.transaction.producer import RawProducer
from tests.jvm.differential.harness import Wire
from tests.jvm.support import LOGGING, jars

SIZES = (1, 10, 100)


def usage(broker):
    """Return the CPU seconds and the resident MiB of a broker."""
    fields = Path(f"/proc/{broker.pids}/stat").read_text().rpartition(")")[2].split()
    return cpu_seconds(broker.pids), int(fields[21]) * os.sysconf("SC_PAGE_SIZE") / 2**20


class JavaLoad:
    def __init__(self, broker, producers, stack):
        self.broker = broker
        command = [
            "java",
            LOGGING,
            "-cp",
            f"{jars('server')}/*",
            str(ROOT / "bench" / "TransactionLoad.java"),
        ]
        command += [broker.bootstrap, create(broker.bootstrap, "transactions", producers), str(producers)]
        self.process = stack.enter_context(
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        )

    def switch(self, records):
        print(records, file=self.process.stdin, flush=True)
        return int(self.process.stdout.readline()), time.monotonic(), usage(self.broker)[0]

    def measure(self, records, seconds):
        """Return transactions a second, and the broker's CPU microseconds for each."""
        self.switch(records)
        time.sleep(0.5)
        before = self.switch(records)
        time.sleep(seconds)
        commits, wall, cpu = (end - start for start, end in zip(before, self.switch(0), strict=True))
        return commits / wall, 1e6 * cpu / commits


def compare(loads, args):
    for load in loads.values():
        load.measure(10, args.warmup)
    print(f"{args.producers} Java producers, flush={args.flush}, best of {args.rounds} rounds\n")
    print("| records a transaction | figure | Rafka | Kafka | Rafka : Kafka |\n|--:|---|--:|--:|--:|")
    for size in SIZES:
        rounds = [
            {name: load.measure(size, args.seconds) for name, load in loads.items()}
            for _ in range(args.rounds)
        ]
        for column, (title, best) in enumerate([("transactions/s", max), ("CPU µs a transaction", min)]):
            ours, *theirs = (best(one[name][column] for one in rounds) for name in loads)
            others = f"{theirs[0]:,.0f} | {ours / theirs[0]:.2f}" if theirs else " | "
            print(f"| {size} | {title} | {ours:,.0f} | {others} |", flush=True)


def idle_ids(broker, count):
    create(broker.bootstrap, "t")
    _, before = usage(broker)
    with closing(Wire(broker.bootstrap)) as wire:
        wire.find_coordinator("any", 1)
        for number in range(count):
            producer = RawProducer(wire.ask, f"application-{number:024}")
            assert not any([producer.init(), producer.send(0, b"value"), producer.end(True)])
    print(
        f"{count:,} ids with one transaction each add {usage(broker)[1] - before:.1f} MiB to {before:.1f} MiB"
    )


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    accept_peers_option(parser)
    parser.add_argument("--flush", choices=["os", "fsync"], default="os")
    parser.add_argument("--producers", type=int, default=16)
    parser.add_argument("--rounds", type=int, default=2)
    parser.add_argument("--seconds", type=float, default=5, help="of a round")
    parser.add_argument("--warmup", type=float, default=45, help="seconds for each broker")
    parser.add_argument("--only", choices=["rafka"])
    parser.add_argument("--idle-ids", type=int, help="measure Rafka's memory for this many ids instead")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="rafka-bench-") as temp, ExitStack() as stack:
        brokers = {"rafka": Rafka(Path(temp), args.flush, "auto")}
        stack.callback(brokers["rafka"].stop)
        if args.idle_ids:
            idle_ids(brokers["rafka"], args.idle_ids)
            return
        if not args.only:
            brokers["kafka"] = Kafka(Path(temp), args.flush, 1)
            stack.callback(brokers["kafka"].stop)
        compare({name: JavaLoad(broker, args.producers, stack) for name, broker in brokers.items()}, args)


if __name__ == "__main__":
    main()
