"""How `rafka produce` uses the library's producer: it collects input into batches, and waits for each round of them.

A round is acknowledged before the next is sent, and no record follows a failed one into its partition. The count
of sent records therefore tells the user where to resume. A key chooses the partition as in the Java client. Records
without a key go round robin by batch, from a random partition on, so short runs spread too.
"""

import os
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, Unpack

from rafka.cli.network import retry
from rafka.cli.network.errors import CONTROLLER_HINT, Unavailable, check, error_of
from rafka.cli.network.library import CommandRetries, client_options
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.network.scripts import explain
from rafka.cli.records.background import INTERRUPT_S
from rafka.cli.terminal.signals import exit_on_sigterm
from rafka.client.blocking.producer import Producer
from rafka.client.errors import BrokerError, ClientError, Closed, CommitUnknown, TransactionAborted
from rafka.client.partitioner import partition_of
from rafka.client.producer.batches import RECORD_OVERHEAD as LIBRARY_OVERHEAD
from rafka.client.producer.batches import BatchDelivery
from rafka.client.settings import ProducerOptions
from rafka.core.config.setting import INT32_MAX
from rafka.core.errors import ErrorCode, RafkaError
from rafka.core.record.builder import Record
from rafka.core.record.columns import RecordColumns

if TYPE_CHECKING:
    from rafka.client.producer.transaction import ProducerTransaction

BATCH_BYTES = 900 << 10
"""A little below the default `max.message.bytes`, before compression. A batch that a topic refuses is split."""
RECORD_OVERHEAD = 16
"""About the size of a record without its contents."""
NO_IDS = f"the broker has none, and gets none from a controller: {CONTROLLER_HINT}"
"""The message for a producer id that the broker cannot supply."""
UNKNOWN = (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.UNKNOWN_TOPIC_ID)
"""The errors for an unknown topic. They are retried, because the leader may not have learned of a new topic yet.
Fresh metadata then shows whether the topic was deleted instead.
"""
DELETION_CHECK_S = 0.2
"""The interval at which a waiting command checks whether its topic has been reported as missing."""


