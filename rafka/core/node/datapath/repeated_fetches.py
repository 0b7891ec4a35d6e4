"""Notices readers that ask for the same records again, which may mean that those are corrupt or unreadable."""

from typing import Final

from rafka.core.replication.fetch_context import SessionKey
from rafka.core.shape import field, mutable
from rafka.core.types import SLICE_FAILED, ConnId
from rafka.speedups import hot

UNSENT_MAX: Final = 10_000
"""The most entries of `RepeatedFetches.unsent`."""


@hot
@mutable
class RepeatedFetches:
    """Remembers the offset from which each consumer and follower was last served records."""

    last: dict[int, dict[SessionKey, int]] = field(factory=dict)
    """The offsets by reader and partition. A reader is a connection id, or the complement (~) of a follower's id."""
    unsent: set[tuple[SessionKey, int]] = field(factory=set)
    """The partitions and offsets last served on connections that closed because a file could not be read.

    The consumer asks for them again on a new connection, which must count as a repeat too.
    """

    @hot
    def is_repeat(self, conn: ConnId, replica_id: int, key: SessionKey, offset: int) -> bool:
        """Note that a reader is served the records at an offset, and return whether it has asked for them before."""
        # Followers are tracked by id, because corrupt data may have closed their connection.
        reader = conn if replica_id < 0 else ~replica_id
        last_offsets = self.last.get(reader)
        if last_offsets is None:
            last_offsets = self.last[reader] = {}
        previous_offset = last_offsets.get(key)
        last_offsets[key] = offset
        if self.unsent and (key, offset) in self.unsent:
            self.unsent.remove((key, offset))
            return True
        return previous_offset == offset

    def disconnected(self, conn: ConnId, reason: str) -> None:
        """Forget a connection. If it was closed by an unreadable file, keep its last offsets in `unsent`."""
        last_offsets = self.last.pop(conn, None)
        if last_offsets and reason.startswith(SLICE_FAILED):
            if len(self.unsent) > UNSENT_MAX:
                self.unsent.clear()  # a consumer that is still stuck fails again
            self.unsent.update(last_offsets.items())
