"""The writer of a transaction's batches: their sequence numbers, and their splitting when a topic refuses their size.

A partition has one batch in flight, which is repeated under its sequence number until it is answered.
Sources: KIP-98, KIP-126.
"""

from collections.abc import Mapping
from typing import Final

from rafka.client.batches.produce import SEQUENCES, TOO_LARGE, produce
from rafka.client.errors import BrokerError, ClientError
from rafka.client.network.topology import Topology
from rafka.client.offsets import TopicPartition
from rafka.client.producer.transaction_requests import TransactionRequests
from rafka.client.script import Steps
from rafka.core.record.builder import build_batch
from rafka.core.record.columns import BatchEncoder
from rafka.core.record.compression import Codecs

ROUND_BYTES: Final = 8 << 20
"""The size at which a round of requests takes no more batches."""


class BatchWriter:
    """Sends what `BatchEncoder`s hold, as scripts. requests: has the producer's id and epoch."""

    def __init__(self, requests: TransactionRequests, batch_bytes: int, codec: int, codecs: Codecs) -> None:
        self._requests = requests
        self._batch_bytes = batch_bytes
        self._codec, self._codecs = codec, codecs
        self._limits: dict[str, int] = {}
        """The batch sizes of topics that have refused `batch_bytes`."""
        self._sequences: dict[TopicPartition, int] = {}

    def encoder(self, topic: str) -> BatchEncoder:
        """Return an empty encoder for a partition of a topic."""
        return BatchEncoder(self._limits.get(topic, self._batch_bytes))

    def restart_sequences(self) -> None:
        """Start all partitions at 0, as a new epoch needs."""
        self._sequences = {}

    def send(
        self, topology: Topology, encoders: Mapping[TopicPartition, BatchEncoder], timeout_ms: int
    ) -> Steps[dict[TopicPartition, int | ClientError]]:
        """Send the first batch of each encoder once, and remove those that were stored.

        Returns: the offset after each stored batch, and the error of each failed one. A split batch has neither.
        """
        requests, size = self._requests, 0
        batches: dict[TopicPartition, bytearray] = {}
        for place, encoder in encoders.items():
            if encoder.batches and size < ROUND_BYTES:
                batches[place] = build_batch(
                    encoder.batches[0],
                    timestamp=0,
                    codec=self._codec,
                    codecs=self._codecs,
                    producer_id=requests.producer_id,
                    producer_epoch=requests.epoch,
                    base_sequence=self._sequences.get(place, 0),
                    transactional=True,
                )
                size += len(batches[place])
        outcomes = yield from produce(
            topology,
            batches,
            timeout_ms=timeout_ms,
            transactional_id=requests.transactional_id,
            version_max=requests.produce_version_max,
        )
        for place, outcome in list(outcomes.items()):
            encoder = encoders[place]
            first = encoder.batches[0]
            if isinstance(outcome, int):
                encoder.batches.popleft()
                self._sequences[place] = (self._sequences.get(place, 0) + first.count) % SEQUENCES
                outcomes[place] = outcome + first.count
            elif isinstance(outcome, BrokerError) and outcome.code in TOO_LARGE:
                if first.count == 1:
                    why = f"a record of {len(first.body)} bytes exceeds the topic's max.message.bytes"
                    outcomes[place] = BrokerError(outcome.code, str(place), why)
                else:
                    encoder.halve()
                    self._limits[place.topic] = encoder.limit
                    del outcomes[place]
        return outcomes
