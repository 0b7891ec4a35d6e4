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
    """Gives batches their sequence numbers, and sends them to their leaders.

    `producer` is a producer id with its epoch, or the `TransactionRequests` of a transactional producer.
    """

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
        """Return the batch that follows a partition's last stored one.

        Records without a timestamp of their own get `time`, in ms.
        """
        producer = self._producer
        producer_id, epoch = (
            producer if isinstance(producer, tuple) else (producer.producer_id, producer.epoch)
        )
        return build_batch(
            records,
            timestamp=time,
            codec=self._codec,
            codecs=self._codecs,
            producer_id=producer_id,
            producer_epoch=epoch,
            base_sequence=self._sequences.get(place, 0) if producer_id >= 0 else -1,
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
        expected_offset: int = -1,
    ) -> Steps[dict[TopicPartition, int | ClientError]]:
        """Send one batch to the leader of each partition, once. Return each batch's offset or its error.

        With `expected_offset`, a Rafka broker refuses with OFFSET_OUT_OF_RANGE a batch that would get another offset.
        """
        outcomes: dict[TopicPartition, int | ClientError] = {}
        by_leader: dict[int, dict[TopicPartition, bytearray]] = {}
        for partition, batch in batches.items():
            if (leader := topology.leader(*partition)) in topology.addresses:
                by_leader.setdefault(leader, {})[partition] = batch
            else:
                outcomes[partition] = Unanswered(f"{partition} has no leader now")
        transactional_id, version_max = None, None
        if not isinstance(self._producer, tuple):
            transactional_id, version_max = (
                self._producer.transactional_id,
                self._producer.produce_version_max,
            )
        steps = []
        for leader, leader_batches in by_leader.items():
            request = produce_request(
                leader_batches,
                topology.topic_id,
                timeout_ms=timeout_ms,
                acks=acks,
                transactional_id=transactional_id,
                expected_offset=expected_offset,
            )
            steps.append(RequestStep(request, leader, lane, version_max=version_max))
        for sent, reply in zip(by_leader.values(), (yield steps) if steps else (), strict=True):
            if isinstance(reply, ClientError):
                outcomes |= dict.fromkeys(sent, reply)
            else:
                results = results_of(reply, topology)
                outcomes |= {
                    partition: self._take(partition, sent[partition], results.get(partition))
                    for partition in sent
                }
        return outcomes

    def _take(
        self, topic_partition: TopicPartition, batch: bytearray, result: PartitionProduceResponse | None
    ) -> int | ClientError:
        if result is None:
            return Unanswered(f"{topic_partition}: the broker's response leaves out this partition")
        if result.error_code in STORED:
            header = Header(batch)
            self._sequences[topic_partition] = sequence_after(header.base_sequence, header.count)
        if result.error_code:
            return BrokerError(
                result.error_code, str(topic_partition), result.error_message, topic_partition.topic
            )
        return result.base_offset
