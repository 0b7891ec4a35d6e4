"""The client of Rafka's native protocol as an asynchronous context manager, the same over asyncio and over trio.

The logic is in a state machine without I/O (`machine`). All waiting happens in a driver, which `rafka.native.aio`
and `rafka.native.on_trio` supply.

A position is an offset, optionally with the hash of the record before it. `credit` limits how many records a broker
may push ahead of the application. A "receipt" is a signed proof that a record is in its partition's hash tree,
whose signed root is the "head".
"""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from types import TracebackType
from typing import Generic, Self, TypeVar

from rafka.client.asynchronous import CLOSE_S, RECORDS_PER_CHECKPOINT, AsyncDriver
from rafka.client.drivers.system import seconds_left
from rafka.client.errors import ClientError, Closed
from rafka.client.offsets import TopicPartition
from rafka.client.outputs import Pending, WriteResult
from rafka.client.poll_progress import HELD_BACK, PollProgress
from rafka.core.receipts.documents import ProofDocument
from rafka.native.machine.client import NativeMachine
from rafka.native.machine.consumer import GroupConsumer
from rafka.native.machine.inbox import ReaderSignal
from rafka.native.machine.sharing import ShareGroupConsumer
from rafka.native.machine.subscriber import TopicSubscriber
from rafka.native.settings import CREDIT, POLL_RECORDS, SHARE_CREDIT
from rafka.native.values import (
    Appendable,
    Appended,
    PartitionMap,
    Position,
    ReadingStart,
    Record,
    Settlement,
    Where,
)

T = TypeVar("T")
R = TypeVar("R", TopicSubscriber, GroupConsumer, ShareGroupConsumer)


class _Calls:
    """Calls a machine from the application's tasks."""

    def __init__(self, machine: NativeMachine, driver: AsyncDriver) -> None:
        self.machine = machine
        self.driver = driver
        self._count = 0

    def do(self, call: Callable[[NativeMachine], T]) -> T:
        """Call the machine at the current time, and let the driver perform what the call has started."""
        try:
            return call(self.machine.at(self.driver.now()))
        finally:
            self.driver.schedule_turn()

    async def pass_turn(self) -> None:
        """Let other tasks run now and then, in calls that need not wait."""
        self._count += 1
        if self._count % RECORDS_PER_CHECKPOINT == 0:
            await self.driver.checkpoint()

    async def result(self, pending: Pending[T]) -> T:
        await self.driver.wait(pending)  # type: ignore[arg-type]  # the result is unused
        return pending.result()

    async def wait(self, call: Callable[[NativeMachine], Pending[T]]) -> T:
        return await self.result(self.do(call))

    async def take(self, take: Callable[[], T], signal: ReaderSignal, timeout_s: float | None) -> T:
        """Repeat `take` until it has something, or the time is up. A cancellation loses nothing."""
        began = self.driver.now()
        await self.pass_turn()
        while True:
            taken = self.do(lambda _: take())
            left_s = seconds_left(timeout_s, began, self.driver.now)
            if taken or left_s == 0:
                return taken
            await self.driver.wait(signal.news(), left_s)  # type: ignore[arg-type]  # the result is unused


