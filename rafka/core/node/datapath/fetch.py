"""Serves Fetch (key 1): returns the available records, or waits for `min_bytes` or the client's timeout.

This module decides when a fetch is answered. `partition_reader.py` reads each partition, and `fetch_responder.py`
builds the response. `wide_fetches.py` paces the consumers that name many partitions in every request.

Limits apply in the request's order of partitions: `partition_max_bytes` each, and `max_bytes` (at most
fetch.max.bytes) in total. The first partition with data returns at least one whole batch, so that no client is
stuck. A broker that does not lead a partition names the leader.

A fetch that finds less than `min_bytes` and no error is parked: it waits on all its partitions. A partition that
was already missing on arrival does not end the wait, or a consumer of a deleted topic would spin. When a partition
changes, its parked fetches are marked, and they get another attempt at the end of that turn of the event loop. An
attempt over many partitions is divided over several turns.

When this broker becomes the leader of a partition, nothing is committed there until the followers fetch it. But a
follower cannot add the partition to its fetch while that is parked. So for AWAITED_NS after such a change, the
fetches of those followers wait at most SOON_NS. The idle followers of a large cluster wait longer instead, and
interrupt their own fetches (`idle_followers.py`).

A fetch has one *entry* for each partition. A partition's `readers` are the entries that it notifies of changes, and
an attempt reads only the entries that are *awake*, which may have something new. A *lookup* searches a segment file
for the fetch offset, and leaves its result in `fetch.places`. An attempt is *urgent* if it must be answered at
once, and *doubtful* if one of its errors must wait for proof that this broker still leads.

Sources: KIP-74, KIP-227, KIP-516, KIP-951; Kafka's `DelayedFetch`.
"""

from collections import Counter
from collections.abc import Iterable
from typing import TYPE_CHECKING, cast

from rafka.core.api.fetch_request import FetchRequest
from rafka.core.api.fetch_response import (
    FetchResponse,
    PartitionData,
)
from rafka.core.client_identity import ClientIdentity
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.machine import Outbox, bind
from rafka.core.node.datapath.delayed_fetch import (
    IDS_FROM,
    NEWEST_WORK,
    SLOW_WORK,
    DelayedFetch,
    FetchAttempt,
)
from rafka.core.node.datapath.fetch_responder import FetchResponder
from rafka.core.node.datapath.fetch_results import (
    PartitionRead,
    refused_partition,
)
from rafka.core.node.datapath.idle_followers import IdleFollowers
from rafka.core.node.datapath.loaded_replies import SCARCE_BYTES_MAX, LoadedReplies
from rafka.core.node.datapath.partition_reader import PartitionReader
from rafka.core.node.datapath.repeated_fetches import RepeatedFetches
from rafka.core.node.datapath.wide_fetches import WideFetchQueue
from rafka.core.node.partitions import Partitions
from rafka.core.node.purgatory import Purgatory
from rafka.core.node.requests.leader_hints import LeaderHints
from rafka.core.replication.fetch_context import SessionEntry, SessionKey
from rafka.core.replication.fetch_session import FetchSessions
from rafka.core.replication.partition import Partition
from rafka.core.shape import field, mutable
from rafka.core.types import ConnId, Now, Ticket
from rafka.core.work_costs import DATA_REQUEST_NS, FETCH_UNIT_NS, RESULT_NS, SENT_BYTES_A_NS
from rafka.speedups import hot

if TYPE_CHECKING:
    from rafka.core.node.datapath.replica_selector import RackAwareSelector
    from rafka.core.node.security.authorization.records import RecordAccess

AWAITED_NS = 1_000_000_000
SOON_NS = 20_000_000
WORK_A_STEP = 3000
"""The most work that one fetch does in one step: the newest batches of 300 partitions, or older ones of 100."""
WIDE_PARTITIONS = 100
"""A consumer's fetch without a session is paced if it has more partitions than this."""


