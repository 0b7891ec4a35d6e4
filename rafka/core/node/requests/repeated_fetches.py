"""Notices readers that ask for the same records again, which may mean that those are corrupt or unreadable."""

from typing import Final

from rafka.core.replication.fetch_session import SessionKey
from rafka.core.shape import field, mutable
from rafka.core.types import SLICE_FAILED, ConnId

UNSENT_MAX: Final = 10_000


@mutable
class RepeatedFetches:
    """The records that each reader was given last."""

    last: dict[int, dict[SessionKey, int]] = field(factory=dict)
    """Their offsets, by connection (or ~id of a follower) and partition."""
    unsent: set[tuple[SessionKey, int]] = field(factory=set)
    """Those of connections that an unreadable file has ended. The consumer retries on a new one."""

    def disconnected(self, conn: ConnId, reason: str) -> None:
        """Forget a connection, but for what it may not have received."""
        given = self.last.pop(conn, None)
        if given and reason.startswith(SLICE_FAILED):
            if len(self.unsent) > UNSENT_MAX:
                self.unsent.clear()  # a consumer that is still stuck fails again
            self.unsent.update(given.items())
