"""The offsets and sizes of partitions, and the log directories of brokers.

Nothing is retried, since these figures are needed most while a broker is down. An unavailable figure is None, and
so is every sum that would include it. A broker's error does not hide the responses of the others.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable

from rafka.client.errors import BrokerError, ClientError
from rafka.client.network.topology import Topology
from rafka.client.offsets import EARLIEST, LATEST, TopicPartition, offsets_request
from rafka.client.script import PROBE_MS, RequestStep, Steps
from rafka.core.api.describe_log_dirs_request import DescribableLogDirTopic, DescribeLogDirsRequest
from rafka.core.api.describe_log_dirs_response import DescribeLogDirsResponse, DescribeLogDirsResult
from rafka.core.api.list_offsets_response import ListOffsetsResponse
from rafka.core.api.metadata_response import (
    MetadataResponseTopic,
)
from rafka.core.shape import value


@value
class PartitionUsage:
    """start: the log start offset; end: the high watermark; size_bytes: on the leader and in the object store."""

    start: int | None = None
    end: int | None = None
    size_bytes: int | None = None

    @property
    def records(self) -> int | None:
        """The number of offsets. A compacted or transactional partition holds fewer records."""
        return None if self.start is None or self.end is None else self.end - self.start


@value
class TopicUsage:
    """The usage of a topic by partition, and its sums."""

    partitions: dict[int, PartitionUsage]

    @property
    def records(self) -> int | None:
        return _total([one.records for one in self.partitions.values()])

    @property
    def size_bytes(self) -> int | None:
        return _total([one.size_bytes for one in self.partitions.values()])


def topic_usage(
    topology: Topology, topics: Iterable[MetadataResponseTopic]
) -> Steps[tuple[dict[str, TopicUsage], dict[int, ClientError]]]:
    """Return the usage of topics, from three requests to each leader, and the errors by broker id."""
    found: dict[str, dict[int, PartitionUsage]] = {}
    led: dict[int, list[TopicPartition]] = defaultdict(list)
    for topic in topics:
        found[topic.name or ""] = {one.partition_index: PartitionUsage() for one in topic.partitions}
        for one in topic.partitions:
            led[one.leader_id].append(TopicPartition(topic.name or "", one.partition_index))
    leaders = sorted(led.keys() & topology.addresses.keys())
    steps = [
        RequestStep(request, node, timeout_ms=PROBE_MS)
        for node in leaders
        for request in (
            offsets_request(dict.fromkeys(led[node], EARLIEST)),
            offsets_request(dict.fromkeys(led[node], LATEST)),
            _log_dirs_request(led[node]),
        )
    ]
    replies = (yield steps) if steps else []
    errors: dict[int, ClientError] = {}
    for index, node in enumerate(leaders):
        first, last, directories = replies[3 * index : 3 * index + 3]
        if failures := [one for one in (first, last) if isinstance(one, ClientError)]:
            errors[node] = failures[0]
            continue
        starts, ends, sizes = _offsets(first), _offsets(last), _sizes(directories)
        for place in led[node]:
            found[place.topic][place.partition] = PartitionUsage(
                starts.get(place), ends.get(place), sizes.get(place)
            )
    return {name: TopicUsage(partitions) for name, partitions in found.items()}, errors


def log_dirs(
    nodes: Collection[int], partitions: Iterable[TopicPartition] | None
) -> Steps[tuple[dict[int, list[DescribeLogDirsResult]], dict[int, ClientError]]]:
    """Return the log directories with the sizes of these partitions (None: all), and the errors, by broker id."""
    request = _log_dirs_request(partitions)
    replies = (yield [RequestStep(request, node, timeout_ms=PROBE_MS) for node in nodes]) if nodes else []
    found: dict[int, list[DescribeLogDirsResult]] = {}
    errors: dict[int, ClientError] = {}
    for node, reply in zip(nodes, replies, strict=True):
        if isinstance(reply, ClientError):
            errors[node] = reply
        elif reply.error_code:
            errors[node] = BrokerError(reply.error_code, "log directories")
        else:
            found[node] = reply.results
    return found, errors


def _log_dirs_request(partitions: Iterable[TopicPartition] | None) -> DescribeLogDirsRequest:
    topics: dict[str, DescribableLogDirTopic] = {}
    for name, index in partitions or ():
        topics.setdefault(name, DescribableLogDirTopic(topic=name)).partitions.append(index)
    return DescribeLogDirsRequest(topics=None if partitions is None else list(topics.values()))


def _offsets(response: ListOffsetsResponse) -> dict[tuple[str, int], int]:
    return {
        (topic.name, one.partition_index): one.offset
        for topic in response.topics
        for one in topic.partitions
        if not one.error_code
    }


def _sizes(reply: DescribeLogDirsResponse | ClientError) -> dict[tuple[str, int], int]:
    if isinstance(reply, ClientError) or reply.error_code:
        return {}  # a broker may deny DescribeLogDirs to a client that may read offsets
    return {
        (topic.name, one.partition_index): one.partition_size + one.store_only_bytes
        for directory in reply.results
        for topic in directory.topics
        for one in topic.partitions
        if not one.is_future_key and one.store_only_bytes >= 0
    }


def _total(figures: list[int | None]) -> int | None:
    return None if None in figures else sum(filter(None, figures))
