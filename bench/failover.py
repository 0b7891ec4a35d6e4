"""Measures the write outage after a partition leader is killed, for Rafka and Apache Kafka.

    python bench/failover.py [--kills 20] [--flush os|fsync] [--partitions 1] [--only rafka]

Each cluster has three combined broker and controller nodes on this machine, with default settings. An unmodified
librdkafka writes a record every 5 ms to one partition with three replicas, `acks=all` and at least two in sync. The
leader gets SIGKILL, and the result is the longest gap between acknowledgements afterwards. The node is restarted, and
the next leader is killed once all three are in sync. One node in three also leads the quorum, which costs an additional
election. At the end every acknowledged record must be readable.

--partitions: the number of other partitions, with three replicas each. Their cost is printed first: the time until all
have leaders, and the idle memory and CPU of the three nodes.
"""

import argparse
import os
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from bisect import bisect
from itertools import pairwise
from pathlib import Path

from apache_kafka import Kafka, accept_peers_option
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from peers import Nodes, cpu_seconds
from start import rss_mib

TOPIC = "orders"
EVERY_S = 0.005
IDLE_S = 10
IMPATIENT = {
    "log_level": 2,
    "retry.backoff.ms": 10,
    "retry.backoff.max.ms": 50,
    "reconnect.backoff.ms": 10,
    "reconnect.backoff.max.ms": 50,
    "topic.metadata.refresh.fast.interval.ms": 10,
    "topic.metadata.refresh.interval.ms": 1000,
}
"""The client retries at once, so that its backoff is not measured."""
PER_TOPIC = 1000


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--kills", type=int, default=20)
    parser.add_argument("--flush", choices=["os", "fsync"], default="os")
    parser.add_argument("--partitions", type=int, default=0)
    parser.add_argument("--only", choices=["rafka", "kafka"])
    accept_peers_option(parser)
    args = parser.parse_args()
    args.brokers = 3
    lost = 0
    for name in ("rafka", "kafka"):
        if args.only not in (None, name):
            continue
        with tempfile.TemporaryDirectory(prefix="rafka-failover-") as temp:
            started = Nodes(Path(temp), args) if name == "rafka" else Kafka(Path(temp), args.flush, 3)
            cluster = Cluster(started.bootstrap, [int(pid) for pid in started.pids.split(",")])
            try:
                lost += measure(name, cluster, args)
            finally:
                cluster.stop()
    return 1 if lost else 0


class Cluster:
    """Three processes, each of which can be killed and started again as it was started."""

    def __init__(self, bootstrap: str, pids: list[int]) -> None:
        self.bootstrap = bootstrap
        self.pids = dict(enumerate(pids, 1))
        self._ways = {node: Way(pid) for node, pid in self.pids.items()}
        self._children: list[subprocess.Popen[bytes]] = []

    def kill(self, node: int) -> None:
        os.kill(self.pids[node], signal.SIGKILL)

    def start(self, node: int) -> None:
        child = self._ways[node].go()
        self._children.append(child)
        self.pids[node] = child.pid

    def stop(self) -> None:
        for pid in self.pids.values():
            try:
                os.kill(pid, signal.SIGKILL)
            except ProcessLookupError:
                continue
        for child in self._children:
            child.wait()


class Way:
    """How a process was started."""

    def __init__(self, pid: int) -> None:
        there = Path(f"/proc/{pid}")
        self.words = there.joinpath("cmdline").read_bytes().split(b"\0")[:-1]
        self.place = there.joinpath("cwd").readlink()
        pairs = there.joinpath("environ").read_bytes().split(b"\0")[:-1]
        self.environment = dict(pair.split(b"=", 1) for pair in pairs)

    def go(self) -> subprocess.Popen[bytes]:
        return subprocess.Popen(
            self.words,
            cwd=self.place,
            env=self.environment,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )


