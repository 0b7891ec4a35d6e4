"""A member of a consumer group, over the native protocol.

To *store* a position is to commit an offset. A record is first *taken* by the application, counts as *processed*
once the application asks for more, and is then stored. Only the positions of processed records are stored, and a
revoked partition is given up only after its taken records are processed. So the group skips no record and repeats
few.

The *inbox* buffers the records that brokers push, with one *feed* for each partition. The membership lasts as long as
its JOIN command, `_join.call`. A *procedure* is a generator that yields what it waits for: a command, a time, or None
until it is woken.
"""

from collections.abc import Sequence
from typing import Final

from rafka.client.errors import Closed, RecordsDeleted
from rafka.client.offsets import TopicPartition
from rafka.client.outputs import Pending
from rafka.native.errors import PartitionsLost, code_in
from rafka.native.machine.encoding import partition_atom, position_atom, string_of
from rafka.native.machine.inbox import IdleFeed, RecordInbox
from rafka.native.machine.membership import GroupJoin, join_command
from rafka.native.machine.queries import stored_position
from rafka.native.machine.routing import NativeRouter, is_passing
from rafka.native.machine.scheduler import Procedure, ProcedureTask
from rafka.native.values import END, Position, Record, Where

STORE_MS: Final = 1_000
"""The pause between two automatic stores."""
RETRY_MS: Final = 100


