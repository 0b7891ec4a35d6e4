"""The client without an event loop: methods block, and may be called from any thread.

    with Producer("127.0.0.1:9092") as producer:
        producer.send("greetings", b"hello")
    with Consumer("127.0.0.1:9092", "greetings", auto_offset_reset="earliest") as consumer:
        for record in consumer:
            ...

Each client has one thread, in `drivers/thread.py`, which owns its connections. A lock guards its machine.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from inspect import iscoroutinefunction
from types import TracebackType
from typing import TYPE_CHECKING, Generic, Self, TypeVar, Unpack

from rafka.client import admin
from rafka.client.consumer.callbacks import Callback, Notice, callbacks_of
from rafka.client.consumer.machine import ConsumerMachine
from rafka.client.consumer.partition import ConsumerRecord
from rafka.client.drivers.factory import make_admin, make_consumer, make_producer, make_share_consumer
from rafka.client.drivers.system import now, seconds_left
from rafka.client.drivers.thread import ThreadDriver
from rafka.client.errors import BufferFull
from rafka.client.machine import ClientMachine
from rafka.client.network.network_client import NetworkClient
from rafka.client.offsets import OffsetAndTimestamp, TopicPartition
from rafka.client.outputs import Pending
from rafka.client.producer.batches import Delivery, HeadersArgument
from rafka.client.producer.machine import ProducerMachine
from rafka.client.reports.descriptions import (
    ClusterDescription,
    ConfigEntry,
    GroupDescription,
    GroupListing,
    TopicDescription,
)
from rafka.client.script import Steps
from rafka.client.settings import (
    EARLIEST,
    LATEST,
    ClientOptions,
    ConsumerOptions,
    ProducerOptions,
    ShareConsumerOptions,
)
from rafka.client.share.records import AcknowledgeKind, ShareRecord
from rafka.core.security.acl.model import Acl, AclFilter

if TYPE_CHECKING:
    from rafka.client.producer.transaction import ProducerTransaction
    from rafka.client.reports.brokers import BrokerStatus
    from rafka.client.reports.health import ClusterHealth
    from rafka.client.reports.lag import GroupLag
    from rafka.client.reports.quorum import QuorumStatus
    from rafka.client.reports.quotas import ClientQuota
    from rafka.client.reports.topic import TopicStatus
    from rafka.client.reports.transactions import ActiveProducer, TransactionDescription, TransactionOutcome
    from rafka.client.share.machine import ShareConsumerMachine  # noqa: F401 – a base class names it

T = TypeVar("T")
M = TypeVar("M", bound=ClientMachine)
CLOSE_S = 30.0
"""The timeout for closing after an exception. A normal close uses the settings' timeouts."""


class BlockingClient(Generic[M]):
    """The base of all clients. machine: the state machine, guarded by the driver's lock."""

    def __init__(self, machine: M) -> None:
        self.machine = machine
        self._driver = ThreadDriver(machine)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._close(is_clean=error is None)

    def close(self) -> None:
        """Close the client, like leaving its `with` block. A second call does nothing."""
        self._close(is_clean=True)

    def _close(self, *, is_clean: bool) -> None:
        try:
            if not self.machine.is_closed:
                ending = self._do(lambda: self._start_close(is_clean=is_clean))
                self._driver.wait(ending, None if is_clean else CLOSE_S)
        finally:
            self._driver.stop()

    def _start_close(self, *, is_clean: bool) -> Pending[None]:
        raise NotImplementedError

    def _do(self, operation: Callable[[], T]) -> T:
        """Call the machine under the lock, and schedule a turn."""
        with self._driver.lock:
            try:
                return operation()
            finally:
                self._driver.schedule_turn()

    def _wait(self, operation: Callable[[], Pending[T]]) -> T:
        """Start an operation and wait for its result."""
        pending = self._do(operation)
        self._driver.wait(pending)
        return pending.result()


