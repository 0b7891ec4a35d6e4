"""The client of Rafka's native protocol without an event loop: its methods block, and may be called from any
thread.

The logic is in a state machine without I/O (`machine`), which a lock guards. One thread,
`rafka.client.drivers.thread`, owns the connections.

A position is an offset, optionally with the hash of the record before it. `credit` limits how many records a broker
may push ahead of the application. A "receipt" is a signed proof that a record is in its partition's hash tree,
whose signed root is the "head".
"""

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from types import TracebackType
from typing import Generic, Self, TypeVar, Unpack

from rafka.client.drivers.lifetime import EXIT_FLUSH_S, ClientRuntime
from rafka.client.drivers.system import SYSTEM, ClientEnvironment, seconds_left
from rafka.client.errors import ClientError, Closed, refuse_reopening
from rafka.client.offsets import TopicPartition
from rafka.client.outputs import Pending, WriteResult
from rafka.client.poll_progress import HELD_BACK, PollProgress
from rafka.core.receipts.documents import ProofDocument
from rafka.native.factory import make_native
from rafka.native.machine.client import NativeMachine
from rafka.native.machine.consumer import GroupConsumer
from rafka.native.machine.inbox import ReaderSignal
from rafka.native.machine.sharing import ShareGroupConsumer
from rafka.native.machine.subscriber import TopicSubscriber
from rafka.native.settings import CREDIT, POLL_RECORDS, SHARE_CREDIT, NativeClientOptions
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


class _Calls(ClientRuntime[NativeMachine]):
    """Calls a machine from the application's threads."""

    def do(self, call: Callable[[NativeMachine], T]) -> T:
        """Call the machine at the current time, and let the driver perform what the call has started."""
        driver = self.driver
        return driver.call(lambda: call(self.machine.at(driver.now())))

    def result(self, pending: Pending[T]) -> T:
        self.driver.wait(pending)
        return pending.result()

    def wait(self, call: Callable[[NativeMachine], Pending[T]]) -> T:
        return self.result(self.do(call))

    def take(self, take: Callable[[], T], signal: ReaderSignal, timeout_s: float | None) -> T:
        """Repeat `take` until it has something, or the time is up."""
        began = self.driver.now()
        while True:
            taken, news = self.do(lambda _: (take(), signal.news()))
            left_s = seconds_left(timeout_s, began, self.driver.now)
            if taken or left_s == 0:
                return taken
            self.driver.wait(news, left_s)


