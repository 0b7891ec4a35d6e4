"""The buffer of the records that brokers have pushed to a reader, and the signal that wakes its application.

A reader is a subscription or a group member. It has one *feed* for each partition: an IDLE command, for which the
broker pushes records until the client ends it. A *lane* is a set of connections, at most one to each broker.

*Credit* is the flow control: each pushed line uses some, and the client repays it once the line is taken. A
*procedure* is a generator that yields what it waits for (`scheduler.py`). A position holds the hash of the record
before it.
"""

from collections import Counter, deque
from collections.abc import Callable, Container
from itertools import count
from typing import Any, Final

import attrs

from rafka.client.errors import ClientError, Closed, RecordsDeleted, TimedOut
from rafka.client.offsets import TopicPartition
from rafka.client.outputs import Pending
from rafka.native.errors import BrokenProtocol, WrongHash
from rafka.native.machine.connection import COSTLY, cost_of
from rafka.native.machine.encoding import (
    advance,
    decode_record,
    partition_atom,
    position_atom,
    string_of,
)
from rafka.native.machine.responses import BrokerResponse, leading, number_in, text_in
from rafka.native.machine.routing import CommandAttempts, NativeRouter
from rafka.native.machine.scheduler import NativeCall, Procedure, ProcedureScheduler, ProcedureTask
from rafka.native.settings import CREDIT_MAX
from rafka.native.values import END, Position, Record

FEEDS_MAX: Final = 1_024
"""The most IDLE commands that a broker accepts on one connection."""
SHARE_FEEDS_MAX: Final = 16
"""The same limit for the members of share groups."""


class ReaderSignal:
    """Tells the application of a reader that there may be records to take, or that the reader has ended.

    A reader that has not started within the timeout fails. One that has started retries without a limit.
    """

    def __init__(self, scheduler: ProcedureScheduler, timeout_ms: int) -> None:
        self.started: Pending[None] = Pending()
        """Done once a broker has begun to serve the reader."""
        self.error: ClientError | None = None
        """The error that has ended the reader."""
        self._scheduler = scheduler
        self._news: Pending[None] = Pending()
        self._attempts: CommandAttempts | None = None
        self._timeout = scheduler.at(scheduler.after(timeout_ms), lambda: self._time_out(timeout_ms))

    def watch(self, procedure: Procedure[Any], attempts: CommandAttempts | None = None) -> ProcedureTask[Any]:
        """Run a procedure whose failure ends the reader. The last failure of `attempts` is named in a timeout."""
        self._attempts = attempts or self._attempts
        task = self._scheduler.start(procedure)
        task.on_end = lambda: None if task.pending.error is None else self.fail(task.pending.error)
        return task

    def news(self) -> Pending[None]:
        """Return a result that is done once there may be something to take."""
        return self._news

    def notify(self) -> None:
        """Wake the application."""
        self._scheduler.out.settle(self._news, None)

    def clear(self) -> None:
        """Note that the application has found nothing to take. Raises the error that has ended the reader."""
        if self.error is not None:
            raise self.error
        if self._news.is_done:
            self._news = Pending()

    def start(self) -> None:
        """Note that a broker serves the reader."""
        self._scheduler.cancel(self._timeout)
        self._scheduler.out.settle(self.started, None)

    def fail(self, error: ClientError) -> None:
        """End the reader. The application gets the first error, after the records that came before it."""
        self.error = self.error or error
        self._scheduler.cancel(self._timeout)
        self._scheduler.out.fail(self.started, error)
        self.notify()

    def _time_out(self, timeout_ms: int) -> None:
        error = TimedOut(f"the reader has not started within {timeout_ms} ms")
        self.fail(error if self._attempts is None else self._attempts.explained(error))


@attrs.define(eq=False)
class IdleFeed:
    """The IDLE command of one partition, which is sent again after each failure, and the records that it has
    pushed.
    """

    place: TopicPartition
    lane: int
    attempts: CommandAttempts
    share_group: str | None = None
    position: Position | None = None
    """The position after the last pushed line.

    None in a share group, and for a feed that starts at the end of the log until the broker's READY names that
    offset.
    """
    pushed: deque[tuple[Record | range | None, Position, int]] = attrs.field(factory=deque)
    """Each pushed line, with the position after it and its cost in credit.

    A line is a record, a range of offsets that were deleted unread, or None for other offsets without a record.
    """
    call: NativeCall | None = None
    task: ProcedureTask[None] | None = None
    is_ready: bool = False


