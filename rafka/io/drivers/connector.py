"""Outgoing connections: a non-blocking connect to an IP address, or a thread for a host name.

The engine takes a connection to an IP address at once and treats it as blocked until it is writable, which means
established. Until then it is not read from and its sends are queued. Resolving a name may block and may give several
addresses, so a thread tries them in order. The engine then gets the connected socket and the queued sends, or the
last error.

Each Dial is answered by one Dialled and later one Disconnected, or by one Disconnected alone. Only the kernel limits
the time to connect to an IP address: the machine must close a connection that takes too long.
"""

import contextlib
import errno
import os
import socket
import threading
from collections.abc import Callable, Sequence

from rafka.core.effects import Dial
from rafka.core.events import Disconnected, Event
from rafka.core.types import ConnId, Piece
from rafka.io.drivers.sockets import SocketConnection, prepare

NAMED_TIMEOUT_S = 10
"""Connect timeout for the last address of a name."""
NEXT_AFTER_S = 2
"""Connect timeout for each earlier address: short, so that a working one is tried before the machine gives up."""
IN_PROGRESS = (errno.EINPROGRESS, errno.EWOULDBLOCK)


class Connector:
    """Opens the outgoing connections of one engine (see `engine.py`).

    The engine supplies three callbacks. `has_room` says whether one more connection is allowed. `soon` schedules a
    call on the event loop from another thread. `take` receives each connection, with its Dial, whether it is
    already established, and its queued sends.
    """

    def __init__(
        self,
        events: list[Event],
        has_room: Callable[[], bool],
        soon: Callable[[Callable[[], None]], None],
        take: Callable[[SocketConnection, Dial, bool, list[Piece]], None],
    ) -> None:
        self._events = events
        self._has_room = has_room
        self._soon = soon
        self._take = take
        self._early: dict[ConnId, list[Piece]] = {}
        """The queued sends of connections that a thread is still opening."""

    def dial(self, effect: Dial) -> None:
        """Begin to connect."""
        if not self._has_room():
            self._failed(effect.conn, os.strerror(errno.EMFILE))
        elif _is_address(effect.host):
            self._connect(effect)
        else:
            self._early[effect.conn] = []
            try:
                threading.Thread(target=self._look_up, args=(effect,), daemon=True).start()
            except RuntimeError as error:  # too many threads
                self.give_up(effect.conn, str(error))

    def send_early(self, conn: ConnId, pieces: Sequence[Piece]) -> None:
        """Queue a send until the thread has connected."""
        if conn in self._early:
            self._early[conn] += pieces

    def give_up(self, conn: ConnId, reason: str) -> None:
        """Abandon a connection that a thread is still opening; ignore any other."""
        if self._early.pop(conn, None) is not None:
            self._failed(conn, reason)

    def close(self) -> None:
        """Abandon all attempts. Sockets that threads deliver later are closed."""
        self._early.clear()

    def _connect(self, effect: Dial) -> None:
        family = socket.AF_INET6 if ":" in effect.host else socket.AF_INET
        try:
            sock = socket.socket(family, socket.SOCK_STREAM)
        except OSError as error:
            self._failed(effect.conn, error.strerror or "no socket")
            return
        try:
            prepare(sock)
            error_number = sock.connect_ex((effect.host, effect.port))
        except OSError as error:
            error_number = error.errno or errno.EINVAL
        if error_number and error_number not in IN_PROGRESS:
            sock.close()
            self._failed(effect.conn, os.strerror(error_number))
            return
        self._take(SocketConnection(effect.conn, sock), effect, error_number == 0, [])

    def _look_up(self, effect: Dial) -> None:
        """Connect to a host name, in a thread."""
        outcome: socket.socket | str
        try:
            outcome = _reached(effect.host, effect.port)
        except OSError as error:
            outcome = error.strerror or str(error) or "cannot be reached"
        except ValueError as error:  # an invalid host name
            outcome = str(error)
        with contextlib.suppress(RuntimeError):  # the driver has ended meanwhile
            self._soon(lambda: self._looked_up(effect, outcome))
            return
        if isinstance(outcome, socket.socket):
            outcome.close()

    def _looked_up(self, effect: Dial, outcome: socket.socket | str) -> None:
        conn = effect.conn
        queued_sends = self._early.pop(conn, None)
        if isinstance(outcome, str):
            if queued_sends is not None:
                self._failed(conn, outcome)
            return
        if queued_sends is None:  # abandoned
            outcome.close()
            return
        try:
            prepare(outcome)
        except OSError as error:
            outcome.close()
            self._failed(conn, error.strerror or "gone")
            return
        self._take(SocketConnection(conn, outcome), effect, True, queued_sends)

    def _failed(self, conn: ConnId, reason: str) -> None:
        self._events.append(Disconnected(conn, reason))


def _reached(host: str, port: int) -> socket.socket:
    """Connect to the first reachable address of a name. Raises OSError, ValueError."""
    addresses = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    failure = OSError("no address")
    for index, (family, kind, protocol, _, address) in enumerate(addresses, 1):
        try:
            sock = socket.socket(family, kind, protocol)
        except OSError as error:
            failure = error
            continue
        try:
            sock.settimeout(NAMED_TIMEOUT_S if index == len(addresses) else NEXT_AFTER_S)
            sock.connect(address)
        except OSError as error:
            failure = error
            sock.close()
        else:
            return sock
    raise failure


def _is_address(host: str) -> bool:
    from ipaddress import ip_address  # a single broker never dials

    try:
        ip_address(host.partition("%")[0])
    except ValueError:
        return False
    return True


def failure_of(conn: SocketConnection) -> str | None:
    """Return why a non-blocking connect failed; None if it succeeded."""
    error_number = conn.sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
    if error_number:
        return os.strerror(error_number)
    try:
        conn.sock.getpeername()
    except OSError as error:
        return error.strerror or "not connected"
    return None
