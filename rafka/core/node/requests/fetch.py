"""Serves Fetch (key 1): returns the available records, or waits for `min_bytes` or the client's timeout.

This module decides when a fetch is answered. On the general path, `partition_reader.py` reads each partition. A
consumer that follows the ends of its logs is served by `fetch_fast_path.py`, and a follower that keeps up by
`replica_fetch_fast_path.py`. `wide_fetches.py` paces the consumers that name many partitions in every request.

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

Sources: KIP-74, KIP-227, KIP-516, KIP-951; Kafka's `DelayedFetch`.
"""

from collections import Counter
from collections.abc import Iterable
from itertools import islice
from typing import TYPE_CHECKING

from rafka.core.api.fetch_request import FetchRequest
from rafka.core.api.fetch_response import (
    FetchableTopicResponse,
    FetchResponse,
    LeaderIdAndEpoch,
    NodeEndpoint,
    PartitionData,
)
from rafka.core.client_identity import ClientIdentity
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.machine import Outbox
from rafka.core.node.partitions import Partitions
from rafka.core.node.purgatory import Purgatory
from rafka.core.node.requests.delayed_fetch import IDS_FROM, DelayedFetch, FetchAttempt
from rafka.core.node.requests.fetch_fast_path import read_for_consumer, response_for_consumer
from rafka.core.node.requests.fetch_results import (
    READ_COMMITTED,
    PartitionRead,
    fetch_response,
    refused_partition,
    show_earliest_offset,
    topic_entry,
)
from rafka.core.node.requests.idle_followers import IdleFollowers
from rafka.core.node.requests.leader_hints import HINTED, LeaderHints
from rafka.core.node.requests.loaded_replies import LOADED_BYTES_MAX, LoadedReplies
from rafka.core.node.requests.partition_reader import PartitionReader
from rafka.core.node.requests.repeated_fetches import RepeatedFetches
from rafka.core.node.requests.replica_fetch_fast_path import (
    read_for_follower,
    record_progress,
    response_for_follower,
)
from rafka.core.node.requests.wide_fetches import WideFetchQueue
from rafka.core.replication.fetch_session import FetchSessions, SessionEntry, SessionKey
from rafka.core.replication.partition import NO_NODE, Partition
from rafka.core.shape import field, mutable
from rafka.core.types import ConnId, MonoNs, Now, Ticket
from rafka.speedups import hot

if TYPE_CHECKING:
    from rafka.core.node.requests.replica_selector import RackAwareSelector
    from rafka.core.node.security.authorization.records import RecordAccess

