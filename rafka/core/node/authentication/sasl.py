"""The SASL state of a node: it holds the credentials, and gives a connection its principal after a login.

`net/login.py` runs the SASL exchanges. It calls `Authentication` directly, not through the request router, because
the outcome of one frame decides whether the next frame may be decoded. Only a node that uses SASL imports this
module.
"""

from base64 import b64encode
from collections import Counter
from typing import TYPE_CHECKING, Final

from rafka.core.client_identity import UserGroups
from rafka.core.config.security.sasl import GSSAPI, OAUTHBEARER, PLAIN
from rafka.core.config.settings import Settings
from rafka.core.events import KerberosEvaluated, KeysFetched, LoginEvent
from rafka.core.machine import Alarm, Entropy
from rafka.core.metadata.credentials.lookup import (
    has_expired,
    revoked_at_ms,
    scram_credential,
    scram_key,
    token_by_id,
    token_key,
)
from rafka.core.metadata.image import Image
from rafka.core.node.authentication.sessions import OpenSessions
from rafka.core.node.context import NodeContext
from rafka.core.node.routing.router import Router
from rafka.core.security.sasl.client import SaslCredentials
from rafka.core.security.sasl.credentials import password_record, signing_key, token_hmac
from rafka.core.security.sasl.kerberos import KerberosLogins
from rafka.core.security.sasl.login import LoginDeferred, LoginFailure, ServerMechanism, Subject
from rafka.core.security.sasl.scram import SCRAM_MECHANISMS, ScramMechanism
from rafka.core.security.sasl.server import OAuthBearerServer, PlainServer, ScramServer
from rafka.core.security.sasl.settings import SaslListener, peer_credentials, sasl_listeners
from rafka.core.shape import evolve, field, mutable
from rafka.core.stored.user_scram_credential_record import UserScramCredentialRecord
from rafka.core.types import ConnId, MonoNs, Now

if TYPE_CHECKING:
    from rafka.core.security.sasl.jwt import JwtValidator

NONCE_BYTES: Final = 18
DERIVED_MAX: Final = 10_000
KEYS_LOGGED_MAX: Final = 20


class Authentication:
    """The SASL state of one node. The constructor raises ConfigError for invalid settings."""

    def __init__(self, node: NodeContext, sessions: OpenSessions) -> None:
        settings, image, router, entropy = node.settings, node.image, node.router, node.entropy
        self.sessions = sessions
        self.hooks = node.hooks
        self.out = node.out
        self.router = router
        self.listeners = sasl_listeners(settings)
        self.logins = peer_credentials(settings)
        """The credentials with which this node logs in to other nodes, by the kind of peer."""
        self.outcomes: Counter[tuple[str, str, str]] = Counter()
        """The number of logins, by listener, mechanism and outcome."""
        self.validators: dict[str, JwtValidator] = {}
        self.kerberos = KerberosLogins()
        self._entropy = entropy
        self._users: dict[tuple[str, str], ScramDirectory] = {}
        self._alarms: dict[ConnId, Alarm] = {}
        for listener in self.listeners.values():
            for name, mechanism in listener.mechanisms.items():
                if mechanism.jwt is not None:
                    from rafka.core.security.sasl import jwt

                    self.validators[listener.name] = jwt.JwtValidator(mechanism.jwt)
                elif name in SCRAM_MECHANISMS:
                    self._users[listener.name, name] = ScramDirectory(
                        SCRAM_MECHANISMS[name], mechanism.passwords, settings, image, router, entropy
                    )

    @property
    def uses_oauth(self) -> bool:
        """Whether this node needs keys or tokens from an issuer."""
        return bool(self.validators) or any(login.mechanism == OAUTHBEARER for login in self.logins.values())

    def exchange(self, conn: ConnId, listener: SaslListener, mechanism: str) -> ServerMechanism:
        """Begin an exchange of a mechanism that the listener offers."""
        if mechanism == PLAIN:
            return PlainServer(listener.mechanisms[PLAIN].passwords)
        if mechanism == GSSAPI:
            return self.kerberos.begin(conn, listener.name)
        if mechanism == OAUTHBEARER:
            return OAuthBearerServer(
                _BearerCheck(self.validators[listener.name], self.sessions.image).validate
            )
        users = self._users[listener.name, mechanism]
        return ScramServer(users.scram, users, self._entropy.bytes(NONCE_BYTES).hex())

    def revoked_at_ms(self, subject: Subject) -> int:
        """Return the wall time of a user's last revocation; 0: it has none."""
        return revoked_at_ms(self.sessions.image, subject.principal)

    def time_at(self, mono: MonoNs) -> Now:
        """Add the wall time to a session's monotonic time."""
        return self.router.stages.now.at(mono)

    def authenticated(self, conn: ConnId, subject: Subject, mechanism: str, now: Now) -> None:
        """Give a connection the identity that its first login has proven."""
        client = self.router.clients[conn]
        self.router.connected(conn, evolve(client, principal=subject.principal, by_token=subject.by_token))
        for hook in self.hooks.on_login:
            hook(self.router.clients[conn], mechanism, now)

    def set_groups(self, conn: ConnId, groups: UserGroups) -> None:
        """Give a connection the groups of its latest login. Its cached permissions then no longer apply."""
        client = self.router.clients[conn]
        if client.groups != groups:
            self.router.connected(conn, evolve(client, groups=groups))

    def set_alarm(self, conn: ConnId, alarm: Alarm, at: int) -> None:
        """Replace the alarm of a connection."""
        self.clear_alarm(conn)
        self._alarms[conn] = alarm
        self.out.alarms.set(alarm, MonoNs(at))

    def clear_alarm(self, conn: ConnId) -> None:
        """Drop the alarm of a connection that has logged in or has ended."""
        if conn in self._alarms:
            self.out.alarms.clear(self._alarms.pop(conn))

    def on_disconnected(self, conn: ConnId, _now: Now) -> None:
        """Forget a connection's unfinished login."""
        self.kerberos.forget(conn)
        self.clear_alarm(conn)

    def on_fetched(self, event: LoginEvent, now: Now) -> None:
        """Store a token issuer's signing keys, this node's own bearer token, or a result of the Kerberos library."""
        if isinstance(event, KerberosEvaluated):
            self.kerberos.evaluated(event)
        elif isinstance(event, KeysFetched):
            for key_id, reason in self.validators[event.listener].update(event.document, now)[
                :KEYS_LOGGED_MAX
            ]:
                self.out.note(
                    "warning", "issuer's key not used", listener=event.listener, kid=key_id, reason=reason
                )
        else:
            self.logins[event.peer] = SaslCredentials(OAUTHBEARER, "", event.bearer)