class AsyncNativeClient:
    """A client of the native protocol, for use in `async with`, which waits for open appends at its end.

    It connects when it is first used. Calls raise ClientError, at the latest after `operation_timeout_ms`.
    """

    def __init__(self, machine: NativeMachine, driver: AsyncDriver) -> None:
        self._calls = _Calls(machine, driver)

    async def __aenter__(self) -> Self:
        await self._calls.driver.start()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            if error is None or isinstance(error, Exception):
                with suppress(Closed):
                    await self._calls.wait(lambda machine: machine.writer.flush())
                    if error is None:
                        self._calls.do(lambda machine: machine.writer.check_failures(is_final=True))
        finally:
            await self._calls.driver.stop()
            self._calls.driver.log.report_unsent()

    async def ping(self) -> None:
        """Reach a broker, and log in."""
        await self._calls.wait(lambda machine: machine.ping())

    async def create(self, topic: str, partitions: int | None = None) -> None:
        """Create a topic. Raises AlreadyExists."""
        await self._calls.wait(lambda machine: machine.create(topic, partitions))

    # ---- writing -------------------------------------------------------------------------------------

    async def append(
        self,
        topic: str,
        *records: Appendable,
        partition: int | None = None,
        at: Where | None = None,
        receipt: bool = False,
    ) -> Appended:
        """Store records, all or none, and wait until they are committed.

        Without a `partition`, the records' key chooses one, or else the partitions take turns. With `at`, the
        records are stored only if the log ends at that position, and Conflict is raised otherwise. With `receipt`,
        the result has the verified receipt of the last record. Only the error MaybeStored leaves open whether the
        records are stored.
        """
        enqueued = await self.enqueue(topic, *records, partition=partition, at=at, receipt=receipt)
        return await self.confirmed(enqueued)

    async def enqueue(
        self,
        topic: str,
        *records: Appendable,
        partition: int | None = None,
        at: Where | None = None,
        receipt: bool = False,
    ) -> WriteResult[Appended]:
        """Begin an `append`, after all earlier ones to its partition. Waits only while `buffer_memory` is used up."""
        await self._calls.pass_turn()
        while (room := self._calls.do(lambda machine: machine.writer.room())) is not None:
            await self._calls.result(room)
        return self._calls.do(
            lambda machine: machine.writer.append(topic, records, partition, at, receipt=receipt)
        )

    async def confirmed(self, enqueued: WriteResult[Appended]) -> Appended:
        """Wait for the result of `enqueue`."""
        return await self._calls.result(enqueued.claim())

    async def flush(self) -> None:
        """Wait until each append so far has its result. Raises the error of one whose result was not kept."""
        await self._calls.wait(lambda machine: machine.writer.flush())
        self._calls.do(lambda machine: machine.writer.check_failures(is_final=False))

    # ---- reading -------------------------------------------------------------------------------------

    async def offsets(self, topic: str, partition: int) -> range:
        """Return the offsets from a partition's start to its end."""
        return await self._calls.wait(lambda machine: machine.offsets(TopicPartition(topic, partition)))

    async def fetch(self, topic: str, partition: int, start: Where = 0, *, limit: int = 1000) -> list[Record]:
        """Return `limit` records from a position on, or all up to the end. Raises Diverged."""
        return await self._calls.wait(
            lambda machine: machine.fetch(TopicPartition(topic, partition), start, limit)
        )

    async def search(
        self,
        topic: str,
        partition: int,
        *,
        key: bytes | str | None = None,
        since: int | None = None,
        before: int | None = None,
        start: int = 0,
        limit: int = 1000,
    ) -> list[int]:
        """Return the offsets from `start` on whose records have the key, and `since` ≤ time < `before`."""
        topic_partition = TopicPartition(topic, partition)
        return await self._calls.wait(
            lambda machine: machine.search(topic_partition, key, since, before, start, limit)
        )

    def subscribe(
        self, topic: str, partition: int | None = None, *, start: ReadingStart = 0, credit: int = CREDIT
    ) -> "Subscription":
        """Read one partition, or all that the topic has now. `async with` enters once the brokers push."""
        reader = self._calls.do(lambda machine: machine.subscribe(topic, partition, start, credit))
        return Subscription(self._calls, reader)

    def join(
        self, group: str, *topics: str, start: Where = 0, auto_store: bool = True, credit: int = CREDIT
    ) -> "Member":
        """Read topics as a member of a consumer group. A partition without a stored position begins at `start`."""
        reader = self._calls.do(
            lambda machine: machine.join(group, topics, start, credit, auto_store=auto_store)
        )
        return Member(self._calls, reader)

    def share(self, group: str, *topics: str, credit: int = SHARE_CREDIT) -> "ShareMember":
        """Read topics as a member of a share group."""
        return ShareMember(self._calls, self._calls.do(lambda machine: machine.share(group, topics, credit)))

    async def position(self, group: str, topic: str, partition: int) -> Position | None:
        """Return a group's stored position, if it has one."""
        return await self._calls.wait(
            lambda machine: machine.position(group, TopicPartition(topic, partition))
        )

    async def store(self, group: str, topic: str, partition: int, position: Where) -> None:
        """Set a position of a group that has no members."""
        await self._calls.wait(
            lambda machine: machine.store(group, TopicPartition(topic, partition), position)
        )

    # ---- the map -------------------------------------------------------------------------------------

    async def partition_map(self, pattern: str = "*") -> PartitionMap:
        """Return the brokers, and the leaders of the topics that match a pattern."""
        return await self._calls.wait(lambda machine: machine.partition_map(pattern))

    async def follow_map(self, pattern: str = "*") -> AsyncIterator[PartitionMap]:
        """Yield the map, and the same object again after each change."""
        follower, current = self._calls.do(lambda machine: machine.follow_map(pattern)), PartitionMap()
        try:
            while (change := await self._calls.take(follower.take, follower.signal, None)) is not None:
                current.apply(change)
                yield current
        finally:
            with suppress(Closed):
                self._calls.do(lambda _: follower.close())

    # ---- proofs --------------------------------------------------------------------------------------

    async def keys(self) -> set[str]:
        """Return the brokers' public keys, as the cluster lists them."""
        return await self._calls.wait(lambda machine: machine.keys())

    async def head(self, topic: str, partition: int) -> ProofDocument:
        """Return the verified head of a partition's tree."""
        return await self._calls.wait(lambda machine: machine.head(TopicPartition(topic, partition)))

    async def prove(
        self, topic: str, partition: int, offset: int, *, size: int | None = None, with_record: bool = False
    ) -> ProofDocument:
        """Return the verified receipt of a record. With `size`, it is for the earlier tree of that size."""
        topic_partition = TopicPartition(topic, partition)
        return await self._calls.wait(
            lambda machine: machine.prove(topic_partition, offset, size, with_record=with_record)
        )

    async def consist(self, earlier: ProofDocument) -> ProofDocument:
        """Return the verified proof that a partition's tree extends an earlier head. Raises InvalidProof."""
        return await self._calls.wait(lambda machine: machine.consist(earlier))


