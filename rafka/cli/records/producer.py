"""The producer of the command line: it collects records and sends them with one request per leader.

Each request is acknowledged before the next is sent, so every counted record is in the log. With acks=all it is there
once: the broker knows a retried batch by its sequence number (KIP-98). A key chooses the partition as in the Java
client. Records without a key go round robin by batch, from a random partition on, so short runs spread too.
"""

import os
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING

from rafka.cli.network.errors import CONTROLLER_HINT, Unavailable, check
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.network.retry import answer_ms
from rafka.client.batches.produce import SEQUENCES, TOO_LARGE, produce_request, results_of
from rafka.client.offsets import TopicPartition
from rafka.client.partitioner import partition_of
from rafka.core.api.init_producer_id_request import InitProducerIdRequest
from rafka.core.api.init_producer_id_response import InitProducerIdResponse
from rafka.core.api.produce_response import PartitionProduceResponse, ProduceResponse
from rafka.core.errors import ErrorCode, RafkaError
from rafka.core.record.builder import Record, build_batch
from rafka.core.record.compression import NONE, Codecs

if TYPE_CHECKING:
    from rafka.cli.txn.producer import ConsoleTransaction

BATCH_BYTES = 900 << 10
"""A little below the default `max.message.bytes`, before compression. A batch that a topic refuses is split."""
RECORD_OVERHEAD = 16
"""About the size of a record without its contents."""
TRANSACTION_MS = 30_000
ALL = -1
NO_IDS = f"the broker has none, and gets none from a controller: {CONTROLLER_HINT}"
STORED = (ErrorCode.NONE, ErrorCode.DUPLICATE_SEQUENCE_NUMBER)
UNKNOWN = (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.UNKNOWN_TOPIC_ID)
"""The leader may not have heard of a new topic yet. Fresh metadata tells that from a deletion."""

BatchContent = Sequence[Record] | Sequence[bytes]


