"""Reassigns a broker's replicas to its new data directory after its disk was replaced.

The metadata still places these replicas in the old directory, which keeps them out of the ISR. Once its logs are
open, the broker reports the new directory until the image agrees; on most starts it already does. The replicas then
catch up like any lagging follower.
Source: KIP-858; Kafka's `AssignmentsManager`.
"""

from typing import Final

from rafka.core.api.assign_replicas_to_dirs_request import (
    AssignReplicasToDirsRequest,
    DirectoryData,
    PartitionData,
    TopicData,
)
from rafka.core.machine import Outbox
from rafka.core.message import Message
from rafka.core.metadata.image import NO_LEADER, BrokerImage, Image
from rafka.core.metadata.nodes.directories import LOST, is_online
from rafka.core.node import channels
from rafka.core.node.reporter import ControllerLocator, ControllerReporter
from rafka.core.shape import field, mutable
from rafka.core.types import Now, Uuid

PARTITIONS_MAX: Final = 2_000
"""The most partitions in one request."""


@mutable(repr=False)
class DirectoryAssignments:
    """Tells the controller which replicas of this broker now live in its new data directory."""

    out: Outbox
    image: Image
    controllers: ControllerLocator
    directory: Uuid
    """The id of the current data directory."""
    reporter: ControllerReporter = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.reporter = ControllerReporter(
            self.out, self.controllers, channels.DIRECTORY_ASSIGNMENTS, self, self.tick
        )

    def tick(self, now: Now) -> None:
        """Report the misplaced replicas, if there are any."""
        self.reporter.report(now)

    def is_pending(self) -> bool:
        """Whether the image places replicas of this broker in a directory that it does not have."""
        broker = self.image.brokers.get(self.image.node_id)
        return broker is not None and bool(self._misplaced(broker))

    def build_request(self, _now: Now) -> Message:
        """Assign the misplaced replicas to the current directory."""
        broker = self.image.brokers[self.image.node_id]
        directory = DirectoryData(id=self.directory, topics=self._misplaced(broker))
        return AssignReplicasToDirsRequest(
            broker_id=broker.node_id, broker_epoch=broker.epoch, directories=[directory]
        )

    def request_completed(self, _response: Message | None, now: Now) -> None:
        """Check the image again after the backoff. Only the image confirms success."""
        self.reporter.back_off(now)

    def _misplaced(self, broker: BrokerImage) -> list[TopicData]:
        """Return the replicas to report. Partitions with a leader come first: the others may have to wait for one."""
        topics: list[TopicData] = []
        room = PARTITIONS_MAX
        for has_leader in (True, False):
            for topic in self.image.topics.values():
                partitions = [
                    PartitionData(partition_index=partition.index)
                    for partition in topic.partitions_on(broker.node_id)
                    if (partition.leader != NO_LEADER) == has_leader
                    and _is_unknown(partition.directory_of(broker.node_id), broker)
                ]
                if partitions and room > 0:
                    topics.append(TopicData(topic_id=topic.topic_id, partitions=partitions[:room]))
                    room -= len(partitions)
        return topics


def _is_unknown(directory: Uuid, broker: BrokerImage) -> bool:
    """Whether a directory is unknown to this broker. `offline_replicas.py` handles LOST."""
    return directory != LOST and not is_online(directory, broker)
