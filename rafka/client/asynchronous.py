"""The clients as asynchronous context managers, the same over asyncio and over trio.

All waiting happens in a driver, which `rafka.client.aio` and `rafka.client.on_trio` supply.
"""

from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import asynccontextmanager
from inspect import isawaitable
from types import TracebackType
from typing import TYPE_CHECKING, Any, Generic, Protocol, Self, TypeVar

from rafka.client import admin
from rafka.client.consumer.callbacks import Callbacks, Notice
from rafka.client.consumer.machine import ConsumerMachine
from rafka.client.consumer.partition import ConsumerRecord
from rafka.client.drivers.system import now, seconds_left
from rafka.client.errors import BufferFull
from rafka.client.machine import ClientMachine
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
from rafka.client.settings import EARLIEST, LATEST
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
"""The timeout for closing after an exception or cancellation. A normal close uses the settings' timeouts."""
RECORDS_PER_CHECKPOINT = 64
"""The number of records enqueued before other tasks may run."""


class AsyncDriver(Protocol):
    """The interface to an event loop."""

    async def start(self) -> None:
        """Start driving the machine."""

    async def stop(self) -> None:
        """Close all links and stop the driver."""

    async def wait(self, pending: Pending[object], timeout_s: float | None = None) -> bool:
        """Wait for a result, up to a timeout; return whether it is done."""

    async def wait_shielded(self, pending: Pending[object], timeout_s: float) -> bool:
        """Wait up to a timeout, even while the task is being cancelled."""

    async def checkpoint(self) -> None:
        """Let other tasks run."""

    def schedule_turn(self) -> None:
        """Schedule a turn if the machine needs one."""


class AsyncClient(Generic[M]):
    """The base of Producer, Consumer and Admin, for use in `async with`. machine: the state machine."""

    def __init__(self, machine: M, driver: AsyncDriver) -> None:
        self.machine = machine
        self._driver = driver

    async def __aenter__(self) -> Self:
        await self._driver.start()
        self._driver.schedule_turn()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            if not self.machine.is_closed:
                await self._end(is_clean=error is None)
        finally:
            await self._driver.stop()

    async def _end(self, *, is_clean: bool) -> None:
        ending = self._start_close(is_clean=is_clean)
        try:
            if is_clean:
                await self._driver.wait(ending)
        finally:
            await self._driver.wait_shielded(ending, CLOSE_S)

    def _start_close(self, *, is_clean: bool) -> Pending[object]:
        raise NotImplementedError

    def _do(self, operation: Callable[[], T]) -> T:
        """Call the machine, and schedule a turn."""
        try:
            return operation()
        finally:
            self._driver.schedule_turn()

    async def _result(self, pending: Pending[T]) -> T:
        await self._driver.wait(pending)  # type: ignore[arg-type]  # the result is unused
        return pending.result()


