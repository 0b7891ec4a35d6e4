"""Admits a transaction's first write to a partition only if its coordinator will send a marker there (KIP-890).

Without this, a late write opens a transaction that nobody ends. For a producer of protocol version 1 the coordinator
verifies that the partition was added; for version 2 it adds the partition. The writes of one transactional id keep
their order. Source: Kafka's `AddPartitionsToTxnManager` and `VerificationGuard`.
"""

from collections import deque
from collections.abc import Mapping
from typing import Final, Protocol

from rafka.core.api.add_partitions_to_txn_request import (
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnTopic,
    AddPartitionsToTxnTransaction,
)
from rafka.core.api.add_partitions_to_txn_response import AddPartitionsToTxnResponse
from rafka.core.coordinator.transaction.metadata import TxnPartition
from rafka.core.errors import ErrorCode
from rafka.core.events import Answered, PeerEvent
from rafka.core.grouping import grouped
from rafka.core.metadata.topics.auto_creation import has_coordinator
from rafka.core.metadata.topics.names import TRANSACTION_STATE
from rafka.core.node.broker_client import BrokerClient
from rafka.core.record.batch import Header
from rafka.core.record.marker import ProducerIdAndEpoch
from rafka.core.replication.partition import Partition
from rafka.core.shape import field, mutable
from rafka.core.types import Now, Token
from rafka.speedups import hot

UNVERIFIED: Final = ErrorCode.COORDINATOR_NOT_AVAILABLE
"""The result of every failure that a retry may overcome."""
_VERDICTS: Final[dict[int, ErrorCode]] = {
    ErrorCode.PRODUCER_FENCED: ErrorCode.INVALID_PRODUCER_EPOCH,
    **{
        code: code
        for code in (
            ErrorCode.NONE,
            ErrorCode.INVALID_PRODUCER_ID_MAPPING,
            ErrorCode.INVALID_REQUEST,
            ErrorCode.INVALID_TXN_STATE,
            ErrorCode.TRANSACTION_ABORTABLE,
        )
    },
}
"""The coordinator's error codes that are final, each with the code that the producer gets."""


class VerificationWaiter(Protocol):
    """A request with transactional records."""

    def verified(self, errors: Mapping[Partition, ErrorCode], now: Now) -> None:
        """Append to the partitions without an error. The permission ends with this call."""


@mutable
class Verification:
    """One transactional write that is to be verified."""

    transactional_id: str
    producer: ProducerIdAndEpoch
    partitions: list[Partition]
    adds: bool
    """Whether the producer uses protocol version 2, so that the coordinator is to add the partitions."""
    waiter: VerificationWaiter
    asked: dict[Partition, int] = field(factory=dict)
    """The partitions for which the coordinator's answer will count, with their leader epochs."""


