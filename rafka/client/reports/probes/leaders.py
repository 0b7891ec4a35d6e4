"""Whether the leaders serve their partitions: each is asked for the ends of all its logs, as a consumer would ask."""

from collections.abc import Iterable

from rafka.client.errors import known
from rafka.client.network.discovery import fetch_metadata
from rafka.client.offsets import LATEST, READ_UNCOMMITTED, TopicPartition, offsets_request
from rafka.client.reports.probes.prober import BrokerProber
from rafka.client.script import Steps
from rafka.core.api.list_offsets_response import ListOffsetsResponse
from rafka.core.api.metadata_response import MetadataResponseTopic
from rafka.core.grouping import grouped
from rafka.core.shape import value


@value
class UnservedPartition:
    """A partition that its leader refuses to serve."""

    topic: str
    partition: int
    leader: int
    reason: str
    """The name of an error code, or the broker's reason for refusing appends."""


UnservedByPartition = dict[TopicPartition, UnservedPartition]


def partitions_of(topics: Iterable[MetadataResponseTopic]) -> list[TopicPartition]:
    """Return all partitions of these topics."""
    return [
        TopicPartition(topic.name or "", partition.partition_index)
        for topic in topics
        for partition in topic.partitions
    ]


def log_ends(
    prober: BrokerProber, places: Iterable[TopicPartition], isolation: int = READ_UNCOMMITTED
) -> Steps[tuple[dict[TopicPartition, int], UnservedByPartition]]:
    """Return the end offsets, and the refusals. A partition without a leader that answers is in neither."""
    led = grouped((prober.topology.leader(*partition), partition) for partition in places)
    requests = {
        node: offsets_request(dict.fromkeys(partitions, LATEST), isolation)
        for node, partitions in led.items()
    }
    ends: dict[TopicPartition, int] = {}
    refused: UnservedByPartition = {}
    for node, response in (yield from prober.ask(requests, ListOffsetsResponse)).items():
        for topic in response.topics:
            for result in topic.partitions:
                partition = TopicPartition(topic.name, result.partition_index)
                if result.error_code:
                    refused[partition] = UnservedPartition(*partition, node, known(result.error_code).name)
                else:
                    ends[partition] = result.offset
    return ends, refused


def still_unserved(prober: BrokerProber, earlier: UnservedByPartition) -> Steps[UnservedByPartition]:
    """Ask again with fresh metadata, which clears a partition whose leader has changed or whose topic is deleted."""
    if not earlier:
        return {}
    yield from fetch_metadata(sorted({partition.topic for partition in earlier}), prober.topology)
    _, refused = yield from log_ends(prober, earlier)
    return refused
