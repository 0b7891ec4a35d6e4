"""Tells members which `application.server` has which partitions, so that they can route interactive queries.

A member sends back the epoch of the last list that it received, and gets a new list if the epoch differs. Kafka's
epoch is a counter in memory, so a new coordinator can reuse a number. Here the epoch is a checksum of the list.

Source: `EndpointToPartitionsManager` of Kafka 4.4.
"""

from collections.abc import Iterable, Mapping

from rafka.core.api.streams_group_heartbeat_response import (
    Endpoint,
    EndpointToPartitions,
    TaskIds,
    TopicPartition,
)
from rafka.core.coordinator.group.streams.group import StreamsGroup
from rafka.core.coordinator.group.streams.tasks import task_lists
from rafka.core.coordinator.group.streams.topology import inputs_of
from rafka.core.message import encode
from rafka.core.metadata.image import Image
from rafka.core.record.crc32c import crc32c


def endpoints_of(group: StreamsGroup, image: Image) -> tuple[int, list[EndpointToPartitions]]:
    """Return the epoch, and an entry for each member that has an endpoint. The empty list has epoch 0."""
    if group.endpoints is None:
        inputs = {
            subtopology.subtopology_id: inputs_of(subtopology) for subtopology in group.topology.subtopologies
        }
        entries = []
        for member_id in sorted(group.members):
            if (endpoint := group.members[member_id].user_endpoint) is not None:
                active, standby, warmup = task_lists(group.tasks_of(member_id).assigned, TaskIds)
                entries.append(
                    EndpointToPartitions(
                        user_endpoint=Endpoint(host=endpoint.host, port=endpoint.port),
                        active_partitions=_partitions(active, inputs, image),
                        standby_partitions=_partitions(standby + warmup, inputs, image),
                    )
                )
        # The shift makes the checksum a non-negative int32.
        group.endpoints = crc32c(b"".join(encode(entry, 0) for entry in entries)) >> 1, entries
    return group.endpoints


def _partitions(
    tasks: Iterable[TaskIds], inputs: Mapping[str, list[str]], image: Image
) -> list[TopicPartition]:
    topic_entries = [
        TopicPartition(
            topic=name, partitions=[index for index in entry.partitions if index < len(topic.partitions)]
        )
        for entry in tasks
        for name in inputs.get(entry.subtopology_id, ())
        if (topic := image.topic(name)) is not None
    ]
    return [topic_entry for topic_entry in topic_entries if topic_entry.partitions]
