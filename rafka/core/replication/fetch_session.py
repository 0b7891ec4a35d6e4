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

Sessions cost memory, so the cache holds at most `slots_max`. A full cache evicts the least recently used session if
it has been idle for `eviction_ms`, or else one of the party that has most: the parties are the followers, each tenant,
and the other consumers. Failing that, the new client gets no session (id 0), which every client handles. Nor does a
client that names far more partitions than the broker has: a session outlives its connection, and needs no right.
Source: KIP-227; Kafka's FetchSession, FetchManager (without the eviction of smaller sessions by larger ones).
"""

from collections import Counter

from rafka.core.api.fetch_request import FetchPartition, FetchRequest
from rafka.core.errors import ErrorCode
from rafka.core.machine import Entropy
from rafka.core.replication.idle_partitions import IdlePartition
from rafka.core.shape import field, mutable
from rafka.core.types import ZERO_UUID, MonoNs, Now

MS = 1_000_000
INT32_MAX = (1 << 31) - 1
INITIAL_EPOCH = 0
FINAL_EPOCH = -1
NO_SESSION = 0
UNKNOWN_PARTITIONS_MAX = 100
"""How many more partitions than the broker a session may have."""
_TOPIC_LENGTH_MAX = 249
_FOLLOWERS = "followers"

SessionKey = tuple[str | bytes, int]
"""The topic name (or id, if the request version uses ids) and the partition index."""


@mutable
class _Cached:
    """One partition of a session: its fetch parameters, and the offsets last sent to the client (-1: none yet)."""

    wanted: FetchPartition
    high_watermark: int = -1
    log_start_offset: int = -1


@mutable
class _Session:
    session_id: int
    uses_topic_ids: bool
    partitions: dict[SessionKey, _Cached]
    used: MonoNs
    epoch: int = 1
    """The epoch that the next request must carry."""
    idle: dict[SessionKey, IdlePartition] = field(factory=dict)
    """Partitions that fetches skip until they change."""
    tenant: str = ""
    party: str = ""


@mutable
class FetchContext:
    """One fetch: the partitions to read, in order, and the filter for the response."""

    partitions: dict[SessionKey, FetchPartition]
    session_id: int
    """For the response; 0: no session."""
    _session: _Session | None = None
    _is_incremental: bool = False

    @property
    def idle(self) -> dict[SessionKey, IdlePartition]:
        """The session's idle partitions. The caller removes those that have changed."""
        return {} if self._session is None else self._session.idle

    def remembers(self, key: SessionKey) -> bool:
        """Whether the session still has a partition with this fetch's parameters.

        A later fetch, pipelined before the response to this one, may have removed the partition or changed its
        offset.
        """
        cached = None if self._session is None else self._session.partitions.get(key)
        return cached is not None and cached.wanted is self.partitions[key]

    def is_told(self, key: SessionKey, high_watermark: int) -> bool:
        """Whether the session has sent this high watermark to the client. True if there is no session."""
        cached = None if self._session is None else self._session.partitions.get(key)
        return cached is None or cached.high_watermark == high_watermark

    def is_answered(
        self,
        key: SessionKey,
        *,
        error_code: int,
        records_size: int,
        high_watermark: int,
        log_start_offset: int,
        has_parted: bool = False,
    ) -> bool:
        """Return whether a partition's result belongs in the response, and record it as sent.

        Call it once for each partition of the fetch. A full fetch includes every result. An incremental fetch
        includes results with records, an error, a diverging epoch, or a changed high watermark or log start offset.
        """
        if self._session is None:
            return True
        cached = self._session.partitions.get(key)
        if cached is None:
            return True  # a later, pipelined fetch has removed the partition
        is_new = error_code != 0 or records_size > 0 or has_parted
        is_new = is_new or (cached.high_watermark, cached.log_start_offset) != (
            high_watermark,
            log_start_offset,
        )
        # An error resets the cached offsets, so the next successful result is always sent.
        failed = error_code != 0
        cached.high_watermark = -1 if failed else high_watermark
        cached.log_start_offset = -1 if failed else log_start_offset
        if records_size > 0:
            self._session.partitions[key] = self._session.partitions.pop(key)
        return is_new or not self._is_incremental


