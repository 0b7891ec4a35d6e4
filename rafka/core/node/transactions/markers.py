"""WriteTxnMarkers: append a coordinator's or an operator's markers, and answer once they are committed.

A marker may be written again, since the coordinator repeats its request. Sources: KIP-98, KIP-664, KIP-1228.
"""

from typing import Final

from rafka.core.api.write_txn_markers_request import WritableTxnMarker, WriteTxnMarkersRequest
from rafka.core.api.write_txn_markers_response import (
    WritableTxnMarkerPartitionResult,
    WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult,
    WriteTxnMarkersResponse,
)
from rafka.core.coordinator.transaction.metadata import BUMPING_VERSION, LAST_EPOCH
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.log.log import Log
from rafka.core.metadata.topics.auto_creation import has_coordinator
from rafka.core.metadata.topics.names import AUDIT_TOPIC, TRANSACTION_STATE
from rafka.core.node.coordinators.table import Coordinators
from rafka.core.node.purgatory import Purgatory
from rafka.core.node.requests.leader_hints import LeaderHints
from rafka.core.node.transactions.verifier import TransactionVerifier
from rafka.core.record.batch import Header
from rafka.core.record.marker import ProducerIdAndEpoch, TransactionMarker, build_marker
from rafka.core.replication.partition import Partition
from rafka.core.shape import mutable, value
from rafka.core.types import Now, Ticket
from rafka.speedups import hot

MARKER_TIMEOUT_MS: Final = 5_000
"""How long a response waits for its markers. It is short, because the coordinator's later requests wait behind it."""


@hot
@mutable
class _DelayedMarkers:
    """A WriteTxnMarkers request whose response waits for `missing` markers to be committed."""

    reply: Reply
    missing: int = 0
    ticket: Ticket = Ticket(0)
    """The request's number in the purgatory, which `park` assigns."""


@value
class _BuiltMarker:
    """A marker of a request, with the batch of which each of its partitions gets a copy."""

    requested: WritableTxnMarker
    marker: TransactionMarker
    batch: bytearray

    @classmethod
    def of(cls, requested: WritableTxnMarker, now: Now) -> "_BuiltMarker":
        producer = ProducerIdAndEpoch(requested.producer_id, requested.producer_epoch)
        marker = TransactionMarker(producer, requested.transaction_result, requested.coordinator_epoch)
        return cls(requested, marker, build_marker(marker, now.wall))


@hot
@mutable
class _MarkerAppend:
    """The `CommitWaiter` of one marker. Its partition calls `committed` or `lost`, and `result` gets the outcome."""

    handler: "MarkerHandler"
    request: _DelayedMarkers
    result: WritableTxnMarkerPartitionResult

    @hot
    def committed(self, now: Now) -> None:
        self.lost(ErrorCode.NONE, now)

    @hot
    def lost(self, code: ErrorCode, now: Now) -> None:
        request, purgatory = self.request, self.handler.purgatory
        if purgatory.find(request.ticket) is not None:
            self.result.error_code = code
            request.missing -= 1
            if not request.missing and purgatory.finish(request.ticket):
                self.handler.respond(request, now)


