"""Throttles connections that have exceeded a quota (KIP-219).

A muted connection is not read, and the requests that had already arrived wait in their order. A delayed connection
is still read, but its requests wait in the same way.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from rafka.core.effects import Mute
from rafka.core.events import Requested
from rafka.core.machine import Outbox, bind
from rafka.core.shape import field, mutable
from rafka.core.types import ConnId, MonoNs, Now

DELAYED_MAX: Final = 5
"""The requests that a delayed connection may send before it is muted: as many as a producer has in flight."""


@mutable
class _Muted:
    """A connection whose requests are held until `until_ns`."""

    until_ns: int = 0
    is_read: bool = True
    """Whether the socket is still being read, so that the connection is only delayed."""
    held: deque[Requested] = field(factory=deque)


@mutable(repr=False)
class MutedConnections:
    """The muted and delayed connections of one node."""

    out: Outbox
    route: Callable[[Requested, Now], None]
    """Passes a held request to the router again."""
    muted: dict[ConnId, _Muted] = field(factory=dict)
    _releasing: ConnId | None = None
    """The connection whose held requests are being routed at this moment."""

    def mute(self, conn: ConnId, wait_s: float, now: Now) -> None:
        """Mute a connection for at least this long."""
        if wait_s:
            self.delay(conn, wait_s, now)
            self._stop_reading(conn)

    def delay(self, conn: ConnId, wait_s: float, now: Now) -> None:
        """Hold a connection's requests, but keep reading, so that they are dropped if the client gives up.

        If they were served and charged, a client with a short timeout would renew its debt with each retry.
        """
        if wait_s:
            muted = self.muted.get(conn) or self.muted.setdefault(conn, _Muted())
            self._end_at(conn, max(muted.until_ns, now.mono + round(wait_s * 1e9)))

    def shorten(self, conn: ConnId, wait_s: float, now: Now) -> None:
        """Let a connection's mute last at most this much longer."""
        self._end_at(conn, min(self.muted[conn].until_ns, now.mono + round(wait_s * 1e9)))

    def holds(self, request: Requested, now: Now) -> bool:
        """Keep a request for later if its connection is muted, and return whether it is."""
        muted = self.muted.get(request.conn)
        if muted is None:
            return False
        if request.conn != self._releasing:
            muted.held.append(request)
        elif muted.until_ns > now.mono:
            # The request that was just released has prolonged the mute, and keeps its place at the front.
            muted.held.appendleft(request)
        else:
            return False
        if len(muted.held) > DELAYED_MAX or getattr(request.body, "acks", None) == 0:
            # A client with acks=0 may close its connection after sending. Reading that close would drop its requests.
            self._stop_reading(request.conn)
        return True

    def remaining_ms(self, conn: ConnId, now: Now) -> int:
        """Return how long a connection stays muted, rounded up."""
        muted = self.muted.get(conn)
        return 0 if muted is None else max(0, -((now.mono - muted.until_ns) // 1_000_000))

    def disconnected(self, conn: ConnId) -> None:
        """Forget a connection and its requests."""
        if self.muted.pop(conn, None) is not None:
            self.out.alarms.clear(bind(self._release, conn))

    def _stop_reading(self, conn: ConnId) -> None:
        if self.muted[conn].is_read:
            self.muted[conn].is_read = False
            self.out.effects.append(Mute(conn, is_muted=True))

    def _end_at(self, conn: ConnId, until_ns: int) -> None:
        self.muted[conn].until_ns = until_ns
        self.out.alarms.set(bind(self._release, conn), MonoNs(until_ns))

    def _release(self, conn: ConnId, now: Now) -> None:
        """Serve the held requests until one of them prolongs the mute."""
        muted = self.muted[conn]
        self._releasing = conn
        while muted.held and muted.until_ns <= now.mono:
            self.route(muted.held.popleft(), now)
        self._releasing = None
        if muted.until_ns <= now.mono:
            self.disconnected(conn)
            if not muted.is_read:
                self.out.effects.append(Mute(conn, is_muted=False))