class Writer:
    """A producer that writes continuously. acked: the time of each acknowledgement, in seconds."""

    def __init__(self, bootstrap: str) -> None:
        self._producer = Producer(
            {
                "bootstrap.servers": bootstrap,
                "acks": "all",
                "linger.ms": 0,
                "enable.idempotence": True,
                **IMPATIENT,
            }
        )
        self.acked: list[float] = []
        self.values: set[bytes] = set()
        self.failed = 0
        self._is_over = False
        self._thread = threading.Thread(target=self._write)
        self._thread.start()

    def _write(self) -> None:
        count = 0
        while not self._is_over:
            self._producer.produce(TOPIC, b"%d" % count, partition=0, on_delivery=self._told)
            count += 1
            until = time.monotonic() + EVERY_S
            while (left := until - time.monotonic()) > 0:
                self._producer.poll(left)

    def _told(self, error, message) -> None:
        if error is not None:
            self.failed += 1
            return
        self.acked.append(time.monotonic())
        self.values.add(message.value())

    def gap_after(self, moment: float) -> float | None:
        """Return the longest time without an acknowledgement that ended after a moment; None: it has not ended."""
        acked = self.acked[-10_000:]
        after = acked[max(bisect(acked, moment) - 1, 0) :]
        return max(late - early for early, late in pairwise(after)) if after[-1] > moment + 0.5 else None

    def is_at_work(self) -> bool:
        """Whether acknowledgements arrive steadily."""
        return len(self.acked) > 100 and time.monotonic() - self.acked[-1] < 10 * EVERY_S

    def stop(self) -> None:
        self._is_over = True
        self._thread.join()
        self._producer.flush(30)


def measure(name: str, cluster: Cluster, args: argparse.Namespace) -> int:
    """Kill leaders, print the outages, and return the number of lost acknowledged records."""
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 2})
    begun = time.monotonic()
    create(admin, args.partitions)
    in_sync(admin)
    made_s = time.monotonic() - begun
    print(f"{name}: {1 + args.partitions} partitions led after {made_s:.1f} s, {idle(cluster)}", flush=True)
    writer = Writer(cluster.bootstrap)
    gaps: list[float] = []
    for _ in range(args.kills):
        leader = in_sync(admin)
        while not writer.is_at_work():
            time.sleep(0.05)
        moment = time.monotonic()
        cluster.kill(leader)
        while (gap := writer.gap_after(moment)) is None:
            time.sleep(0.05)
        gaps.append(gap)
        print(f"{name}: node {leader} killed, {gap:.2f} s", file=sys.stderr, flush=True)
        cluster.start(leader)
    in_sync(admin)
    writer.stop()
    lost = len(writer.values - everything(cluster.bootstrap, len(writer.values)))
    print(
        f"{name}, flush={args.flush}, {args.partitions} other partitions: writes stalled for "
        f"{statistics.median(gaps):.2f} s (median), {max(gaps):.2f} s (worst of {len(gaps)}); "
        f"{len(writer.values):,} records acknowledged, {writer.failed} given up, {lost} lost"
    )
    return lost


def idle(cluster: Cluster) -> str:
    """Describe the resource use of the idle nodes."""
    time.sleep(IDLE_S)
    before = sum(map(cpu_seconds, cluster.pids.values()))
    time.sleep(IDLE_S)
    used = sum(map(cpu_seconds, cluster.pids.values())) - before
    held = sum(map(rss_mib, cluster.pids.values()))
    return f"{held:,.0f} MiB and {100 * used / IDLE_S:.1f} % of a CPU idle, all three nodes"


def create(admin: AdminClient, others: int) -> None:
    """Make the topic that is written to, and other partitions."""
    rules = {"min.insync.replicas": "2"}
    counts = [min(PER_TOPIC, others - done) for done in range(0, others, PER_TOPIC)]
    topics = [NewTopic(TOPIC, 1, 3, config=rules)]
    topics += [NewTopic(f"other-{n}", count, 3, config=rules) for n, count in enumerate(counts)]
    for topic in topics:
        for done in admin.create_topics([topic], operation_timeout=60, request_timeout=60).values():
            done.result()


def in_sync(admin: AdminClient) -> int:
    """Wait until every partition has a leader and a full ISR; return the leader of the first topic."""
    deadline = time.monotonic() + 120
    while True:
        topics = admin.list_topics(timeout=30).topics
        partitions = [one for topic in topics.values() for one in topic.partitions.values()]
        if (
            TOPIC in topics
            and partitions
            and all(len(one.isrs) == 3 and one.leader > 0 for one in partitions)
        ):
            return int(topics[TOPIC].partitions[0].leader)
        if time.monotonic() > deadline:
            raise RuntimeError(f"not all replicas are in sync: {partitions[:3]}")
        time.sleep(0.1)


def everything(bootstrap: str, at_least: int) -> set[bytes]:
    """Read the topic from its beginning to its end."""
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "all", "enable.partition.eof": True})
    consumer.assign([TopicPartition(TOPIC, 0, 0)])
    found: set[bytes] = set()
    while True:
        message = consumer.poll(30)
        if message is None or message.error():
            break
        found.add(message.value())
    consumer.close()
    assert found or not at_least
    return found


if __name__ == "__main__":
    sys.exit(main())