class RecordInbox:
    """The feeds of one reader, on connections that no other reader uses.

    Credit goes back to the broker only as the application takes records, which limits how many are buffered.
    """

    def __init__(self, router: NativeRouter, credit: int) -> None:
        if type(credit) is not int or not 0 < credit <= CREDIT_MAX:
            raise ValueError(f"credit is {credit!r}, but must be from 1 to {CREDIT_MAX}")
        self.signal = ReaderSignal(router.scheduler, router.context.settings.operation_timeout_ms)
        self.feeds: dict[TopicPartition, IdleFeed] = {}
        self.on_ready: Callable[[IdleFeed], None] = lambda _: None
        """Called when a broker first serves a feed."""
        self._router = router
        self._credit = credit
        self._lanes: Counter[int] = Counter()
        """The number of feeds on each lane."""
        self._filled: dict[IdleFeed, None] = {}
        """The feeds that have buffered records, as an ordered set. They take turns in this order."""

    def add(
        self, place: TopicPartition, start: Procedure[Position | None], share_group: str | None = None
    ) -> None:
        """Read a partition from the position that the procedure `start` returns, or from its end if that is None."""
        feeds_max = FEEDS_MAX if share_group is None else SHARE_FEEDS_MAX
        lane = next(number for number in count() if self._lanes[number] < feeds_max)
        self._lanes[lane] += 1
        attempts = CommandAttempts(self._router, place, (self, lane))
        feed = self.feeds[place] = IdleFeed(place, lane, attempts, share_group)
        feed.task = self.signal.watch(self._read(feed, start), feed.attempts)

    def remove(self, place: TopicPartition) -> None:
        """Stop reading a partition, and drop its records."""
        feed = self.feeds.pop(place)
        self._lanes[feed.lane] -= 1
        assert feed.task is not None
        feed.task.stop(Closed("the partition is no longer read"))
        self.discard(feed)

    def discard(self, feed: IdleFeed, hashes: Container[str | None] | None = None) -> None:
        """Drop the buffered records of a feed that have one of these hashes, or all of them, and repay their
        credit.
        """
        kept = deque(
            (record, position, cost)
            for record, position, cost in feed.pushed
            if hashes is not None and position.hash not in hashes
        )
        if len(kept) < len(feed.pushed):
            buffered_cost = sum(cost for _, _, cost in feed.pushed)
            kept_cost = sum(cost for _, _, cost in kept)
            feed.attempts.connection.repay(buffered_cost - kept_cost)
            feed.pushed = kept
            if not kept:
                del self._filled[feed]

    def take(self, limit: int, positions: dict[TopicPartition, Position]) -> list[Record]:
        """Return up to `limit` records, and advance their partitions' positions.

        Raises the reader's error, or RecordsDeleted once the records before the deleted ones have been taken.
        """
        records: list[Record] = []
        deleted: dict[tuple[str, int], range] = {}
        while self._filled and len(records) < limit:
            feed = next(iter(self._filled))
            del self._filled[feed]
            pushed, cost = feed.pushed, 0
            while pushed and len(records) < limit:
                line, position, line_cost = pushed[0]
                if isinstance(line, range):
                    limit = 0
                    if records:
                        break
                    deleted[feed.place] = line
                elif line is not None:
                    records.append(line)
                pushed.popleft()
                positions[feed.place] = position
                cost += line_cost
            feed.attempts.connection.repay(cost)
            if pushed:
                self._filled[feed] = None
            elif feed.task is not None and feed.call is not None and feed.call.is_done:
                feed.task.wake()
        if deleted:
            raise RecordsDeleted(deleted)
        if not records:
            self.signal.clear()
        return records

    def close(self) -> None:
        """Stop reading, and end the reader's connections."""
        error = Closed("the reader is closed")
        self.signal.fail(error)
        for partition in list(self.feeds):
            self.remove(partition)
        for lane in self._lanes:
            self._router.close_lane((self, lane), error)

    def _read(self, feed: IdleFeed, start: Procedure[Position | None]) -> Procedure[None]:
        """Keep an IDLE command running for a feed. After each failure, send it again from the position reached."""
        feed.position = yield from start
        while True:
            if feed.share_group is not None:
                where = b"SHARE " + string_of(feed.share_group)
            else:
                where = END.encode() if feed.position is None else position_atom(feed.position)
            text = b"IDLE %b %b" % (partition_atom(feed.place), where)
            call = feed.call = feed.attempts.send(text, lambda response: self._on_data(feed, response))
            feed.attempts.connection.grant(self._credit)
            yield from feed.attempts.outcome(call)
            if feed.share_group is not None:
                self.discard(feed)  # the broker has released them
            yield from feed.attempts.recover(call.error)
            while feed.pushed:  # their credit is owed to the old connection
                yield None

    def _on_data(self, feed: IdleFeed, response: BrokerResponse) -> None:
        if self.signal.error is not None:
            return  # buffer no more records: the application gets the error only once the buffers are empty
        try:
            if response.name in COSTLY:
                self._on_pushed(feed, response)
            elif response.name == "READY":
                self._on_ready(feed, response)
        except (BrokenProtocol, WrongHash) as error:
            assert feed.task is not None
            feed.task.stop(error)
            self.signal.fail(error)

    def _on_ready(self, feed: IdleFeed, response: BrokerResponse) -> None:
        feed.attempts.succeeded()
        if feed.position is None and feed.share_group is None:
            feed.position = Position(number_in(leading(response, 1)[0]))
        if not feed.is_ready:
            feed.is_ready = True
            self.on_ready(feed)

    def _on_pushed(self, feed: IdleFeed, response: BrokerResponse) -> None:
        record: Record | range | None
        if feed.share_group is not None:
            record = decode_record(response, feed.place, is_shared=True)
            position = record.next
        elif feed.position is None:
            raise BrokenProtocol(f"{feed.place}: the broker sent a record before READY")
        else:
            position, record = advance(feed.position, response, feed.place)
            # A VANISHED line has the first and the last offset without a record, and the reason.
            is_deleted = record is None and text_in(leading(response, 3)[2]).upper() == "DELETED"
            if is_deleted and feed.position.offset > 0:  # offset 0 stands for the beginning of the log
                record = range(feed.position.offset, position.offset)
            feed.position = position
        feed.pushed.append((record, position, cost_of(response)))
        self._filled[feed] = None
        self.signal.notify()


def given(position: Position | None) -> Procedure[Position | None]:
    """Return a procedure that just returns a position, for a start that needs no look-up."""
    yield from ()
    return position