class Producer(AsyncClient[ProducerMachine]):
    """Sends records. `async with` flushes at the end."""

    async def send(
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
        delivery = await self.enqueue(
            topic, value, key=key, headers=headers, partition=partition, timestamp=timestamp
        )
        return await self.confirmed(delivery)

    async def enqueue(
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
        if self.machine.taken % RECORDS_PER_CHECKPOINT == 0:
            await self._driver.checkpoint()
        while True:
            try:
                delivery = self.machine.send(
                    topic, value, now(), key=key, headers=headers, partition=partition, timestamp=timestamp
                )
            except BufferFull as full:
                await self._result(self.machine.room(full.size_bytes))
                continue
            self._driver.schedule_turn()
            return delivery

    async def confirmed(self, delivery: Delivery) -> Delivery:
        """Wait until a record is acknowledged, and return it with its offset. Raises ClientError if it is not."""
        await self._result(delivery)
        return delivery

    async def flush(self) -> None:
        """Send all buffered records, and wait until each is acknowledged or has failed."""
        await self._result(self.machine.flush())

    @asynccontextmanager
    async def transaction(self, consumer: "Consumer | None" = None) -> "AsyncIterator[ProducerTransaction]":
        """Commit the records sent within the block, or abort them if it raises. Needs a `transactional_id`.

        consumer: its positions are committed too. Without a commit it goes back to read the same records again.
        Raises: TransactionAborted (try again), CommitUnknown, Fenced (close the producer), TimedOut (nothing began).
        """
        manager, transaction = self.machine.transactions, None
        self._do(manager.check_none_open)  # the consumer's records belong to that transaction
        if consumer is not None:
            consumer.machine.check_transactional()
        try:
            await self._result(manager.ready(now()))
            transaction = self._do(manager.begin)
            yield transaction
            await self._driver.checkpoint()  # a cancellation that is pending must abort
            consumed = None if consumer is None else consumer._do(consumer.machine.consumed)  # noqa: SLF001
            await self._result(manager.commit(transaction, consumed))
        except BaseException as error:
            if transaction is not None:
                outcome = self._do(lambda: manager.abort(transaction))
                if isinstance(error, Exception):  # after a cancellation it ends in the background
                    await self._driver.wait(outcome)  # type: ignore[arg-type]
                if error is transaction.failure:
                    outcome.result()  # the abort may have shown that the producer is fenced
            raise
        finally:
            if consumer is not None:
                state = "aborted" if transaction is None else transaction.state
                consumer._do(lambda: consumer.machine.end_transaction(state))  # noqa: SLF001

    def _start_close(self, *, is_clean: bool) -> Pending[object]:  # noqa: ARG002 – buffered records are sent anyway
        return self.machine.close()  # type: ignore[return-value]  # the result is unused


class Consumer(AsyncClient[ConsumerMachine]):
    """Reads records: `async for record in consumer`, or `poll`."""

    def __init__(
        self,
        machine: ConsumerMachine,
        driver: AsyncDriver,
        topics: tuple[str, ...],
        callbacks: Callbacks[Any],
    ) -> None:
        super().__init__(machine, driver)
        self._first_topics = topics
        self._callbacks = callbacks
        machine.listener.kinds = tuple(callbacks)

    async def __aenter__(self) -> Self:
        await super().__aenter__()
        try:
            if self._first_topics and self.machine.consuming.group_id is not None:
                self.subscribe(self._first_topics)
            elif self._first_topics:
                places = [place for topic in self._first_topics for place in await self.partitions_for(topic)]
                self.assign(places)
        except BaseException:  # __aexit__ does not run if __aenter__ fails
            await self._driver.stop()
            raise
        return self

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> ConsumerRecord:
        """Return the next record; it counts as processed once the one after it is asked for."""
        while True:
            records = await self.poll(None, max_records=1)
            if records:
                return records[0]

    async def poll(
        self, timeout_s: float | None = None, max_records: int | None = None
    ) -> list[ConsumerRecord]:
        """Return records, waiting up to timeout_s (None: without limit) for the first.

        The records of earlier polls now count as processed. Rebalance callbacks run in this call.
        """
        began, may_wait = now(), True
        try:
            while not (records := self.machine.poll(now(), max_records)):
                if await self._run_callback():
                    may_wait = True
                elif may_wait:
                    await self._wait_until_readable(seconds_left(timeout_s, began))
                    may_wait = False
                else:
                    break
        finally:
            self._driver.schedule_turn()
        return records

    def subscribe(self, topics: Iterable[str]) -> None:
        """Subscribe to these topics as a member of the group. An empty list leaves the group."""
        self.machine.subscribe(topics, now())
        self._driver.schedule_turn()

    def assign(self, partitions: Iterable[TopicPartition]) -> None:
        """Replace the assignment with these partitions, without joining a group."""
        self.machine.assign(partitions)
        self._driver.schedule_turn()

    def assignment(self) -> list[TopicPartition]:
        """Return the assigned partitions."""
        return self.machine.assignment()

    def notices(self) -> list[Notice]:
        """Return the changes of the assignment (Assigned, Revoked, Lost) since the last call."""
        return self.machine.notices()

    def pause(self, partitions: Iterable[TopicPartition]) -> None:
        """Stop returning records of these partitions until `resume`."""
        self.machine.pause(partitions)

    def resume(self, partitions: Iterable[TopicPartition]) -> None:
        """Resume paused partitions."""
        self.machine.resume(partitions)
        self._driver.schedule_turn()

    def seek(self, place: TopicPartition, offset: int) -> None:
        """Set the offset of the next record to read."""
        self.machine.seek(place, offset)
        self._driver.schedule_turn()

    def seek_to_beginning(self, *partitions: TopicPartition) -> None:
        """Seek to the first offset of these partitions, by default of all assigned ones."""
        self.machine.seek_to(partitions or self.assignment(), EARLIEST)

    def seek_to_end(self, *partitions: TopicPartition) -> None:
        """Seek to the end of these partitions, by default of all assigned ones."""
        self.machine.seek_to(partitions or self.assignment(), LATEST)

    async def position(self, place: TopicPartition) -> int:
        """Return the offset of the next record that `poll` returns."""
        return await self._result(self.machine.position(place, now()))

    async def commit(self, offsets: Mapping[TopicPartition, int] | None = None) -> None:
        """Commit the offsets of the next records to read, by default the current positions. Raises CommitFailed."""
        await self._result(self.machine.commit(now(), offsets))

    async def committed(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
        """Return the group's committed offsets. Partitions without one are left out."""
        return await self._result(self.machine.committed(partitions, now()))

    async def offsets_for_times(
        self, times: Mapping[TopicPartition, int]
    ) -> dict[TopicPartition, OffsetAndTimestamp]:
        """Return the first offset at or after each timestamp (ms); -1 if there is none."""
        return await self._result(self.machine.offsets_for(times, now()))

    async def beginning_offsets(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
        """Return the first offset of each partition."""
        return await self._bounds(partitions, EARLIEST)

    async def end_offsets(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
        """Return the end offset of each partition: its high watermark, or with read_committed its stable offset."""
        return await self._bounds(partitions, LATEST)

    async def partitions_for(self, topic: str) -> list[TopicPartition]:
        """Return the partitions of a topic. Raises BrokerError if there is no such topic."""
        return await self._result(self.machine.partitions_for(topic, now()))

    async def _wait_until_readable(self, timeout_s: float | None) -> None:
        readable = self.machine.readable(now())
        try:
            await self._driver.wait(readable, timeout_s)  # type: ignore[arg-type]
        finally:
            self.machine.stop_waiting(readable)

    async def _run_callback(self) -> bool:
        """Run the callback that is due, if any. It may be a plain or an asynchronous function."""
        notice = self.machine.listener.start()
        if notice is None:
            return False
        self._driver.schedule_turn()
        try:
            result = self._callbacks[type(notice)](self, list(notice.partitions))
            if isawaitable(result):
                await result
        finally:
            self.machine.listener.finish()
        return True

    async def _end(self, *, is_clean: bool) -> None:
        is_processed = False
        try:
            if is_clean:
                self.machine.prepare_close()
                await self._run_callback()
            is_processed = is_clean
        finally:
            await super()._end(is_clean=is_processed)

    async def _bounds(self, partitions: Iterable[TopicPartition], time: int) -> dict[TopicPartition, int]:
        found = await self.offsets_for_times(dict.fromkeys(partitions, time))
        return {place: reported.offset for place, reported in found.items()}

    def _start_close(self, *, is_clean: bool) -> Pending[object]:
        return self.machine.close(now(), is_processed=is_clean)  # type: ignore[return-value]


class ShareConsumer(AsyncClient["ShareConsumerMachine"]):
    """Takes records from the queue of a share group: `async for record in consumer`, or `poll`."""

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> ShareRecord:
        while True:
            if records := await self.poll(None, max_records=1):
                return records[0]

    async def poll(self, timeout_s: float | None = None, max_records: int | None = None) -> list[ShareRecord]:
        """Return records, waiting up to timeout_s for the first. In implicit mode, accept those of the last poll."""
        if records := self._do(lambda: self.machine.poll(now(), max_records)):
            return records
        readable = self._do(self.machine.readable)
        try:
            await self._driver.wait(readable, timeout_s)  # type: ignore[arg-type]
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

    async def renew(self, record: ShareRecord) -> None:
        """Restart the time of a record's lock. Raises CommitFailed if the lock is lost."""
        await self._result(self.machine.acknowledge(record, AcknowledgeKind.RENEW, now()))

    async def commit(self) -> None:
        """Wait for all acknowledgements; in implicit mode, accept the last poll first. Raises CommitFailed."""
        await self._result(self.machine.commit(now()))

    def _start_close(self, *, is_clean: bool) -> Pending[object]:
        return self.machine.close(now(), is_processed=is_clean)  # type: ignore[return-value]


class Admin(AsyncClient[admin.AdminMachine]):
    """Manages topics, groups and configs. A failed operation raises ClientError."""

    async def create_topic(
        self,
        name: str,
        partitions: int = -1,
        replication_factor: int = -1,
        configs: Mapping[str, str] | None = None,
    ) -> None:
        """Create a topic; -1 takes the broker's default."""
        made = self.machine.create_topic(
            name, now(), partitions=partitions, replication_factor=replication_factor, configs=configs
        )
        await self._result(made)

    async def delete_topic(self, name: str) -> None:
        """Delete a topic with all its records."""
        await self._result(self.machine.delete_topic(name, now()))

    async def create_partitions(self, name: str, count: int) -> None:
        """Increase a topic's number of partitions to `count`."""
        await self._result(self.machine.create_partitions(name, count, now()))

    async def list_topics(self, *, internal: bool = False) -> list[str]:
        """Return the names of all topics. internal: include topics such as __consumer_offsets."""
        return await self._result(self.machine.list_topics(now(), internal=internal))

    async def describe_topic(self, name: str) -> TopicDescription:
        """Return a topic's id and partitions."""
        return await self._result(self.machine.describe_topic(name, now()))

    async def create_acls(self, acls: Iterable[Acl]) -> None:
        """Add ACLs. Those that exist already are no error."""
        await self._result(self.machine.create_acls(acls, now()))

    async def describe_acls(self, wanted: AclFilter | None = None) -> list[Acl]:
        """Return all ACLs, or those that match a filter."""
        return await self._result(self.machine.describe_acls(wanted, now()))

    async def delete_acls(self, filters: Iterable[AclFilter | Acl]) -> list[Acl]:
        """Delete these ACLs, or those that match these filters, and return the deleted ones."""
        return await self._result(self.machine.delete_acls(filters, now()))

    async def describe_configs(self, name: str, kind: int = admin.TOPIC) -> dict[str, ConfigEntry]:
        """Return the configs of a topic, (kind=GROUP) of a group, or (kind=BROKER) of the broker with this id."""
        return await self._result(self.machine.describe_configs(name, now(), kind=kind))

    async def alter_configs(
        self, name: str, changes: Mapping[str, str | None], kind: int = admin.TOPIC
    ) -> None:
        """Set configs atomically. None resets a config to its default."""
        await self._result(self.machine.alter_configs(name, changes, now(), kind=kind))

    async def describe_client_quotas(
        self, matching: Mapping[str, str | None] | None = None
    ) -> "list[ClientQuota]":
        """Return the quotas of all entities, or of those with these names, such as {"user": "alice"}."""
        return await self._result(self.machine.describe_client_quotas(matching or {}, now()))

    async def alter_client_quotas(
        self, entity: Mapping[str, str | None], changes: Mapping[str, float | None]
    ) -> None:
        """Set quotas atomically. The name None is a type's default entity; the value None removes a quota."""
        await self._result(self.machine.alter_client_quotas(entity, changes, now()))

    async def delete_records(self, before: Mapping[TopicPartition, int]) -> dict[TopicPartition, int]:
        """Delete the records before these offsets (-1: all); return the new log start offsets."""
        return await self._result(self.machine.delete_records(before, now()))

    async def list_offsets(
        self, times: Mapping[TopicPartition, int]
    ) -> dict[TopicPartition, OffsetAndTimestamp]:
        """Return the first offset at or after each timestamp: ms, EARLIEST or LATEST."""
        return await self._result(self.machine.list_offsets(times, now()))

    async def list_groups(self) -> list[GroupListing]:
        """Return all groups of all brokers."""
        return await self._result(self.machine.list_groups(now()))

    async def describe_group(self, group_id: str) -> GroupDescription:
        """Return a group's state and members."""
        return await self._result(self.machine.describe_group(group_id, now()))

    async def delete_group(self, group_id: str) -> None:
        """Delete a group without members, and its offsets."""
        await self._result(self.machine.delete_group(group_id, now()))

    async def group_offsets(self, group_id: str) -> dict[TopicPartition, int]:
        """Return all committed offsets of a group."""
        return await self._result(self.machine.group_offsets(group_id, now()))

    async def alter_group_offsets(self, group_id: str, offsets: Mapping[TopicPartition, int]) -> None:
        """Commit offsets for a group without members."""
        await self._result(self.machine.alter_group_offsets(group_id, offsets, now()))

    async def list_transactions(self) -> "list[TransactionDescription]":
        """Return all transactional ids, each with its current or last transaction."""
        return await self._result(self.machine.list_transactions(now()))

    async def describe_transaction(self, transactional_id: str) -> "TransactionDescription":
        """Return the current or last transaction of an id."""
        return await self._result(self.machine.describe_transaction(transactional_id, now()))

    async def abort_transaction(self, transactional_id: str) -> "TransactionOutcome":
        """Abort the open transaction of an id, if any, and fence its producer. A commit may arrive first."""
        return await self._result(self.machine.abort_transaction(transactional_id, now()))

    async def describe_producers(self, partitions: Iterable[TopicPartition]) -> "list[ActiveProducer]":
        """Return the idempotent and transactional producers that the partitions' leaders know."""
        return await self._result(self.machine.describe_producers(partitions, now()))

    async def hanging_transactions(self, topics: Iterable[str] | None = None) -> "list[ActiveProducer]":
        """Return the transactions that are open in a partition although no coordinator will end them."""
        return await self._result(self.machine.hanging_transactions(topics, now()))

    async def abort_hanging_transaction(self, producer: "ActiveProducer") -> None:
        """Write an abort marker for a result of `hanging_transactions`."""
        await self._result(self.machine.abort_hanging_transaction(producer, now()))

    async def describe_cluster(self) -> ClusterDescription:
        """Return the cluster's id and brokers."""
        return await self._result(self.machine.describe_cluster(now()))

    async def cluster_health(self) -> "ClusterHealth":
        """Return the state of the controllers, the brokers and all replicas."""
        return await self._result(self.machine.cluster_health(now()))

    async def describe_quorum(self) -> "QuorumStatus":
        """Return the leader, voters and observers of the metadata quorum."""
        return await self._result(self.machine.describe_quorum(now()))

    async def describe_brokers(self) -> "list[BrokerStatus]":
        """Return all brokers, including those that are down, with their numbers of replicas and leaders."""
        return await self._result(self.machine.describe_brokers(now()))

    async def topic_status(self, name: str) -> "TopicStatus":
        """Return a topic's replica placement, replication problems, offsets, sizes and durability."""
        return await self._result(self.machine.topic_status(name, now()))

    async def group_lag(self, group_id: str) -> "GroupLag":
        """Return a group's members and lag. Fails with GROUP_ID_NOT_FOUND if there is no such group."""
        return await self._result(self.machine.group_lag(group_id, now()))

    def _start_close(self, *, is_clean: bool) -> Pending[object]:  # noqa: ARG002 – there is nothing to finish
        return self.machine.close()  # type: ignore[return-value]
