"""Whether the brokers can store records, found out without writing any.

Every broker tells its free space (KIP-827). Rafka's also say which of their logs refuse appends, which covers what free
space does not show: a quota, a lack of inodes, a missing key. And they say which logs have lost committed records,
are damaged, or have not been loaded by their coordinator.
"""

from collections.abc import Iterable, Iterator, Mapping

from rafka.client.network.discovery import fetch_metadata
from rafka.client.offsets import TopicPartition
from rafka.client.reports.probes.prober import BrokerProber
from rafka.client.script import Steps
from rafka.core.api.describe_log_dirs_request import DescribeLogDirsRequest
from rafka.core.api.describe_log_dirs_response import (
    DescribeLogDirsPartition,
    DescribeLogDirsResponse,
    DescribeLogDirsResult,
)
from rafka.core.api.metadata_response import MetadataResponseTopic
from rafka.core.errors import ErrorCode
from rafka.core.shape import value

FULL_BYTES = 2 << 20
"""A disk with less free space is full, since a batch of the default largest size may not fit. For a tiny volume,
the limit is a tenth of its size.
"""
LOW_BYTES = 2 << 30
"""A disk with less free space, and less than a tenth of its size, is nearly full."""

DirectoriesByBroker = Mapping[int, list[DescribeLogDirsResult]]


@value
class FullDisk:
    """A log directory on a volume that is full, or nearly full."""

    broker: int
    directory: str
    usable_bytes: int
    total_bytes: int


@value
class ShortenedLog:
    """A replica that lacks committed records, from `start_offset` to just before `end_offset`."""

    topic: str
    partition: int
    broker: int
    start_offset: int
    end_offset: int
    is_final: bool
    """Whether the replica is in sync without them, so that no other replica will give them back."""


@value
class DamagedLog:
    """A replica in which its broker has found damage."""

    topic: str
    partition: int
    broker: int
    damage: str
    """CORRUPT or CUT_BEHIND_DAMAGE."""


@value
class UnloadedPartition:
    """A partition of an internal topic that its leader's coordinator does not serve."""

    topic: str
    partition: int
    broker: int


def describe_directories(prober: BrokerProber, listed: set[str]) -> Steps[DirectoriesByBroker]:
    """Return the brokers' log directories, each with all its replicas. `listed` has the topics in the metadata."""
    asked = prober.brokers
    request = DescribeLogDirsRequest(topics=None)
    responses = yield from prober.ask(dict.fromkeys(asked, request), DescribeLogDirsResponse)
    directories = {node: response.results for node, response in responses.items()}
    if any(response.error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED for response in responses.values()):
        prober.unchecked["disks"] = "this user lacks Describe on the cluster"
    elif not all(
        any(map(_has_free_space_figure, directories.get(node, ())))
        for node in asked
        if node not in prober.silent
    ):
        prober.unchecked["free space"] = "a tenant is not told it, and Apache Kafka tells it from 3.3 on"
    yield from _note_hidden_topics(prober, directories, listed)
    return directories


def full_disks(directories: DirectoriesByBroker) -> list[FullDisk]:
    """Return the directories without room."""
    return _disks_below(FULL_BYTES, directories)


def nearly_full_disks(directories: DirectoriesByBroker) -> list[FullDisk]:
    """Return the directories with little room, but not the full ones."""
    full = full_disks(directories)
    return [disk for disk in _disks_below(LOW_BYTES, directories) if disk not in full]


def _disks_below(limit_bytes: int, directories: DirectoriesByBroker) -> list[FullDisk]:
    return [
        FullDisk(node, directory.log_dir, directory.usable_bytes, directory.total_bytes)
        for node, broker_directories in directories.items()
        for directory in broker_directories
        if not directory.error_code
        and 0 <= directory.usable_bytes < min(limit_bytes, directory.total_bytes // 10)
    ]


def refused_appends(directories: DirectoriesByBroker) -> Iterator[tuple[TopicPartition, int, str]]:
    """Yield each replica that refuses appends, with its broker and the reason."""
    return (
        (partition, node, replica.refusal)
        for partition, node, replica in _replicas(directories)
        if replica.refusal
    )


def shortened_logs(
    directories: DirectoriesByBroker, topics: Iterable[MetadataResponseTopic]
) -> list[ShortenedLog]:
    """Return the replicas that have lost committed records since their brokers started, and still lack them."""
    in_sync = {
        (topic.name, partition.partition_index): partition.isr_nodes
        for topic in topics
        for partition in topic.partitions
    }
    return [
        ShortenedLog(
            *partition, node, replica.missing_start, replica.missing_end, node in in_sync.get(partition, ())
        )
        for partition, node, replica in _replicas(directories)
        if replica.missing_end
    ]


def damaged_logs(directories: DirectoriesByBroker) -> list[DamagedLog]:
    """Return the damaged replicas."""
    return [
        DamagedLog(*partition, node, replica.damage)
        for partition, node, replica in _replicas(directories)
        if replica.damage
    ]


def unloaded_partitions(directories: DirectoriesByBroker) -> list[UnloadedPartition]:
    """Return the partitions that their coordinators are still loading, or have failed to load."""
    return [
        UnloadedPartition(*partition, node)
        for partition, node, replica in _replicas(directories)
        if replica.is_unloaded
    ]


def still_unloaded(prober: BrokerProber, earlier: list[UnloadedPartition]) -> Steps[list[UnloadedPartition]]:
    """Ask the brokers again, and return those of the partitions that are not loaded yet."""
    if not earlier:
        return []
    requests = dict.fromkeys((partition.broker for partition in earlier), DescribeLogDirsRequest(topics=None))
    responses = yield from prober.ask(requests, DescribeLogDirsResponse)
    unloaded = unloaded_partitions({node: response.results for node, response in responses.items()})
    return [partition for partition in unloaded if partition in earlier]


def _replicas(
    directories: DirectoriesByBroker,
) -> Iterator[tuple[TopicPartition, int, DescribeLogDirsPartition]]:
    for node, broker_directories in directories.items():
        for topic in (topic for directory in broker_directories for topic in directory.topics):
            for replica in topic.partitions:
                yield TopicPartition(topic.name, replica.partition_index), node, replica


def _has_free_space_figure(directory: DescribeLogDirsResult) -> bool:
    """Whether the free space is known, or the directory has failed, which the metadata shows."""
    return bool(directory.error_code) or directory.usable_bytes >= 0


def _note_hidden_topics(
    prober: BrokerProber, directories: DirectoriesByBroker, listed: set[str]
) -> Steps[None]:
    """Note topics that have replicas but are not in the metadata, unless they are only new or being deleted."""
    names = {
        topic.name
        for broker_directories in directories.values()
        for directory in broker_directories
        for topic in directory.topics
    }
    if hidden := sorted(names - listed):
        (first,) = (yield from fetch_metadata(hidden[:1])).topics
        if first.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
            prober.unchecked["some topics"] = f"this user lacks Describe on {len(hidden)} of them"
