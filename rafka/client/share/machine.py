"""The share consumer's state machine: it takes records from a queue that the members of a share group read together.

A fetched record is locked for this member, and the lock's time runs from the fetch. So the machine does not prefetch:
it fetches only after a poll has found the buffer empty. With a record limit it also fetches from one broker at a time:
a record that nobody polls has still used up a delivery, and is dropped after a few. A worker can return
such a record to a Rafka broker, so it waits at all brokers at once while none has any.
Source: KIP-932.
"""

from collections import OrderedDict
from collections.abc import Iterable
from contextlib import suppress

from rafka.client.consumer.machine import CLOSE_MS
from rafka.client.errors import ClientError, Closed
from rafka.client.group.heartbeats import HeartbeatMembership
from rafka.client.group.protocol import MemberAssignment
from rafka.client.machine import ClientMachine, earliest_after
from rafka.client.offsets import TopicPartition
from rafka.client.outputs import Pending
from rafka.client.script import Steps, Until
from rafka.client.settings import ClientSettings, ShareConsumerSettings, check_share_consumer
from rafka.client.share.records import AcknowledgeKind, ShareRecord
from rafka.client.share.session import LockedRecord, ShareInbox, ShareSessionClient
from rafka.core.machine import Entropy
from rafka.core.record.compression import Codecs
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now, Uuid

NOT_LOCKED = "its lock has expired, the connection was lost, or it was acknowledged before"