class Producer(BlockingClient[ProducerMachine]):
    """Sends records. `with` flushes at the end. bootstrap: host:port, or several; options: see `settings`."""

    def __init__(self, bootstrap: str | Sequence[str], **options: Unpack[ProducerOptions]) -> None:
        super().__init__(make_producer(bootstrap, options))

    def send(
        self,
        topic: str,
        value: bytes | None,
        *,
        key: bytes | None = None,
        headers: HeadersArgument = (),
        partition: int | None = None,
        timestamp: int | None = None,
    ) -> Delivery:
        """Send a record and wait until it is acknowledged. Raises ClientError if it is not.

        To send many at once, `enqueue` each, then `flush`. timestamp: ms; None for now.
        """
        delivery = self.enqueue(
            topic, value, key=key, headers=headers, partition=partition, timestamp=timestamp
        )
        return self.confirmed(delivery)

    def enqueue(
        self,
        topic: str,
        value: bytes | None,
        *,
        key: bytes | None = None,
        headers: HeadersArgument = (),
        partition: int | None = None,
        timestamp: int | None = None,
    ) -> Delivery:
        """Buffer a record for sending, waiting only while the buffer is full. `confirmed` gives the result."""
        while True:
            try:
                with self._driver.lock:
                    delivery = self.machine.send(
                        topic,
                        value,
                        now(),
                        key=key,
                        headers=headers,
                        partition=partition,
                        timestamp=timestamp,
                    )
                    self._driver.schedule_turn()
            except BufferFull as full:
                size_bytes = full.size_bytes
            else:
                return delivery
            self._wait(partial(self.machine.room, size_bytes))

    def confirmed(self, delivery: Delivery) -> Delivery:
        """Wait until a record is acknowledged, and return it with its offset. Raises ClientError if it is not."""
        self._wait(lambda: delivery)
        return delivery

    def flush(self) -> None:
        """Send all buffered records, and wait until each is acknowledged or has failed."""
        self._wait(self.machine.flush)

    @contextmanager
    def transaction(self, consumer: "Consumer | None" = None) -> "Iterator[ProducerTransaction]":
        """Commit the records sent within the block, or abort them if it raises. Needs a `transactional_id`.

        consumer: its positions are committed too. Without a commit it goes back to read the same records again.
        Raises: TransactionAborted (try again), CommitUnknown, Fenced (close the producer), TimedOut (nothing began).
        """
        manager, transaction = self.machine.transactions, None
        self._do(manager.check_none_open)  # the consumer's records belong to that transaction
        if consumer is not None:
            consumer.machine.check_transactional()
        try:
            self._wait(lambda: manager.ready(now()))
            transaction = self._do(manager.begin)
            yield transaction
            consumed = None if consumer is None else consumer._do(consumer.machine.consumed)  # noqa: SLF001
            self._wait(lambda: manager.commit(transaction, consumed))
        except BaseException as error:
            if transaction is not None:
                outcome = self._do(lambda: manager.abort(transaction))
                if isinstance(error, Exception):  # after an interrupt it ends in the background
                    self._driver.wait(outcome)
                if error is transaction.failure:
                    outcome.result()  # the abort may have shown that the producer is fenced
            raise
        finally:
            if consumer is not None:
                state = "aborted" if transaction is None else transaction.state
                consumer._do(lambda: consumer.machine.end_transaction(state))  # noqa: SLF001

    def _start_close(self, *, is_clean: bool) -> Pending[None]:  # noqa: ARG002 – buffered records are sent anyway
        return self.machine.close()


