"""SASL on a connection: decides from each frame's API key whether the session may decode it.

    HANDSHAKE ──▶ EXCHANGE ──▶ AUTHENTICATED ──▶ EXCHANGE, to re-authenticate
                   │    ▲
                   ▼    │      any state ──▶ CLOSING
                  DEFERRED

Before its first login a connection may send a few ApiVersions and the login itself, in frames of at most
sasl.server.max.receive.size, for sasl.server.timeout.ms. After SaslHandshake v0 the messages are bare frames, and a
failure has no response.

A session lasts until its credential expires, or for connections.max.reauth.ms. The first request after that closes the
connection, unless it begins a new login. Requests that were admitted earlier are still answered.

Sources: Kafka's `SaslServerAuthenticator` and `KafkaChannel`; KIP-43, KIP-152, KIP-306, KIP-368.
"""

from enum import Enum, auto
from typing import Final

from rafka.core.api.sasl_authenticate_request import SaslAuthenticateRequest
from rafka.core.api.sasl_authenticate_response import SaslAuthenticateResponse
from rafka.core.api.sasl_handshake_request import SaslHandshakeRequest
from rafka.core.api.sasl_handshake_response import SaslHandshakeResponse
from rafka.core.api_rules import API_KEYS
from rafka.core.config.security.sasl import GSSAPI, LOGIN_TIMEOUT, MECHANISMS, RECEIVE_SIZE
from rafka.core.effects import Close, Reply
from rafka.core.errors import ErrorCode
from rafka.core.machine import NEVER, Alarm
from rafka.core.message import Message
from rafka.core.node.authentication.sasl import Authentication
from rafka.core.security.sasl.login import LoginDeferred, LoginFailure, Subject
from rafka.core.security.sasl.settings import SaslListener
from rafka.core.shape import field, mutable
from rafka.core.time_units import MS
from rafka.core.types import ConnId, MonoNs, Now
from rafka.net.client_warnings import ClientWarnings
from rafka.net.kafka.session import API_VERSIONS, KafkaProtocol, KafkaSession
from rafka.net.login import POLL_MS, REAUTH_PAUSE_MS, ConnectionLogin

SASL_HANDSHAKE: Final = API_KEYS["SaslHandshake"]
SASL_AUTHENTICATE: Final = API_KEYS["SaslAuthenticate"]
API_VERSIONS_MAX: Final = 4
POLL_NS: Final = POLL_MS * MS
"""How often a deferred login is retried, and how often a connection that waits for its last responses is checked."""


class SaslState(Enum):
    """The states of a connection."""

    HANDSHAKE = auto()
    """Before the first SaslHandshake."""
    EXCHANGE = auto()
    """A mechanism is chosen, and its messages are being exchanged."""
    DEFERRED = auto()
    """The last message cannot be evaluated yet, and is tried again every POLL_NS."""
    AUTHENTICATED = auto()
    CLOSING = auto()
    """The connection is about to be closed, and further frames are dropped."""


@mutable
class SaslProtocol:
    """The `WireProtocol` of a SASL listener: Kafka's sessions, each with an authenticator."""

    kafka: KafkaProtocol
    listener: SaslListener
    node: Authentication
    warnings: ClientWarnings = field(factory=ClientWarnings)

    def open(self, conn: ConnId, frame_bytes_max: int) -> KafkaSession:
        """Return the session for a new connection."""
        session = self.kafka.open(conn, frame_bytes_max)
        session.frames.limit(self.listener.receive_bytes_max, RECEIVE_SIZE)
        login = ConnectionLogin(conn, self.listener, self.node, self.warnings)
        session.authenticator = authenticator = SaslAuthenticator(conn, session, frame_bytes_max, self, login)
        self.node.set_alarm(conn, authenticator.start_timer, 0)
        return session

    def tick(self, now: MonoNs) -> None:
        """Do nothing: the authenticators use the node's alarms."""