@mutable(repr=False)
class _BearerCheck:
    """Accepts a valid bearer token unless its user has been revoked since it was issued."""

    validator: "JwtValidator"
    image: Image

    def validate(self, token: str, now: Now) -> Subject:
        subject = self.validator.validate(token, now)
        if (subject.issued_ms or 0) < revoked_at_ms(self.image, subject.principal):
            raise LoginFailure(f"the token is older than the revocation of {subject.principal}")
        return subject


@mutable(repr=False)
class ScramDirectory:
    """Looks up SCRAM credentials for one listener and mechanism. It implements `ScramUsers`.

    A credential comes from a password in the settings, from a user in the cluster metadata, or from a delegation
    token.
    """

    scram: ScramMechanism
    passwords: dict[str, str]
    settings: Settings
    image: Image
    router: Router
    entropy: Entropy
    _derived: dict[tuple[str, str], UserScramCredentialRecord] = field(factory=dict)
    """Credentials derived from passwords, cached so that a client cannot make the broker repeat the derivation."""

    def find(self, name: str, now: Now, *, is_token: bool) -> tuple[UserScramCredentialRecord, Subject]:
        """Return the credential of a user or token id. Raises LoginFailure or LoginDeferred."""
        if not is_token and name in self.passwords:
            return self._derive(name, self.passwords[name]), Subject(f"User:{name}")
        if self.router.is_holding:
            raise LoginDeferred("this node is starting, and does not have the stored users yet")
        if is_token:
            return self._token(name, now)
        stored = scram_credential(self.image, name, self.scram.number)
        if stored is None:
            raise LoginFailure("the user has no credential for this mechanism")
        return stored, Subject(f"User:{name}", credential=scram_key(name, self.scram.number))

    def _token(self, token_id: str, now: Now) -> tuple[UserScramCredentialRecord, Subject]:
        key, token = signing_key(self.settings), token_by_id(self.image, token_id)
        if not key or token is None:
            raise LoginFailure("unknown delegation token" if key else "delegation tokens are disabled")
        if has_expired(token, now.wall):
            raise LoginFailure(f"the delegation token of {token.owner} has expired")
        credential = self._derive(token_id, b64encode(token_hmac(key, token_id)).decode())
        # The token does not hold its owner's groups, and must be no way around their denials.
        return credential, Subject(
            token.owner,
            by_token=True,
            expires_ms=token.expiration_timestamp,
            credential=token_key(token_id),
            groups=None,
        )

    def _derive(self, name: str, password: str) -> UserScramCredentialRecord:
        if (name, password) not in self._derived:
            if len(self._derived) == DERIVED_MAX:
                del self._derived[next(iter(self._derived))]
            self._derived[name, password] = password_record(name, password, self.scram, self.entropy)
        return self._derived[name, password]
