"""A command's offset look-ups: one request to each leader, retried during elections."""

from collections import defaultdict
from collections.abc import Mapping

from rafka.cli.network.pool import ConnectionPool
from rafka.cli.network.scripts import explain, run
from rafka.client.offsets import TopicPartition, ask_leaders

NO_EPOCH = -1

PartitionKey = tuple[str, int]
"""A topic's name and a partition."""


def list_offsets(
    cluster: ConnectionPool, asked: Mapping[PartitionKey, int], isolation: int | None = None
) -> dict[PartitionKey, int]:
    """Return each partition's offset at a timestamp (ms, LATEST or EARLIEST); -1 if all records are older.

    `isolation` replaces the pool's. Raises RafkaError if a partition does not exist or its leader returns an error.
    """
    level = cluster.isolation if isolation is None else isolation
    return cluster.persist(lambda: _list_offsets(cluster, asked, level))


def _list_offsets(
    cluster: ConnectionPool, asked: Mapping[PartitionKey, int], isolation: int
) -> dict[PartitionKey, int]:
    by_leader(cluster, asked)  # raises for a missing partition or leader
    times = {TopicPartition(*partition): timestamp for partition, timestamp in asked.items()}
    results, errors = run(cluster, lambda topology: ask_leaders(topology, times, isolation))
    if errors:
        raise explain(errors[0])
    return {partition: result.offset for partition, result in results.items()}


def by_leader(cluster: ConnectionPool, places: Mapping[PartitionKey, int]) -> dict[int, list[PartitionKey]]:
    """Group partitions by leader. Raises RafkaError for a partition without one."""
    nodes: dict[int, list[PartitionKey]] = defaultdict(list)
    for name, partition in places:
        nodes[cluster.leader(name, partition)].append((name, partition))
    return nodes