@mutable(repr=False)
class SaslAuthenticator:
    """The SASL state machine of one connection. It sees every frame before the session decodes it.

    `login` runs the mechanism. Its `subject` is the authenticated identity, or None before the first login.
    """

    conn: ConnId
    session: KafkaSession
    frame_bytes_max: int
    """The size limit of a frame once the connection is authenticated."""
    protocol: SaslProtocol
    login: ConnectionLogin
    _state: SaslState = SaslState.HANDSHAKE
    _valid_until: int = 0
    """The end of the session; 0 in any state but AUTHENTICATED."""
    _deadline: int = NEVER
    """The time limit of the present login."""
    _reauth_from: int = 0
    """The earliest time of the next re-authentication."""
    _is_bare: bool = False
    """Whether the messages are bare frames without a request header, as they are after SaslHandshake v0."""
    _api_versions: int = 0
    """The number of ApiVersions requests before the login."""
    _message: tuple[int, bytes] = (0, b"")
    """The correlation and content of the message that is being evaluated."""
    _refusal: Reply | None = None
    """The response to a failed login, which is sent after the configured delay."""
    _ignored: int = 0
    """The number of frames that count as unanswered and will never get a response."""

    def takes(self, frame: memoryview) -> bool:
        """Handle a frame and return True, or return False if it is a request for the node.

        Raises RemoteProtocolError.
        """
        # The API key is the frame's first two bytes.
        key = frame[0] << 8 | frame[1] if len(frame) > 1 else -1
        if self.session.now < self._valid_until and key != SASL_HANDSHAKE:
            return False
        return self._takes(key, frame, self.protocol.node.time_at(self.session.now))

    def start_timer(self, now: Now) -> None:
        """Start the time limit of a login, unless it is already running."""
        self._deadline = min(self._deadline, now.mono + self.protocol.listener.timeout_ms * MS)
        self._arm(self._time_out, self._deadline)

    def _takes(self, key: int, frame: memoryview, now: Now) -> bool:
        match self._state:
            case SaslState.HANDSHAKE if key == API_VERSIONS and self._api_versions < API_VERSIONS_MAX:
                self._api_versions += 1
                return False
            case SaslState.HANDSHAKE if key == SASL_HANDSHAKE:
                self._handshake(frame, now)
            case SaslState.AUTHENTICATED if key == SASL_HANDSHAKE and self._reauth_from <= now.mono:
                self._reauth_from = now.mono + REAUTH_PAUSE_MS * MS
                self._handshake(frame, now)
            case SaslState.AUTHENTICATED if now.mono < self._valid_until:
                return False  # the node answers ILLEGAL_SASL_STATE
            case SaslState.EXCHANGE if self._is_bare:
                self._message = self.session.reserve(SASL_AUTHENTICATE), bytes(frame)
                self._evaluate(now)
            case SaslState.EXCHANGE if key == SASL_AUTHENTICATE:
                request = self.session.decode(frame)
                assert isinstance(request.body, SaslAuthenticateRequest)
                self._message = request.correlation, request.body.auth_bytes
                self._evaluate(now)
            case _:
                self._ignore(now)
        return True

    def _ignore(self, now: Now) -> None:
        """Drop a frame undecoded. It counts as unanswered, so the server stops reading a flood of them."""
        self.session.reserve(SASL_AUTHENTICATE)
        self._ignored += 1
        if self._state is SaslState.AUTHENTICATED:
            self.login.report("expired", "the session has expired, and the client did not log in again", now)
            self._close_after(0, now)
        elif self._state is not SaslState.CLOSING:
            if self._state is SaslState.DEFERRED:
                self._ignored += 1  # the deferred message will get no response either
            hint = "" if self.login.mechanism else ": the client's security.protocol must begin with SASL_"
            self._refuse(f"a request came before the login{hint}", None, now)

    def _handshake(self, frame: memoryview, now: Now) -> None:
        request = self.session.decode(frame)
        assert isinstance(request.body, SaslHandshakeRequest)
        name = request.body.mechanism
        offered = self.login.offered
        response = SaslHandshakeResponse(mechanisms=offered)
        reply = Reply(self.conn, request.correlation, response)
        if name not in offered:
            response.error_code = ErrorCode.UNSUPPORTED_SASL_MECHANISM
            shown = name if name in (*MECHANISMS, GSSAPI) else "an unknown mechanism"
            self._refuse(f"the client asks for {shown}, not for {' or '.join(offered)}", reply, now)
            return
        self._state, self._valid_until = SaslState.EXCHANGE, 0
        self._is_bare = request.api_version == 0
        self.login.begin(name)
        self.start_timer(now)
        self.protocol.node.out.effects.append(reply)

    def _evaluate(self, now: Now) -> None:
        correlation, message = self._message
        try:
            answer, subject = self.login.step(message, now)
        except LoginDeferred as deferred:
            self._defer(str(deferred), now)
            return
        except LoginFailure as failure:
            error = None if self._is_bare else self._error(failure)
            self._refuse(failure.reason, Reply(self.conn, correlation, error), now)
            return
        self._state, self._message = SaslState.EXCHANGE, (0, b"")
        self.start_timer(now)
        lifetime_ms = 0 if subject is None else self._accept(subject, now)
        response = SaslAuthenticateResponse(auth_bytes=answer, session_lifetime_ms=lifetime_ms)
        if subject is not None:
            response.revoked_at_ms = self.protocol.node.revoked_at_ms(subject)
        # Unlike the other mechanisms, GSSAPI has no answer to its last message.
        bare_answer = None if subject is not None and self.login.mechanism == GSSAPI else answer
        self.protocol.node.out.effects.append(
            Reply(self.conn, correlation, bare_answer if self._is_bare else response)
        )

    def _accept(self, subject: Subject, now: Now) -> int:
        """Begin a session, and return its lifetime in milliseconds; 0: unlimited."""
        self.session.frames.limit(self.frame_bytes_max)
        lifetime_ms = self.login.accept(subject, now)
        self.protocol.node.clear_alarm(self.conn)
        self._state, self._deadline = SaslState.AUTHENTICATED, NEVER
        if lifetime_ms:
            self._valid_until = now.mono + lifetime_ms * MS
        else:
            self._valid_until = self._reauth_from = NEVER
        return lifetime_ms

    def _error(self, failure: LoginFailure) -> Message:
        during = "authentication" if self.login.subject is None else "re-authentication"
        general = f"Authentication failed during {during} due to invalid credentials"
        general += f" with SASL mechanism {self.login.mechanism}"
        return SaslAuthenticateResponse(
            error_code=ErrorCode.SASL_AUTHENTICATION_FAILED, error_message=failure.message or general
        )

    def _defer(self, reason: str, now: Now) -> None:
        """Evaluate the message again soon. At the time limit, close without an error, so that the client retries."""
        if now.mono < self._deadline:
            self._state = SaslState.DEFERRED
            pause_ns = MS if self.login.mechanism == GSSAPI else POLL_NS  # Kerberos answers within a turn
            self._arm(self._evaluate, min(now.mono + pause_ns, self._deadline))
            return
        self._ignored += 1
        self.login.report("timed_out", reason, now)
        self._close_after(0, now)

    def _time_out(self, now: Now) -> None:
        if self.login.subject is not None and self.session.unanswered:
            # Responses leave in order, so a re-authentication may be waiting behind a long fetch. Start the time
            # limit again once those responses have left.
            self._deadline = NEVER
            self._arm(self._await_responses, now.mono + POLL_NS)
            return
        self.login.report("timed_out", f"no login within {LOGIN_TIMEOUT}", now)
        self._close_after(0, now)

    def _await_responses(self, now: Now) -> None:
        if self.session.unanswered:
            self._arm(self._await_responses, now.mono + POLL_NS)
        else:
            self.start_timer(now)

    def _refuse(self, reason: str, refusal: Reply | None, now: Now) -> None:
        self._refusal = refusal
        self.login.report("failed", reason, now)
        self._close_after(self.protocol.listener.failure_delay_ms, now)

    def _close_after(self, delay_ms: int, now: Now) -> None:
        self._state, self._valid_until, self._message = SaslState.CLOSING, 0, (0, b"")
        self._arm(self._close, now.mono + delay_ms * MS)

    def _close(self, now: Now) -> None:
        """Send the refusal, and close the connection once its responses have left."""
        effects = self.protocol.node.out.effects
        if self._refusal is not None:
            effects.append(self._refusal)
            self._refusal = None
            self._arm(self._close, now.mono + MS)
        elif self.login.subject is not None and self.session.unanswered > self._ignored:
            self._arm(self._close, now.mono + POLL_NS)
        else:
            effects.append(Close(self.conn, self.login.reason))

    def _arm(self, alarm: Alarm, at: int) -> None:
        self.protocol.node.set_alarm(self.conn, alarm, at)
