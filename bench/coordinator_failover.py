"""Measures how a group's history of offset commits affects the CPU time of its coordinator's failover.

    python bench/coordinator_failover.py [--count 1000000] [--runs 3]

A cluster has three nodes, and one group that commits the same 100 offsets again and again, `--count` offsets in all.
The coordinator then gets SIGKILL. The figure is the new coordinator's CPU time from the kill until it returns the last
committed offset, so it includes the election and this script's polling. The killed node is then restarted.

    none    `--runs` failovers after a single commit
    busy    one failover right after the last commit of the history
    after   `--runs` failovers once the cluster has been idle for long enough to compact the log
"""

import argparse
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from failover import Cluster
from history import PARTITIONS, ask
from peers import Nodes, cpu_seconds

from rafka.core.api.create_topics_request import CreatableTopic, CreateTopicsRequest
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.metadata_request import MetadataRequest
from rafka.core.api.offset_commit_request import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from rafka.core.api.offset_fetch_request import OffsetFetchRequest, OffsetFetchRequestTopic
from rafka.core.metadata.topics.names import CONSUMER_OFFSETS

COMPACTION_S = 20
"""Longer than the default of log.cleaner.backoff.ms."""


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--count", type=int, default=1_000_000)
    parser.add_argument("--runs", type=int, default=3)
    args = parser.parse_args()
    args.brokers, args.flush = 3, "os"
    with tempfile.TemporaryDirectory(prefix="rafka-coordinator-") as name:
        nodes = Nodes(Path(name), args, ["offsets.topic.num.partitions=1"])
        cluster = Cluster(nodes.bootstrap, [int(pid) for pid in nodes.pids.split(",")])
        try:
            group = CommittingGroup(cluster)
            group.commit(1)
            report("none", [group.fail_over() for _ in range(args.runs)])
            group.commit(args.count // PARTITIONS)
            report("busy", [group.fail_over()])
            time.sleep(COMPACTION_S)
            report("after", [group.fail_over() for _ in range(args.runs)])
        finally:
            cluster.stop()


def report(label: str, times_s: list[float]) -> None:
    print(f"{label:6}", *(f"{seconds:6.3f}" for seconds in times_s), "CPU-s", flush=True)


def wait_until(condition: Callable[[], bool]) -> None:
    """Poll for up to two minutes. A node that cannot be reached counts as a condition that does not hold yet."""
    deadline = time.monotonic() + 120
    while time.monotonic() < deadline:
        with suppress(ConnectionError):
            if condition():
                return
        time.sleep(0.1)
    raise TimeoutError("the cluster did not recover")


class CommittingGroup:
    """The group `g`, which commits offsets of the topic `t`."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._addresses = dict(enumerate(cluster.bootstrap.split(","), 1))
        self._offset = 0
        topic = CreatableTopic(name="t", num_partitions=PARTITIONS, replication_factor=1)
        ask(self._addresses[1], CreateTopicsRequest(topics=[topic], timeout_ms=30_000), 7)
        wait_until(lambda: self._coordinator(via=1) > 0)
        wait_until(lambda: self._committed(self._coordinator(via=1)) is not None)

    def commit(self, times: int) -> None:
        address = self._addresses[self._coordinator(via=1)]
        for _ in range(times):
            self._offset += 1
            partitions = [
                OffsetCommitRequestPartition(partition_index=index, committed_offset=self._offset)
                for index in range(PARTITIONS)
            ]
            topic = OffsetCommitRequestTopic(name="t", partitions=partitions)
            response = ask(address, OffsetCommitRequest(group_id="g", topics=[topic]), 5)
            if error_code := response.topics[0].partitions[0].error_code:
                raise RuntimeError(f"a commit failed with error {error_code}")

    def fail_over(self) -> float:
        """Kill and restart the coordinator; return the CPU seconds that its successor needed to serve the group."""
        killed = self._coordinator(via=1)
        survivors = [node for node in self._addresses if node != killed]
        before_s = {node: cpu_seconds(self._cluster.pids[node]) for node in survivors}
        self._cluster.kill(killed)
        wait_until(lambda: any(self._committed(node) == self._offset for node in survivors))
        used_s = {node: cpu_seconds(self._cluster.pids[node]) - before_s[node] for node in survivors}
        successor = next(node for node in survivors if self._committed(node) == self._offset)
        self._cluster.start(killed)
        wait_until(lambda: all(self._is_in_sync(via=node) for node in self._addresses))
        return used_s[successor]

    def _coordinator(self, via: int) -> int:
        request = FindCoordinatorRequest(coordinator_keys=["g"])
        return ask(self._addresses[via], request, 6).coordinators[0].node_id

    def _committed(self, node: int) -> int | None:
        """Return the group's offset in partition 0, or None if the node does not serve the group."""
        topic = OffsetFetchRequestTopic(name="t", partition_indexes=[0])
        response = ask(self._addresses[node], OffsetFetchRequest(group_id="g", topics=[topic]), 3)
        return None if response.error_code else response.topics[0].partitions[0].committed_offset

    def _is_in_sync(self, via: int) -> bool:
        topics = ask(self._addresses[via], MetadataRequest(topics=None), 4).topics
        return any(
            len(topic.partitions[0].isr_nodes) == 3 for topic in topics if topic.name == CONSUMER_OFFSETS
        )


if __name__ == "__main__":
    main()
