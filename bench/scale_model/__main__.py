"""Measures the real controller against many light brokers: python -m bench.scale_model --help."""

import argparse
import gc
import resource
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from types import FunctionType, ModuleType

from bench.scale_model.cluster import RACKS, ModelCluster
from rafka.io.limits import tuned_gc

HEADER = (
    "| step | simulated s | active controller, CPU s | standby, CPU s | longest turn, ms | messages | MB sent "
    "| elections | healthy brokers fenced |\n|---|--:|--:|--:|--:|--:|--:|--:|--:|"
)
IDLE_S = 5


class StepTable:
    """Prints a row for each step. Messages and bytes are those of the active controller."""

    def __init__(self, cluster: ModelCluster) -> None:
        self._cluster = cluster
        print(HEADER, flush=True)

    @contextmanager
    def step(self, name: str) -> Iterator[None]:
        """Measure what happens inside the block."""
        cluster, network = self._cluster, self._cluster.network
        start_ns, epoch = network.time_ns, self._epoch()
        used_ns = {controller: controller.used_ns for controller in cluster.controllers}
        network.messages.clear()
        network.sent_bytes.clear()
        for controller in cluster.controllers:
            controller.longest_turn_ns = 0
            controller.notes.clear()
        yield
        active = cluster.active or max(cluster.controllers, key=lambda host: host.used_ns - used_ns[host])
        standby_ns = max(host.used_ns - used_ns[host] for host in cluster.controllers if host is not active)
        cells = (
            name,
            f"{(network.time_ns - start_ns) / 1e9:.1f}",
            f"{(active.used_ns - used_ns[active]) / 1e9:.2f}",
            f"{standby_ns / 1e9:.2f}",
            f"{max(host.longest_turn_ns for host in cluster.controllers) / 1e6:,.0f}",
            f"{network.messages[active.node_id]:,}",
            f"{network.sent_bytes[active.node_id] / 1e6:,.1f}",
            self._epoch() - epoch,
            len(cluster.wrongly_fenced),
        )
        cluster.wrongly_fenced.clear()
        print(f"| {' | '.join(map(str, cells))} |", flush=True)

    def _epoch(self) -> int:
        return max(controller.node.quorum.epoch for controller in self._cluster.controllers)


def measure(brokers: int, partitions: int, per_topic: int, *, loses_rack: bool) -> None:
    """Take a cluster through the events of its life."""
    cluster = ModelCluster(time.thread_time_ns)
    table = StepTable(cluster)
    with table.step(f"start {brokers:,} brokers at once"):
        cluster.start_brokers(range(1, brokers + 1))
        cluster.settle()
    with table.step(f"create {partitions:,} partitions"):
        cluster.create_topics(partitions, per_topic)
        cluster.settle()
    with table.step(f"idle for {IDLE_S} s"):
        cluster.idle(IDLE_S)
    fail_and_return(cluster, table, "a broker", [2])
    with table.step("elect the preferred leaders"):
        cluster.elect_preferred_leaders(cluster.replicas_on([2]))
    with table.step("restart a broker in a controlled way"):
        cluster.shut_down(3)
        cluster.start_brokers([3])
        cluster.expand_isrs(cluster.replicas_on([3]))
    cluster.settle()
    with table.step("kill the active controller, until another is active"):
        cluster.kill_active_controller()
    with table.step(f"the {IDLE_S} s after the failover"):
        cluster.idle(IDLE_S)
    if loses_rack:
        fail_and_return(cluster, table, "a rack", list(range(4, brokers + 1, RACKS)))
    measure_real_broker(cluster, partitions)
    print(f"Peak memory of the whole model: {resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10:,} MiB")


def fail_and_return(cluster: ModelCluster, table: StepTable, name: str, node_ids: list[int]) -> None:
    """Kill some brokers, and start them again."""
    keys = cluster.replicas_on(node_ids)
    with table.step(f"kill {name}, until its {len(keys):,} partitions have moved on"):
        cluster.kill_brokers(node_ids)
    assert not any(cluster.partition(key).leader in (-1, *node_ids) for key in keys)
    cluster.settle()
    with table.step("start it again, until it is in every ISR"):
        cluster.start_brokers(node_ids)
        cluster.expand_isrs(keys)
    cluster.settle()


def measure_real_broker(cluster: ModelCluster, partitions: int) -> None:
    """Print what the partitions of other brokers cost a real broker."""
    broker = cluster.start_real_broker()
    print(f"\nA real broker joins in {broker.used_ns / 1e9:.1f} CPU s.")
    cluster.idle(1)
    size_bytes = reachable_bytes(broker.node) - reachable_bytes(broker.node.image.brokers)
    print(
        f"Without the brokers' registrations, its state takes {size_bytes / partitions:.0f} bytes per partition."
    )
    cluster.network.sent_bytes.clear()
    broker.used_ns = broker.longest_turn_ns = 0
    assert cluster.list_all_topics() is not None
    print(
        f"It lists all topics in {broker.used_ns / 1e9:.1f} CPU s and "
        f"{cluster.network.sent_bytes[broker.node_id] / 1e6:.1f} MB; "
        f"its longest turn takes {broker.longest_turn_ns / 1e6:,.0f} ms."
    )


def reachable_bytes(root: object) -> int:
    """Return the memory of all data that an object refers to, rounded up as Python's allocator does."""
    seen, waiting, total = {id(root)}, [root], 0
    while waiting:
        item = waiting.pop()
        total += -(-sys.getsizeof(item) // 16) * 16
        for referent in gc.get_referents(item):
            if id(referent) not in seen and not isinstance(referent, type | ModuleType | FunctionType):
                seen.add(id(referent))
                waiting.append(referent)
    return total


def main() -> None:
    """Run the model at the size that the command line names."""
    parser = argparse.ArgumentParser(
        prog="python -m bench.scale_model", description=__doc__.partition(":")[0]
    )
    parser.add_argument("--brokers", type=int, default=1000)
    parser.add_argument("--partitions", type=int, default=1_000_000, help="each has three replicas")
    parser.add_argument("--per-topic", type=int, default=100, help="the partitions of each topic")
    parser.add_argument("--lose-rack", action="store_true", help="also kill a tenth of the brokers at once")
    options = parser.parse_args()
    if options.brokers < RACKS or not 0 < options.per_topic <= min(options.partitions, 10_000):
        parser.error(
            f"give at least {RACKS} brokers, and 1 to 10,000 partitions per topic, at most --partitions"
        )
    with tuned_gc():
        measure(options.brokers, options.partitions, options.per_topic, loses_rack=options.lose_rack)


if __name__ == "__main__":
    main()
