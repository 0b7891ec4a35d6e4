"""The state of one client connection at the server: why it is not being read, and where its unread bytes are.

A connection is read while it has no *pause reason*. `server.py` decides when each reason begins and ends:

    reason                 begins when                                    ends when
    TOO_MANY_REQUESTS      `unanswered_max` requests are unanswered       half of them are answered
    WAITS_FOR_SCHEDULER    its requests do not fit into the turn          all its input has been started
    OVER_MEMORY_SHARE      memory is scarce, and it holds too much        it holds less, or memory is plentiful
    NO_ROOM_FOR_REQUEST    the pool refuses its large request more        the pool admits the request
    WAITS_FOR_DISK         it produces while the disk is behind           the disk has caught up
    MUTED                  the node finds the client over its quota       the node says so

The first three are the `BACKLOG` reasons: the connection has sent more than the server has dealt with. They are
reviewed together whenever the connection makes progress.

Received bytes that are not yet a request are in one of three places:

    the session      the beginning of an incomplete frame
    `undecoded`      what follows the decoded requests, while the connection waits for the scheduler
    the driver       the same bytes, if the wait may be long. They come again after the Resume, before any new ones

A session that stops at its limit of requests leaves the remaining bytes in `frames.rest`. The server takes them from
there while it handles the same event, so between events `frames.rest` is empty.
"""

from typing import Final

from rafka.core.effects import Effect, Pause, Resume, Unread
from rafka.core.shape import mutable
from rafka.core.types import ConnId, MonoNs
from rafka.net.request_queue import RequestQueue
from rafka.net.session import Session
from rafka.speedups import hot

TOO_MANY_REQUESTS: Final = 1
WAITS_FOR_SCHEDULER: Final = 2
OVER_MEMORY_SHARE: Final = 4
NO_ROOM_FOR_REQUEST: Final = 8
WAITS_FOR_DISK: Final = 16
MUTED: Final = 32
BACKLOG: Final = TOO_MANY_REQUESTS | WAITS_FOR_SCHEDULER | OVER_MEMORY_SHARE


@hot
@mutable
class Connection:
    """The server's state of one client connection."""

    id: ConnId
    session: Session
    peer: str
    """The client's address, "host:port"."""
    active: MonoNs
    """The last time at which the client began or completed a frame."""
    queue: RequestQueue
    pause_reasons: int = 0
    """The set of reasons for which it is not read, as bits. Only `change_pause_reasons` assigns it."""
    undecoded: memoryview | None = None
    """The received bytes behind the requests in `queue`. Decoded, they would take several times the memory."""
    read_at: MonoNs = MonoNs(0)
    """The last time at which the client is known to have read, while responses wait for it."""
    blocked_bytes: int = 0
    """The memory of those responses."""
    is_closing: bool = False

    @property
    def is_muted(self) -> bool:
        """Whether the client is over its quota."""
        return bool(self.pause_reasons & MUTED)

    @property
    def has_input(self) -> bool:
        """Whether requests or bytes wait for the scheduler."""
        return self.queue.needs_step or self.undecoded is not None

    def change_pause_reasons(self, effects: list[Effect], add: int = 0, remove: int = 0) -> None:
        """Remove and add pause reasons, and tell the driver when the first one begins or the last one ends."""
        before = self.pause_reasons
        self.pause_reasons = before & ~remove | add
        if add and not before:
            effects.append(Pause(self.id))
        elif before and not self.pause_reasons:
            effects.append(Resume(self.id))

    def keep_undecoded(self) -> None:
        """Take over the bytes that the session has left at its limit."""
        frames = self.session.frames
        self.undecoded, frames.rest = frames.rest, None

    def return_undecoded(self, effects: list[Effect]) -> None:
        """Give the undecoded bytes back to the driver."""
        if self.undecoded is not None:
            effects.append(Unread(self.id, self.undecoded))
            self.undecoded = None
