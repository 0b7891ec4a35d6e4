"""Writes the markers of one prepared transaction: a WriteTxnMarkers to each leader, repeated until all succeed.

Source: Kafka's `TransactionMarkerChannelManager` and `TransactionMarkerRequestCompletionHandler`.
"""

from typing import Final

from rafka.core.api.write_txn_markers_request import (
    WritableTxnMarker,
    WritableTxnMarkerTopic,
    WriteTxnMarkersRequest,
)
from rafka.core.api.write_txn_markers_response import WriteTxnMarkersResponse
from rafka.core.backoff import Backoff
from rafka.core.coordinator.transaction.metadata import (
    BUMPING_VERSION,
    TransactionMetadata,
    TransactionStatus,
    TxnPartition,
)
from rafka.core.errors import ErrorCode
from rafka.core.grouping import grouped
from rafka.core.message import Message
from rafka.core.metadata.image import NO_LEADER, Image
from rafka.core.time_units import MS, SECOND
from rafka.core.types import MonoNs, Now
from rafka.speedups import hot

BACKOFF_NS: Final = Backoff(10 * MS, SECOND)
_FINAL_CODES: Final = (ErrorCode.NONE, ErrorCode.INVALID_PRODUCER_EPOCH)
"""A partition that has seen a later epoch of the producer will never take the marker."""


@hot
def partition_leader(image: Image, partition: TxnPartition) -> int | None:
    """Return a partition's leader or NO_LEADER; None if there is no such partition."""
    topic, index = image.topic(partition[0]), partition[1]
    return (
        topic.partitions[index].leader if topic is not None and 0 <= index < len(topic.partitions) else None
    )


@hot
class PendingMarkers:
    """The markers that one prepared transaction has yet to write, and the retries for them."""

    __slots__ = ("_backoff_ns", "missing", "retry_at", "since", "state", "transactional_id")

    def __init__(self, transactional_id: str, state: TransactionMetadata, since: MonoNs) -> None:
        self.since = since
        """When this coordinator began to write the markers."""
        self.transactional_id = transactional_id
        self.state = state
        self.missing: dict[TxnPartition, int] = dict.fromkeys(state.partitions, NO_LEADER)
        """For each partition without its marker, the broker whose response is awaited; NO_LEADER: none is."""
        self.retry_at: MonoNs | None = None
        """The end of the backoff after a failure, or None."""
        self._backoff_ns = BACKOFF_NS.first

    def due_requests(
        self, image: Image, coordinator_epoch: int, now: Now
    ) -> dict[int, WriteTxnMarkersRequest]:
        """Return the requests to send now, by broker. Partitions without a leader wait for a change of metadata."""
        if self.retry_at is not None and now.mono < self.retry_at:
            return {}
        self.retry_at = None
        # Without an epoch bump, a marker that is still on its way could end the next transaction.
        may_overtake = self.state.version >= BUMPING_VERSION
        by_leader: dict[int, list[TxnPartition]] = {}
        for partition, asked_broker in list(self.missing.items()):
            leader = partition_leader(image, partition)
            if leader is None:
                del self.missing[partition]  # its topic was deleted
            elif leader not in (NO_LEADER, asked_broker) and (asked_broker == NO_LEADER or may_overtake):
                self.missing[partition] = leader
                by_leader.setdefault(leader, []).append(partition)
        return {
            leader: self._request(partitions, coordinator_epoch) for leader, partitions in by_leader.items()
        }

    @hot
    def answered(
        self, node_id: int, request: WriteTxnMarkersRequest, response: Message | None, now: Now
    ) -> None:
        """Take a broker's response, or None for a failure."""
        for result in response.markers if isinstance(response, WriteTxnMarkersResponse) else ():
            for topic in result.topics:
                for partition_result in topic.partitions:
                    if partition_result.error_code in _FINAL_CODES:
                        self.missing.pop((topic.name, partition_result.partition_index), None)
        for asked_topic in request.markers[0].topics:
            for index in asked_topic.partition_indexes:
                if self.missing.get((asked_topic.name, index)) == node_id:
                    self.missing[asked_topic.name, index] = NO_LEADER
                    self._back_off(now)

    def _back_off(self, now: Now) -> None:
        if self.retry_at is None:
            self.retry_at = MonoNs(now.mono + self._backoff_ns)
            self._backoff_ns = BACKOFF_NS.after(self._backoff_ns)

    def _request(self, partitions: list[TxnPartition], coordinator_epoch: int) -> WriteTxnMarkersRequest:
        state = self.state
        marker = WritableTxnMarker(
            producer_id=state.producer_id,
            producer_epoch=state.epoch,
            transaction_result=state.status is TransactionStatus.PREPARE_COMMIT,
            topics=[
                WritableTxnMarkerTopic(name=topic, partition_indexes=indexes)
                for topic, indexes in grouped(partitions).items()
            ],
            coordinator_epoch=coordinator_epoch,
            transaction_version=state.version,
        )
        return WriteTxnMarkersRequest(markers=[marker])
