"""The two requests that write transactional records, Produce and TxnOffsetCommit, while they are verified.

Before either is served, `verifier.py` makes sure that its partitions belong to the producer's transaction
(KIP-890).

A *part* of a Produce is its batch for one partition, and a *portion* is the parts that are appended together.
"""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from rafka.core.api.txn_offset_commit_request import TxnOffsetCommitRequest
from rafka.core.client_identity import ClientIdentity
from rafka.core.coordinator.group.partitioner import OFFSETS_TOPIC, partition_for
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.metadata.topics.names import AUDIT_TOPIC
from rafka.core.node.coordinators.runtime import write_error
from rafka.core.node.coordinators.table import Coordinators
from rafka.core.node.datapath.delayed_produce import PartitionAppend, Portion
from rafka.core.node.datapath.produce import ProduceHandler
from rafka.core.node.transactions.markers import MarkerHandler
from rafka.core.node.transactions.verifier import UNVERIFIED, TransactionVerifier, Verification
from rafka.core.record.batch import Header
from rafka.core.record.marker import ProducerIdAndEpoch
from rafka.core.record.validate import BatchRejection
from rafka.core.replication.partition import Partition
from rafka.core.shape import mutable
from rafka.core.types import Now
from rafka.speedups import hot

if TYPE_CHECKING:
    from rafka.core.node.security.authorization.stage import AuthorizationStage

_ABORTABLE_PRODUCE: Final = 11
"""The first version of Produce whose clients know TRANSACTION_ABORTABLE."""
_ADDING_PRODUCE: Final = 12
"""The first version of Produce that adds its partitions to the transaction by itself."""
_ADDING_COMMIT: Final = 5
"""The same for TxnOffsetCommit."""
_IDS_IN_COMMIT: Final = 6
"""The first version of TxnOffsetCommit with topic ids."""


class TransactionalWrites:
    """The part of transactions that partition leaders play."""

    def __init__(self, produces: ProduceHandler, coordinators: Coordinators) -> None:
        self._produces = produces
        self._coordinators = coordinators
        self.verifier = TransactionVerifier(coordinators.brokers)
        self.markers = MarkerHandler(coordinators, produces.purgatory, produces.hints, self.verifier)

    def produce(self, portion: Portion, now: Now) -> None:
        """Serve the validated batches of a Produce that has a transactional id."""
        head = portion.produce.head
        parts = _transactional_parts(portion)
        producer = ProducerIdAndEpoch(-1, -1)
        if parts:
            _, _, last_header = parts[-1]
            producer = ProducerIdAndEpoch(last_header.producer_id, last_header.producer_epoch)
        partitions = [partition for _, partition, _ in parts]
        waiter = _WaitingProduce(self._produces, portion, parts, producer)
        adds = head.api_version >= _ADDING_PRODUCE
        self.verifier.verify(
            Verification(head.transactional_id or "", producer, partitions, adds, waiter), now
        )

    def commit_offsets(self, event: Requested, client: ClientIdentity, now: Now) -> None:
        """Serve a TxnOffsetCommit."""
        request = event.body
        coordinators = self._coordinators
        assert isinstance(request, TxnOffsetCommitRequest)
        topic = coordinators.image.topic(OFFSETS_TOPIC)
        partition = None
        if topic is not None and topic.partitions and request.group_id and self._names_a_partition(event):
            partition = coordinators.partitions.find(
                OFFSETS_TOPIC, partition_for(request.group_id, len(topic.partitions))
            )
        if partition is None or coordinators.marker_refusal(partition):
            coordinators.handle(OFFSETS_TOPIC, event, client, now)  # it is refused, and nothing is written
            return
        producer = ProducerIdAndEpoch(request.producer_id, request.producer_epoch)
        waiter = _WaitingCommit(coordinators, event, client, partition, self._produces.authorization)
        adds = event.api_version >= _ADDING_COMMIT
        self.verifier.verify(Verification(request.transactional_id, producer, [partition], adds, waiter), now)

    def _names_a_partition(self, event: Requested) -> bool:
        assert isinstance(event.body, TxnOffsetCommitRequest)
        image = self._coordinators.image
        for requested_topic in event.body.topics:
            topic = (
                image.topic_by_id(requested_topic.topic_id)
                if event.api_version >= _IDS_IN_COMMIT
                else image.topic(requested_topic.name)
            )
            if topic is not None and any(
                0 <= partition.partition_index < len(topic.partitions)
                for partition in requested_topic.partitions
            ):
                return True
        return False


