"""Share sessions: the partitions that each member fetches from this broker, and the order of its requests.

Epoch 0 opens or replaces a session, each later request has the next epoch, and -1 marks the last one. A session also
ends with the connection that opened it. Source: KIP-932; Kafka's `ShareSessionCache`.
"""

from collections import Counter
from typing import Final

from rafka.core.errors import ErrorCode
from rafka.core.shape import field, mutable
from rafka.core.tenant.names import prefix_of
from rafka.core.types import ConnId, TopicIdPartition

OPENING_EPOCH: Final = 0
CLOSING_EPOCH: Final = -1
_EPOCH_MAX: Final = (1 << 31) - 1


@mutable
class ShareSession:
    """The share session of one member on this broker."""

    group_id: str
    member_id: str
    conn: ConnId
    wants_all_committed: bool = False
    """Whether the member asks for `earliest` and `read_committed`, where the group has no settings of its own."""
    is_worker: bool = False
    """Whether the member is Rafka's `Worker`. It may return records, and loses none for lack of a dead-letter topic."""
    epoch: int = 1
    """The epoch that the member's next request must have."""
    first_partition: int = -1
    """The position in `partitions` at which the last fetch began. It rotates, so that no partition starves."""
    partitions: dict[TopicIdPartition, bool] = field(factory=dict)
    """For each partition, whether the next response lists it even without records: it is new, or had an error."""


@mutable
class ShareSessions:
    """The sessions of one broker."""

    _by_group: dict[str, dict[str, ShareSession]] = field(factory=dict)
    _by_conn: dict[ConnId, dict[ShareSession, None]] = field(factory=dict)
    _by_tenant: Counter[str] = field(factory=Counter)
    _wanting_all: Counter[str] = field(factory=Counter)
    count: int = 0

    def find(self, group_id: str, member_id: str) -> ShareSession | None:
        """Return a member's session."""
        return self._by_group.get(group_id, {}).get(member_id)

    def has_group(self, group_id: str) -> bool:
        """Return whether any member of a group has a session."""
        return group_id in self._by_group

    def wants_all_committed(self, group_id: str) -> bool:
        """Return whether any member of a group asks for that. All members share one view of a partition."""
        return group_id in self._wanting_all

    def of_connection(self, conn: ConnId) -> list[ShareSession]:
        """Return the sessions that a connection opened."""
        return list(self._by_conn.get(conn, ()))

    def open(self, session: ShareSession, limit: int) -> ShareSession | ErrorCode:
        """Open a session, in place of the member's previous one.

        `limit` is the maximum number of sessions for each tenant. All clients without a tenant count as one more
        tenant.
        """
        group_id = session.group_id
        previous = self.find(group_id, session.member_id)
        if previous is not None:
            self.close(previous)
        elif self._by_tenant[prefix_of(group_id)] >= limit:
            return ErrorCode.SHARE_SESSION_LIMIT_REACHED
        self._by_group.setdefault(group_id, {})[session.member_id] = session
        self._by_conn.setdefault(session.conn, {})[session] = None
        if session.wants_all_committed:
            self._wanting_all[group_id] += 1
        self._by_tenant[prefix_of(group_id)] += 1
        self.count += 1
        return session

    def resume(self, group_id: str, member_id: str, epoch: int) -> ShareSession | ErrorCode:
        """Check the epoch of a request that does not open a session, and expect the next."""
        if epoch == OPENING_EPOCH:
            return ErrorCode.INVALID_SHARE_SESSION_EPOCH
        session = self.find(group_id, member_id)
        if session is None:
            return ErrorCode.SHARE_SESSION_NOT_FOUND
        if epoch not in (session.epoch, CLOSING_EPOCH):
            return ErrorCode.INVALID_SHARE_SESSION_EPOCH
        session.epoch = session.epoch % _EPOCH_MAX + 1
        return session

    def close(self, session: ShareSession) -> None:
        """Remove an open session."""
        self.count -= 1
        self._by_tenant -= Counter([prefix_of(session.group_id)])
        if session.wants_all_committed:
            self._wanting_all[session.group_id] -= 1
            if not self._wanting_all[session.group_id]:
                del self._wanting_all[session.group_id]
        del self._by_group[session.group_id][session.member_id], self._by_conn[session.conn][session]
        if not self._by_group[session.group_id]:
            del self._by_group[session.group_id]
        if not self._by_conn[session.conn]:
            del self._by_conn[session.conn]