@hot
@mutable(repr=False)
class MarkerHandler:
    """Serves WriteTxnMarkers over the node's partitions."""

    coordinators: Coordinators
    purgatory: Purgatory
    hints: LeaderHints
    verifier: TransactionVerifier

    def handle(self, event: Requested, now: Now) -> None:
        """Append the markers of a request."""
        assert isinstance(event.body, WriteTxnMarkersRequest)
        response = WriteTxnMarkersResponse()
        delayed = _DelayedMarkers(Reply(event.conn, event.correlation, response))
        for marker in event.body.markers:
            built = _BuiltMarker.of(marker, now)
            topics = [
                WritableTxnMarkerTopicResult(
                    name=topic.name,
                    partitions=[
                        self._append(built, topic.name, index, delayed, now)
                        for index in dict.fromkeys(topic.partition_indexes)
                    ],
                )
                for topic in marker.topics
            ]
            response.markers.append(WritableTxnMarkerResult(producer_id=marker.producer_id, topics=topics))
        if delayed.missing:
            self.purgatory.park(delayed, self.respond, now, MARKER_TIMEOUT_MS)
        else:
            self.respond(delayed, now)

    def respond(self, delayed: _DelayedMarkers, _now: Now) -> None:
        """Send a response. Markers that are not committed yet have REQUEST_TIMED_OUT in it."""
        self.coordinators.out.effects.append(delayed.reply)

    @hot
    def _append(
        self, built: _BuiltMarker, topic: str, index: int, delayed: _DelayedMarkers, now: Now
    ) -> WritableTxnMarkerPartitionResult:
        partitions, requested_marker = self.coordinators.partitions, built.requested
        partition = partitions.find(topic, index)
        refusal = (
            self.hints.refusal(topic, index)
            if partition is None
            else self._refusal(partition, requested_marker, now)
        )
        result = WritableTxnMarkerPartitionResult(
            partition_index=index, error_code=refusal or ErrorCode.REQUEST_TIMED_OUT
        )
        if partition is None or refusal:
            return result
        log = partition.log
        if log.config.is_read_only and not log.has_open_transaction(requested_marker.producer_id):
            # The end of a read-only log must not move, because a mirror's promotion depends on it, so no marker is
            # appended. Success must still wait until an earlier marker is committed.
            self.verifier.transaction_ended(partition, requested_marker.producer_id)
            is_committed = partition.high_watermark == log.log_end_offset
            result.error_code = ErrorCode.NONE if is_committed else ErrorCode.NOT_ENOUGH_REPLICAS
            return result
        batch = memoryview(built.batch.copy())  # the log writes its offset into the batch
        partitions.append(partition, [(batch, Header(batch))], now)
        # Without a new epoch, the verifier could take a late answer about this transaction for one about the next.
        if requested_marker.transaction_version < BUMPING_VERSION:
            self.verifier.transaction_ended(partition, requested_marker.producer_id)
        self.coordinators.marker_appended(partition, built.marker)
        partition.acks.wait(partition.log.log_end_offset, _MarkerAppend(self, delayed, result))
        delayed.missing += 1
        return result

    @hot
    def _refusal(self, partition: Partition, marker: WritableTxnMarker, now: Now) -> ErrorCode | None:
        if marker.producer_id < 0 or marker.producer_epoch < 0:
            return ErrorCode.INVALID_REQUEST
        if partition.topic == AUDIT_TOPIC:
            return ErrorCode.INVALID_TOPIC_EXCEPTION  # a marker would break the audit log's hash chain
        # A mirrored log has only its source's transactions. This error code ends the coordinator's retries.
        if partition.log.config.is_mirrored:
            return ErrorCode.INVALID_PRODUCER_EPOCH
        if partition.log.transactions is None and not has_coordinator(
            TRANSACTION_STATE, self.coordinators.image
        ):
            return ErrorCode.UNSUPPORTED_FOR_MESSAGE_FORMAT  # an older follower would stop at the marker
        refusal = partition.append_refusal(acks=-1, now=now) or self.coordinators.marker_refusal(partition)
        return refusal or _fencing_error(partition.log, marker)


@hot
def _fencing_error(log: Log, marker: WritableTxnMarker) -> ErrorCode | None:
    """Return the error for a marker from an outdated producer epoch or coordinator, if it is one."""
    producer_id, epoch = marker.producer_id, log.producers.epoch_of(marker.producer_id)
    # A marker of version 2 has the epoch of the next transaction, and must not end that one.
    is_next_open = marker.transaction_version >= BUMPING_VERSION and log.has_open_transaction(producer_id)
    if marker.producer_epoch < epoch or (is_next_open and marker.producer_epoch == epoch <= LAST_EPOCH):
        return ErrorCode.INVALID_PRODUCER_EPOCH
    if log.transactions is not None and marker.coordinator_epoch < log.transactions.coordinator_epochs.get(
        producer_id, -1
    ):
        return ErrorCode.TRANSACTION_COORDINATOR_FENCED
    return None
