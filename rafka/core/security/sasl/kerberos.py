"""The broker's side of GSSAPI, as far as it is pure.

The Kerberos library reads files and the clock, so `io/kerberos.py` evaluates each message. The login is deferred until
the result arrives as an event, which a recording keeps for the replay.
"""

from rafka.core.events import KerberosEvaluated
from rafka.core.security.sasl.login import LoginDeferred, LoginFailure, Subject
from rafka.core.shape import field, mutable
from rafka.core.types import ConnId, Now


@mutable(repr=False)
class KerberosLogins:
    """The unfinished GSSAPI logins of a node."""

    exchanges: dict[ConnId, "KerberosServer"] = field(factory=dict)
    waiting: dict[ConnId, bytes] = field(factory=dict)
    """The messages that are yet to be evaluated."""

    def begin(self, conn: ConnId, listener: str) -> "KerberosServer":
        """Begin a connection's exchange, in place of any earlier one."""
        self.forget(conn)
        self.exchanges[conn] = KerberosServer(self, conn, listener)
        return self.exchanges[conn]

    def evaluated(self, event: KerberosEvaluated) -> None:
        """Keep the result for a waiting message until its connection asks again."""
        if self.waiting.pop(event.conn, None) is not None:
            self.exchanges[event.conn].result = event

    def forget(self, conn: ConnId) -> None:
        """Drop a connection's exchange, if it has one."""
        self.exchanges.pop(conn, None)
        self.waiting.pop(conn, None)


@mutable(repr=False)
class KerberosServer:
    """One exchange of GSSAPI. It implements `ServerMechanism`."""

    logins: KerberosLogins
    conn: ConnId
    listener: str
    result: KerberosEvaluated | None = None

    def evaluate(self, message: bytes, _now: Now) -> tuple[bytes, Subject | None]:
        result, self.result = self.result, None
        if result is None:
            self.logins.waiting[self.conn] = bytes(message)
            raise LoginDeferred("the Kerberos library has not answered")
        if result.failure or result.user:
            self.logins.forget(self.conn)
        if result.failure:
            raise LoginFailure(result.failure)
        return bytes.fromhex(result.answer), Subject(f"User:{result.user}") if result.user else None