class ConsoleProducer:
    """Sends to one topic. All methods raise RafkaError. acknowledged: called with the size of each stored batch."""

    def __init__(
        self,
        cluster: ConnectionPool,
        topic: str,
        acks: int,
        codec: int,
        acknowledged: Callable[[int], None],
        transaction: "ConsoleTransaction | None" = None,
    ) -> None:
        self.topic = topic
        self.partitions = len(cluster.topics[topic].leaders)
        self._cluster = cluster
        self._topic_id = cluster.topics[topic].topic_id
        self._acks = acks
        self._codec = codec
        self._codecs: Codecs | None = None
        if codec != NONE:
            from rafka.net.compression import Compression

            self._codecs = Compression()
        self._acknowledged = acknowledged
        self._transaction = transaction
        if transaction is not None:
            self._id, self._epoch = transaction.requests.producer_id, transaction.requests.epoch
        else:
            self._id, self._epoch = cluster.persist(self._identify) if acks == ALL else (-1, -1)
        self._sequences: dict[int, int] = defaultdict(int)
        self._sticky = int.from_bytes(os.urandom(4)) % self.partitions
        self._pending: dict[int, list[Record]] = defaultdict(list)
        self._pending_bytes = 0

    def add(self, record: Record, partition: int | None, line: int | None = None) -> None:
        """Queue a record. One that fills a batch is sent alone, so that a refusal can name its input line."""
        size = size_of(record)
        if self._pending_bytes + size > BATCH_BYTES:
            self.flush()
        if partition is None:
            is_free = record.key is None or self.partitions == 1
            partition = self._sticky if is_free else partition_of(record.key or b"", self.partitions)
        self._pending[partition].append(record)
        self._pending_bytes += size
        if size > BATCH_BYTES and line is not None:
            try:
                self.flush()
            except RafkaError as error:
                raise RafkaError(
                    f"{error}; the record at line {line} has {size - RECORD_OVERHEAD:,} bytes"
                ) from error

    def send_values(self, values: list[bytes], partition: int | None) -> None:
        """Send records that have only a value, after those that are queued."""
        self.flush()
        if len(values) > 1 and len(b"".join(values)) + len(values) * RECORD_OVERHEAD > BATCH_BYTES:
            self.send_values(values[: len(values) // 2], partition)
            self.send_values(values[len(values) // 2 :], partition)
        elif values:
            self._send({self._sticky if partition is None else partition: values})
            self._sticky = (self._sticky + 1) % self.partitions

    def flush(self) -> None:
        """Send the queued records and wait for their acknowledgement."""
        if self._pending:
            batches: dict[int, BatchContent] = dict(self._pending)
            self._pending.clear()
            self._pending_bytes = 0
            self._send(batches)
            self._sticky = (self._sticky + 1) % self.partitions

    def _send(self, batches: dict[int, BatchContent]) -> None:
        if self._transaction is not None:
            self._transaction.add((self.topic, partition) for partition in batches)
        unsent = {partition: self._build(partition, records) for partition, records in batches.items()}
        oversized: list[int] = []

        def attempt() -> None:
            if self._cluster.topics[self.topic].topic_id != self._topic_id:  # deleted, and created again
                check(ErrorCode.UNKNOWN_TOPIC_ID, self.topic, None)
            leaders: dict[int, dict[TopicPartition, bytes]] = defaultdict(dict)
            for partition, data in unsent.items():
                place = TopicPartition(self.topic, partition)
                leaders[self._cluster.leader(*place)][place] = data
            for node, parts in leaders.items():
                # Stored batches come first: they are counted even if another one is refused.
                for result in sorted(
                    self._request(node, parts), key=lambda one: one.error_code not in STORED
                ):
                    partition, count = result.index, len(batches[result.index])
                    if result.error_code in STORED:
                        self._sequences[partition] = (self._sequences[partition] + count) % SEQUENCES
                        self._acknowledged(count)
                    elif result.error_code in TOO_LARGE and count > 1:
                        oversized.append(partition)
                    elif result.error_code in UNKNOWN:
                        raise Unavailable(f"the leader of {self.topic}-{partition} does not know it yet")
                    else:
                        check(result.error_code, f"{self.topic}-{partition}", result.error_message)
                    del unsent[partition]

        self._cluster.persist(attempt)
        if unsent:
            raise RafkaError(f"{self.topic}-{min(unsent)}: the broker's response leaves out this partition")
        for partition in oversized:
            records = batches[partition]
            self._send({partition: records[: len(records) // 2]})
            self._send({partition: records[len(records) // 2 :]})

    def _build(self, partition: int, records: BatchContent) -> bytes:
        batch = build_batch(
            records,
            timestamp=time.time_ns() // 1_000_000,
            codec=self._codec,
            codecs=self._codecs,
            producer_id=self._id,
            producer_epoch=self._epoch,
            base_sequence=self._sequences[partition] if self._id >= 0 else -1,
            transactional=self._transaction is not None,
        )
        return bytes(batch)

    def _request(self, node: int, parts: dict[TopicPartition, bytes]) -> Iterable[PartitionProduceResponse]:
        topology = self._cluster.topology
        request = produce_request(parts, topology.topic_id, timeout_ms=answer_ms(), acks=self._acks)
        limit = None
        if self._transaction is not None:
            request.transactional_id = self._transaction.requests.transactional_id
            limit = self._transaction.requests.produce_version_max
        answer = self._cluster.node(node).call(request, ProduceResponse, version_max=limit)
        return results_of(answer, topology).values()

    def _identify(self) -> tuple[int, int]:
        request = InitProducerIdRequest(transactional_id=None, transaction_timeout_ms=TRANSACTION_MS)
        answer = self._cluster.any.call(request, InitProducerIdResponse)
        is_without = answer.error_code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        check(answer.error_code, "a producer id", NO_IDS if is_without else None)
        return answer.producer_id, answer.producer_epoch


def size_of(record: Record) -> int:
    """Return about how many bytes a record takes in a batch."""
    size = len(record.key or b"") + len(record.value or b"") + RECORD_OVERHEAD
    for name, content in record.headers:
        size += len(name) + len(content or b"") + 2
    return size
