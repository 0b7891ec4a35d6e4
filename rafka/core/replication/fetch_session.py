"""Incremental fetch sessions: a client lists its partitions once, and afterwards only the changes (KIP-227).

A fetch carries a session id and an epoch that the client increments:

    id 0, epoch -1      no session: the request and the response list every partition
    any id, epoch 0     a full fetch that asks for a new session (an old session with that id is closed)
    id, epoch -1        a full fetch that closes the session
    id, epoch n > 0     incremental: listed partitions are added or updated, `forgotten` ones are removed, all others
                        are fetched as before; the response lists only partitions with changes

Epoch n is followed by n + 1, and the largest int32 by 1. The broker rejects a wrong epoch or an unknown id, and the
client starts again with a full fetch. Partitions that returned records move to the end of the session, so that full
responses do not starve the other partitions.

`fetch_context.py` explains how a fetch skips the partitions that have not changed.

Sessions cost memory, so the cache holds at most `slots_max`. A full cache evicts the least recently used session if
it has been unused for `eviction_ms`, or else a session of the *party* that has the most: the parties are the
followers, each tenant, and the other consumers. Failing that, the new client gets no session (id 0), which every
client handles. Nor does a client get one if it names far more partitions than the broker has, because a session
outlives its connection and needs no permission.

Source: KIP-227; Kafka's FetchSession, FetchManager (without the eviction of smaller sessions by larger ones).
"""

from collections import Counter

from rafka.core.api.fetch_request import FetchRequest
from rafka.core.errors import ErrorCode
from rafka.core.machine import Entropy
from rafka.core.replication.fetch_context import FetchContext, FetchSession, SessionEntry, SessionKey
from rafka.core.shape import field, mutable
from rafka.core.time_units import MS
from rafka.core.types import ZERO_UUID, Now
from rafka.speedups import hot

INT32_MAX = (1 << 31) - 1
INITIAL_EPOCH = 0
FINAL_EPOCH = -1
NO_SESSION = 0
UNKNOWN_PARTITIONS_MAX = 100
"""How many more partitions than the broker a session may have."""
_TOPIC_LENGTH_MAX = 249
_FOLLOWERS = "followers"