@mutable
class FetchSessions:
    """The fetch session cache of a broker.

    slots_max: max.incremental.fetch.session.cache.slots. eviction_ms: the idle time after which a session may be
    evicted (Kafka: min.incremental.fetch.session.eviction.ms).
    """

    entropy: Entropy
    slots_max: int = 1000
    eviction_ms: int = 120_000
    _sessions: dict[int, _Session] = field(factory=dict)
    """By id, least recently used first."""
    _parties: Counter[str] = field(factory=Counter)

    def __len__(self) -> int:
        return len(self._sessions)

    def open(
        self, request: FetchRequest, now: Now, *, uses_topic_ids: bool, tenant: str = "", hosted: int = 0
    ) -> FetchContext | ErrorCode:
        """Begin a fetch. uses_topic_ids: whether the request's version names topics by id (13 and later).

        hosted: the number of the broker's partitions.
        Returns FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH or FETCH_SESSION_TOPIC_ID_ERROR for an
        incremental fetch that fits no session; the session, if there is one, stays as it was.
        """
        session = self._sessions.get(request.session_id)
        if session is not None and session.tenant != tenant:
            session = None
        if request.session_epoch in (INITIAL_EPOCH, FINAL_EPOCH):
            if session is not None:
                self._close(session)
            wanted = _wanted(request, uses_topic_ids=uses_topic_ids)
            if (
                request.session_epoch == FINAL_EPOCH
                or not wanted
                or _is_too_large(request, len(wanted) - hosted)
            ):
                return FetchContext(wanted, NO_SESSION)
            is_follower = max(request.replica_id, request.replica_state.replica_id) >= 0
            party = _FOLLOWERS if is_follower else tenant
            return self._create(wanted, tenant, party, now, uses_topic_ids=uses_topic_ids)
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

    def _create(
        self,
        wanted: dict[SessionKey, FetchPartition],
        tenant: str,
        party: str,
        now: Now,
        *,
        uses_topic_ids: bool,
    ) -> FetchContext:
        if not self._has_room(party, now):
            return FetchContext(wanted, NO_SESSION)
        session_id = NO_SESSION
        while session_id == NO_SESSION or session_id in self._sessions:
            session_id = 1 + self.entropy.below(INT32_MAX)
        cached = {key: _Cached(partition) for key, partition in wanted.items()}
        session = _Session(session_id, uses_topic_ids, cached, now.mono, tenant=tenant, party=party)
        self._sessions[session_id] = session
        self._parties[party] += 1
        return FetchContext(wanted, session_id, session)

    def _has_room(self, party: str, now: Now) -> bool:
        if len(self._sessions) < self.slots_max:
            return True
        oldest = next(iter(self._sessions.values()), None)
        if oldest is None:
            return False
        if now.mono - oldest.used < self.eviction_ms * MS:
            largest, count = self._parties.most_common(1)[0]
            if count <= self._parties[party] + 1:
                return False
            oldest = next(one for one in self._sessions.values() if one.party == largest)
        self._close(oldest)
        return True

    def _close(self, session: _Session) -> None:
        del self._sessions[session.session_id]
        self._parties[session.party] -= 1
        if not self._parties[session.party]:
            del self._parties[session.party]

    def _update(
        self, session: _Session, request: FetchRequest, hosted: int, now: Now
    ) -> FetchContext | ErrorCode:
        for key, partition in _wanted(request, uses_topic_ids=session.uses_topic_ids).items():
            cached = session.partitions.get(key)
            if cached is None:
                session.partitions[key] = _Cached(partition)
            else:
                cached.wanted = partition
                session.idle.pop(key, None)
        for key in _forgotten(request, uses_topic_ids=session.uses_topic_ids):
            session.partitions.pop(key, None)
            session.idle.pop(key, None)
        if not session.partitions:
            self._close(session)
            return FetchContext({}, NO_SESSION)
        if _is_too_large(request, len(session.partitions) - hosted):
            self._close(session)
            return ErrorCode.FETCH_SESSION_ID_NOT_FOUND
        del self._sessions[session.session_id]
        session.epoch = session.epoch + 1 if session.epoch < INT32_MAX else 1
        session.used = now.mono
        self._sessions[session.session_id] = session  # at the end: the most recently used
        wanted = {key: cached.wanted for key, cached in session.partitions.items()}
        return FetchContext(wanted, session.session_id, session, _is_incremental=True)


def _is_too_large(request: FetchRequest, unknown: int) -> bool:
    return unknown > UNKNOWN_PARTITIONS_MAX or any(
        len(topic.topic) > _TOPIC_LENGTH_MAX for topic in request.topics
    )


def _wanted(request: FetchRequest, *, uses_topic_ids: bool) -> dict[SessionKey, FetchPartition]:
    wanted: dict[SessionKey, FetchPartition] = {}
    for topic in request.topics:
        assert uses_topic_ids or topic.topic_id == ZERO_UUID
        name: str | bytes = topic.topic_id if uses_topic_ids else topic.topic
        for partition in topic.partitions:
            wanted[name, partition.partition] = partition
    return wanted


def _forgotten(request: FetchRequest, *, uses_topic_ids: bool) -> list[SessionKey]:
    return [
        (topic.topic_id if uses_topic_ids else topic.topic, partition)
        for topic in request.forgotten_topics_data
        for partition in topic.partitions
    ]