HINTS_FROM = 16
"""The first version whose responses can name the current leader and its address (KIP-951)."""
AWAITED_NS = 1_000_000_000
SOON_NS = 20_000_000
PARTITIONS_A_TURN = 100
"""The most partitions that one fetch reads in one turn. The idle partitions of its session do not count."""
FAST_PARTITIONS_A_TURN = 300
"""The most partitions from which the fast path takes records. It reads each over three times as fast."""
RETRIES_MAX = 100
"""The most fetches that one `tick` retries. A turn calls `tick` at most twice: from the node, and from an alarm."""
STORAGE_ERROR_FROM = 6
"""The first version that knows KAFKA_STORAGE_ERROR. Older clients are told to look for another leader instead."""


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
    _loaded: LoadedReplies = field(init=False)
    _wide: WideFetchQueue = field(init=False)
    _marked: dict[Ticket, None] = field(factory=dict)
    """The tickets of the parked fetches that are due for another attempt, as an ordered set."""
    _divided: dict[DelayedFetch, FetchAttempt] = field(factory=dict)
    """The attempts that continue in a later turn, in the order in which they take turns."""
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
        fetch = DelayedFetch(event, request, context, now.mono + max(request.max_wait_ms, 0) * 1_000_000)
        fetch.identify(client)
        # A follower interrupts its waiting fetch with one that has no partitions.
        if fetch.replica_id >= 0 and not context.session_id and not request.topics:
            self.answer_connection(event.conn, now)
        self._try_complete(fetch, now)

    def moved(self, partition: Partition) -> None:
        """Mark the fetches that wait in a partition, except those for which a leader has nothing new."""
        if partition.leading is None or partition.log.failed is not None or self.nearest is not None:
            self.wake(partition)
            return
        for waiting in (partition.readers, partition.copiers):
            if waiting:
                visible = partition.visible_offsets(to_follower=waiting is partition.copiers)
                for ticket in sorted(waiting):
                    if waiting[ticket] != visible:
                        self._marked[ticket] = None

    @hot
    def wake(self, partition: Partition) -> None:
        """Mark all fetches that wait in a partition, oldest first."""
        if partition.watchers:
            partition.wake_watchers()
        readers = partition.readers
        for ticket in sorted(readers) if len(readers) > 1 else readers:
            self._marked[ticket] = None
        if partition.copiers:
            self._marked |= dict.fromkeys(sorted(partition.copiers))

    def leadership_changed(self, partition: Partition, now: Now) -> None:
        """Wake a partition's fetches and, on a new leader, all parked fetches of its followers."""
        self.wake(partition)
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
        return ticket in self._marked

    @hot
    def tick(self, now: Now) -> None:
        """Retry the marked fetches, oldest mark first. Those beyond RETRIES_MAX follow in the next turns."""
        retries_left = RETRIES_MAX
        while self._marked and retries_left:
            for ticket in list(islice(self._marked, retries_left)):
                retries_left -= 1
                del self._marked[ticket]
                self._retry(ticket, now)
        if self._marked:
            self.out.alarms.set(self.tick, MonoNs(0))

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
            self._continue(now)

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
        denied = None if self.access is None else fetch.denied_topics(self.access, now)
        is_first = fetch.missing is None
        fetch.poll(self.out.cuts, now if is_first else None)
        if not denied and self._try_fast_path(fetch, now):
            return
        attempt = FetchAttempt(now, is_first, denied, fetch.context.awake())
        self._take(fetch, attempt)
        if attempt.position == len(attempt.entries):
            self._conclude(fetch, attempt, now)
            return
        attempt.is_divided = True
        self._of_conn.setdefault(fetch.conn, {})[fetch] = None
        self._divided[fetch] = attempt
        self.out.alarms.set(self._continue, MonoNs(0))

    @hot
    def _try_fast_path(self, fetch: DelayedFetch, now: Now) -> bool:
        """Answer or park a usual fetch; return False if it needs the general path."""
        context = fetch.context
        if fetch.is_native or fetch.missing or self.nearest is not None:
            return False
        if not context.session_id:
            return fetch.replica_id < 0 and self._try_without_session(fetch, now)
        if not context.is_current_increment:
            return False
        entries = context.awake()
        if fetch.replica_id >= 0:
            return len(entries) <= FAST_PARTITIONS_A_TURN and self._try_follower(fetch, entries, now)
        # The next fetch begins with the other partitions, as it does after a full response. The general path would
        # take several turns, in which ever more partitions change, so that the consumer would never catch up.
        is_cut = len(entries) > FAST_PARTITIONS_A_TURN
        return self._try_consumer(fetch, entries[:FAST_PARTITIONS_A_TURN], now, may_wait=not is_cut)

    def _try_without_session(self, fetch: DelayedFetch, now: Now) -> bool:
        """Serve a consumer that names all its partitions. If those are many, the fetch may be queued first."""
        entries = fetch.context.own
        if len(entries) <= PARTITIONS_A_TURN:
            return bool(entries) and self._try_consumer(fetch, entries, now)
        if not self._wide.is_paused:
            self._wide.pause(now)
            return self._try_consumer(fetch, entries, now)
        if now.mono >= fetch.until_ns:
            return False  # it may wait no longer, and the general path divides it over several turns
        self._park(fetch, fetch.until_ns - now.mono, now)
        self._wide.add(fetch.ticket)
        return True

    @hot
    def _try_consumer(
        self, fetch: DelayedFetch, entries: list[SessionEntry], now: Now, *, may_wait: bool = True
    ) -> bool:
        """Serve a consumer from these entries. Without `may_wait`, return False if they have too few records."""
        result = read_for_consumer(fetch, entries, self.partitions, FAST_PARTITIONS_A_TURN, now)
        if result is None:
            return False
        reads, size_bytes = result
        if self._fills_response(fetch, size_bytes):
            return False
        if not may_wait and size_bytes < max(fetch.request.min_bytes, 1):
            return False
        fetch.missing = {}
        if size_bytes >= fetch.request.min_bytes or now.mono >= fetch.until_ns:
            self._reply(fetch, response_for_consumer(fetch, reads, self.repeats, now))
            return True
        self._park(fetch, fetch.until_ns - now.mono, now)
        for _, partition, high_watermark, stable_offset, _ in reads:
            fetch.context.wait_in(partition, (partition.log.log_start_offset, stable_offset, high_watermark))
        return True

    def _try_follower(self, fetch: DelayedFetch, entries: list[SessionEntry], now: Now) -> bool:
        result = read_for_follower(fetch, entries, self.partitions, now)
        if result is None or fetch.request.isolation_level == READ_COMMITTED:
            return False
        reads, size_bytes = result
        if self._fills_response(fetch, size_bytes):
            return False
        is_first = fetch.missing is None
        if is_first:
            fetch.missing = {}
            for entry, partition, leading, _ in reads:
                record_progress(fetch, partition, leading, entry.wanted, self.partitions.history, now)
        if size_bytes >= fetch.request.min_bytes or now.mono >= fetch.until_ns:
            self._reply(fetch, response_for_follower(fetch, reads, self.repeats, now))
            return True
        self._adjust_wait(fetch, now, is_first=is_first)
        self._park(fetch, fetch.until_ns - now.mono, now)
        for _, partition, _, _ in reads:
            fetch.context.wait_in(partition, partition.visible_offsets(to_follower=True))
        return True

    @hot
    def _fills_response(self, fetch: DelayedFetch, size_bytes: int) -> bool:
        """Return whether records of this size reach the limit of a response, which only the general path applies."""
        return size_bytes > 0 and size_bytes >= min(fetch.request.max_bytes, self.bytes_max)

    @hot
    def _reply(self, fetch: DelayedFetch, response: FetchResponse) -> None:
        self._forget(fetch)
        fetch.context.end()
        self.out.effects.append(Reply(fetch.conn, fetch.correlation, response))

    def _continue(self, now: Now) -> None:
        """Give a turn to the next follower's and the next consumer's attempt: commits must not wait for consumers."""
        for is_follower in (True, False):
            fetch = next(
                (candidate for candidate in self._divided if (candidate.replica_id >= 0) == is_follower), None
            )
            if fetch is not None:
                self._step(fetch, now)
        if self._divided:
            self.out.alarms.set(self._continue, MonoNs(0))

    def _step(self, fetch: DelayedFetch, now: Now) -> None:
        """Continue a divided attempt. Building the response takes a turn of its own."""
        attempt = self._divided.pop(fetch)
        attempt.at = now
        if attempt.position < len(attempt.entries):
            self._take(fetch, attempt)
            self._divided[fetch] = attempt
        else:
            fetch.poll(self.out.cuts, None)
            attempt.drop_stale_slices()
            self._conclude(fetch, attempt, now)

    def _conclude(self, fetch: DelayedFetch, attempt: FetchAttempt, now: Now) -> None:
        """Respond, park the fetch, or wait for its lookups."""
        if attempt.window is not None:
            attempt.window.fill(now)
        is_all_missing = fetch.missing is not None and len(fetch.missing) == len(fetch.context)
        is_enough = attempt.is_urgent or attempt.size_bytes >= fetch.request.min_bytes
        is_due = is_enough or now.mono >= fetch.until_ns or is_all_missing
        # Even a fetch that is due gets one round of lookups, or partitions with new records would starve the others.
        if attempt.lookups and not (is_due and fetch.places):
            self._of_conn.setdefault(fetch.conn, {})[fetch] = None
            self._reader.lookups.start(fetch, attempt.lookups, now)
        elif attempt.is_doubtful and now.mono < fetch.until_ns:
            self._wait(fetch, attempt, now)
        elif is_due:
            self._answer(fetch, attempt)
        elif attempt.is_divided and attempt.is_outdated(fetch):
            self._try_complete(fetch, now)
        else:
            self._wait(fetch, attempt, now)

    def _take(self, fetch: DelayedFetch, attempt: FetchAttempt) -> None:
        """Read as many further partitions as a turn allows."""
        missing: dict[SessionKey, None] = fetch.missing or {}
        fetch.missing = missing
        limit_bytes = min(max(fetch.request.max_bytes, 0), self.bytes_max)
        denied, progress_time = attempt.denied, attempt.at if attempt.is_first else None
        entries = attempt.entries[attempt.position : attempt.position + PARTITIONS_A_TURN]
        attempt.position += len(entries)
        for entry in entries:
            key, requested = entry.key, entry.wanted
            denial = denied.get(key[0]) if denied else None
            partition_or_error = self._partition(key) if denial is None else denial
            partition = partition_or_error if isinstance(partition_or_error, Partition) else None
            if missing and partition is not None:
                missing.pop(key, None)  # it exists now, so a later error ends the wait
            if partition is None:
                assert isinstance(partition_or_error, ErrorCode)
                data = refused_partition(requested.partition, partition_or_error)
                if attempt.is_first and partition_or_error is not ErrorCode.NOT_LEADER_OR_FOLLOWER:
                    missing[key] = None
            elif fetch.replica_id >= 0:
                data = self._reader.read_for_follower(
                    fetch,
                    entry,
                    partition,
                    requested,
                    limit_bytes - attempt.size_bytes,
                    attempt,
                    progress_time,
                )
            elif entry.is_caught_up(partition) and self.nearest is None:
                # The consumer has read everything, so its session skips the partition until that changes.
                entry.rest(partition, None)
                continue
            elif requested.fetch_offset < partition.log.log_start_offset and partition.log.may_outlive_files:
                # The offset is below the local files of a tiered log.
                from rafka.core.node.requests.remote_reads import read_remote

                data = read_remote(fetch, partition, requested, min(limit_bytes, LOADED_BYTES_MAX), attempt)
            elif (
                fetch.is_native
                or partition.log.needs_load(requested.fetch_offset)
                or (
                    fetch.hides_fillers
                    and partition.log.may_have_fillers(requested.fetch_offset, fetch.version)
                )
            ):
                data = self._reader.read_into_memory(
                    fetch, entry, partition, min(limit_bytes, LOADED_BYTES_MAX), attempt
                )
            else:
                data = self._reader.read(
                    fetch, key, partition, requested, limit_bytes - attempt.size_bytes, attempt
                )
            needs_response = data.error_code != 0 or data.diverging_epoch.epoch != -1
            attempt.is_urgent = attempt.is_urgent or (needs_response and key not in missing)
            row = PartitionRead(entry, partition, data)
            attempt.rows.append(row)
            attempt.size_bytes += row.size_bytes
        if attempt.size_bytes and attempt.size_bytes >= limit_bytes:
            attempt.is_urgent = True  # more than max_bytes can never come, whatever min_bytes says

    def _partition(self, key: SessionKey) -> Partition | ErrorCode:
        topic, index = key
        topic_partitions = self.partitions.by_name_or_id(topic)
        partition = None if topic_partitions is None else topic_partitions.get(index)
        return self.hints.refusal(topic, index) if partition is None else partition

    # ---- answering and waiting ---------------------------------------------------------------------

    def _answer(self, fetch: DelayedFetch, attempt: FetchAttempt) -> None:
        """Build the response from an attempt's results, and send it."""
        context = fetch.context
        topics: list[FetchableTopicResponse] = []
        leader_endpoints: dict[int, NodeEndpoint] = {}
        for row in attempt.rows:
            entry, data, size_bytes = row.entry, row.data, row.size_bytes
            if data.error_code:
                if data.error_code == ErrorCode.KAFKA_STORAGE_ERROR and fetch.version < STORAGE_ERROR_FROM:
                    data.error_code = ErrorCode.NOT_LEADER_OR_FOLLOWER
                self.errors[data.error_code] += 1
                if data.error_code in HINTED and fetch.version >= HINTS_FROM:
                    self._hint(entry.key, data, leader_endpoints)
            has_diverged = data.diverging_epoch.epoch != -1
            if size_bytes:
                self._count_served(fetch, row, attempt.at)
            # An incremental response leaves out the partitions that have nothing new (KIP-227).
            is_included = context.is_answered(
                entry,
                error_code=data.error_code,
                records_size=size_bytes,
                high_watermark=data.high_watermark,
                log_start_offset=data.log_start_offset,
                has_parted=has_diverged,
            )
            if data.log_start_offset > 0 and fetch.replica_id < 0 and row.partition is not None:
                show_earliest_offset(row.partition, data)
            if is_included or data.preferred_read_replica != NO_NODE:
                topic_entry(topics, entry.key).partitions.append(data)
            if not (size_bytes or data.error_code or has_diverged) and entry.session is not None:
                self._mark_idle(fetch, row)
        self._forget(fetch)
        context.end()
        response = fetch_response(
            context.session_id, topics, list(leader_endpoints.values()) if leader_endpoints else []
        )
        if attempt.loads is None:
            self.out.effects.append(Reply(fetch.conn, fetch.correlation, response))
        else:
            reply = Reply(fetch.conn, fetch.correlation, response)
            self._loaded.send(reply, attempt.loads, is_native=fetch.is_native, decrypts=fetch.replica_id < 0)

    def _mark_idle(self, fetch: DelayedFetch, row: PartitionRead) -> None:
        """Skip a partition until it changes, if the reader is caught up and knows the high watermark."""
        entry, partition = row.entry, row.partition
        if partition is None or row.has_changed:
            return
        if fetch.replica_id >= 0:
            entry.rest_if_settled(partition, fetch.replica_id)
        elif (
            self.nearest is None
            and entry.wanted.fetch_offset == partition.high_watermark
            and not (partition.purges or partition.doubts)
        ):
            entry.rest(partition, None)

    def _count_served(self, fetch: DelayedFetch, row: PartitionRead, now: Now) -> None:
        """Count the records served. A repeated fetch may mean corrupt data, so the log verifies that range."""
        assert row.partition is not None
        log = row.partition.log
        key, offset = row.entry.key, row.entry.wanted.fetch_offset
        if self.repeats.is_repeat(fetch.conn, fetch.replica_id, key, offset):
            log.verify(offset, row.size_bytes, now)
        if fetch.replica_id < 0:
            log.traffic.fetched_bytes += row.size_bytes
        else:
            self._reader.throttle.record(row.size_bytes, log.config.leader_quota, row.partition.index, now)

    def _hint(self, key: SessionKey, data: PartitionData, leader_endpoints: dict[int, NodeEndpoint]) -> None:
        """Add the current leader and its address to the response."""
        leader, epoch = self.hints.leader(*key)
        data.current_leader = LeaderIdAndEpoch(leader_id=leader, leader_epoch=epoch)
        endpoint = self.hints.place(leader)
        if endpoint is not None:
            node_id, host, port, rack = endpoint
            leader_endpoints[node_id] = NodeEndpoint(node_id=node_id, host=host, port=port, rack=rack)

    def _wait(self, fetch: DelayedFetch, attempt: FetchAttempt, now: Now) -> None:
        """Park a fetch until one of its partitions changes, or until its time is up."""
        self._adjust_wait(fetch, now, is_first=attempt.is_first)
        self._park(fetch, SOON_NS if attempt.is_doubtful else fetch.until_ns - now.mono, now)
        context = fetch.context
        for row in attempt.rows:
            partition = row.partition
            if partition is not None:
                # A partition that was read in an earlier turn wakes the fetch at any change.
                seen_offsets = (
                    None if attempt.is_divided else partition.visible_offsets(to_follower=context.is_follower)
                )
                context.wait_in(partition, seen_offsets)

    def _adjust_wait(self, fetch: DelayedFetch, now: Now, *, is_first: bool) -> None:
        """Extend or shorten the wait of a follower's fetch that is about to be parked, on either path."""
        if fetch.request.idle_wait_ms > 0 and fetch.replica_id >= 0:
            self.idle_followers.set_wait(fetch, now, is_first=is_first)
        is_awaited = now.mono < self._awaited.get(fetch.replica_id, 0)
        if is_awaited and not self.idle_followers.will_interrupt(fetch, now):
            fetch.until_ns = min(fetch.until_ns, now.mono + SOON_NS)

    @hot
    def _park(self, fetch: DelayedFetch, wait_ns: int, now: Now) -> None:
        wait_ms = -(-wait_ns // 1_000_000)  # rounded up
        fetch.context.ticket = self.purgatory.park(fetch, self._timed_out, now, wait_ms)
        fetch.context.retried_soon = self._marked
        self._of_conn.setdefault(fetch.conn, {})[fetch] = None

    @hot
    def _unpark(self, fetch: DelayedFetch) -> None:
        self.purgatory.finish(fetch.ticket)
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