@hot
@mutable(repr=False)
class TransactionVerifier:
    """The verifications of one broker."""

    brokers: BrokerClient
    _queues: dict[str, deque[Verification]] = field(factory=dict)
    """By transactional id. The first of each queue waits for its coordinator."""
    _asked: dict[Token, Verification] = field(factory=dict)

    def verify(self, write: Verification, now: Now) -> None:
        """Call a write's waiter, at once if its transaction is already open in all its partitions."""
        if write.transactional_id not in self._queues and self._is_open(write):
            write.waiter.verified({}, now)
            return
        queue = self._queues.setdefault(write.transactional_id, deque())
        queue.append(write)
        if len(queue) == 1:
            self._continue(write.transactional_id, now)

    @hot
    def is_verified(self, transactional_id: str, partition: Partition, header: Header) -> bool:
        """Return whether a batch may be appended at once: its transaction is open there, and no earlier write waits."""
        verdict = _verdict_of_log(partition, header.producer_id, header.producer_epoch)
        return verdict is ErrorCode.NONE and transactional_id not in self._queues

    def transaction_ended(self, partition: Partition, producer_id: int) -> None:
        """Disregard the coordinator's answers that are on their way for this producer and partition.

        They may be about the transaction that a marker has just ended, and the producer's epoch may not show that.
        """
        for write in self._asked.values():
            if write.producer.producer_id == producer_id:
                write.asked.pop(partition, None)

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Finish a write with its coordinator's answer."""
        transactional_id = self._asked.pop(event.token).transactional_id
        queue, verdicts = self._queues[transactional_id], _verdicts_in(event)
        self._finish(queue.popleft(), verdicts, now)
        # If the coordinator gave no verdict, fail the queued writes too: each would wait as long again.
        while queue and not verdicts:
            self._finish(queue.popleft(), verdicts, now)
        self._continue(transactional_id, now)

    def _continue(self, transactional_id: str, now: Now) -> None:
        """Finish the queued writes of an id, up to the first one for which the coordinator must be asked."""
        queue = self._queues[transactional_id]
        while queue:
            write = queue[0]
            write.asked = {
                partition: partition.leader_epoch
                for partition in write.partitions
                if self._known(partition, write.producer) is None
            }
            if write.asked:
                coordinator = self.brokers.coordinator_of(TRANSACTION_STATE, transactional_id)
                self._asked[self.brokers.send(self, coordinator, _request_for(write))] = write
                return
            self._finish(queue.popleft(), {}, now)
        del self._queues[transactional_id]

    @hot
    def _finish(self, write: Verification, verdicts: Mapping[TxnPartition, ErrorCode], now: Now) -> None:
        errors = {}
        for partition in write.partitions:
            code = self._known(partition, write.producer)
            if code is None and write.asked.get(partition) == partition.leader_epoch:
                code = verdicts.get((partition.topic, partition.index))
            if code is not ErrorCode.NONE:
                errors[partition] = code or UNVERIFIED
        write.waiter.verified(errors, now)

    def _is_open(self, write: Verification) -> bool:
        producer_id, epoch = write.producer.producer_id, write.producer.epoch
        return all(
            _verdict_of_log(partition, producer_id, epoch) is ErrorCode.NONE for partition in write.partitions
        )

    @hot
    def _known(self, partition: Partition, producer: ProducerIdAndEpoch) -> ErrorCode | None:
        """Return the verdict that needs no coordinator, if there is one."""
        code = _verdict_of_log(partition, producer.producer_id, producer.epoch)
        if code is None and not has_coordinator(TRANSACTION_STATE, self.brokers.image):
            return ErrorCode.INVALID_TXN_STATE
        return code


@hot
def _verdict_of_log(partition: Partition, producer_id: int, producer_epoch: int) -> ErrorCode | None:
    """Return the verdict that follows from a partition alone, if there is one."""
    if partition.following is not None:
        return ErrorCode.NOT_LEADER_OR_FOLLOWER
    epoch = partition.log.producers.epoch_of(producer_id)
    if producer_epoch < epoch:
        return ErrorCode.INVALID_PRODUCER_EPOCH
    is_open = producer_epoch == epoch and partition.log.has_open_transaction(producer_id)
    return ErrorCode.NONE if is_open else None


def _request_for(write: Verification) -> AddPartitionsToTxnRequest:
    topics = grouped([(partition.topic, partition.index) for partition in write.asked])
    transaction = AddPartitionsToTxnTransaction(
        transactional_id=write.transactional_id,
        producer_id=write.producer.producer_id,
        producer_epoch=write.producer.epoch,
        verify_only=not write.adds,
        topics=[AddPartitionsToTxnTopic(name=name, partitions=indexes) for name, indexes in topics.items()],
    )
    return AddPartitionsToTxnRequest(transactions=[transaction])


def _verdicts_in(event: PeerEvent) -> dict[TxnPartition, ErrorCode]:
    if not isinstance(event, Answered):
        return {}
    assert isinstance(event.body, AddPartitionsToTxnResponse)
    return {
        (topic.name, partition_result.partition_index): _VERDICTS[partition_result.partition_error_code]
        for result in event.body.results_by_transaction
        for topic in result.topic_results
        for partition_result in topic.results_by_partition
        if partition_result.partition_error_code in _VERDICTS
    }