class GroupConsumer:
    """Reads the partitions that a consumer group assigns to this member, and stores the member's positions.

    `start` is where the group begins in a partition without a stored position. With `auto_store`, positions are
    stored without a call of `store`.
    """

    def __init__(
        self,
        router: NativeRouter,
        group: str,
        topics: Sequence[str],
        start: Where,
        credit: int,
        *,
        auto_store: bool,
    ) -> None:
        text = join_command(group, topics, is_shared=False)
        self._start = None if start == END else Position.of(start)
        self.inbox = RecordInbox(router, credit)
        self.inbox.on_ready = self._on_ready
        self._router = router
        self._scheduler = router.scheduler
        self._group = group
        self._auto_store = auto_store
        self._taken: dict[TopicPartition, Position] = {}
        self._processed: dict[TopicPartition, Position] = {}
        self._due: dict[TopicPartition, Position] = {}
        """The positions that are to be stored at once."""
        self._revoked: set[TopicPartition] = set()
        self._assignment: tuple[int, list[TopicPartition]] | None = None
        """The newest generation and its partitions, until it is confirmed."""
        self._has_lost = False
        """Whether a partition has gone with positions that are not stored, since the last `store`."""
        self._waiting: list[ProcedureTask[None]] = []
        """The tasks that wait until no position is due."""
        self._join = GroupJoin(router, group, text, self.inbox.signal, self._on_assigned, self._on_lost)
        self._keeper = self.inbox.signal.watch(self._keep())

    def take(self, limit: int) -> list[Record]:
        """Count the records taken so far as processed, and return up to `limit` more."""
        self._process_taken()
        try:
            records = self.inbox.take(limit, self._taken)
        except RecordsDeleted as error:
            # This passes no stored record, and a program that the error ends must be able to restart.
            self._due |= {
                place: position for place, position in self._taken.items() if place in error.offsets
            }
            self._process_taken()
            self._keeper.wake()
            raise
        if not records:
            # Positions may have moved past offsets without records, which need no processing.
            self._process_taken()
        return records

    def store(self) -> Pending[None]:
        """Store the positions after all records taken. Fails with PartitionsLost if some will come again."""
        self._process_taken()
        self._make_due()
        task = self._scheduler.start(self._store_now(), self._router.context.settings.operation_timeout_ms)
        return self._enlist(task)

    def hold_back(self, finished: Sequence[Record]) -> bool:
        """Count only these of the records that were taken last as processed. An unclean `close` must follow.

        Returns whether a clean one would have stored more.
        """
        for record in finished:
            if (partition := TopicPartition(record.topic, record.partition)) in self._taken:
                self._processed[partition] = record.next
        return self._auto_store and bool(self._taken)

    def close(self, *, is_clean: bool) -> Pending[None]:
        """Leave the group, after storing the processed positions if that is automatic.

        With `is_clean`, the records that were taken last count as processed too.
        """
        if is_clean:
            self._process_taken()
        self._taken.clear()
        if self._auto_store:
            self._make_due()
        self.inbox.close()
        task = self._scheduler.start(self._leave(), self._router.context.settings.request_timeout_ms)
        task.on_end = self._end
        return self._enlist(task)

    def _enlist(self, task: ProcedureTask[None]) -> Pending[None]:
        """Let a task wait for the due positions to be stored, and return its result."""
        self._waiting.append(task)
        self._keeper.wake()
        return task.pending

    def _process_taken(self) -> None:
        if self._taken:
            self._processed |= self._taken
            self._taken.clear()
            if self._assignment is not None:
                self._keeper.wake()

    # ---- the membership ------------------------------------------------------------------------------

    def _on_assigned(self, generation: int, partitions: list[TopicPartition]) -> None:
        for partition in sorted(self.inbox.feeds.keys() - set(partitions)):
            self.inbox.remove(partition)
            self._revoked.add(partition)
        self._assignment = generation, partitions
        self._keeper.wake()

    def _on_ready(self, feed: IdleFeed) -> None:
        """Remember the end of the log at which the group has begun. Otherwise the next member would begin later."""
        if self._start is None and feed.position is not None:
            self._processed.setdefault(feed.place, feed.position)

    def _on_lost(self) -> None:
        """Forget all partitions and positions, because the membership has ended."""
        for partition in list(self.inbox.feeds):
            self.inbox.remove(partition)
        self._has_lost |= bool(self._taken or self._processed or self._due)
        for forgotten in (self._taken, self._processed, self._due, self._revoked):
            forgotten.clear()
        self._assignment = None
        self._keeper.wake()

    def _keep(self) -> Procedure[None]:
        """Store positions and confirm assignments, one after the other."""
        try:
            yield from self._store_and_confirm()
        finally:
            self._wake_waiting()

    def _store_and_confirm(self) -> Procedure[None]:
        store_at = self._scheduler.after(STORE_MS)
        while True:
            # A new assignment is confirmed only when the application has finished the records of revoked
            # partitions.
            may_confirm = self._assignment is not None and self._revoked.isdisjoint(self._taken)
            gives_up_partitions = may_confirm and self._revoked
            if self._auto_store and (self._scheduler.now.mono >= store_at or gives_up_partitions):
                self._make_due()
                store_at = self._scheduler.after(STORE_MS)
            if self._due:
                yield from self._send_due()
                continue
            self._wake_waiting()
            if may_confirm:
                self._confirm()
            yield store_at if self._auto_store else None

    def _make_due(self) -> None:
        self._due |= self._processed
        self._processed.clear()

    def _send_due(self) -> Procedure[None]:
        """Send a STORE for each due position. A position stays due after a transient error."""
        join = self._join.call
        group = string_of(self._group)
        if join is None:
            self._on_lost()
            return
        calls = []
        for partition, position in self._due.items():
            command = b"STORE %b %b %b" % (partition_atom(partition), group, position_atom(position))
            calls.append((partition, position, self._join.send(command)))
        for partition, position, call in calls:
            yield call
            if self._join.call is not join:
                return  # the membership has ended meanwhile
            if code_in(call.error) == "REFERRAL":  # another broker coordinates the group now
                assert call.error is not None
                self._join.restart(call.error)
            elif isinstance(call.error, PartitionsLost):
                self._has_lost = True
            elif call.error is not None and not is_passing(call.error):
                raise call.error
            if not is_passing(call.error) and self._due.get(partition) == position:
                del self._due[partition]
        if any(is_passing(call.error) for *_, call in calls):
            yield self._scheduler.after(RETRY_MS)

    def _confirm(self) -> None:
        """Tell the broker that the revoked partitions are given up, and start reading the new ones."""
        assert self._assignment is not None
        assert self._join.call is not None
        generation, partitions = self._assignment
        self._assignment = None
        for partition in self._revoked:
            if partition in self._processed:
                del self._processed[partition]
                self._has_lost = True
        self._revoked.clear()
        self._join.send(b"CONFIRM %b %d" % (self._join.call.tag.encode(), generation))
        for partition in partitions:
            if partition not in self.inbox.feeds and self.inbox.signal.error is None:
                self.inbox.add(partition, self._start_of(partition))

    def _start_of(self, partition: TopicPartition) -> Procedure[Position | None]:
        arguments = b"%b %b" % (partition_atom(partition), string_of(self._group))
        return (yield from stored_position(self._router, self._group, arguments)) or self._start

    # ---- the application's requests ------------------------------------------------------------------

    def _wake_waiting(self) -> None:
        self._waiting = [task for task in self._waiting if not task.pending.is_done]
        for task in self._waiting:
            task.wake()

    def _await_stored(self) -> Procedure[None]:
        while self._due:
            if self._keeper.pending.error is not None:
                raise self._keeper.pending.error
            yield None

    def _store_now(self) -> Procedure[None]:
        yield from self._await_stored()
        has_lost = self._has_lost
        self._has_lost = False
        if has_lost:
            raise PartitionsLost("FENCED", "the member has lost a partition before its position was stored")

    def _leave(self) -> Procedure[None]:
        yield from self._await_stored()
        self._keeper.stop(Closed("the member has left"))
        yield from self._join.leave()

    def _end(self) -> None:
        self._keeper.stop(Closed("the member is closed"))
        self._join.close()
