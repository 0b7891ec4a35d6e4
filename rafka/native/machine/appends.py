"""Appends to one partition: pipelined, in the order of the calls, and stored once despite repeats.

A *batch* is one APPEND. It keeps its producer and sequence number until the broker has said what became of it, so that
the broker recognizes a repeat. The oldest batch decides: only when it is settled are the answers behind it believed.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

import attrs

from rafka.client.errors import AuthenticationFailed, ClientError, TimedOut
from rafka.client.offsets import TopicPartition
from rafka.client.outputs import Pending, WriteResult
from rafka.core.types import MonoNs
from rafka.native.errors import BrokenProtocol, Conflict, MaybeStored, RepeatConflict, WrongHash, code_in
from rafka.native.machine.encoding import RecordText, partition_atom
from rafka.native.machine.responses import BrokerResponse, number_in
from rafka.native.machine.routing import CommandAttempts, NativeRouter, code_of_ok, is_passing
from rafka.native.machine.scheduler import NativeCall, Procedure, ProcedureTask
from rafka.native.values import Appended

WINDOW: Final = 5
"""The broker remembers so many batches of a producer."""
SEQUENCES: Final = 1 << 31
RECORDS_MAX: Final = 1_000
ITEMS_MAX: Final = 9_980
"""What the limit of a command leaves for its records."""
SHARED_ITEMS_MAX: Final = 4_000
"""Keeps a batch of several calls well within that, and within RECORDS_MAX."""
APPENDS: Final = "appends"


@attrs.define(eq=False)
class AppendOrder:
    """One call of the application. options: AT and RECEIPT; is_alone: it shares no batch with others."""

    records: list[RecordText]
    size: int
    options: bytes
    is_alone: bool
    deadline: MonoNs
    pending: WriteResult[Appended] = attrs.field(factory=WriteResult)


@attrs.define(eq=False)
class _Batch:
    """call: the latest attempt, until it is judged; may_be_stored: an attempt had an unknown outcome."""

    orders: list[AppendOrder]
    text: bytes
    call: NativeCall | None = None
    may_be_stored: bool = False


class ProducerSupply:
    """The producer ids of one machine. Its partitions share the newest."""

    def __init__(self, router: NativeRouter) -> None:
        self._router = router
        self._newest = b""
        self._task: ProcedureTask[bytes] | None = None
        self._waiting: dict[ProcedureTask[None], None] = {}

    def other_than(self, spent: bytes, waiter: ProcedureTask[None]) -> Pending[bytes] | bytes:
        """Return `id epoch` of a producer that is newer than the spent one, or the request that wakes the waiter."""
        if self._newest != spent:
            return self._newest
        if self._task is None:
            timeout_ms = self._router.context.settings.operation_timeout_ms
            self._task = self._router.scheduler.start(self._obtain(), timeout_ms)
            self._task.on_end = self._wake_all
        self._waiting[waiter] = None
        return self._task.pending

    def _obtain(self) -> Procedure[bytes]:
        call = yield from self._router.ask(None, b"PRODUCER")
        self._newest = b"%d %d" % tuple(map(number_in, code_of_ok(call, "PRODUCER", 2)))
        return self._newest

    def _wake_all(self) -> None:
        waiting, self._waiting, self._task = self._waiting, {}, None
        for task in waiting:
            task.wake()


class PartitionAppends:
    """The appends to one partition. on_end: takes each order with its result, and the data lines of that."""

    def __init__(
        self,
        router: NativeRouter,
        place: TopicPartition,
        producers: ProducerSupply,
        on_end: Callable[[AppendOrder, Appended | ClientError, list[BrokerResponse]], None],
    ) -> None:
        self._scheduler = router.scheduler
        self._context = router.context
        self._place = place
        self._atom = partition_atom(place)
        self._producers = producers
        self._on_end = on_end
        self._attempts = CommandAttempts(router, place, APPENDS)
        self._waiting: deque[AppendOrder] = deque()
        self._window: deque[_Batch] = deque()
        self._producer = b""
        self._request: Pending[bytes] | None = None
        self._sequence = 0
        self._is_spent = True
        """Whether the producer's numbers may have a gap, so that the next batch needs a new producer."""
        self._has_gap = False
        """Whether a refusal explains why the broker does not expect the next number."""
        self._is_known = False
        """Whether the broker has stored a batch of this producer. Until then it takes any number as the first."""
        self._retry_at: MonoNs | None = None
        self._task = self._scheduler.start(self._run())

    def add(self, order: AppendOrder) -> None:
        """Append after all earlier orders."""
        self._waiting.append(order)
        self._task.wake()

    def _run(self) -> Procedure[None]:
        while True:
            self._judge()
            self._expire()
            if self._retry_at is None or self._retry_at <= self._scheduler.now.mono:
                self._retry_at = None
                self._repeat()
                self._send_new()
            orders = self._window[0].orders if self._window else self._waiting
            times = [orders[0].deadline if orders else None, self._retry_at]
            yield min((time for time in times if time is not None), default=None)

    # ---- sending -------------------------------------------------------------------------------------

    def _repeat(self) -> None:
        for batch in self._window:
            if batch.call is None:
                self._send(batch)

    def _send_new(self) -> None:
        while self._waiting and len(self._window) < (WINDOW if self._is_known else 1):
            if self._is_spent and (self._window or not self._renew_producer()):
                return
            if self._window and self._attempts.connection.error is not None:
                return
            orders = self._next_orders()
            records = [record.text for order in orders for record in order.records]
            head = b"APPEND %b%b SEQUENCE %b %d" % (
                self._atom,
                orders[0].options,
                self._producer,
                self._sequence,
            )
            self._sequence = (self._sequence + len(records)) % SEQUENCES
            self._window.append(_Batch(orders, b" ".join([head, *records])))
            self._send(self._window[-1])

    def _send(self, batch: _Batch) -> None:
        """Send a batch. Those behind the oldest take its connection, or they could overtake it."""
        if batch is self._window[0]:
            batch.call = self._attempts.send(batch.text)
        else:
            batch.call = self._attempts.connection.send(NativeCall(batch.text))
        batch.call.on_done = self._task.wake

    def _next_orders(self) -> list[AppendOrder]:
        """Take the orders of the next batch. They share one only if they would not all fit into the window."""
        waiting = self._waiting
        orders = [waiting.popleft()]
        size, items = orders[0].size, _items(orders[0])
        if len(waiting) < WINDOW - len(self._window) or orders[0].is_alone:
            return orders
        while waiting and not waiting[0].is_alone:
            size, items = size + waiting[0].size, items + _items(waiting[0])
            if size > self._context.native.batch_size or items > SHARED_ITEMS_MAX:
                break
            orders.append(waiting.popleft())
        return orders

    def _renew_producer(self) -> bool:
        """Return whether there is a new producer. If none can be had, the waiting orders fail."""
        request, self._request = self._request, None
        if request is not None and request.error is not None and not isinstance(request.error, TimedOut):
            self._fail_waiting(request.error)
            return False
        found = self._producers.other_than(self._producer, self._task)
        if isinstance(found, Pending):
            self._request = found
            return False
        self._producer, self._sequence, self._is_spent, self._is_known = found, 0, False, False
        self._has_gap = False
        return True

    # ---- answers -------------------------------------------------------------------------------------

    def _judge(self) -> None:
        """Settle batches from the oldest on, as far as they are answered."""
        while self._window and (call := self._window[0].call) is not None and call.is_done:
            if call.error is None:
                self._is_known = True
                self._attempts.succeeded()
                self._acknowledge(self._window.popleft(), call)
                continue
            self._retry_at = self._attempts.retry_at(call.error)
            if self._retry_at is None:
                self._refuse(call.error)
            else:
                self._recall()

    def _recall(self) -> None:
        """Give up the open attempts, so that all batches are repeated."""
        for batch in self._window:
            if batch.call is not None:
                batch.may_be_stored |= _is_open_question(batch.call)
                self._attempts.connection.cancel(batch.call)
                batch.call = None

    def _refuse(self, error: ClientError) -> None:
        """Handle a lasting error of the oldest batch."""
        batch = self._window.popleft()
        batch.may_be_stored |= batch.call is not None and _is_open_question(batch.call)
        self._is_spent = True
        self._has_gap |= code_in(error) != "SEQUENCE"
        if code_in(error) == "SEQUENCE" and (self._has_gap or not batch.may_be_stored):
            self._renumber(batch)  # a gap lies before it, or the broker has forgotten an idle producer
            self._retry_at = (
                None if self._is_known else self._scheduler.after(self._context.settings.backoff_ms)
            )
        elif batch.may_be_stored:
            unknown = RepeatConflict(error) if isinstance(error, Conflict) else MaybeStored(error)
            self._fail(batch.orders, unknown)  # the batches behind it may be stored, too: ask
        elif len(batch.orders) > 1:
            for order in batch.orders:
                order.is_alone = True  # to find the one that is refused
            self._renumber(batch)
        else:
            self._fail(batch.orders, error)
        if isinstance(error, AuthenticationFailed):
            self.abandon(error)

    def _renumber(self, batch: _Batch) -> None:
        """Put back the orders of a batch that is not stored. Its gap keeps those behind it out of the log."""
        self._recall()
        orders = [order for one in (batch, *self._window) for order in one.orders]
        self._window.clear()
        self._waiting.extendleft(reversed(orders))

    def _acknowledge(self, batch: _Batch, call: NativeCall) -> None:
        final = batch.orders[-1].records[-1]
        try:
            first, time, stated = self._checked(batch, call)
        except (BrokenProtocol, WrongHash) as error:
            self._fail(batch.orders, error)
            return
        for order in batch.orders:
            record, last = order.records[-1], first + len(order.records) - 1
            own_time = record.time if time == final.time else time  # the topic may use the broker's clock
            own_hash = stated if record is final else record.hash_at(last, own_time)
            self._on_end(order, Appended(*self._place, first, last, own_time, own_hash), call.data)
            first = last + 1

    def _checked(self, batch: _Batch, call: NativeCall) -> tuple[int, int, str]:
        """Return the first offset, and the last record's time and hash. Raises BrokenProtocol or WrongHash."""
        *numbers, stated = code_of_ok(call, "APPENDED", 4)
        first, last, time = map(number_in, numbers)
        if last - first + 1 != sum(len(order.records) for order in batch.orders):
            raise WrongHash(f"{self._place}: offsets {first} to {last} do not fit the records sent")
        if batch.orders[-1].records[-1].hash_at(last, time) != stated:
            raise WrongHash(f"{self._place}: the acknowledged hash is not that of the record sent")
        return first, time, str(stated)

    # ---- failures ------------------------------------------------------------------------------------

    def _expire(self) -> None:
        now, timeout_ms = self._scheduler.now.mono, self._context.settings.operation_timeout_ms
        if self._window and self._window[0].orders[0].deadline <= now:
            self._give_up(self._attempts.explained(TimedOut(f"no result within {timeout_ms} ms")))
        while not self._window and self._waiting and self._waiting[0].deadline <= now:
            reason = self._request and self._request.error
            error = reason or self._attempts.explained(TimedOut(f"no result within {timeout_ms} ms"))
            self._fail([self._waiting.popleft()], error)

    def _give_up(self, error: ClientError) -> None:
        """Fail all batches. Under a new producer they could be stored beside a delayed attempt."""
        self._recall()
        self._is_spent = True
        while self._window:
            batch = self._window.popleft()
            self._fail(batch.orders, MaybeStored(error) if batch.may_be_stored else error)

    def _fail_waiting(self, error: ClientError) -> None:
        orders = list(self._waiting)
        self._waiting.clear()
        self._fail(orders, error)

    def _fail(self, orders: list[AppendOrder], error: ClientError) -> None:
        for order in orders:
            self._on_end(order, error, [])

    def abandon(self, error: ClientError) -> None:
        """Fail all orders."""
        self._give_up(error)
        self._fail_waiting(error)


def _is_open_question(call: NativeCall) -> bool:
    """Return whether an attempt that is not taken as a success may have stored its records."""
    return call.was_sent and (call.completion is None or call.error is None or is_passing(call.error))


def _items(order: AppendOrder) -> int:
    return sum(record.items for record in order.records)
