"""Kafka's responses to idempotent and transactional producers, where Rafka's differ."""

from typing import Any

from rafka.core.api.produce_request import ProduceRequest
from rafka.core.api.produce_response import ProduceResponse
from rafka.core.coordinator.transaction.metadata import PREPARED, TransactionStatus
from rafka.core.errors import ErrorCode
from rafka.core.log.producers import Duplicate
from rafka.core.message import Message
from rafka.core.message.base import replaced
from rafka.core.metadata.image import Image, TopicImage
from rafka.core.metadata.topics.names import TRANSACTION_STATE
from rafka.core.node.node import Node
from rafka.core.record.validate import BatchRejection, one_batch
from rafka.core.time_units import MS
from rafka.core.types import MonoNs

ENDING_MS = 100
"""For how long after EndTxn a transaction counts as still ending. Rafka often writes its markers in no time."""
SEQUENCE_ERRORS = (ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, ErrorCode.UNKNOWN_PRODUCER_ID)
"""The errors with which Rafka refuses a batch that has the sequence numbers of a stored one."""
SequenceVerdicts = dict[tuple[str, int], Duplicate | ErrorCode]
"""For each topic and partition, what the sequence numbers alone say about a batch that cannot be appended."""


class EndingTransactions:
    """The transactions that are ending at one coordinator.

    Kafka answers CONCURRENT_TRANSACTIONS while a transaction ends, whereas Rafka lets the request wait.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._ending_until: dict[str, MonoNs] = {}

    def add(self, transactional_id: str, now: MonoNs) -> None:
        """Note an EndTxn request."""
        self._ending_until[transactional_id] = MonoNs(now + ENDING_MS * MS)

    def refuses(self, transactional_id: str, now: MonoNs) -> bool:
        """Return whether a request comes too soon. Of those after the markers, only the first is refused."""
        is_soon = now < self._ending_until.pop(transactional_id, now)
        return is_soon or self._status(transactional_id) in PREPARED

    def is_open(self, transactional_id: str) -> bool:
        """Return whether the id has a transaction that InitProducerId must first abort."""
        return self._status(transactional_id) is TransactionStatus.ONGOING

    def _status(self, transactional_id: str) -> TransactionStatus | None:
        coordinator = self._node.coordinators.find(TRANSACTION_STATE)
        for shard in () if coordinator is None else coordinator.shards.values():
            if transactional_id in shard.states:
                status: TransactionStatus = shard.states[transactional_id].status
                return status
        return None


def sequence_verdicts(node: Node, request: ProduceRequest) -> SequenceVerdicts:
    """Check the batches of a request as Kafka does, without comparing their records with the stored ones."""
    verdicts: SequenceVerdicts = {}
    for topic_data in request.topic_data:
        if (topic := _topic_of(topic_data, node.image)) is None:
            continue
        for data in topic_data.partition_data:
            partition = node.partitions.find(topic.name, data.index)
            batch = one_batch(memoryview(data.records or b""))
            if partition is None or isinstance(batch, BatchRejection):
                continue
            if (verdict := partition.log.producers.check(batch[1])) is not None:
                verdicts[topic.name, data.index] = verdict
    return verdicts


def with_verdicts(verdicts: SequenceVerdicts, image: Image, response: ProduceResponse) -> Message:
    """Acknowledge each batch that repeats stored sequence numbers, even if its records differ and are dropped."""

    def edited(topic: TopicImage | None, result: Any) -> Any:
        verdict = None if topic is None else verdicts.get((topic.name, result.index))
        if verdict is None or result.error_code not in SEQUENCE_ERRORS:
            return result
        if isinstance(verdict, Duplicate):
            return replaced(result, error_code=0, error_message=None, base_offset=verdict.base_offset)
        return replaced(result, error_code=verdict)

    topics = []
    for entry in response.responses:
        results = [edited(_topic_of(entry, image), result) for result in entry.partition_responses]
        topics.append(replaced(entry, partition_responses=results))
    return replaced(response, responses=topics)


def _topic_of(entry: Any, image: Image) -> TopicImage | None:
    """Find the topic of an item that has a name or an id, depending on the version."""
    return image.topic(entry.name) if entry.name else image.topic_by_id(entry.topic_id)