@hot
def _transactional_parts(portion: Portion) -> list[tuple[PartitionAppend, Partition, Header]]:
    """Return the parts whose partitions must belong to the transaction."""
    return [
        (part, part.partition, part.header)
        for part in portion.parts
        if part.partition is not None
        and part.header is not None
        and part.header.is_transactional
        and part.rejection is None
        # The audit topic refuses the batch, and would refuse the transaction's marker for ever.
        and part.partition.topic != AUDIT_TOPIC
    ]


@hot
@mutable
class _WaitingProduce:
    """A Produce that waits for its verification."""

    handler: ProduceHandler
    portion: Portion
    parts: list[tuple[PartitionAppend, Partition, Header]]
    """The result of `_transactional_parts`."""
    producer: ProducerIdAndEpoch

    @hot
    def verified(self, errors: Mapping[Partition, ErrorCode], now: Now) -> None:
        for part, partition, header in self.parts:
            part.rejection = self._rejection(partition, header, errors.get(partition))
        self.handler.refresh(self.portion, now)
        self.handler.serve(self.portion, now)

    @hot
    def _rejection(
        self, partition: Partition, header: Header, code: ErrorCode | None
    ) -> BatchRejection | None:
        if header.producer_id != self.producer.producer_id or header.producer_epoch != self.producer.epoch:
            return BatchRejection(
                ErrorCode.INVALID_PRODUCER_ID_MAPPING, "the request has batches of several producers"
            )
        if code is None and not header.base_sequence:
            return None  # the usual first batch of a transaction
        version = self.portion.produce.head.api_version
        if code is UNVERIFIED:  # every client retries this code, and without a request for metadata
            return BatchRejection(
                ErrorCode.NOT_ENOUGH_REPLICAS, "the transaction coordinator is busy or not available"
            )
        if code is ErrorCode.TRANSACTION_ABORTABLE:
            code = code if version >= _ABORTABLE_PRODUCE else ErrorCode.INVALID_TXN_STATE
            return BatchRejection(code, "the partition was not added to the transaction")
        is_new = partition.log.producers.epoch_of(header.producer_id) < 0
        if code is None and is_new and version >= _ADDING_PRODUCE:
            return BatchRejection(
                ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, "a transaction begins with sequence 0"
            )
        return None if code is None else BatchRejection(code, "")


@mutable
class _WaitingCommit:
    """A TxnOffsetCommit that waits for its verification."""

    coordinators: Coordinators
    event: Requested
    client: ClientIdentity
    partition: Partition
    authorization: "AuthorizationStage | None"

    def verified(self, errors: Mapping[Partition, ErrorCode], now: Now) -> None:
        groups = self.coordinators.find(OFFSETS_TOPIC)
        code = errors.get(self.partition)
        assert groups is not None
        if self.coordinators.partitions.of_log(self.partition.log) is None:
            groups.refuse(self.event, ErrorCode.NOT_COORDINATOR)
        elif code is None:
            stage = self.authorization
            admitted = self.event if stage is None else stage.readmit(self.event, self.client, now)
            if admitted is not None:
                groups.handle(admitted, self.client, now)
        else:
            groups.refuse(
                self.event,
                ErrorCode.COORDINATOR_LOAD_IN_PROGRESS if code is UNVERIFIED else write_error(code),
            )
