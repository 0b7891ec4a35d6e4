"""Tracks the SASL login of a connection in Rafka's native text protocol.

The connection is ended if the login is late or the session expires.
"""

from typing import Final

from rafka.core.config.security.sasl import LOGIN_TIMEOUT
from rafka.core.machine import NEVER, bind
from rafka.core.security.sasl.login import Subject
from rafka.core.time_units import MS
from rafka.net.login import REAUTH_PAUSE_MS, ConnectionLogin
from rafka.net.native.connection import Continuation, NativeConnection

EARLY_COMMANDS_MAX: Final = 16
"""The most commands that a client may send before it has logged in."""
_EXPIRED: Final = "expired", "the session has expired, and the client did not log in again"


class LoginGate:
    """The login state and timers of one connection."""

    def __init__(self, connection: NativeConnection, login: ConnectionLogin) -> None:
        self.login = login
        self.renews_from_ns = 0
        """The earliest monotonic time at which the client may log in again."""
        self._connection = connection
        self._login_timer = self._session_timer = 0
        self._ends_ns: int = NEVER

    @property
    def is_open(self) -> bool:
        """Whether the client has logged in."""
        return self.login.subject is not None

    def start(self) -> None:
        """Start the time limit of the first login, in the connection's first turn."""
        self._login_timer = self._connection.sleep(0, self, self._start_timer)

    def exchange_begun(self) -> None:
        """Start the time limit of a renewal."""
        if self.is_open:
            self.renews_from_ns = self._connection.now.mono + REAUTH_PAUSE_MS * MS
            self._start_timer(None)

    def open(self, subject: Subject) -> int:
        """Begin a session, and return its lifetime in milliseconds, or 0 if that is unlimited."""
        connection = self._connection
        lifetime_ms = self.login.accept(subject, connection.now)
        connection.cancel(self._login_timer)
        connection.cancel(self._session_timer)
        self._ends_ns = connection.now.mono + lifetime_ms * MS if lifetime_ms else NEVER
        if lifetime_ms:
            self._session_timer = connection.sleep(lifetime_ms, self, bind(self._shut, _EXPIRED))
        return lifetime_ms

    def shut_if_expired(self) -> None:
        """End a session that is over. After a pause of the broker, input arrives before the timer rings."""
        if self._connection.heard_ns >= self._ends_ns:
            self._shut(_EXPIRED, None)

    def resume(self, then: Continuation, response: object) -> None:
        """See `Waiter`."""
        then(response)

    def _start_timer(self, _: None) -> None:
        why = "timed_out", f"no login within {LOGIN_TIMEOUT}"
        self._login_timer = self._connection.sleep(
            self.login.listener.timeout_ms, self, bind(self._shut, why)
        )

    def _shut(self, why: tuple[str, str], _: None) -> None:
        self.login.report(*why, self._connection.now)
        self._connection.end(why[1])
