"""Serves Fetch (key 1): returns the available records, or waits for `min_bytes` or the client's timeout.

This module decides when a fetch is answered. An *attempt* is one pass over the fetch's partitions
(`fetch_entries.py`), from whose results `fetch_responder.py` builds the response.

A fetch is always in one `FetchState`. It begins in READING, and returns there for every further attempt:

    from         to           when
    READING      ENDED        it has `min_bytes` or an error, or its time is up: the response is sent
    READING      PARKED       it has too little
    READING      LOOKING_UP   the position of its records must be found on disk (`lookups.py`)
    READING      DIVIDED      it has more partitions than one turn of the event loop may read
    READING      PACED        it has many partitions and no session, and must wait its turn (`wide_fetches.py`)
    READING      GATHERING    many of its partitions are being loaded from the object store (`remote_reads.py`)
    PARKED       MARKED       one of its partitions has changed, or the leader needs its follower's next fetch
    MARKED       READING      the turn ends, and has room for an attempt
    MARKED       POSTPONED    the turn ends without that room
    POSTPONED    READING      the scheduler gives its connection a turn
    LOOKING_UP   READING      its lookups are done
    DIVIDED      READING      its next step is due, which continues the same attempt
    PACED        READING      its turn has come
    GATHERING    READING      its pause is over
    any          ENDED        its connection has closed

In the states PARKED, MARKED, POSTPONED, PACED and GATHERING, the fetch has a *ticket*, its number in the purgatory.
From each of them it also returns to READING when its time is up. Its *account* is its connection's queue at the
scheduler, which shares the node's thread.

Sources: KIP-227, KIP-516, KIP-951; Kafka's `DelayedFetch`.
"""

from collections import Counter
from collections.abc import Iterable
from typing import TYPE_CHECKING, cast

from rafka.core.api.fetch_request import FetchRequest
from rafka.core.api.fetch_response import FetchResponse
from rafka.core.client_identity import ClientIdentity
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.machine import Outbox, bind
from rafka.core.node.datapath.awaited_followers import SOON_NS, AwaitedFollowers
from rafka.core.node.datapath.delayed_fetch import (
    DIVIDED,
    ENDED,
    GATHERING,
    IDS_FROM,
    LOOKING_UP,
    MARKED,
    NEWEST_WORK,
    PACED,
    PARKED,
    POSTPONED,
    READING,
    DelayedFetch,
    FetchAttempt,
    FetchState,
)
from rafka.core.node.datapath.fetch_entries import read_entries
from rafka.core.node.datapath.fetch_responder import FetchResponder
from rafka.core.node.datapath.idle_followers import IdleFollowers
from rafka.core.node.datapath.loaded_replies import SCARCE_BYTES_MAX, LoadedReplies
from rafka.core.node.datapath.partition_reader import PartitionReader
from rafka.core.node.datapath.repeated_fetches import RepeatedFetches
from rafka.core.node.datapath.wide_fetches import WideFetchQueue
from rafka.core.node.partitions import Partitions
from rafka.core.node.purgatory import Purgatory
from rafka.core.node.requests.leader_hints import LeaderHints
from rafka.core.replication.fetch_context import SessionEntry
from rafka.core.replication.fetch_session import FetchSessions
from rafka.core.replication.partition import Partition
from rafka.core.shape import field, mutable
from rafka.core.types import ConnId, Now, Ticket
from rafka.core.work_costs import RESULT_NS, SENT_BYTES_A_NS
from rafka.speedups import hot

if TYPE_CHECKING:
    from rafka.core.node.datapath.replica_selector import RackAwareSelector
    from rafka.core.node.security.authorization.records import RecordAccess