@hot
@mutable
class FetchSessions:
    """The fetch session cache of a broker."""

    entropy: Entropy
    slots_max: int = 1000
    """max.incremental.fetch.session.cache.slots."""
    eviction_ms: int = 120_000
    """The idle time after which a session may be evicted (Kafka: min.incremental.fetch.session.eviction.ms)."""
    _sessions: dict[int, FetchSession] = field(factory=dict)
    """By id, least recently used first."""
    _parties: Counter[str] = field(factory=Counter)
    """The number of sessions of each party."""

    def __len__(self) -> int:
        return len(self._sessions)

    @hot
    def open(
        self, request: FetchRequest, now: Now, *, uses_topic_ids: bool, tenant: str = "", hosted: int = 0
    ) -> FetchContext | ErrorCode:
        """Begin a fetch, in a new or existing session or without one.

        `uses_topic_ids` says whether the request's version names topics by id (13 and later), and `hosted` is the
        number of the broker's partitions. An incremental fetch that fits no session gets
        FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH or FETCH_SESSION_TOPIC_ID_ERROR; the session, if
        there is one, stays as it was.
        """
        session = self._sessions.get(request.session_id)
        if session is not None and session.tenant != tenant:
            session = None
        if request.session_epoch in (INITIAL_EPOCH, FINAL_EPOCH):
            if session is not None:
                self._close(session)
            entries = _entries(request, uses_topic_ids=uses_topic_ids)
            if (
                request.session_epoch == FINAL_EPOCH
                or not entries
                or _is_too_large(request, len(entries) - hosted)
            ):
                return FetchContext(entries, NO_SESSION)
            is_follower = max(request.replica_id, request.replica_state.replica_id) >= 0
            party = _FOLLOWERS if is_follower else tenant
            return self._create(entries, tenant, party, now, uses_topic_ids=uses_topic_ids)
        if session is None:
            return ErrorCode.FETCH_SESSION_ID_NOT_FOUND
        if session.epoch != request.session_epoch:
            return ErrorCode.INVALID_FETCH_SESSION_EPOCH
        if session.uses_topic_ids != uses_topic_ids:
            return ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR
        return self._update(session, request, hosted, now)

    def check(self) -> None:
        """Assert the invariants."""
        assert len(self._sessions) <= self.slots_max
        assert self._parties == Counter(session.party for session in self._sessions.values())
        used = [session.used for session in self._sessions.values()]
        assert used == sorted(used), "the least recently used session comes first"
        for session_id, session in self._sessions.items():
            assert session_id == session.session_id != NO_SESSION
            assert 1 <= session.epoch <= INT32_MAX
            assert session.partitions, "an empty session is no session"
            woken = set(session.woken)
            for entry in session.partitions.values():
                assert entry.is_listed == (entry in woken)
                assert entry.partition is not None if entry.is_idle else entry.is_listed
                assert entry.partition is None or entry.partition.readers[entry.reader_index] is entry

    def _create(
        self,
        entries: list[SessionEntry],
        tenant: str,
        party: str,
        now: Now,
        *,
        uses_topic_ids: bool,
    ) -> FetchContext:
        if not self._has_room(party, now):
            return FetchContext(entries, NO_SESSION)
        session_id = NO_SESSION
        while session_id == NO_SESSION or session_id in self._sessions:
            session_id = 1 + self.entropy.below(INT32_MAX)
        session = FetchSession(session_id, uses_topic_ids, {}, now.mono, tenant=tenant, party=party)
        for entry in entries:
            session.add(entry)
        self._sessions[session_id] = session
        self._parties[party] += 1
        context = session.current = FetchContext([], session_id, session)
        return context

    def _has_room(self, party: str, now: Now) -> bool:
        """Return whether a party may have another session, after an eviction if the cache is full."""
        if len(self._sessions) < self.slots_max:
            return True
        oldest = next(iter(self._sessions.values()), None)
        if oldest is None:
            return False
        if now.mono - oldest.used < self.eviction_ms * MS:
            largest, count = self._parties.most_common(1)[0]
            # An eviction must make the shares more even, or two parties would keep evicting each other's sessions.
            if count <= self._parties[party] + 1:
                return False
            oldest = next(session for session in self._sessions.values() if session.party == largest)
        self._close(oldest)
        return True

    def _close(self, session: FetchSession) -> None:
        session.release()
        del self._sessions[session.session_id]
        self._parties[session.party] -= 1
        if not self._parties[session.party]:
            del self._parties[session.party]

    @hot
    def _update(
        self, session: FetchSession, request: FetchRequest, hosted: int, now: Now
    ) -> FetchContext | ErrorCode:
        if session.current is not None:
            session.overtake()
        for topic in request.topics:
            name: str | bytes = topic.topic_id if session.uses_topic_ids else topic.topic
            for wanted in topic.partitions:
                entry = session.partitions.get((name, wanted.partition))
                if entry is None:
                    session.add(SessionEntry((name, wanted.partition), wanted))
                else:
                    entry.wanted = wanted
                    entry.wake()
        if request.forgotten_topics_data:
            for key in _forgotten(request, uses_topic_ids=session.uses_topic_ids):
                session.remove(key)
        if not session.partitions:
            self._close(session)
            return FetchContext([], NO_SESSION)
        if _is_too_large(request, len(session.partitions) - hosted):
            self._close(session)
            return ErrorCode.FETCH_SESSION_ID_NOT_FOUND
        del self._sessions[session.session_id]
        session.epoch = session.epoch + 1 if session.epoch < INT32_MAX else 1
        session.used = now.mono
        self._sessions[session.session_id] = session  # at the end: the most recently used
        context = session.current = FetchContext([], session.session_id, session, _is_incremental=True)
        return context


@hot
def _is_too_large(request: FetchRequest, unknown: int) -> bool:
    """Return whether a session would take too much memory. `unknown` is its partitions minus the broker's."""
    for topic in request.topics:
        if len(topic.topic) > _TOPIC_LENGTH_MAX:
            return True
    return unknown > UNKNOWN_PARTITIONS_MAX


@hot
def _entries(request: FetchRequest, *, uses_topic_ids: bool) -> list[SessionEntry]:
    """Return an entry for each partition of a full fetch. Of one that is named twice, the last parameters count."""
    entries: dict[SessionKey, SessionEntry] = {}
    for topic in request.topics:
        assert uses_topic_ids or topic.topic_id == ZERO_UUID
        name: str | bytes = topic.topic_id if uses_topic_ids else topic.topic
        for wanted in topic.partitions:
            key = name, wanted.partition
            entries[key] = SessionEntry(key, wanted)
    return list(entries.values())


def _forgotten(request: FetchRequest, *, uses_topic_ids: bool) -> list[SessionKey]:
    return [
        (topic.topic_id if uses_topic_ids else topic.topic, partition)
        for topic in request.forgotten_topics_data
        for partition in topic.partitions
    ]
