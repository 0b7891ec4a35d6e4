"""The current leader of a partition and its address, sent with an error to save the client a Metadata request.

Source: KIP-951; Kafka's `KafkaApis.getCurrentLeader`.
"""

from rafka.core.api.produce_response import LeaderIdAndEpoch, NodeEndpoint, ProduceResponse
from rafka.core.errors import ErrorCode
from rafka.core.metadata.image import Image
from rafka.core.metadata.partition_image import PartitionImage
from rafka.core.node.partitions import Partitions
from rafka.core.shape import mutable
from rafka.core.types import Uuid

HINTED = (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.FENCED_LEADER_EPOCH)
"""The errors that come with a hint."""

Hint = tuple[int, int]
"""Node id and leader epoch; -1 where there is none."""
HintedEndpoint = tuple[int, str, int, str | None]
"""Node id, host, port and rack."""


@mutable
class LeaderHints:
    """Looks up the leaders and their addresses in the committed metadata.

    No address is given for a broker with several listeners, because a client may be able to reach only one of them.
    """

    image: Image
    partitions: Partitions

    def refusal(self, topic: str | bytes, index: int) -> ErrorCode:
        """Return the error for a partition without a local replica: it is elsewhere, or does not exist."""
        if self._find(topic, index) is not None:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        is_name_or_known_id = isinstance(topic, str) or self.image.topic_by_id(Uuid(topic)) is not None
        return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if is_name_or_known_id else ErrorCode.UNKNOWN_TOPIC_ID

    def leader(self, topic: str | bytes, index: int) -> Hint:
        """Return a partition's leader and leader epoch.

        This broker does not name itself for a diskless partition: it has refused the request because it must first
        rebuild the log from the object store.
        """
        partition, image = self._find(topic, index), self.image
        topic_image = image.topic(topic) if isinstance(topic, str) else image.topic_by_id(Uuid(topic))
        if partition is None or topic_image is None:
            return -1, -1
        is_led_here = partition.leader == image.node_id
        if is_led_here and self.partitions.policy_for(image.log_config(topic_image.name)).needs_takeover:
            return -1, -1
        return partition.leader, partition.leader_epoch

    def add_to(self, response: ProduceResponse) -> None:
        """Name the leaders of the partitions that a Produce must go to instead."""
        endpoints: dict[int, NodeEndpoint] = {}
        for topic in response.responses:
            name = topic.name or topic.topic_id
            for result in topic.partition_responses:
                if result.error_code not in HINTED:
                    continue
                leader, epoch = self.leader(name, result.index)
                result.current_leader = LeaderIdAndEpoch(leader_id=leader, leader_epoch=epoch)
                endpoint = self.place(leader)
                if endpoint is not None:
                    node_id, host, port, rack = endpoint
                    endpoints[node_id] = NodeEndpoint(node_id=node_id, host=host, port=port, rack=rack)
        response.node_endpoints = list(endpoints.values())

    def place(self, node_id: int) -> HintedEndpoint | None:
        """Return a broker's address; None if it is unknown or fenced, or has several listeners."""
        broker = self.image.brokers.get(node_id)
        if broker is None or broker.fenced or len(broker.endpoints) != 1:
            return None
        endpoint = broker.endpoints[0]
        return node_id, endpoint.host, endpoint.port, broker.rack

    def _find(self, topic: str | bytes, index: int) -> PartitionImage | None:
        topic_image = (
            self.image.topic(topic) if isinstance(topic, str) else self.image.topic_by_id(Uuid(topic))
        )
        if topic_image is None or not 0 <= index < len(topic_image.partitions):
            return None
        return topic_image.partitions[index]