@hot
@mutable(repr=False)
class FetchHandler:
    """Serves Fetch requests from the node's partitions."""

    out: Outbox
    partitions: Partitions
    purgatory: Purgatory
    sessions: FetchSessions
    bytes_max: int
    """The setting fetch.max.bytes."""
    hints: LeaderHints
    nearest: "RackAwareSelector | None" = None
    """The selector of preferred read replicas, if one is configured."""
    access: "RecordAccess | None" = None
    """Checks the right to read each topic; None if the node has no authorizer."""
    errors: Counter[int] = field(factory=Counter)
    """How often each error code was in an answer."""
    idle_followers: IdleFollowers = field(init=False)
    _reader: PartitionReader = field(init=False)
    _responder: FetchResponder = field(init=False)
    _loaded: LoadedReplies = field(init=False)
    _wide: WideFetchQueue = field(init=False)
    _marked: dict[Ticket, None] = field(factory=dict)
    """The tickets of the parked fetches that are due for another attempt, as an ordered set."""
    _postponed: dict[Ticket, None] = field(factory=dict)
    """The marked fetches whose attempt waits at the scheduler."""
    _divided: dict[DelayedFetch, FetchAttempt] = field(factory=dict)
    """The attempts that continue in a later turn."""
    _awaited: dict[int, int] = field(factory=dict)
    """By follower id: the time until which its fetches wait at most SOON_NS."""
    _of_conn: dict[ConnId, dict[DelayedFetch, None]] = field(factory=dict)
    """Fetches without an answer, by connection, so that none outlives it."""
    repeats: RepeatedFetches = field(factory=RepeatedFetches)

    def __attrs_post_init__(self) -> None:
        self.idle_followers = IdleFollowers(self.out, self._mark)
        self._reader = PartitionReader(
            self.out,
            self.hints.image,
            self.partitions,
            self.nearest,
            self.idle_followers,
            self._await_followers,
            self._try_complete,
        )
        self._responder = FetchResponder(self.hints, self.errors, self.repeats, self._reader.throttle)
        self._loaded = LoadedReplies(self.out)
        self._wide = WideFetchQueue(self.out, self._retry)

    @hot
    def handle(self, event: Requested, client: ClientIdentity, now: Now) -> None:
        """Begin a fetch, and answer it if it need not wait."""
        request = event.body
        assert isinstance(request, FetchRequest)
        by_id = event.api_version >= IDS_FROM
        context = self.sessions.open(
            request, now, uses_topic_ids=by_id, tenant=client.tenant, hosted=len(self.partitions)
        )
        if isinstance(context, ErrorCode):
            self.errors[context] += 1
            self.out.effects.append(Reply(event.conn, event.correlation, FetchResponse(error_code=context)))
            return
        until_ns = now.mono + max(request.max_wait_ms, 0) * 1_000_000
        fetch = DelayedFetch(event, request, context, until_ns, self.out.scheduler.account_of(event.conn))
        fetch.identify(client)
        fetch.seeks_replica = self.nearest is not None and bool(request.rack_id)
        # A follower interrupts its waiting fetch with one that has no partitions.
        if fetch.replica_id >= 0 and not context.session_id and not request.topics:
            self.answer_connection(event.conn, now)
        self._try_complete(fetch, now)

    @hot
    def moved(self, partition: Partition) -> None:
        """Mark the fetches that wait in a partition, except those for which a leader has nothing new."""
        needs_news = partition.leading is not None and partition.log.failed is None and self.nearest is None
        self._mark_readers(partition, needs_news=needs_news)

    def wake(self, partition: Partition) -> None:
        """Mark all fetches that wait in a partition."""
        partition.wake_readers()
        self._mark_readers(partition, needs_news=False)

    @hot
    def _mark_readers(self, partition: Partition, *, needs_news: bool) -> None:
        """Mark a partition's parked fetches, oldest first, and remove the readers that are of no more use."""
        tickets: list[Ticket] = []
        index = len(partition.readers)
        while index:  # backwards, because the last reader takes the place of one that leaves
            index -= 1
            entry = cast("SessionEntry", partition.readers[index])
            fetch = entry.fetch
            if (
                fetch is not None
                and fetch.ticket
                and not fetch.is_woken
                and (not needs_news or entry.has_news(partition, is_follower=fetch.is_follower))
            ):
                fetch.is_woken = True
                tickets.append(fetch.ticket)
            if partition.is_closed or entry.is_abandoned(partition):
                entry.leave()
        if len(tickets) > 1:
            tickets.sort()
        for ticket in tickets:
            self._marked[ticket] = None

    def leadership_changed(self, partition: Partition, now: Now) -> None:
        """Wake a partition's fetches and, on a new leader, all parked fetches of its followers."""
        self.wake(partition)
        self._await_followers(partition, now)

    def demand_proof(self, partition: Partition, now: Now) -> None:
        """Make a partition's followers fetch in quick succession, which proves that this broker still leads it."""
        if partition.leading is not None:
            self.idle_followers.demand_proof(partition.leading, now)
        self._await_followers(partition, now)

    def _await_followers(self, partition: Partition, now: Now) -> None:
        """Wake the parked fetches of a partition's followers, and shorten their waits for AWAITED_NS."""
        until = now.mono + AWAITED_NS
        deadlines = {} if partition.leading is None else dict.fromkeys(partition.leading.copies, until)
        if all(self._awaited.get(node) == until for node in deadlines):
            return  # already woken in this turn
        self._awaited |= deadlines
        for parked in self.purgatory.all():
            if (
                isinstance(parked, DelayedFetch)
                and parked.replica_id in deadlines
                and not self.idle_followers.will_interrupt(parked, now)
            ):
                self._mark(parked.ticket)

    def _mark(self, ticket: Ticket) -> None:
        self._marked[ticket] = None

    def is_marked(self, ticket: Ticket) -> bool:
        """Return whether a parked fetch has been woken, and waits for its retry."""
        return ticket in self._marked or ticket in self._postponed

    def limit_checks(self, bytes_per_s: int) -> None:
        """See `LookupScheduler.limit_checks`."""
        self._reader.lookups.limit_checks(bytes_per_s)

    @hot
    def tick(self, now: Now) -> None:
        """Retry the marked fetches, oldest mark first. Those for which the turn has no room wait at the scheduler."""
        while self._marked:
            for ticket in list(self._marked):
                del self._marked[ticket]
                if self.out.scheduler.has_room:
                    self._retry(ticket, now)
                else:
                    self._postpone(ticket)

    def _postpone(self, ticket: Ticket) -> None:
        fetch = self.purgatory.find(ticket)
        if isinstance(fetch, DelayedFetch):
            self._postponed[ticket] = None
            fetch.account.enqueue(bind(self._retry_postponed, ticket))

    def _retry_postponed(self, ticket: Ticket, now: Now) -> None:
        del self._postponed[ticket]
        self._retry(ticket, now)

    @hot
    def _retry(self, ticket: Ticket, now: Now) -> None:
        fetch = self.purgatory.find(ticket)
        if isinstance(fetch, DelayedFetch):
            self._unpark(fetch)
            self._try_complete(fetch, now)

    def _timed_out(self, fetch: DelayedFetch, now: Now) -> None:
        """Respond with the available records."""
        self._unpark(fetch)
        self._try_complete(fetch, now)

    def disconnected(self, conn: ConnId, reason: str) -> None:
        """Forget the fetches of a connection that has ended."""
        self.repeats.disconnected(conn, reason)
        self._reader.lookups.disconnected(conn)
        for fetch in self._of_conn.pop(conn, {}):
            self._divided.pop(fetch, None)
            if fetch.ticket:
                self._unpark(fetch)
            fetch.context.end()

    def answer_all(self, now: Now) -> None:
        """Answer every fetch that waits: the node stops."""
        self._hurry([*self._divided, *self.purgatory.all()], now)
        while self._divided:
            self._step(next(iter(self._divided)), now)

    def answer_connection(self, conn: ConnId, now: Now) -> None:
        """Answer the fetches of one connection that wait."""
        self._hurry(list(self._of_conn.get(conn, ())), now)

    def _hurry(self, requests: Iterable[object], now: Now) -> None:
        """End the wait of these fetches now. Other kinds of parked requests are left alone."""
        for fetch in requests:
            if isinstance(fetch, DelayedFetch):
                fetch.until_ns = now.mono
                if fetch.ticket:
                    self._unpark(fetch)
                    self._try_complete(fetch, now)

    # ---- reading -----------------------------------------------------------------------------------

    @hot
    def _try_complete(self, fetch: DelayedFetch, now: Now) -> None:
        """Begin an attempt to read the partitions."""
        context = fetch.context
        is_wide = not context.session_id and fetch.replica_id < 0 and len(context.own) > WIDE_PARTITIONS
        if is_wide and not self._wide.is_paused:
            self._wide.pause(now)
        elif is_wide and now.mono < fetch.until_ns:
            self._park(fetch, fetch.until_ns - now.mono, now)
            self._wide.add(fetch.ticket)
            return
        denied = None if self.access is None else fetch.denied_topics(self.access, now)
        is_first = fetch.missing is None
        # Wake the entries whose logs have changed without a notification. `cuts` counts the node's truncations.
        fetch.poll(self.out.cuts, now if is_first else None)
        limit_bytes = min(max(fetch.request.max_bytes, 0), self.bytes_max)
        if fetch.replica_id < 0 and not self.out.scheduler.has_response_memory:
            limit_bytes = min(limit_bytes, SCARCE_BYTES_MAX)
        attempt = FetchAttempt(now, is_first, denied, context.awake(), limit_bytes)
        self._take(fetch, attempt)
        if attempt.position == len(attempt.entries) or _may_leave_rest(fetch, attempt):
            self._conclude(fetch, attempt, now)
        else:
            self._divide(fetch, attempt)

    def _start_over(self, fetch: DelayedFetch, now: Now) -> None:
        """Begin another attempt from within `_conclude`. This is not hot, because hot code cannot be recursive."""
        self._try_complete(fetch, now)

    def _divide(self, fetch: DelayedFetch, attempt: FetchAttempt) -> None:
        attempt.is_divided = True
        self._of_conn.setdefault(fetch.conn, {})[fetch] = None
        self._divided[fetch] = attempt
        self.out.soon(fetch.account, bind(self._step, fetch))

    def _step(self, fetch: DelayedFetch, now: Now) -> None:
        """Continue a divided attempt. Building the response takes a turn of its own."""
        attempt = self._divided.pop(fetch, None)
        if attempt is None:
            return  # its connection has closed
        attempt.at = now
        if attempt.position < len(attempt.entries):
            self._take(fetch, attempt)
            self._divide(fetch, attempt)
        else:
            fetch.poll(self.out.cuts, None)
            attempt.drop_stale_slices()
            self._conclude(fetch, attempt, now)

    @hot
    def _conclude(self, fetch: DelayedFetch, attempt: FetchAttempt, now: Now) -> None:
        """Respond, park the fetch, or wait for its lookups."""
        if attempt.window is not None:
            # Begin to load the records that this fetch needs from the object store.
            attempt.window.fill(now)
        is_all_missing = fetch.missing is not None and len(fetch.missing) == len(fetch.context)
        is_enough = attempt.is_urgent or attempt.size_bytes >= fetch.request.min_bytes
        is_due = is_enough or now.mono >= fetch.until_ns or is_all_missing
        # Even a fetch that is due gets one round of lookups, or partitions with new records would starve the others.
        needs_lookups = bool(attempt.lookups) and not (is_due and fetch.places)
        if needs_lookups and self._reader.lookups.start(fetch, attempt.lookups, now):
            self._of_conn.setdefault(fetch.conn, {})[fetch] = None
        elif attempt.is_doubtful and now.mono < fetch.until_ns:
            self._wait(fetch, attempt, now)
        elif is_due:
            self._answer(fetch, attempt)
        elif attempt.is_divided and attempt.is_outdated(fetch):
            self._start_over(fetch, now)
        else:
            self._wait(fetch, attempt, now)

    @hot
    def _take(self, fetch: DelayedFetch, attempt: FetchAttempt) -> None:
        """Read as many further partitions as a step allows."""
        missing: dict[SessionKey, None] = fetch.missing or {}
        fetch.missing = missing
        entries, denied = attempt.entries, attempt.denied
        attempt.work = 0
        while attempt.position < len(entries) and attempt.work < WORK_A_STEP:
            entry = entries[attempt.position]
            attempt.position += 1
            attempt.work += 1
            partition = entry.partition
            if partition is None or partition.is_closed or denied:
                partition = self._look_up(entry, denied)
            if missing and partition is not None:
                missing.pop(entry.key, None)  # it exists now, so a later error ends the wait
            data: PartitionData | None
            if partition is None:
                data = self._refuse_missing(entry.key, missing, attempt)
            elif fetch.replica_id >= 0:
                data = self._reader.read_for_follower(fetch, entry, partition, attempt)
            else:
                data = self._reader.read_for_consumer(fetch, entry, partition, attempt)
            if data is None:
                continue
            row = PartitionRead(entry, partition, data)
            row.is_loaded = attempt.loads is not None and attempt.loads[-1].data is data
            if row.is_refused:
                attempt.work += SLOW_WORK
                attempt.is_urgent = attempt.is_urgent or entry.key not in missing
            attempt.rows.append(row)
            attempt.size_bytes += row.size_bytes
        fetch.account.spend(DATA_REQUEST_NS + attempt.work * FETCH_UNIT_NS)
        if attempt.size_bytes and attempt.size_bytes >= attempt.limit_bytes:
            attempt.is_urgent = True  # more than max_bytes can never come, whatever min_bytes says

    @hot
    def _look_up(self, entry: SessionEntry, denied: dict[str | bytes, ErrorCode] | None) -> Partition | None:
        """Return an entry's partition, unless it is denied or not here. The entry of a session becomes its reader."""
        topic, index = entry.key
        partition = None if denied and topic in denied else self.partitions.by_key(topic, index)
        if partition is None:
            entry.leave()
        elif entry.session is not None:
            entry.join(partition)
        return partition

    def _refuse_missing(
        self, key: SessionKey, missing: dict[SessionKey, None], attempt: FetchAttempt
    ) -> PartitionData:
        """Return the error for a partition that is denied to the client, or has no replica here."""
        topic, index = key
        code = (attempt.denied or {}).get(topic) or self.hints.refusal(topic, index)
        if attempt.is_first and code is not ErrorCode.NOT_LEADER_OR_FOLLOWER:
            missing[key] = None
        return refused_partition(index, code)

    # ---- answering and waiting ---------------------------------------------------------------------

    @hot
    def _answer(self, fetch: DelayedFetch, attempt: FetchAttempt) -> None:
        reply = Reply(fetch.conn, fetch.correlation, self._responder.response(fetch, attempt))
        fetch.account.spend(len(attempt.rows) * RESULT_NS + attempt.size_bytes // SENT_BYTES_A_NS)
        self._forget(fetch)
        fetch.context.end()
        if attempt.loads is None:
            self.out.effects.append(reply)
        else:
            self._loaded.send(reply, attempt.loads, is_native=fetch.is_native, decrypts=fetch.replica_id < 0)

    @hot
    def _wait(self, fetch: DelayedFetch, attempt: FetchAttempt, now: Now) -> None:
        """Park a fetch until one of its partitions changes, or until its time is up."""
        if fetch.replica_id >= 0:
            self._adjust_wait(fetch, now, is_first=attempt.is_first)
        self._park(fetch, SOON_NS if attempt.is_doubtful else fetch.until_ns - now.mono, now)
        for row in attempt.rows:
            if row.partition is not None:
                fetch.context.wait_in(row.entry, row.partition)
                if attempt.is_divided:
                    # The offsets may have changed since an earlier turn read the partition.
                    row.entry.forget_offsets()

    def _adjust_wait(self, fetch: DelayedFetch, now: Now, *, is_first: bool) -> None:
        """Extend or shorten the wait of a follower's fetch that is about to be parked."""
        if fetch.request.idle_wait_ms > 0:
            self.idle_followers.set_wait(fetch, now, is_first=is_first)
        is_awaited = now.mono < self._awaited.get(fetch.replica_id, 0)
        if is_awaited and not self.idle_followers.will_interrupt(fetch, now):
            fetch.until_ns = min(fetch.until_ns, now.mono + SOON_NS)

    @hot
    def _park(self, fetch: DelayedFetch, wait_ns: int, now: Now) -> None:
        wait_ms = -(-wait_ns // 1_000_000)  # rounded up
        fetch.context.ticket = self.purgatory.park(fetch, self._timed_out, now, wait_ms, fetch.account)
        self._of_conn.setdefault(fetch.conn, {})[fetch] = None

    @hot
    def _unpark(self, fetch: DelayedFetch) -> None:
        self.purgatory.finish(fetch.ticket)
        if not fetch.context.session_id:
            self._wide.remove(fetch.ticket)
        if fetch.context.on_change is not None:
            self.idle_followers.unparked(fetch)
        fetch.context.stop_waiting()
        fetch.ticket = Ticket(0)

    @hot
    def _forget(self, fetch: DelayedFetch) -> None:
        fetches = self._of_conn.get(fetch.conn)
        if fetches is not None:
            fetches.pop(fetch, None)
            if not fetches:
                del self._of_conn[fetch.conn]


def _may_leave_rest(fetch: DelayedFetch, attempt: FetchAttempt) -> bool:
    """Return whether a consumer at the ends of many logs is answered although a turn has read only some of them.

    Its next fetch begins with the others. A divided attempt would take several turns, in which ever more partitions
    change, so that the consumer would never catch up.
    """
    is_incremental_consumer = fetch.replica_id < 0 and fetch.context.is_current_increment
    has_enough = attempt.size_bytes >= max(fetch.request.min_bytes, 1)
    # Looking at a partition costs 1, and taking its newest batches NEWEST_WORK. Older batches cost more.
    is_at_log_ends = attempt.work <= attempt.position * (1 + NEWEST_WORK)
    return is_incremental_consumer and has_enough and is_at_log_ends
