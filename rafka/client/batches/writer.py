"""The writer of whole batches, for callers that wait for a partition's batch before they build its next.

A batch may be repeated until it is answered: the broker knows it by its sequence number. Source: KIP-98.
"""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from rafka.client.batches.produce import (
    SEQUENCES,
    STORED,
    ProducerIdentity,
    produce_request,
    results_of,
    sequence_after,
)
from rafka.client.errors import BrokerError, ClientError, Unanswered
from rafka.client.network.topology import Topology
from rafka.client.offsets import TopicPartition
from rafka.client.script import GENERAL, RequestStep, Steps
from rafka.core.api.produce_response import PartitionProduceResponse
from rafka.core.record.batch import Header
from rafka.core.record.builder import EncodedRecords, Record, build_batch
from rafka.core.record.compression import NONE, Codecs

if TYPE_CHECKING:
    from rafka.client.producer.transaction_requests import TransactionRequests


class BatchWriter:
    """Numbers batches and sends them. producer: an id and its epoch, or the transaction that has them."""

    def __init__(
        self,
        producer: "ProducerIdentity | TransactionRequests",
        codec: int = NONE,
        codecs: Codecs | None = None,
    ) -> None:
        self._producer = producer
        self._codec, self._codecs = codec, codecs
        self._sequences: dict[TopicPartition, int] = {}

    def restart_sequences(self) -> None:
        """Start all partitions at 0, as a new epoch needs."""
        self._sequences = {}

    def seek(self, place: TopicPartition, count: int) -> None:
        """Go on as if this producer had written `count` records to a partition."""
        self._sequences[place] = count % SEQUENCES

    def build(
        self, place: TopicPartition, records: Sequence[Record] | Sequence[bytes] | EncodedRecords, time: int
    ) -> bytearray:
        """Return the batch that follows a partition's last stored one. time: ms, for records without their own."""
        producer = self._producer
        number, epoch = producer if isinstance(producer, tuple) else (producer.producer_id, producer.epoch)
        return build_batch(
            records,
            timestamp=time,
            codec=self._codec,
            codecs=self._codecs,
            producer_id=number,
            producer_epoch=epoch,
            base_sequence=self._sequences.get(place, 0) if number >= 0 else -1,
            transactional=not isinstance(producer, tuple),
        )

    def send(
        self,
        topology: Topology,
        batches: Mapping[TopicPartition, bytearray],
        timeout_ms: int,
        *,
        acks: int = -1,
        lane: str = GENERAL,
    ) -> Steps[dict[TopicPartition, int | ClientError]]:
        """Send one batch to the leader of each partition, once. Return each batch's offset or its error."""
        outcomes: dict[TopicPartition, int | ClientError] = {}
        by_leader: dict[int, dict[TopicPartition, bytearray]] = {}
        for place, batch in batches.items():
            if (leader := topology.leader(*place)) in topology.addresses:
                by_leader.setdefault(leader, {})[place] = batch
            else:
                outcomes[place] = Unanswered(f"{place} has no leader now")
        name, limit = None, None
        if not isinstance(self._producer, tuple):
            name, limit = self._producer.transactional_id, self._producer.produce_version_max
        steps = []
        for leader, some in by_leader.items():
            request = produce_request(
                some, topology.topic_id, timeout_ms=timeout_ms, acks=acks, transactional_id=name
            )
            steps.append(RequestStep(request, leader, lane, version_max=limit))
        for sent, reply in zip(by_leader.values(), (yield steps) if steps else (), strict=True):
            if isinstance(reply, ClientError):
                outcomes |= dict.fromkeys(sent, reply)
            else:
                results = results_of(reply, topology)
                outcomes |= {place: self._take(place, sent[place], results.get(place)) for place in sent}
        return outcomes

    def _take(
        self, place: TopicPartition, batch: bytearray, result: PartitionProduceResponse | None
    ) -> int | ClientError:
        if result is None:
            return Unanswered(f"{place}: the broker's response leaves out this partition")
        if result.error_code in STORED:
            header = Header(batch)
            self._sequences[place] = sequence_after(header.base_sequence, header.count)
        if result.error_code:
            return BrokerError(result.error_code, str(place), result.error_message, place.topic)
        return result.base_offset
