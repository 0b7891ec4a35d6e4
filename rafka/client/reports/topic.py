"""The state of one topic: replica placement, replication problems, offsets, sizes and durability."""

from contextlib import suppress

from rafka.client.errors import ClientError, check_exists
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.offsets import TopicPartition
from rafka.client.reports.descriptions import TopicDescription, describe_topic
from rafka.client.reports.durability import rack_rules, topic_durability
from rafka.client.reports.replication import UnhealthyPartition, reassignments, unhealthy_partitions
from rafka.client.reports.usage import TopicUsage, topic_usage
from rafka.client.script import Steps
from rafka.core.shape import value


@value
class TopicStatus:
    """The state of one topic. `leader_epochs` and `unhealthy` are keyed by partition index."""

    topic: TopicDescription
    leader_epochs: dict[int, int]
    unhealthy: dict[int, UnhealthyPartition]
    usage: TopicUsage
    durability: str
    """Where an acknowledged record is: "fsync" (on disk), "os" (in the page cache) or "store" (in the object
    store).
    """
    errors: dict[int, ClientError]
    """The errors of the leaders that could not report their usage, by broker id."""
    racks: int = 1
    """The least number of racks that an acknowledged record is in."""
    wanted_racks: int = 1
    """The topic's min.insync.racks."""


def topic_status(topology: Topology, name: str) -> Steps[TopicStatus]:
    """Return the state of a topic. Raises NotThere if it does not exist."""
    metadata = yield from fetch_metadata([name], topology)
    (topic,) = metadata.topics
    check_exists(topic.error_code, name)
    durability = yield from topic_durability(name)
    adding: dict[TopicPartition, tuple[int, ...]] = {}
    if any(
        partition.leader_id < 0 or len(partition.isr_nodes) != len(partition.replica_nodes)
        for partition in topic.partitions
    ):
        with suppress(ClientError):  # only a controller knows of reassignments, and there may be none
            adding = yield from reassignments(topic)
    racks = yield from rack_rules(metadata)
    unhealthy = yield from unhealthy_partitions([topic], adding, racks)
    usage, errors = yield from topic_usage(topology, [topic])
    return TopicStatus(
        topic=describe_topic(topic),
        leader_epochs={partition.partition_index: partition.leader_epoch for partition in topic.partitions},
        unhealthy={partition.partition: partition for partition in unhealthy},
        usage=usage[name],
        durability=durability,
        errors=errors,
        racks=min(
            (racks.needed(name, len(partition.replica_nodes)) for partition in topic.partitions), default=1
        ),
        wanted_racks=racks.configured.get(name, 1),
    )
