"""Tells members which `application.server` has which partitions, so that they can route interactive queries.

A member echoes the epoch of its last list. Kafka counts changes in memory, and a new coordinator can reuse a number.
Here the epoch is a checksum of the list.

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
        inputs = {one.subtopology_id: inputs_of(one) for one in group.topology.subtopologies}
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
        group.endpoints = crc32c(b"".join(encode(one, 0) for one in entries)) >> 1, entries
    return group.endpoints


def _partitions(
    tasks: Iterable[TaskIds], inputs: Mapping[str, list[str]], image: Image
) -> list[TopicPartition]:
    found = [
        TopicPartition(
            topic=name, partitions=[one for one in entry.partitions if one < len(topic.partitions)]
        )
        for entry in tasks
        for name in inputs.get(entry.subtopology_id, ())
        if (topic := image.topic(name)) is not None
    ]
    return [one for one in found if one.partitions]