WORK_A_STEP = 3000
"""The most work that one fetch does in one step: the newest batches of 300 partitions, or older ones of 100."""
WIDE_PARTITIONS = 100
"""A consumer's fetch without a session is paced if it has more partitions than this."""
_STATES_IN_PURGATORY = (PARKED, MARKED, POSTPONED, PACED, GATHERING)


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
    repeats: RepeatedFetches = field(factory=RepeatedFetches)
    idle_followers: IdleFollowers = field(init=False)
    _awaited_followers: AwaitedFollowers = field(init=False)
    _reader: PartitionReader = field(init=False)
    _responder: FetchResponder = field(init=False)
    _loaded: LoadedReplies = field(init=False)
    _of_conn: dict[ConnId, dict[DelayedFetch, None]] = field(factory=dict)
    """The fetches that have had to wait and have not ENDED, by connection, so that none outlives it."""
    _marked: dict[Ticket, None] = field(factory=dict)
    """The tickets of the MARKED fetches, oldest mark first."""
    _divided: dict[DelayedFetch, FetchAttempt] = field(factory=dict)
    """The DIVIDED fetches with their attempts."""
    _wide: WideFetchQueue = field(init=False)
    """The tickets of the PACED fetches."""

    def __attrs_post_init__(self) -> None:
        self.idle_followers = IdleFollowers(self.out, self._mark)
        self._awaited_followers = AwaitedFollowers(self.purgatory, self.idle_followers, self._mark)
        self._reader = PartitionReader(
            self.out,
            self.hints.image,
            self.partitions,
            self.nearest,
            self.idle_followers,
            self._awaited_followers.add,
            self._attempt,
        )
        self._responder = FetchResponder(self.hints, self.errors, self.repeats, self._reader.throttle)
        self._loaded = LoadedReplies(self.out)
        self._wide = WideFetchQueue(self.out, self._retry)

    def limit_checks(self, bytes_per_s: int) -> None:
        """See `LookupScheduler.limit_checks`."""
        self._reader.lookups.limit_checks(bytes_per_s)

    def check(self) -> None:
        """Assert, between two events, that the tables agree with the state of each fetch."""
        waiting = [fetch for fetches in self._of_conn.values() for fetch in fetches]
        in_purgatory = {request for request in self.purgatory.all() if isinstance(request, DelayedFetch)}
        assert in_purgatory == {fetch for fetch in waiting if fetch.state in _STATES_IN_PURGATORY}
        assert self._divided.keys() == {fetch for fetch in waiting if fetch.state is DIVIDED}
        assert self._marked.keys() == {fetch.ticket for fetch in waiting if fetch.state is MARKED}
        assert self._wide.tickets() == {fetch.ticket for fetch in waiting if fetch.state is PACED}
        for fetch in waiting:
            assert fetch.state not in (READING, ENDED)
            assert fetch.context.ticket == fetch.ticket
            assert bool(fetch.ticket) == (fetch in in_purgatory)
            assert bool(fetch.pending_lookups) == (fetch.state is LOOKING_UP)

    # ---- reading -----------------------------------------------------------------------------------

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
        self._attempt(fetch, now)

    @hot
    def _attempt(self, fetch: DelayedFetch, now: Now) -> None:
        """Begin an attempt to read the partitions of a fetch that has no ticket."""
        fetch.state = READING
        context = fetch.context
        is_wide = not context.session_id and fetch.replica_id < 0 and len(context.own) > WIDE_PARTITIONS
        if is_wide and not self._wide.is_paused:
            self._wide.pause(now)
        elif is_wide and now.mono < fetch.until_ns:
            self._park(fetch, PACED, fetch.until_ns - now.mono, now)
            self._wide.add(fetch.ticket)
            return
        denied = None if self.access is None else fetch.denied_topics(self.access, now)
        is_first = fetch.missing is None
        # A session skips the partitions that have not changed, but truncations (`cuts`) do not notify it.
        fetch.poll(self.out.cuts, now if is_first else None)
        limit_bytes = min(max(fetch.request.max_bytes, 0), self.bytes_max)
        if fetch.replica_id < 0 and not self.out.scheduler.has_response_memory:
            limit_bytes = min(limit_bytes, SCARCE_BYTES_MAX)
        attempt = FetchAttempt(now, is_first, denied, context.awake(), limit_bytes)
        self._read_step(fetch, attempt)
        if attempt.position == len(attempt.entries) or _may_leave_rest(fetch, attempt):
            self._conclude(fetch, attempt, now)
        else:
            self._divide(fetch, attempt)

    @hot
    def _read_step(self, fetch: DelayedFetch, attempt: FetchAttempt) -> None:
        read_entries(self._reader, self.hints, fetch, attempt, WORK_A_STEP)

    def _divide(self, fetch: DelayedFetch, attempt: FetchAttempt) -> None:
        """Have an attempt continued in a later turn."""
        attempt.is_divided = True
        self._suspend(fetch, DIVIDED)
        self._divided[fetch] = attempt
        self.out.soon(fetch.account, bind(self._step, fetch))

    def _step(self, fetch: DelayedFetch, now: Now) -> None:
        """Continue a divided attempt. Building the response takes a turn of its own."""
        if fetch.state is not DIVIDED:
            return  # its connection has closed, or `answer_all` has not waited for this step
        fetch.state = READING
        attempt = self._divided.pop(fetch)
        attempt.at = now
        if attempt.position < len(attempt.entries):
            self._read_step(fetch, attempt)
            self._divide(fetch, attempt)
        else:
            fetch.poll(self.out.cuts, None)
            attempt.drop_stale_slices()
            self._conclude(fetch, attempt, now)

    @hot
    def _conclude(self, fetch: DelayedFetch, attempt: FetchAttempt, now: Now) -> None:
        """Choose the state that follows a complete attempt."""
        if attempt.window is not None:
            # Begin to load the records that this fetch needs from the object store.
            attempt.window.fill(now)
            pause_ns = attempt.gathering_ns(fetch, now)
            if pause_ns > 0:
                self._park(fetch, GATHERING, pause_ns, now)
                return
        is_all_missing = fetch.missing is not None and len(fetch.missing) == len(fetch.context)
        is_enough = attempt.is_urgent or attempt.size_bytes >= fetch.request.min_bytes
        is_due = is_enough or now.mono >= fetch.until_ns or is_all_missing
        # Even a fetch that is due gets one round of lookups, or partitions with new records would starve the others.
        needs_lookups = bool(attempt.lookups) and not (is_due and fetch.places)
        if needs_lookups and self._reader.lookups.start(fetch, attempt.lookups, now):
            self._suspend(fetch, LOOKING_UP)
        elif attempt.is_doubtful and now.mono < fetch.until_ns:
            # One of the errors must wait for proof that this broker still leads (`DelayedFetch.beyond_end`).
            self._wait(fetch, attempt, now)
        elif is_due:
            self._answer(fetch, attempt)
        elif attempt.is_divided and attempt.is_outdated(fetch):
            self._start_over(fetch, now)
        else:
            self._wait(fetch, attempt, now)

    def _start_over(self, fetch: DelayedFetch, now: Now) -> None:
        """Begin another attempt from within `_conclude`. This is not hot, because hot code cannot be recursive."""
        self._attempt(fetch, now)

    # ---- waiting -----------------------------------------------------------------------------------

    @hot
    def _suspend(self, fetch: DelayedFetch, state: FetchState) -> None:
        """Move a fetch from READING to a state in which it waits."""
        fetch.state = state
        self._of_conn.setdefault(fetch.conn, {})[fetch] = None

    @hot
    def _wait(self, fetch: DelayedFetch, attempt: FetchAttempt, now: Now) -> None:
        """Park a fetch until one of its partitions changes, or until its time is up."""
        if fetch.replica_id >= 0:
            if fetch.request.idle_wait_ms > 0:
                self.idle_followers.set_wait(fetch, now, is_first=attempt.is_first)
            self._awaited_followers.shorten_wait(fetch, now)
        wait_ns = SOON_NS if attempt.is_doubtful else fetch.until_ns - now.mono
        self._park(fetch, PARKED, wait_ns, now)
        for row in attempt.rows:
            if row.partition is not None:
                fetch.context.wait_in(row.entry, row.partition)
                if attempt.is_divided:
                    # The offsets may have changed since an earlier turn read the partition.
                    row.entry.forget_offsets()

    @hot
    def _park(self, fetch: DelayedFetch, state: FetchState, wait_ns: int, now: Now) -> None:
        """Put a fetch into the purgatory, as PARKED, PACED or GATHERING."""
        wait_ms = -(-wait_ns // 1_000_000)  # rounded up
        fetch.context.ticket = self.purgatory.park(fetch, self._end_wait, now, wait_ms, fetch.account)
        self._suspend(fetch, state)

    @hot
    def _unpark(self, fetch: DelayedFetch) -> None:
        """Take a fetch out of the purgatory, and out of every table that has its ticket."""
        self.purgatory.finish(fetch.ticket)
        if fetch.state is MARKED:
            del self._marked[fetch.ticket]
        elif fetch.state is PACED:
            self._wide.remove(fetch.ticket)
        if fetch.context.on_change is not None:
            self.idle_followers.unparked(fetch)
        fetch.context.stop_waiting()
        fetch.ticket = Ticket(0)

    # ---- waking ------------------------------------------------------------------------------------

    @hot
    def moved(self, partition: Partition) -> None:
        """Mark the fetches that wait in a partition, except those for which a leader has nothing new."""
        needs_news = partition.leading is not None and partition.log.failed is None and self.nearest is None
        self._mark_readers(partition, needs_news=needs_news)

    def wake(self, partition: Partition) -> None:
        """Mark all fetches that wait in a partition."""
        partition.wake_readers()
        self._mark_readers(partition, needs_news=False)

    def leadership_changed(self, partition: Partition, now: Now) -> None:
        """Wake a partition's fetches and, on a new leader, all parked fetches of its followers."""
        self.wake(partition)
        self._awaited_followers.add(partition, now)

    def demand_proof(self, partition: Partition, now: Now) -> None:
        """Make a partition's followers fetch in quick succession, which proves that this broker still leads it."""
        if partition.leading is not None:
            self.idle_followers.demand_proof(partition.leading, now)
        self._awaited_followers.add(partition, now)

    @hot
    def _mark_readers(self, partition: Partition, *, needs_news: bool) -> None:
        """Mark a partition's parked fetches, oldest first, and remove the readers that are of no more use.

        A partition's `readers` are the entries that fetches and fetch sessions have for it.
        """
        tickets: list[Ticket] = []
        index = len(partition.readers)
        while index:  # backwards, because the last reader takes the place of one that leaves
            index -= 1
            entry = cast("SessionEntry", partition.readers[index])
            context = entry.fetch
            if (
                context is not None
                and context.ticket
                and (not needs_news or entry.has_news(partition, is_follower=context.is_follower))
            ):
                tickets.append(context.ticket)
            if partition.is_closed or entry.is_abandoned(partition):
                entry.leave()
        if len(tickets) > 1:
            tickets.sort()
        for ticket in tickets:
            self._mark(ticket)

    @hot
    def _mark(self, ticket: Ticket) -> None:
        """Have a parked fetch read again at the end of the turn, so that one attempt sees all the turn's changes."""
        fetch = self.purgatory.find(ticket)
        if isinstance(fetch, DelayedFetch) and fetch.state is PARKED:
            fetch.state = MARKED
            self._marked[ticket] = None

    @hot
    def tick(self, now: Now) -> None:
        """Retry the marked fetches, oldest mark first. Those for which the turn has no room wait at the scheduler."""
        while self._marked:  # an attempt can mark further fetches
            for ticket in list(self._marked):
                if self.out.scheduler.has_room:
                    self._retry(ticket, now)
                else:
                    self._postpone(ticket)

    def _postpone(self, ticket: Ticket) -> None:
        fetch = self.purgatory.find(ticket)
        if isinstance(fetch, DelayedFetch):
            fetch.state = POSTPONED
            del self._marked[ticket]
            fetch.account.enqueue(bind(self._retry, ticket))

    @hot
    def _retry(self, ticket: Ticket, now: Now) -> None:
        """Make another attempt, unless the wait with this ticket has already ended."""
        fetch = self.purgatory.find(ticket)
        if isinstance(fetch, DelayedFetch):
            self._end_wait(fetch, now)

    @hot
    def _end_wait(self, fetch: DelayedFetch, now: Now) -> None:
        self._unpark(fetch)
        self._attempt(fetch, now)

    # ---- ending ------------------------------------------------------------------------------------

    @hot
    def _answer(self, fetch: DelayedFetch, attempt: FetchAttempt) -> None:
        reply = Reply(fetch.conn, fetch.correlation, self._responder.response(fetch, attempt))
        fetch.account.spend(len(attempt.rows) * RESULT_NS + attempt.size_bytes // SENT_BYTES_A_NS)
        self._end(fetch)
        if attempt.loads is None:
            self.out.effects.append(reply)
        else:
            self._loaded.send(reply, attempt.loads, is_native=fetch.is_native, decrypts=fetch.replica_id < 0)

    @hot
    def _end(self, fetch: DelayedFetch) -> None:
        fetch.state = ENDED
        fetch.context.end()
        fetches = self._of_conn.get(fetch.conn)
        if fetches is not None:
            fetches.pop(fetch, None)
            if not fetches:
                del self._of_conn[fetch.conn]

    def disconnected(self, conn: ConnId, reason: str) -> None:
        """Forget the fetches of a connection that has ended."""
        self.repeats.disconnected(conn, reason)
        self._reader.lookups.disconnected(conn)
        for fetch in list(self._of_conn.get(conn, ())):
            if fetch.state is DIVIDED:
                del self._divided[fetch]
            elif fetch.state in _STATES_IN_PURGATORY:
                self._unpark(fetch)
            self._end(fetch)

    def answer_all(self, now: Now) -> None:
        """Answer every fetch that waits: the node stops."""
        self._hurry([*self._divided, *self.purgatory.all()], now)
        while self._divided:
            self._step(next(iter(self._divided)), now)

    def answer_connection(self, conn: ConnId, now: Now) -> None:
        """Answer the fetches of one connection that wait."""
        self._hurry(list(self._of_conn.get(conn, ())), now)

    def _hurry(self, requests: Iterable[object], now: Now) -> None:
        """Let the time of these fetches be up now. Other kinds of parked requests are left alone."""
        for fetch in requests:
            if isinstance(fetch, DelayedFetch):
                fetch.until_ns = now.mono
                if fetch.state in _STATES_IN_PURGATORY:
                    self._end_wait(fetch, now)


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