class Consumer(BlockingClient[ConsumerMachine]):
    """Reads records: `for record in consumer`, or `poll`.

    topics: shared with the group of `group_id`; without one, all their partitions are read. options: see `settings`.
    on_assign, on_revoke, on_lost: rebalance callbacks, called with the consumer and the partitions.
    """

    def __init__(
        self,
        bootstrap: str | Sequence[str],
        *topics: str,
        on_assign: Callback["Consumer"] | None = None,
        on_revoke: Callback["Consumer"] | None = None,
        on_lost: Callback["Consumer"] | None = None,
        **options: Unpack[ConsumerOptions],
    ) -> None:
        machine = make_consumer(bootstrap, options)
        self._callbacks = callbacks_of(on_assign, on_revoke, on_lost, machine.consuming.group_id)
        if any(map(iscoroutinefunction, self._callbacks.values())):
            raise TypeError("a blocking consumer cannot await a callback: use rafka.client.aio or on_trio")
        machine.listener.kinds = tuple(self._callbacks)
        super().__init__(machine)
        try:
            if topics and self.machine.consuming.group_id is not None:
                self.subscribe(topics)
            elif topics:
                self.assign([place for topic in topics for place in self.partitions_for(topic)])
        except BaseException:
            self._driver.stop()
            raise

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> ConsumerRecord:
        """Return the next record; it counts as processed once the one after it is asked for."""
        while True:
            records = self.poll(None, max_records=1)
            if records:
                return records[0]

    def poll(self, timeout_s: float | None = None, max_records: int | None = None) -> list[ConsumerRecord]:
        """Return records, waiting up to timeout_s (None: without limit) for the first.

        The records of earlier polls now count as processed. Rebalance callbacks run in this call.
        """
        began, may_wait = now(), True
        while not (records := self._do(lambda: self.machine.poll(now(), max_records))):
            if self._run_callback():
                may_wait = True
            elif may_wait:
                self._wait_until_readable(seconds_left(timeout_s, began))
                may_wait = False
            else:
                break
        return records

    def subscribe(self, topics: Iterable[str]) -> None:
        """Subscribe to these topics as a member of the group. An empty list leaves the group."""
        self._do(lambda: self.machine.subscribe(topics, now()))

    def assign(self, partitions: Iterable[TopicPartition]) -> None:
        """Replace the assignment with these partitions, without joining a group."""
        self._do(lambda: self.machine.assign(partitions))

    def assignment(self) -> list[TopicPartition]:
        """Return the assigned partitions."""
        return self._do(self.machine.assignment)

    def notices(self) -> list[Notice]:
        """Return the changes of the assignment (Assigned, Revoked, Lost) since the last call."""
        return self._do(self.machine.notices)

    def pause(self, partitions: Iterable[TopicPartition]) -> None:
        """Stop returning records of these partitions until `resume`."""
        self._do(lambda: self.machine.pause(partitions))

    def resume(self, partitions: Iterable[TopicPartition]) -> None:
        """Resume paused partitions."""
        self._do(lambda: self.machine.resume(partitions))

    def seek(self, place: TopicPartition, offset: int) -> None:
        """Set the offset of the next record to read."""
        self._do(lambda: self.machine.seek(place, offset))

    def seek_to_beginning(self, *partitions: TopicPartition) -> None:
        """Seek to the first offset of these partitions, by default of all assigned ones."""
        self._do(lambda: self.machine.seek_to(partitions or self.machine.assignment(), EARLIEST))

    def seek_to_end(self, *partitions: TopicPartition) -> None:
        """Seek to the end of these partitions, by default of all assigned ones."""
        self._do(lambda: self.machine.seek_to(partitions or self.machine.assignment(), LATEST))

    def position(self, place: TopicPartition) -> int:
        """Return the offset of the next record that `poll` returns."""
        return self._wait(lambda: self.machine.position(place, now()))

    def commit(self, offsets: Mapping[TopicPartition, int] | None = None) -> None:
        """Commit the offsets of the next records to read, by default the current positions. Raises CommitFailed."""
        self._wait(lambda: self.machine.commit(now(), offsets))

    def committed(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
        """Return the group's committed offsets. Partitions without one are left out."""
        return self._wait(lambda: self.machine.committed(partitions, now()))

    def offsets_for_times(
        self, times: Mapping[TopicPartition, int]
    ) -> dict[TopicPartition, OffsetAndTimestamp]:
        """Return the first offset at or after each timestamp (ms); -1 if there is none."""
        return self._wait(lambda: self.machine.offsets_for(times, now()))

    def beginning_offsets(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
        """Return the first offset of each partition."""
        return self._bounds(partitions, EARLIEST)

    def end_offsets(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
        """Return the end offset of each partition: its high watermark, or with read_committed its stable offset."""
        return self._bounds(partitions, LATEST)

    def partitions_for(self, topic: str) -> list[TopicPartition]:
        """Return the partitions of a topic. Raises BrokerError if there is no such topic."""
        return self._wait(lambda: self.machine.partitions_for(topic, now()))

    def _wait_until_readable(self, timeout_s: float | None) -> None:
        readable = self._do(lambda: self.machine.readable(now()))
        try:
            self._driver.wait(readable, timeout_s)
        finally:
            self._do(lambda: self.machine.stop_waiting(readable))

    def _run_callback(self) -> bool:
        """Run the callback that is due, if any, without the lock: heartbeats and commits go on meanwhile."""
        notice = self._do(self.machine.listener.start)
        if notice is None:
            return False
        try:
            self._callbacks[type(notice)](self, list(notice.partitions))
        finally:
            self._do(self.machine.listener.finish)
        return True

    def _close(self, *, is_clean: bool) -> None:
        is_processed = False
        try:
            if is_clean and not self.machine.is_closed:
                self._do(self.machine.prepare_close)
                self._run_callback()
            is_processed = is_clean
        finally:
            super()._close(is_clean=is_processed)

    def _bounds(self, partitions: Iterable[TopicPartition], time: int) -> dict[TopicPartition, int]:
        found = self.offsets_for_times(dict.fromkeys(partitions, time))
        return {place: reported.offset for place, reported in found.items()}

    def _start_close(self, *, is_clean: bool) -> Pending[None]:
        return self.machine.close(now(), is_processed=is_clean)


class ShareConsumer(BlockingClient["ShareConsumerMachine"]):
    """Takes records from the queue of a share group: `for record in consumer`, or `poll`."""

    def __init__(
        self, bootstrap: str | Sequence[str], *topics: str, **options: Unpack[ShareConsumerOptions]
    ) -> None:
        machine = make_share_consumer(bootstrap, options)
        machine.subscribe(topics, now())
        super().__init__(machine)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> ShareRecord:
        while True:
            if records := self.poll(None, max_records=1):
                return records[0]

    def poll(self, timeout_s: float | None = None, max_records: int | None = None) -> list[ShareRecord]:
        """Return records, waiting up to timeout_s for the first. In implicit mode, accept those of the last poll."""
        if records := self._do(lambda: self.machine.poll(now(), max_records)):
            return records
        readable = self._do(self.machine.readable)
        try:
            self._driver.wait(readable, timeout_s)
        finally:
            self._do(lambda: self.machine.stop_waiting(readable))
        return self._do(lambda: self.machine.poll(now(), max_records))

    def subscribe(self, topics: Iterable[str]) -> None:
        """Replace the subscription. An empty list leaves the group."""
        self._do(lambda: self.machine.subscribe(topics, now()))

    def assignment(self) -> list[TopicPartition]:
        """Return the partitions that this member fetches from. Other members may have them too."""
        return self._do(self.machine.assignment)

    def accept(self, record: ShareRecord) -> None:
        """Mark a record as processed, in the explicit acknowledgement mode."""
        self._do(lambda: self.machine.acknowledge(record, AcknowledgeKind.ACCEPT, now()))

    def release(self, record: ShareRecord) -> None:
        """Give a record back for another delivery, to this or another member."""
        self._do(lambda: self.machine.acknowledge(record, AcknowledgeKind.RELEASE, now()))

    def reject(self, record: ShareRecord) -> None:
        """Mark a record as unprocessable. It is not delivered again."""
        self._do(lambda: self.machine.acknowledge(record, AcknowledgeKind.REJECT, now()))

    def renew(self, record: ShareRecord) -> None:
        """Restart the time of a record's lock. Raises CommitFailed if the lock is lost."""
        self._wait(lambda: self.machine.acknowledge(record, AcknowledgeKind.RENEW, now()))

    def commit(self) -> None:
        """Wait for all acknowledgements; in implicit mode, accept the last poll first. Raises CommitFailed."""
        self._wait(lambda: self.machine.commit(now()))

    def _start_close(self, *, is_clean: bool) -> Pending[None]:
        return self.machine.close(now(), is_processed=is_clean)


class Admin(BlockingClient[admin.AdminMachine]):
    """Manages topics, groups and configs. A failed operation raises ClientError. options: see `settings`."""

    def __init__(self, bootstrap: str | Sequence[str], **options: Unpack[ClientOptions]) -> None:
        super().__init__(make_admin(bootstrap, options))

    def create_topic(
        self,
        name: str,
        partitions: int = -1,
        replication_factor: int = -1,
        configs: Mapping[str, str] | None = None,
    ) -> None:
        """Create a topic; -1 takes the broker's default."""
        self._wait(
            lambda: self.machine.create_topic(
                name, now(), partitions=partitions, replication_factor=replication_factor, configs=configs
            )
        )

    def delete_topic(self, name: str) -> None:
        """Delete a topic with all its records."""
        self._wait(lambda: self.machine.delete_topic(name, now()))

    def create_partitions(self, name: str, count: int) -> None:
        """Increase a topic's number of partitions to `count`."""
        self._wait(lambda: self.machine.create_partitions(name, count, now()))

    def list_topics(self, *, internal: bool = False) -> list[str]:
        """Return the names of all topics. internal: include topics such as __consumer_offsets."""
        return self._wait(lambda: self.machine.list_topics(now(), internal=internal))

    def describe_topic(self, name: str) -> TopicDescription:
        """Return a topic's id and partitions."""
        return self._wait(lambda: self.machine.describe_topic(name, now()))

    def create_acls(self, acls: Iterable[Acl]) -> None:
        """Add ACLs. Those that exist already are no error."""
        self._wait(lambda: self.machine.create_acls(acls, now()))

    def describe_acls(self, wanted: AclFilter | None = None) -> list[Acl]:
        """Return all ACLs, or those that match a filter."""
        return self._wait(lambda: self.machine.describe_acls(wanted, now()))

    def delete_acls(self, filters: Iterable[AclFilter | Acl]) -> list[Acl]:
        """Delete these ACLs, or those that match these filters, and return the deleted ones."""
        return self._wait(lambda: self.machine.delete_acls(filters, now()))

    def describe_configs(self, name: str, kind: int = admin.TOPIC) -> dict[str, ConfigEntry]:
        """Return the configs of a topic, (kind=GROUP) of a group, or (kind=BROKER) of the broker with this id."""
        return self._wait(lambda: self.machine.describe_configs(name, now(), kind=kind))

    def alter_configs(self, name: str, changes: Mapping[str, str | None], kind: int = admin.TOPIC) -> None:
        """Set configs atomically. None resets a config to its default."""
        self._wait(lambda: self.machine.alter_configs(name, changes, now(), kind=kind))

    def describe_client_quotas(self, matching: Mapping[str, str | None] | None = None) -> "list[ClientQuota]":
        """Return the quotas of all entities, or of those with these names, such as {"user": "alice"}."""
        return self._wait(lambda: self.machine.describe_client_quotas(matching or {}, now()))

    def alter_client_quotas(
        self, entity: Mapping[str, str | None], changes: Mapping[str, float | None]
    ) -> None:
        """Set quotas atomically. The name None is a type's default entity; the value None removes a quota."""
        self._wait(lambda: self.machine.alter_client_quotas(entity, changes, now()))

    def delete_records(self, before: Mapping[TopicPartition, int]) -> dict[TopicPartition, int]:
        """Delete the records before these offsets (-1: all); return the new log start offsets."""
        return self._wait(lambda: self.machine.delete_records(before, now()))

    def list_offsets(self, times: Mapping[TopicPartition, int]) -> dict[TopicPartition, OffsetAndTimestamp]:
        """Return the first offset at or after each timestamp: ms, EARLIEST or LATEST."""
        return self._wait(lambda: self.machine.list_offsets(times, now()))

    def list_groups(self) -> list[GroupListing]:
        """Return all groups of all brokers."""
        return self._wait(lambda: self.machine.list_groups(now()))

    def describe_group(self, group_id: str) -> GroupDescription:
        """Return a group's state and members."""
        return self._wait(lambda: self.machine.describe_group(group_id, now()))

    def delete_group(self, group_id: str) -> None:
        """Delete a group without members, and its offsets."""
        self._wait(lambda: self.machine.delete_group(group_id, now()))

    def group_offsets(self, group_id: str) -> dict[TopicPartition, int]:
        """Return all committed offsets of a group."""
        return self._wait(lambda: self.machine.group_offsets(group_id, now()))

    def alter_group_offsets(self, group_id: str, offsets: Mapping[TopicPartition, int]) -> None:
        """Commit offsets for a group without members."""
        self._wait(lambda: self.machine.alter_group_offsets(group_id, offsets, now()))

    def list_transactions(self) -> "list[TransactionDescription]":
        """Return all transactional ids, each with its current or last transaction."""
        return self._wait(lambda: self.machine.list_transactions(now()))

    def describe_transaction(self, transactional_id: str) -> "TransactionDescription":
        """Return the current or last transaction of an id."""
        return self._wait(lambda: self.machine.describe_transaction(transactional_id, now()))

    def abort_transaction(self, transactional_id: str) -> "TransactionOutcome":
        """Abort the open transaction of an id, if any, and fence its producer. A commit may arrive first."""
        return self._wait(lambda: self.machine.abort_transaction(transactional_id, now()))

    def describe_producers(self, partitions: Iterable[TopicPartition]) -> "list[ActiveProducer]":
        """Return the idempotent and transactional producers that the partitions' leaders know."""
        return self._wait(lambda: self.machine.describe_producers(partitions, now()))

    def hanging_transactions(self, topics: Iterable[str] | None = None) -> "list[ActiveProducer]":
        """Return the transactions that are open in a partition although no coordinator will end them."""
        return self._wait(lambda: self.machine.hanging_transactions(topics, now()))

    def abort_hanging_transaction(self, producer: "ActiveProducer") -> None:
        """Write an abort marker for a result of `hanging_transactions`."""
        self._wait(lambda: self.machine.abort_hanging_transaction(producer, now()))

    def describe_cluster(self) -> ClusterDescription:
        """Return the cluster's id and brokers."""
        return self._wait(lambda: self.machine.describe_cluster(now()))

    def cluster_health(self) -> "ClusterHealth":
        """Return the state of the controllers, the brokers and all replicas."""
        return self._wait(lambda: self.machine.cluster_health(now()))

    def describe_quorum(self) -> "QuorumStatus":
        """Return the leader, voters and observers of the metadata quorum."""
        return self._wait(lambda: self.machine.describe_quorum(now()))

    def describe_brokers(self) -> "list[BrokerStatus]":
        """Return all brokers, including those that are down, with their numbers of replicas and leaders."""
        return self._wait(lambda: self.machine.describe_brokers(now()))

    def topic_status(self, name: str) -> "TopicStatus":
        """Return a topic's replica placement, replication problems, offsets, sizes and durability."""
        return self._wait(lambda: self.machine.topic_status(name, now()))

    def group_lag(self, group_id: str) -> "GroupLag":
        """Return a group's members and lag. Fails with GROUP_ID_NOT_FOUND if there is no such group."""
        return self._wait(lambda: self.machine.group_lag(group_id, now()))

    def perform(self, attempt: Callable[[NetworkClient], Steps[T]], about: str) -> T:
        """Run a script (`client/script.py`) with retries. about: the operation's name in a timeout error."""
        return self._wait(lambda: self.machine.perform(attempt, now(), about))

    def _start_close(self, *, is_clean: bool) -> Pending[None]:  # noqa: ARG002 – there is nothing to finish
        return self.machine.close()