class ShareConsumerMachine(ClientMachine):
    """A share consumer as a state machine without I/O."""

    _is_worker = False

    def __init__(
        self, settings: ClientSettings, sharing: ShareConsumerSettings, entropy: Entropy, codecs: Codecs
    ) -> None:
        check_share_consumer(sharing)
        super().__init__(settings, entropy)
        self.sharing = sharing
        self._codecs = codecs
        self._is_implicit = sharing.share_acknowledgement_mode == "implicit"
        self._topics: list[str] = []
        self._member = HeartbeatMembership(self.cluster, sharing, self.scripts)
        self._joining: Pending[MemberAssignment] | None = None
        self._leaving: Pending[None] | None = None
        self._refusals = 0
        """The number of consecutive joins that have failed."""
        self._inbox = ShareInbox(self.out)
        """The fetched `records`, an `error` for the next poll, and an acknowledgement's `failure` for a commit."""
        self._sessions: dict[int, ShareSessionClient] = {}
        self._by_node: dict[int, dict[tuple[Uuid, int], TopicPartition]] = {}
        """The partitions to fetch, by leader."""
        self._by_node_basis: object = None
        """The version of the metadata, the subscription and the assignment from which `_by_node` was made."""
        self._given: OrderedDict[tuple[str, int, int], LockedRecord] = OrderedDict()
        """The records that the application has and has not acknowledged, roughly in the order of expiry."""
        self.deliveries = 0
        """The number of polls that have found records. It tells an interrupted caller whether to `put_back`."""
        self._last_taken: list[LockedRecord] = []
        """The records of the last such poll. Each is added before it leaves the buffer, so an interrupt loses none."""
        self._readers: list[Pending[None]] = []
        """The results of `readable` on which callers wait for records."""
        self._demand = sharing.max_poll_records
        """The number of records that the last poll asked for."""
        self._was_empty = False
        """Whether a poll since the last tick has found no records."""
        self._rejoin_at = self._poll_deadline = self._ticked_at = MonoNs(0)
        self._closing: Pending[None] | None = None
        """The script that ends the sessions and leaves the group, once `close` has started it."""
        self._closed = Pending[None]()
        """What the caller of `close` waits for. It succeeds even if that script fails or times out."""

    def subscribe(self, topics: Iterable[str], now: Now) -> None:
        """Replace the subscription. An empty list leaves the group."""
        self._must_be_open()
        if isinstance(topics, str):
            raise ClientError("topics must be a list of names, not a string")
        for name in self._topics:
            self.cluster.untrack(name)
        self._topics = list(dict.fromkeys(topics))
        self.cluster.track(self._topics)
        self._note_poll(now)
        self._needs_tick = True
        if self._topics:
            self._member.subscribe(self._topics)
        else:
            self._leave(now)

    def subscription(self) -> list[str]:
        """Return the topics subscribed to."""
        return list(self._topics)

    def assignment(self) -> list[TopicPartition]:
        """Return the partitions that this member fetches from. Other members may have them too."""
        return sorted(self._member.held.values())

    # ---- reading -------------------------------------------------------------------------------------

    def poll(self, now: Now, max_records: int | None = None) -> list[ShareRecord]:
        """Return buffered records. In implicit mode, first accept the rest of the last poll. Raises ClientError."""
        self._must_be_open()
        self._note_poll(now)
        self._needs_tick = True
        self._accept_implicitly(now)
        while self._given and next(iter(self._given.values())).is_lost(now):
            self._given.popitem(last=False)
        if self._inbox.error is not None:
            error, self._inbox.error = self._inbox.error, None
            raise error
        limit = self.sharing.max_poll_records if max_records is None else max_records
        records: list[ShareRecord] = []
        if self._has_records(now):
            self._last_taken = []
            self.deliveries += 1
        while len(records) < limit and self._has_records(now):
            self._last_taken.append(locked := self._inbox.records[0])
            self._inbox.records.popleft()
            self._given[record_key(locked.record)] = locked
            records.append(locked.record)
        self._demand = min(max(limit, 1), self.sharing.max_poll_records)
        self._was_empty = not records
        return records

    def put_back(self) -> None:
        """Undo an interrupted poll that has taken records. They would be accepted, although nobody has seen them."""
        buffered = self._inbox.records
        for locked in reversed(self._last_taken):
            self._given.pop(record_key(locked.record), None)
            if not buffered or buffered[0] is not locked:
                buffered.appendleft(locked)
        self._last_taken = []

    def readable(self) -> Pending[None]:
        """Fetch until `poll` has something to return or to raise."""
        self._must_be_open()
        self._needs_tick = True
        self._readers.append(Pending[None]())
        return self._readers[-1]

    def stop_waiting(self, pending: Pending[None]) -> None:
        """Cancel a wait that `readable` started."""
        if pending in self._readers:
            self._readers.remove(pending)

    def _has_records(self, now: Now) -> bool:
        """Drop leading records that the application must not get; return whether any remain."""
        records = self._inbox.records
        while records and (records[0].is_lost(now) or records[0].record.topic not in self._topics):
            locked = records.popleft()
            if not locked.is_lost(now):
                locked.session.acknowledge(locked, locked.session.unstarted_kind)
        return bool(records)

    def _note_poll(self, now: Now) -> None:
        self._poll_deadline = MonoNs(now.mono + self.sharing.max_poll_interval_ms * MS)

    # ---- acknowledging -------------------------------------------------------------------------------

    def acknowledge(self, record: ShareRecord, kind: AcknowledgeKind, now: Now) -> Pending[None]:
        """Acknowledge a record in the background. The result fails with CommitFailed if the acknowledgement does."""
        self._must_be_open()
        if kind is AcknowledgeKind.ACCEPT and self._is_implicit:
            raise ClientError(
                'accept needs share_acknowledgement_mode="explicit": without it, poll and commit accept all records'
            )
        return self._acknowledge(record, kind, now)

    def commit(self, now: Now) -> Pending[None]:
        """Wait for all acknowledgements. Fails with CommitFailed if one has failed since the last commit."""
        self._must_be_open()
        self._accept_implicitly(now)
        return self.run(self._confirm(), now, "acknowledging records")

    def renew_due_locks(self, now: Now) -> None:
        """Renew the locks of the application's records, each after a third of its remaining time. Call this often."""
        for locked in list(self._given.values()):
            if locked.is_lost(now) or (locked.renew_at is not None and now.mono < locked.renew_at):
                continue
            if locked.renew_at is not None:
                self._acknowledge(locked.record, AcknowledgeKind.RENEW, now)
            locked.renew_at = MonoNs(now.mono + (locked.expires - now.mono) // 3)

    def take_failure(self) -> ClientError | None:
        """Return the first acknowledgement that has failed since the last call or commit."""
        failure, self._inbox.failure = self._inbox.failure, None
        return failure

    def _acknowledge(self, record: ShareRecord, kind: AcknowledgeKind, now: Now) -> Pending[None]:
        self._needs_tick = True
        key = record_key(record)
        locked = self._given.get(key)
        if locked is not None and (locked.record is record or locked.record == record):
            del self._given[key]
            if not locked.is_lost(now):  # the broker would refuse the partition's other acknowledgements too
                if kind is AcknowledgeKind.RENEW:
                    self._given[key] = locked
                return locked.session.acknowledge(locked, kind)
        result = Pending[None]()
        self._inbox.fail(result, record, kind, NOT_LOCKED)
        return result

    def hold_back(self, finished: Iterable[ShareRecord]) -> bool:
        """Let `close` release the last poll's records that are not `finished`, instead of accepting them.

        Returns whether it would have accepted one of them.
        """
        if not self._is_implicit:
            return False
        unfinished = self._given.keys() - map(record_key, finished)
        for key in unfinished:
            del self._given[key]
        return bool(unfinished)

    def _accept_implicitly(self, now: Now) -> None:
        if not self._is_implicit:
            return
        for locked in list(self._given.values()):
            self._acknowledge(locked.record, AcknowledgeKind.ACCEPT, now)

    def _confirm(self) -> Steps[None]:
        """Wait for the acknowledgements in progress, and raise the first failure since the last commit."""
        results = [result for session in self._sessions.values() if (result := session.last_result())]
        if results:
            yield Until(lambda: all(result.is_done for result in results))
        if (failure := self.take_failure()) is not None:
            raise failure

    # ---- closing -------------------------------------------------------------------------------------

    def close(self, now: Now, *, is_processed: bool = True) -> Pending[None]:
        """Send the acknowledgements, release all other records and leave the group.

        With `is_processed`, implicit mode first accepts the records of the last poll, as another poll would.
        """
        if not self.is_closed and self._closing is None:
            if is_processed:
                self._accept_implicitly(now)
            self._stop_joining()
            self._needs_tick = True
            self._closing = self.scripts.run(self._close(), now, "closing the consumer", CLOSE_MS)
        return self._closed

    def wind_down(self, now: Now) -> Pending[None]:
        """Close without counting the last poll as processed."""
        return self.close(now, is_processed=False)

    def renew_identity(self) -> None:
        """Draw a new member id."""
        self._member.renew_id()

    def abandon(self) -> None:
        """Close at once. Unsent acknowledgements are lost."""
        super().abandon()
        error = Closed("the consumer was closed")
        for session in self._sessions.values():
            session.end(error)
        while self._readers:
            self.out.fail(self._readers.pop(), error)
        self.out.settle(self._closed, None)

    def _must_be_open(self) -> None:
        if self._closing is not None:
            raise Closed("the consumer is closed")
        super()._must_be_open()

    def _close(self) -> Steps[None]:
        yield Until(lambda: all(session.is_closed for session in self._sessions.values()))
        with suppress(ClientError):  # the membership will time out
            yield from self._member.leave()
        # A member whose request to leave is cut off would keep its partitions until its session ends.
        if (leaving := self._leaving) is not None and not leaving.is_done:
            yield Until(lambda: leaving.is_done)

    # ---- periodic work -------------------------------------------------------------------------------

    def _tick(self, now: Now) -> None:
        self._ticked_at = now.mono
        if self._closing is None:
            self._exchange(now)
            return
        self._has_records(now)
        for session in self._sessions.values():
            session.send_acknowledgements(now)
            session.close(now)
        if self._closing.is_done:
            self.abandon()

    def _exchange(self, now: Now) -> None:
        """Send the acknowledgements, heartbeats and fetches that are due."""
        has_records = self._has_records(now)
        for session in self._sessions.values():
            session.send_acknowledgements(now)
        if self._readers:
            self._note_poll(now)
        if self._topics:
            self._tick_group(now)
        if has_records or self._inbox.error is not None:
            while self._readers:
                self.out.settle(self._readers.pop(), None)
        elif self._readers or self._was_empty:
            self._fetch(now)
        self._was_empty = False

    def _on_refusal(self, error: ClientError) -> None:
        self._inbox.error = error

    def _due(self) -> MonoNs | None:
        deadlines = [self._member.deadline(), self._rejoin_at, self._poll_deadline]
        for session in self._sessions.values():
            deadlines.append(session.retry_at)
            if session.is_busy and len(self._sessions) > 1:
                deadlines.append(session.overdue_at)
        return earliest_after(self._ticked_at, deadlines)

    def _tick_group(self, now: Now) -> None:
        member = self._member
        if self._joining is not None:
            if not self._joining.is_done:
                return
            member.error = self._joining.error
            self._joining = None
            self._refusals = 0 if member.error is None else self._refusals + 1
            member.begin(now)
        member.tick(now)
        if member.error is not None:
            self._inbox.error, member.error = member.error, None
            self._rejoin_at = MonoNs(now.mono + self.cluster.backoff_ns(self._refusals))
        if self._poll_deadline <= now.mono:
            # The application has stopped polling. Leave, so that partitions which only this member has are reassigned.
            if member.is_stable:
                self._leave(now)
        elif not member.is_stable and self._rejoin_at <= now.mono and self._inbox.error is None:
            self._joining = self.scripts.run(member.join(self._topics), now, "joining the group")
        elif not member.is_reconciled:
            # The coordinator has sent a new assignment: give up the partitions that it lacks, and take the new ones.
            member.release(member.surplus())
            member.acquire()

    def _leave(self, now: Now) -> None:
        self._stop_joining()
        self._leaving = self.scripts.run(self._member.leave(), now, "leaving the group", CLOSE_MS)

    def _stop_joining(self) -> None:
        if self._joining is not None:
            self.scripts.stop(self._joining, Closed("not joining any more"))
            self._joining = None

    def _fetch(self, now: Now) -> None:
        basis = self.cluster.topology.version, self._topics, self._member.held
        if basis != self._by_node_basis:
            self._group_by_leader()
        by_node = self._by_node
        if len(by_node) > 1 and self.sharing.share_acquire_mode == "record_limit":
            self._fetch_in_turn(by_node, now)
            return
        for node, partitions in by_node.items():
            self._sessions[node].fetch(partitions, self._demand, self.sharing.fetch_max_wait_ms, now)

    def _group_by_leader(self) -> None:
        """Find the leaders of the assigned partitions, and make a session for each."""
        topology, held = self.cluster.topology, self._member.held
        self._by_node, self._by_node_basis = {}, (topology.version, self._topics, dict(held))
        for key, partition in held.items():
            if partition.topic in self._topics:
                self._by_node.setdefault(topology.leader(*partition), {})[key] = partition
        if self._by_node.pop(-1, None):  # these partitions have no known leader
            self.cluster.refresh()
            self._by_node_basis = None
        for node in self._by_node:
            if node not in self._sessions:
                self._sessions[node] = ShareSessionClient(
                    node,
                    self._member.own_id,
                    self.cluster,
                    self.sharing,
                    self._codecs,
                    self._inbox,
                    self._is_worker,
                )

    def _fetch_in_turn(self, by_node: dict[int, dict[tuple[Uuid, int], TopicPartition]], now: Now) -> None:
        """Fetch from the broker that has waited longest. A fetch waits for records only if no broker had any."""
        ready = [
            session
            for session in self._sessions.values()
            if session.node in by_node and session.is_available(now)
        ]
        were_all_empty = all(session.is_dry for session in ready)
        if were_all_empty and all(session.takes_returns for session in ready):
            for session in ready:
                if not session.is_busy:
                    session.fetch(by_node[session.node], self._demand, self.sharing.fetch_max_wait_ms, now)
                    session.is_watching = session.is_fetching
            return
        ready = [session for session in ready if not session.is_watching]
        if ready and not ready[0].is_busy and not any(session.is_fetching for session in ready):
            node = ready[0].node
            wait_ms = self.sharing.fetch_max_wait_ms // len(ready) if were_all_empty else 0
            self._sessions[node] = self._sessions.pop(node)  # to the end of the line
            self._sessions[node].fetch(by_node[node], self._demand, wait_ms, now)


def record_key(record: ShareRecord) -> tuple[str, int, int]:
    """Return what all deliveries of a record have in common."""
    return record.topic, record.partition, record.offset