class InputProducer(Producer):
    """The library's producer, set up to send a command's input to one topic. The added methods raise RafkaError.

    `acknowledged` is called with the number of records that each round has stored.
    """

    def __init__(
        self,
        cluster: ConnectionPool,
        topic: str,
        acknowledged: Callable[[int], None],
        **options: Unpack[ProducerOptions],
    ) -> None:
        self.topic = topic
        self.partitions = len(cluster.topics[topic].leaders)
        self.in_doubt = 0
        """The number of records that were not acknowledged, but may be stored."""
        self._cluster = cluster
        self._topic_id = cluster.topics[topic].topic_id
        self._acknowledged = acknowledged
        self._retries = CommandRetries(self._explain)
        self._keyless_partition = int.from_bytes(os.urandom(4)) % self.partitions
        self._queued: dict[int, list[Record]] = defaultdict(list)
        self._queued_values: list[bytes] = []
        """Records that have only a value. To keep the order, either this or `_queued` is empty."""
        self._values_partition: int | None = None
        self._queued_bytes = 0
        settings: dict[str, Any] = {**client_options(cluster), **options}
        # This class decides the size of a batch and the time for retries, and only the broker refuses a record.
        settings |= dict.fromkeys(
            ("batch_size", "max_request_size", "buffer_memory", "delivery_timeout_ms"), INT32_MAX
        )
        super().__init__(
            settings.pop("bootstrap_servers"),
            allow_auto_create_topics=False,
            topic_timeout_ms=int(retry.at_most(retry.START_S) * 1000),
            max_in_flight=1,
            **settings,
        )
        self.machine.cluster.may_retry = self._retries.may_retry
        self._do(lambda: self.machine.pin_topic(topic, self._topic_id))

    def add(self, record: Record, partition: int | None, line: int | None = None) -> None:
        """Queue a record. One that fills a batch is sent alone, so that a refusal can name its input line."""
        size = size_of(record)
        if self._queued_values or self._queued_bytes + size > BATCH_BYTES:
            self.send_queued()
        if partition is None:
            if record.key is None or self.partitions == 1:
                partition = self._keyless_partition
            else:
                partition = partition_of(record.key, self.partitions)
        self._queued[partition].append(record)
        self._queued_bytes += size
        if size > BATCH_BYTES and line is not None:
            try:
                self.send_queued()
            except RafkaError as error:
                raise RafkaError(
                    f"{error}; the record at line {line} has {size - RECORD_OVERHEAD:,} bytes"
                ) from error

    def add_values(self, values: list[bytes], partition: int | None) -> None:
        """Queue records that have only a value. The small blocks that a fast pipe delivers then share a round."""
        size = sum(map(len, values)) + len(values) * RECORD_OVERHEAD
        if len(values) > 1 and size > BATCH_BYTES:
            self.add_values(values[: len(values) // 2], partition)
            self.add_values(values[len(values) // 2 :], partition)
            return
        if self._queued or partition != self._values_partition or self._queued_bytes + size > BATCH_BYTES:
            self.send_queued()
        self._queued_values += values
        self._values_partition = partition
        self._queued_bytes += size

    def send_queued(self) -> None:
        """Send the queued records and wait for their acknowledgement."""
        if self._queued_values:
            values, self._queued_values = self._queued_values, []
            size_bytes = self._queued_bytes + len(values) * (LIBRARY_OVERHEAD - RECORD_OVERHEAD)
            self._queued_bytes = 0
            partition = self._keyless_partition if self._values_partition is None else self._values_partition
            self._send_round({partition: RecordColumns(None, values, None, self._now().wall)}, size_bytes)
        if self._queued:
            now_ms = self._now().wall
            batches = {partition: _columns(records, now_ms) for partition, records in self._queued.items()}
            self._queued.clear()
            self._queued_bytes = 0
            self._send_round(batches)

    def _send_round(self, batches: Mapping[int, RecordColumns], size_bytes: int | None = None) -> None:
        """Send one batch to each of some partitions, and wait until each is acknowledged or has failed.

        `size_bytes` is the size of a single batch, if it is known: measuring costs time for every line.
        """
        self._keyless_partition = (self._keyless_partition + 1) % self.partitions
        self._retries.restart()
        deliveries: list[BatchDelivery] = []
        try:
            with self._driver.lock:  # so that the batches for one leader share a request
                for partition, records in batches.items():
                    delivery = self.machine.send_batch(
                        self.topic, records, partition, self._now(), size_bytes=size_bytes
                    )
                    deliveries.append(delivery)
                self._driver.schedule_turn()
            for delivery in deliveries:
                self._await_delivery(delivery)
        except ClientError as error:
            raise self._final_error(error) from error
        finally:
            if not all(delivery.is_done for delivery in deliveries):  # interrupted: send nothing more
                self._do(lambda: self.machine.fail_records(Closed("the command was interrupted")))
            self.in_doubt = sum(delivery.in_doubt_count for delivery in deliveries)
            self._acknowledged(sum(delivery.acknowledged_count for delivery in deliveries))
        errors = [self._final_error(delivery.error) for delivery in deliveries if delivery.error is not None]
        if errors:
            # A permanent error says more than a transient one.
            raise min(errors, key=lambda error: isinstance(error, Unavailable))

    def _await_delivery(self, delivery: BatchDelivery) -> None:
        """Wait until a batch is acknowledged or has failed. Raises RafkaError if the topic was deleted.

        The library asks any broker for metadata, including one that lags behind a new topic. So a missing topic is
        confirmed with the bootstrap broker, which has already described the topic.
        """
        delivery.claim()
        while not self._driver.wait(delivery, DELETION_CHECK_S):
            metadata = self.machine.cluster.topology.topics.get(self.topic)
            if metadata is not None and metadata.error in UNKNOWN:
                with suppress(Unavailable):
                    self._check_topic()

    def _check_topic(self) -> None:
        """Fetch the metadata again, and raise RafkaError if the topic was deleted or replaced."""
        self._cluster.learn()
        if self._cluster.topics[self.topic].topic_id != self._topic_id:
            check(ErrorCode.UNKNOWN_TOPIC_ID, self.topic, None)

    @contextmanager
    def one_transaction(self, notify: Callable[[str], None]) -> Iterator[None]:
        """Fence earlier producers, and commit when the block ends. If it fails, abort and tell the user."""
        transaction = None
        try:
            with exit_on_sigterm(), self.transaction() as transaction:
                try:
                    yield
                except BaseException:
                    self._end_soon(transaction)
                    raise
                self._retries.restart()
        except BaseException as error:
            failure = self._final_error(error) if isinstance(error, ClientError) else error
            if transaction is not None:
                self._end_soon(transaction)
                if transaction.state == "aborted":
                    notify("the transaction is aborted: no record was committed")
                elif isinstance(failure, RafkaError):
                    raise RafkaError(f"the transaction may or may not be committed: {failure}") from error
                else:
                    notify("the transaction may or may not be committed")
            if failure is error:
                raise
            raise failure from error

    def _end_soon(self, transaction: "ProducerTransaction") -> None:
        """Abort, wait briefly and close. A coordinator that is not reached aborts at the transaction's timeout."""
        self._retries.restart(INTERRUPT_S)
        outcome = self._do(lambda: self.machine.transactions.abort(transaction))
        self._driver.wait(outcome, INTERRUPT_S)
        self._driver.stop()

    def _explain(self, error: ClientError) -> RafkaError:
        """Return an error of the library in the command line's words."""
        if not isinstance(error, BrokerError):
            return explain(error)
        if error.code in UNKNOWN:
            return Unavailable(f"the leader of {error.about} does not know it yet")
        is_transactional = self.machine.producing.transactional_id is not None
        if error.code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS and not is_transactional:
            return error_of(error.raw_code, error.resource, NO_IDS)
        return explain(error)

    def _final_error(self, error: ClientError) -> RafkaError:
        """Return the error with which the command ends. Raises RafkaError if the topic was deleted or replaced."""
        if isinstance(error, TransactionAborted | CommitUnknown):
            error = error.cause
        if isinstance(error, BrokerError) and error.code in UNKNOWN:
            self._check_topic()
        return self._explain(error)


def _columns(records: list[Record], now_ms: int) -> RecordColumns:
    """Return records as columns. Those without a timestamp get `now_ms`."""
    headers = [record.headers for record in records]
    return RecordColumns(
        [record.key for record in records],
        [record.value for record in records],
        headers if any(headers) else None,
        [now_ms if record.timestamp is None else record.timestamp for record in records],
    )


def size_of(record: Record) -> int:
    """Return about how many bytes a record takes in a batch."""
    size = len(record.key or b"") + len(record.value or b"") + RECORD_OVERHEAD
    for name, content in record.headers:
        size += len(name) + len(content or b"") + 2
    return size