class Client:
    """A client of Rafka's native protocol. It connects when it is first used.

    `servers` is the address of a broker as `host:port`, or several. Calls raise ClientError, at the latest after
    `operation_timeout_ms`. Leaving the `with` block waits for the appends that are still in progress.

    Besides `operation_timeout_ms` and the options for TLS and SASL, it takes `compress`, `trusted_keys`, `client_id`,
    `buffer_memory` (32 MiB of unacknowledged records), `batch_size` (64 KiB for combined appends) and
    `topic_timeout_ms` (2,000 for a missing topic). `request_timeout_ms` is capped at half of the operation's timeout,
    and `connect_timeout_ms` at a third. A reader that has started keeps reconnecting without a time limit.
    """

    def __init__(
        self,
        servers: str | Sequence[str],
        *,
        environment: ClientEnvironment = SYSTEM,
        **options: Unpack[NativeClientOptions],
    ) -> None:
        machine = make_native(servers, options, environment)
        self._calls = _Calls(machine, environment.now, lambda _: make_native(servers, options, environment))

    def __enter__(self) -> Self:
        if self._calls.machine.is_closed:
            refuse_reopening()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._calls.close(lambda: self._close(error))

    def close(self) -> None:
        """Wait for open appends, and end all connections and readers. A second call does nothing.

        Raises the error of an append whose result nobody has asked for.
        """
        self._calls.close(lambda: self._close(None))

    def _close(self, error: BaseException | None) -> None:
        """Close after the application's `error`, if any. `sys.exit` waits only briefly, and Ctrl-C does not wait."""
        driver = self._calls.driver
        try:
            with suppress(Closed):
                flush = self._calls.do(lambda machine: machine.writer.flush())
                if error is None or isinstance(error, Exception):
                    driver.wait(flush)
                elif isinstance(error, SystemExit):
                    driver.wait(flush, EXIT_FLUSH_S)
                if error is None:
                    self._calls.do(lambda machine: machine.writer.check_failures(is_final=True))
        finally:
            driver.stop()
            driver.log.report_unsent()

    def ping(self) -> None:
        """Reach a broker, and log in."""
        self._calls.wait(lambda machine: machine.ping())

    def create(self, topic: str, partitions: int | None = None) -> None:
        """Create a topic. Raises AlreadyExists."""
        self._calls.wait(lambda machine: machine.create(topic, partitions))

    # ---- writing -------------------------------------------------------------------------------------

    def append(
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
        return self.confirmed(self.enqueue(topic, *records, partition=partition, at=at, receipt=receipt))

    def enqueue(
        self,
        topic: str,
        *records: Appendable,
        partition: int | None = None,
        at: Where | None = None,
        receipt: bool = False,
    ) -> WriteResult[Appended]:
        """Begin an `append`, after all earlier ones to its partition. Waits only while `buffer_memory` is used up."""
        while (room := self._calls.do(lambda machine: machine.writer.room())) is not None:
            self._calls.result(room)
        return self._calls.do(
            lambda machine: machine.writer.append(
                topic, records, partition, at, receipt=receipt, is_interruptible=True
            )
        )

    def confirmed(self, enqueued: WriteResult[Appended]) -> Appended:
        """Wait for the result of `enqueue`."""
        return self._calls.result(enqueued.claim())

    def flush(self) -> None:
        """Wait until each append so far has its result. Raises the error of one whose result was not kept."""
        self._calls.wait(lambda machine: machine.writer.flush())
        self._calls.do(lambda machine: machine.writer.check_failures(is_final=False))

    # ---- reading -------------------------------------------------------------------------------------

    def offsets(self, topic: str, partition: int) -> range:
        """Return the offsets from a partition's start to its end."""
        return self._calls.wait(lambda machine: machine.offsets(TopicPartition(topic, partition)))

    def fetch(self, topic: str, partition: int, start: Where = 0, *, limit: int = 1000) -> list[Record]:
        """Return `limit` records from a position on, or all up to the end. Raises Diverged."""
        return self._calls.wait(lambda machine: machine.fetch(TopicPartition(topic, partition), start, limit))

    def search(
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
        return self._calls.wait(
            lambda machine: machine.search(topic_partition, key, since, before, start, limit)
        )

    def subscribe(
        self, topic: str, partition: int | None = None, *, start: ReadingStart = 0, credit: int = CREDIT
    ) -> "Subscription":
        """Read one partition, or all that the topic has now. Returns once the brokers push."""
        reader = self._calls.do(lambda machine: machine.subscribe(topic, partition, start, credit))
        subscription = Subscription(self._calls, reader)
        try:
            self._calls.result(reader.inbox.signal.started)
        except BaseException:
            subscription.close()
            raise
        return subscription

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

    def position(self, group: str, topic: str, partition: int) -> Position | None:
        """Return a group's stored position, if it has one."""
        return self._calls.wait(lambda machine: machine.position(group, TopicPartition(topic, partition)))

    def store(self, group: str, topic: str, partition: int, position: Where) -> None:
        """Set a position of a group that has no members."""
        self._calls.wait(lambda machine: machine.store(group, TopicPartition(topic, partition), position))

    # ---- the map -------------------------------------------------------------------------------------

    def partition_map(self, pattern: str = "*") -> PartitionMap:
        """Return the brokers, and the leaders of the topics that match a pattern."""
        return self._calls.wait(lambda machine: machine.partition_map(pattern))

    def follow_map(self, pattern: str = "*") -> Iterator[PartitionMap]:
        """Yield the map, and the same object again after each change."""
        follower, current = self._calls.do(lambda machine: machine.follow_map(pattern)), PartitionMap()
        try:
            while (change := self._calls.take(follower.take, follower.signal, None)) is not None:
                current.apply(change)
                yield current
        finally:
            with suppress(Closed):
                self._calls.do(lambda _: follower.close())

    # ---- proofs --------------------------------------------------------------------------------------

    def keys(self) -> set[str]:
        """Return the brokers' public keys, as the cluster lists them."""
        return self._calls.wait(lambda machine: machine.keys())

    def head(self, topic: str, partition: int) -> ProofDocument:
        """Return the verified head of a partition's tree."""
        return self._calls.wait(lambda machine: machine.head(TopicPartition(topic, partition)))

    def prove(
        self, topic: str, partition: int, offset: int, *, size: int | None = None, with_record: bool = False
    ) -> ProofDocument:
        """Return the verified receipt of a record. With `size`, it is for the earlier tree of that size."""
        topic_partition = TopicPartition(topic, partition)
        return self._calls.wait(
            lambda machine: machine.prove(topic_partition, offset, size, with_record=with_record)
        )

    def consist(self, earlier: ProofDocument) -> ProofDocument:
        """Return the verified proof that a partition's tree extends an earlier head. Raises InvalidProof."""
        return self._calls.wait(lambda machine: machine.consist(earlier))


class Reader(Generic[R]):
    """Records that brokers push. Iteration waits for each, and ends when the reader or its client is closed."""

    def __init__(self, calls: _Calls, reader: R) -> None:
        self._client_calls = calls
        self._pid = os.getpid()
        self._reader: R = reader
        self._is_closed = False
        self._progress = PollProgress()

    @property
    def _calls(self) -> _Calls:
        if self._pid != os.getpid():
            raise ClientError("a reader cannot be used after a fork: create it in the child process")
        return self._client_calls

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        with suppress(*([] if error is None else [ClientError])):
            self._close(is_clean=error is None)

    def __iter__(self) -> Iterator[Record]:
        return self

    def __next__(self) -> Record:
        try:
            return self.poll(limit=1)[0]
        except Closed:
            raise StopIteration from None

    def poll(self, timeout_s: float | None = None, *, limit: int = POLL_RECORDS) -> list[Record]:
        """Return up to `limit` records as soon as there are any; none if the time runs out.

        Raises RecordsDeleted if unread records were deleted. The next poll goes on after them.
        """
        if limit < 1:
            raise ValueError(f"limit is {limit}, but must be at least 1")
        self._progress.begin_poll()
        records = self._calls.take(lambda: self._reader.take(limit), self._reader.inbox.signal, timeout_s)
        return self._progress.watch(records)

    def close(self) -> None:
        """Stop reading. A second call does nothing.

        The last record that was taken counts as processed only if a loop has gone past the end of its poll. While an
        exception is being handled, none of the last poll counts.
        """
        self._progress.may_be_interrupted = True
        self._close(is_clean=True)

    def _close(self, *, is_clean: bool) -> None:
        was_closed, self._is_closed = self._is_closed, True
        if not was_closed and self._pid == os.getpid():
            self._calls.driver.when_unlocked(lambda: self._leave(is_clean=is_clean))

    def _leave(self, *, is_clean: bool) -> None:
        finished = self._progress.finished_part() if is_clean else None
        if finished is not None and self._calls.driver.call(lambda: self._reader.hold_back(finished)):
            self._calls.driver.log.warning(HELD_BACK.format("store"))
        with suppress(Closed):
            self._calls.wait(lambda _: self._reader.close(is_clean=is_clean and finished is None))


class Subscription(Reader[TopicSubscriber]):
    """Delivers each committed record once, in its partition's order, across lost connections and leader changes."""

    @property
    def positions(self) -> dict[int, Position]:
        """For each partition the position after the records taken: the `start` of a later subscription."""
        positions = self._calls.driver.call(lambda: dict(self._reader.positions))
        return {topic_partition.partition: position for topic_partition, position in positions.items()}


class Member(Reader[GroupConsumer]):
    """A member of a consumer group. A record counts as processed at the next `poll` or `store`."""

    def store(self) -> None:
        """Store the positions after all records taken. Raises PartitionsLost if some will be delivered again."""
        self._calls.wait(lambda _: self._reader.store())


class ShareMember(Reader[ShareGroupConsumer]):
    """A member of a share group. Each method raises NotHeld if a record's lock has ended."""

    def ack(self, *records: Record) -> None:
        """Accept records, so that the group does not deliver them again."""
        self._settle("ack", records)

    def nack(self, *records: Record, reject: bool = False) -> None:
        """Release records for another delivery; with `reject`, give them up."""
        self._settle("reject" if reject else "nack", records)

    def extend(self, *records: Record) -> None:
        """Renew the locks of records."""
        self._settle("extend", records)

    def _settle(self, action: Settlement, records: Sequence[Record]) -> None:
        self._calls.wait(lambda _: self._reader.settle(action, records))