class Reader(Generic[R]):
    """Records that brokers push. Iteration waits for each, and ends when the reader or its client is closed."""

    def __init__(self, calls: _Calls, reader: R) -> None:
        self._calls = calls
        self._reader: R = reader
        self._is_closed = False
        self._progress = PollProgress()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        with suppress(*([] if error is None else [ClientError])):
            await self._close(is_clean=error is None)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Record:
        try:
            return (await self.poll(limit=1))[0]
        except Closed:
            raise StopAsyncIteration from None

    async def poll(self, timeout_s: float | None = None, *, limit: int = POLL_RECORDS) -> list[Record]:
        """Return up to `limit` records as soon as there are any; none if the time runs out.

        Raises RecordsDeleted if unread records were deleted. The next poll goes on after them.
        """
        if limit < 1:
            raise ValueError(f"limit is {limit}, but must be at least 1")
        self._progress.begin_poll()
        records = await self._calls.take(
            lambda: self._reader.take(limit), self._reader.inbox.signal, timeout_s
        )
        return self._progress.watch(records)

    async def close(self) -> None:
        """Stop reading. A second call does nothing.

        The last record that was taken counts as processed only if a loop has gone past the end of its poll. While an
        exception is being handled, none of the last poll counts.
        """
        self._progress.may_be_interrupted = True
        await self._close(is_clean=True)

    async def _close(self, *, is_clean: bool) -> None:
        was_closed, self._is_closed = self._is_closed, True
        if not was_closed:
            finished = self._progress.finished_part() if is_clean else None
            if finished is not None and self._reader.hold_back(finished):
                self._calls.driver.log.warning(HELD_BACK.format("store"))
            with suppress(Closed):
                ending = self._calls.do(lambda _: self._reader.close(is_clean=is_clean and finished is None))
                await self._calls.driver.wait_shielded(ending, CLOSE_S)  # type: ignore[arg-type]  # the result is unused
                if ending.is_done:
                    ending.result()


class Subscription(Reader[TopicSubscriber]):
    """Delivers each committed record once, in its partition's order, across lost connections and leader changes."""

    async def __aenter__(self) -> Self:
        try:
            await self._calls.result(self._reader.inbox.signal.started)
        except BaseException:
            await self.close()
            raise
        return self

    @property
    def positions(self) -> dict[int, Position]:
        """For each partition the position after the records taken: the `start` of a later subscription."""
        return {
            topic_partition.partition: position
            for topic_partition, position in self._reader.positions.items()
        }


class Member(Reader[GroupConsumer]):
    """A member of a consumer group. A record counts as processed at the next `poll` or `store`."""

    async def store(self) -> None:
        """Store the positions after all records taken. Raises PartitionsLost if some will be delivered again."""
        await self._calls.wait(lambda _: self._reader.store())


class ShareMember(Reader[ShareGroupConsumer]):
    """A member of a share group. Each method raises NotHeld if a record's lock has ended."""

    async def ack(self, *records: Record) -> None:
        """Accept records, so that the group does not deliver them again."""
        await self._settle("ack", records)

    async def nack(self, *records: Record, reject: bool = False) -> None:
        """Release records for another delivery; with `reject`, give them up."""
        await self._settle("reject" if reject else "nack", records)

    async def extend(self, *records: Record) -> None:
        """Renew the locks of records."""
        await self._settle("extend", records)

    async def _settle(self, action: Settlement, records: Sequence[Record]) -> None:
        await self._calls.wait(lambda _: self._reader.settle(action, records))
