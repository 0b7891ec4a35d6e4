"""The producer of the command line: it collects records and sends them with one request per leader.

Each request is acknowledged before the next is sent, so every counted record is in the log. With acks=all it is there
once: the broker knows a retried batch by its sequence number (KIP-98). A key chooses the partition as in the Java
client. Records without a key go round robin by batch, from a random partition on, so short runs spread too.
"""

import os
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from rafka.cli.network.errors import CONTROLLER_HINT, Unavailable, check, error_of
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.network.retry import answer_ms
from rafka.cli.network.scripts import explain, perform, run
from rafka.client.batches.produce import NO_IDENTITY, STORED, TOO_LARGE, ProducerIdentity, new_identity
from rafka.client.batches.writer import BatchWriter
from rafka.client.errors import MAYBE_WRITTEN, BrokerError, ClientError
from rafka.client.offsets import TopicPartition
from rafka.client.partitioner import partition_of
from rafka.client.script import Steps
from rafka.core.errors import ErrorCode, RafkaError
from rafka.core.record.builder import Record
from rafka.core.record.compression import NONE

if TYPE_CHECKING:
    from rafka.cli.txn.producer import ConsoleTransaction

BATCH_BYTES = 900 << 10
"""A little below the default `max.message.bytes`, before compression. A batch that a topic refuses is split."""
RECORD_OVERHEAD = 16
"""About the size of a record without its contents."""
ALL = -1
NO_IDS = f"the broker has none, and gets none from a controller: {CONTROLLER_HINT}"
UNKNOWN = (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.UNKNOWN_TOPIC_ID)
"""The leader may not have heard of a new topic yet. Fresh metadata tells that from a deletion."""

BatchContent = Sequence[Record] | Sequence[bytes]


class ConsoleProducer:
    """A blocking producer for one topic. All methods raise RafkaError.

    `acknowledged` is called with the number of records of each stored batch.
    """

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
        self.in_doubt = 0
        """The number of records that were not acknowledged, but may be stored."""
        self.partitions = len(cluster.topics[topic].leaders)
        self._cluster = cluster
        self._topic_id = cluster.topics[topic].topic_id
        self._acks = acks
        self._acknowledged = acknowledged
        self._transaction = transaction
        codecs = None
        if codec != NONE:
            from rafka.net.compression import Compression

            codecs = Compression()
        if transaction is not None:
            self._writer = BatchWriter(transaction.requests, codec, codecs)
        else:
            identity = perform(cluster, lambda _: _identify()) if acks == ALL else NO_IDENTITY
            self._writer = BatchWriter(identity, codec, codecs)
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
        contents = {TopicPartition(self.topic, partition): records for partition, records in batches.items()}
        if self._transaction is not None:
            self._transaction.add(contents)
        cluster = self._cluster
        writer = self._writer
        now = time.time_ns() // 1_000_000
        unsent = {
            topic_partition: writer.build(topic_partition, records, now)
            for topic_partition, records in contents.items()
        }
        oversized: list[TopicPartition] = []
        maybe_stored: set[TopicPartition] = set()

        def attempt() -> None:
            if cluster.topics[self.topic].topic_id != self._topic_id:  # deleted, and created again
                check(ErrorCode.UNKNOWN_TOPIC_ID, self.topic, None)
            self.in_doubt = sum(len(contents[topic_partition]) for topic_partition in unsent)
            outcomes = run(
                cluster, lambda topology: writer.send(topology, unsent, answer_ms(), acks=self._acks)
            )
            errors = []
            for topic_partition, outcome in outcomes.items():
                code = outcome.code if isinstance(outcome, BrokerError) else None
                if isinstance(outcome, int) or code in STORED:
                    self._acknowledged(len(contents[topic_partition]))
                elif code in TOO_LARGE and len(contents[topic_partition]) > 1:
                    oversized.append(topic_partition)
                else:
                    errors.append(_explained(outcome))
                    if code in MAYBE_WRITTEN or (
                        code is None and cluster.topology.leader(*topic_partition) >= 0
                    ):
                        maybe_stored.add(topic_partition)
                    continue
                del unsent[topic_partition]
            self.in_doubt = sum(
                len(contents[topic_partition])
                for topic_partition in unsent
                if topic_partition in maybe_stored
            )
            if errors:
                # Prefer an error that a retry cannot cure, so that the command fails without waiting.
                raise min(errors, key=lambda error: isinstance(error, Unavailable))

        cluster.persist(attempt)
        for topic_partition in oversized:
            records = contents[topic_partition]
            self._send({topic_partition.partition: records[: len(records) // 2]})
            self._send({topic_partition.partition: records[len(records) // 2 :]})


def _identify() -> Steps[ProducerIdentity]:
    try:
        return (yield from new_identity())
    except BrokerError as error:
        if error.code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS:
            error.message = NO_IDS
        raise


def _explained(error: ClientError) -> RafkaError:
    if not isinstance(error, BrokerError):
        return explain(error)
    if error.code in UNKNOWN:
        return Unavailable(f"the leader of {error.about} does not know it yet")
    return error_of(error.raw_code, error.about, error.message)


def size_of(record: Record) -> int:
    """Return about how many bytes a record takes in a batch."""
    size = len(record.key or b"") + len(record.value or b"") + RECORD_OVERHEAD
    for name, content in record.headers:
        size += len(name) + len(content or b"") + 2
    return size
