"""The SASL logins of one connection, whichever protocol carries their messages."""

from typing import Final

from rafka.core.config.security.sasl import RECEIVE_SIZE
from rafka.core.machine import NEVER
from rafka.core.node.authentication.sasl import Authentication
from rafka.core.security.sasl.login import LoginFailure, ServerMechanism, Subject
from rafka.core.security.sasl.server import OAuthBearerServer
from rafka.core.security.sasl.settings import SaslListener
from rafka.core.shape import mutable
from rafka.core.tenant.names import RESERVED_USER, prefix_of_principal
from rafka.core.types import ConnId, Now
from rafka.net.client_warnings import ClientWarnings

POLL_MS: Final = 50
"""How often a deferred login is looked at."""
REAUTH_PAUSE_MS: Final = 1_000
"""The least time between two re-authentications."""


@mutable(repr=False)
class ConnectionLogin:
    """The SASL logins of one connection: the first, and any re-authentications. It also counts and logs outcomes."""

    conn: ConnId
    listener: SaslListener
    node: Authentication
    warnings: ClientWarnings
    subject: Subject | None = None
    """Who logged in last; None before the first successful login."""
    mechanism: str = ""
    reason: str = ""
    """Why the connection is being closed; "" until then."""
    _exchange: ServerMechanism | None = None

    @property
    def offered(self) -> list[str]:
        """The mechanisms that the next login may use."""
        return [self.mechanism] if self.mechanism else list(self.listener.mechanisms)

    def begin(self, mechanism: str) -> None:
        """Begin an exchange of an offered mechanism."""
        self.mechanism = mechanism
        self._exchange = self.node.exchange(self.conn, self.listener, mechanism)

    def step(self, message: bytes, now: Now) -> tuple[bytes, Subject | None]:
        """Return the answer, and the subject once it is proven. Raises LoginFailure or LoginDeferred."""
        exchange, previous = self._exchange, self.subject
        assert exchange is not None
        if len(message) > self.listener.receive_bytes_max:
            raise LoginFailure(f"a message over {RECEIVE_SIZE}")
        answer, subject = exchange.evaluate(message, now)
        if isinstance(exchange, OAuthBearerServer) and exchange.rejection:
            self.report("failed", exchange.rejection, now)  # some clients leave without another message
        if subject and prefix_of_principal(subject.principal):
            raise LoginFailure(RESERVED_USER)
        if (
            previous
            and subject
            and (previous.principal, previous.by_token) != (subject.principal, subject.by_token)
        ):
            names = ": ".join(
                login_subject.principal.replace(":", ".", 1) for login_subject in (previous, subject)
            )
            why = f"Cannot change principals during re-authentication from {names}"
            raise LoginFailure(why, why)
        return answer, subject

    def accept(self, subject: Subject, now: Now) -> int:
        """Give the connection its identity, and return the session's lifetime in milliseconds; 0: unlimited."""
        self._count("authenticated" if self.subject is None else "reauthenticated")
        if self.subject is None:
            self.node.authenticated(self.conn, subject, self.mechanism, now)
        self.node.set_groups(self.conn, subject.groups)
        self.node.sessions.opened(self.conn, subject.principal, subject.credential)
        self.subject, self._exchange = subject, None
        lifetime_ms = self.listener.mechanisms[self.mechanism].reauth_ms
        if subject.expires_ms is not None:
            lifetime_ms = min(lifetime_ms or NEVER, subject.expires_ms - now.wall)
            assert lifetime_ms > 0, "a mechanism refuses an expired credential"
        return lifetime_ms

    def report(self, outcome: str, reason: str, now: Now) -> None:
        """Count and log the first cause of the connection's end."""
        if self.reason:
            return
        self.reason = reason
        self._count(outcome)
        client = self.node.router.clients[self.conn]
        fields = {"listener": client.listener.name, "mechanism": self.mechanism or "none", "reason": reason}
        peer = f"{client.host}:{client.port}"
        self.node.out.effects += self.warnings.of(peer, "authentication failed", now.mono, **fields)
        if outcome == "failed":
            for hook in self.node.hooks.on_login_failed:
                hook(client, self.mechanism, reason, now)

    def _count(self, outcome: str) -> None:
        self.node.outcomes[self.listener.name, self.mechanism or "none", outcome] += 1
