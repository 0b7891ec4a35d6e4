"""Connections to other nodes. Each `Ask` effect of the node gets exactly one Answered or Unanswered event.

A *lane* is a named class of traffic to one address, such as replica fetches or heartbeats; `core/node/channels.py`
has the names. Each lane has its own connection, and is in one of these states:

    disconnected   the first request connects, and ApiVersions is sent as soon as the connection is established
    connecting     requests wait for the ApiVersions response and the SASL login, if any, at most `setup_ms_max`
    ready          requests are sent in order, `in_flight_max` at a time; responses arrive in the same order
    backoff        after a failure: requests fail at once, and no connection is attempted

A lane whose SASL session is about to expire waits for its responses, and is connecting again until it has logged
in. With inter.node.transport=ucx, a lane on the clients' critical path (`BUSY_LANES`) is connecting until one more
ApiVersions request has asked the peer to switch to the UCX transport.

A failure is the end of a connection that has outstanding requests or never became ready. All its requests, sent or
not, are Unanswered. A connection ends when the driver reports so, when the setup times out, when a response is too
long, malformed or out of order (which affects no other connection), or when a sent request exceeds its
`timeout_ms`. Kafka's NetworkClient closes on a timeout too: a peer responds in order, so later requests could only
wait, and the late response would have to be told apart from theirs. Traffic that must not suffer from a slow
request uses another lane. A request that times out before it is sent fails alone.

The backoff is exponential with jitter, from `backoff_ms` to `backoff_ms_max`, and resets when a connection becomes
ready. Requests fail during the backoff instead of waiting, as in Kafka's InterBrokerSendThread: a vote, fetch or
heartbeat carries current state, and is better rebuilt, or sent to another node, than sent late. Each sender
therefore needs its own retry delay.

A connection that is idle for `idle_ms_max` is closed, and its failure count is dropped. This is earlier than the
peer's connections.max.idle.ms, because a request sent while the peer closes the connection would be lost.

The lane `SASL_PROBE` only tests whether a SASL listener answers. It does not log in, and closes its connection after
the ApiVersions response.

Sources: Kafka's NetworkClient, ClusterConnectionStates and InterBrokerSendThread; KIP-144 (backoff), KIP-601
(setup).
"""

from collections import deque
from collections.abc import Hashable

from rafka.core.api.api_versions_request import ApiVersionsRequest
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.api.fetch_request import FetchRequest
from rafka.core.backoff import Backoff, with_jitter
from rafka.core.config.quorum import UCX
from rafka.core.effects import Ask, Close, Dial, Effect, Fill, ForeignLogin, Note, Send, Upgrade
from rafka.core.errors import LocalProtocolError, LoginRefused, RemoteProtocolError
from rafka.core.events import Answered, Dialled, Disconnected, Filled, PeerEvent, Received, Unanswered
from rafka.core.machine import Alarms, Entropy, Timeouts
from rafka.core.message import Message
from rafka.core.node.channels import BUSY_CHANNELS, SASL_PROBE
from rafka.core.security.sasl.client import SaslCredentials, SaslLogin
from rafka.core.shape import field, mutable, value
from rafka.core.time_units import MS
from rafka.core.types import ConnId, MonoNs, Now, Ticket, Token
from rafka.net.kafka.client_session import RESPONSE_BYTES_MAX, ClientSession
from rafka.speedups import hot

NO_CONNECTION = ConnId(0)
SWEEP = "sweep"
"""The key of the alarm for the periodic search for idle lanes."""
JOIN_BYTES = 64 << 10
"""The requests of one turn are joined into one buffer up to this size."""
FETCH_RESPONSE_BYTES_MAX = (1 << 31) - 1
"""The largest frame of the protocol. The first batch of a Fetch comes whole, so no fetch size bounds the response."""
BUSY_LANES = tuple(channel.lane for channel in BUSY_CHANNELS)
TAGGED_VERSION = 3
"""The first version of ApiVersions with tagged fields. Rafka and Kafka since 2.4 serve it."""

LaneKey = tuple[str, int, str]
"""Host, port and lane."""


@value
class PeerLimits:
    """The limits and timeouts of one lane, with Kafka's defaults where Kafka has the setting."""

    waiting_max: int = 1_000
    """The most unsent requests. Further ones are Unanswered."""
    in_flight_max: int = 100
    """Below the number at which a server pauses a connection (`server.py`), so that requests queue at the sender."""
    response_bytes_max: int = RESPONSE_BYTES_MAX
    """The largest response on a connection that has not carried a Fetch."""
    setup_ms_max: int = 10_000
    """socket.connection.setup.timeout.ms, for connecting and ApiVersions together."""
    idle_ms_max: int = 540_000
    backoff_ms: int = 50
    """reconnect.backoff.ms."""
    backoff_ms_max: int = 1_000


@hot
@mutable
class _Lane:
    """One address and lane, and its connection if there is one."""

    key: LaneKey
    session: ClientSession
    conn: ConnId = NO_CONNECTION
    waiting: deque[Ask] = field(factory=deque)
    in_flight: deque[Ask] = field(factory=deque)
    """Sent requests, oldest first, which is the order of the responses."""
    unsent: list[bytes] = field(factory=list)
    """Encoded requests for this turn's Send."""
    active: MonoNs = MonoNs(0)
    """The time of the last request, response or disconnect."""
    failures: int = 0
    """Consecutive failures; reset when a connection becomes ready."""
    failed: str = ""
    """The reason of the last failure."""
    dial_at: MonoNs = MonoNs(0)
    """The end of the backoff."""
    listener: str = ""
    """The kind of listener that the connection goes to."""
    wants_ucx: bool = False
    """Whether the request for UCX is still to be sent or answered."""
    login: ForeignLogin | None = None
    """The credentials that its requests carry, if they go to another cluster."""

    @property
    @hot
    def is_ready(self) -> bool:
        """Whether requests may be sent."""
        return self.conn != NO_CONNECTION and self.session.is_ready and not self.wants_ucx

    @property
    def is_open(self) -> bool:
        """Whether a request is outstanding."""
        return bool(self.in_flight or self.waiting)


@hot
@mutable
class Peers:
    """All of one node's connections to other nodes.

    `ask`, `handle` and `tick` may produce effects; the caller drains them if `has_effects`. The caller passes the
    events from `handle` and `tick` to the node at once. A request that fails immediately is reported by the next
    tick.
    """

    name: str
    """The prefix of the client id of every lane."""
    entropy: Entropy
    limits: PeerLimits = field(factory=PeerLimits)
    lanes: dict[LaneKey, _Lane] = field(factory=dict)
    """The lanes in recent use."""
    logins: dict[str, SaslCredentials] = field(factory=dict)
    """This node's credentials, by the kind of listener."""
    ucx_listeners: tuple[str, ...] = ()
    """The kinds of listener at which busy lanes ask for UCX."""
    ucx_poll_us: int = 0
    has_effects: bool = False
    dialled: int = 0
    """The number of connection attempts. `failed` counts those that ended in a failure."""
    failed: int = 0
    _asked: dict[Token, _Lane] = field(factory=dict)
    """Outstanding requests, except those with a result in `_answers`."""
    _conns: dict[ConnId, _Lane] = field(factory=dict)
    _closing: dict[ConnId, None] = field(factory=dict)
    """Closed connections whose Disconnected event has not arrived yet."""
    _answers: list[PeerEvent] = field(factory=list)
    _effects: list[Effect] = field(factory=list)
    _sendable: dict[ConnId, _Lane] = field(factory=dict)
    """The lanes that have encoded requests for this turn's Send."""
    _timeouts: Timeouts = field(factory=Timeouts)
    _alarms: Alarms[Hashable] = field(factory=Alarms)
    """The setup deadline of each lane, and the next sweep for idle lanes."""
    _last_conn: int = 0
    """The id of the newest connection. The ids count down from -1, because those of clients are not negative."""

    # ---- the machine ---------------------------------------------------------------------------------

    @hot
    def ask(self, ask: Ask, now: Now) -> None:
        """Queue a request of the node."""
        lane = self._lane((ask.host, ask.port, ask.lane), now)
        if ask.login is not None and ask.login != lane.login:
            if lane.conn != NO_CONNECTION:
                self._close(lane, "the login has changed", now)
            lane.login, lane.dial_at = ask.login, MonoNs(0)
        if lane.conn == NO_CONNECTION and now.mono < lane.dial_at:
            self._refuse(ask, f"{_label(lane)} is not tried again yet: {lane.failed}")
            return
        if self._needs_login(ask.listener, ask.lane) and not self.logins[ask.listener].secret:
            self._refuse(ask, "this node has no bearer token yet")
            return
        if len(lane.waiting) >= self.limits.waiting_max:
            self._refuse(ask, f"{len(lane.waiting)} requests wait for {_label(lane)} already")
            return
        lane.active = now.mono
        lane.waiting.append(ask)
        self._asked[ask.token] = lane
        self._timeouts.start(Ticket(ask.token), now.mono, ask.timeout_ms)
        if lane.conn == NO_CONNECTION:
            self._dial(lane, ask.listener, now)
        elif lane.is_ready:
            self._send(lane, now)

    @hot
    def handle(self, event: Dialled | Received | Filled | Disconnected, now: Now) -> list[PeerEvent]:
        """Handle an event of an outgoing connection. Return the results of the requests that it completes."""
        lane = self._conns.get(event.conn)
        if isinstance(event, Disconnected):
            self._closing.pop(event.conn, None)
            if lane is not None:
                self._end(lane, event.reason, now)
        elif lane is not None and not isinstance(event, Dialled):
            # Dialled is ignored: the ApiVersions response makes the lane ready.
            self._received(lane, event, now)
        answers, self._answers = self._answers, []
        return answers

    @hot
    def tick(self, now: Now) -> list[PeerEvent]:
        """Handle timeouts. Return the results of requests that timed out or failed immediately."""
        if now.mono >= min(self._timeouts.earliest, self._alarms.not_before):
            self._expire(now)
        answers, self._answers = self._answers, []
        return answers

    def _expire(self, now: Now) -> None:
        for ticket in self._timeouts.pop_due(now.mono):
            token = Token(ticket)
            lane = self._asked.get(token)
            if lane is not None:  # otherwise an earlier timeout of this tick closed its connection
                self._overdue(lane, token, now)
        for key in self._alarms.pop_due(now.mono):
            if key == SWEEP:
                self._tick_connections(now)
                continue
            assert isinstance(key, tuple)
            self._close(self.lanes[key], f"not ready within {self.limits.setup_ms_max} ms", now)

    @hot
    def drain(self) -> list[Effect]:
        """Remove and return the effects, with one Send per connection."""
        for conn, lane in self._sendable.items():
            pieces, lane.unsent = lane.unsent, []
            if len(pieces) > 1 and sum(map(len, pieces)) <= JOIN_BYTES:
                pieces = [b"".join(pieces)]
            self._effects.append(Send(conn, pieces))
        self._sendable.clear()
        self.has_effects = False
        effects, self._effects = self._effects, []
        return effects

    @hot
    def deadline(self) -> MonoNs | None:
        """Return when the next tick is due."""
        if self._answers:
            return MonoNs(0)
        timeout_at, alarm_at = self._timeouts.next(), self._alarms.next()
        if timeout_at is None or alarm_at is None:
            return alarm_at if timeout_at is None else timeout_at
        return min(timeout_at, alarm_at)

    def check(self) -> None:
        """Assert the invariants that hold between turns."""
        assert not self._effects
        assert not self._sendable
        assert not self.has_effects
        assert bool(self.lanes) == (SWEEP in self._alarms)
        request_count = 0
        for key, lane in self.lanes.items():
            assert lane.key == key
            asks = [*lane.in_flight, *lane.waiting]
            assert all(self._asked[ask.token] is lane for ask in asks), "a request is indexed under its lane"
            request_count += len(asks)
            self._check(lane)
        assert request_count == len(self._asked), "every request is in exactly one lane"
        assert len(self._conns) == sum(lane.conn != NO_CONNECTION for lane in self.lanes.values())
        assert all(lane.conn == conn < 0 for conn, lane in self._conns.items())
        assert not any(conn in self._conns for conn in self._closing)
        assert not any(event.token in self._asked for event in self._answers), "one result per request"

    def _check(self, lane: _Lane) -> None:
        assert not lane.unsent
        assert len(lane.waiting) <= self.limits.waiting_max
        assert len(lane.in_flight) <= self.limits.in_flight_max
        assert (lane.key in self._alarms) == (lane.conn != NO_CONNECTION and not lane.is_ready)
        if lane.conn == NO_CONNECTION:
            assert not lane.is_open, "a lane with requests has a connection"
        elif not lane.is_ready:
            assert not lane.in_flight, "no request is sent before the ApiVersions response"
        else:
            is_full = len(lane.in_flight) == self.limits.in_flight_max
            may_renew = bool(lane.in_flight) and (lane.listener in self.logins or lane.login is not None)
            assert is_full or may_renew or not lane.waiting, "requests wait only at the limit, or for a login"

    @property
    def unanswered(self) -> int:
        """The number of requests whose result the node has not received."""
        return len(self._asked) + len(self._answers)

    @property
    def connections(self) -> int:
        """The number of connections, including those that are opening or closing."""
        return len(self._conns) + len(self._closing)

    def lent(self) -> dict[ConnId, memoryview]:
        """Return the buffers that the driver is filling, for a replay that resumes from here."""
        buffers = {conn: lane.session.frames.lent for conn, lane in self._conns.items()}
        return {conn: buffer for conn, buffer in buffers.items() if buffer is not None}

    # ---- connections ---------------------------------------------------------------------------------

    @hot
    def _lane(self, key: LaneKey, now: Now) -> _Lane:
        lane = self.lanes.get(key)
        if lane is None:
            if not self.lanes:
                self._alarms.set(SWEEP, self._next_sweep(now))
            lane = self.lanes[key] = _Lane(key, self._session(key))
        return lane

    def _session(self, key: LaneKey) -> ClientSession:
        return ClientSession(f"{self.name}-{key[2]}", self.limits.response_bytes_max)

    def _dial(self, lane: _Lane, listener: str, now: Now) -> None:
        assert lane.conn == NO_CONNECTION
        self._last_conn -= 1
        self.dialled += 1
        lane.conn = conn = ConnId(self._last_conn)
        lane.session = self._session(lane.key)
        self._conns[conn] = lane
        lane.listener = listener
        host, port, lane_name = lane.key
        lane.wants_ucx = listener in self.ucx_listeners and lane_name.startswith(BUSY_LANES)
        self._begin_setup(lane, now)
        self._effect(Dial(conn, host, port, listener, lane.login))
        self._effect(Send(conn, [lane.session.greet()]))

    @hot
    def _needs_login(self, listener: str, lane_name: str) -> bool:
        return listener in self.logins and lane_name != SASL_PROBE.lane

    def _begin_setup(self, lane: _Lane, now: Now) -> None:
        self._alarms.set(lane.key, MonoNs(now.mono + self.limits.setup_ms_max * MS))
        if self._needs_login(lane.listener, lane.key[2]):
            lane.session.authenticate(SaslLogin(self.logins[lane.listener], self.entropy, now.mono))
        elif (login := lane.login) is not None and login.mechanism:
            credentials = SaslCredentials(login.mechanism, login.username, login.password)
            lane.session.authenticate(SaslLogin(credentials, self.entropy, now.mono))

    def _close(self, lane: _Lane, reason: str, now: Now) -> None:
        """Close a connection from this side."""
        self._closing[lane.conn] = None
        self._effect(Close(lane.conn, reason))
        self._end(lane, reason, now)

    def _end(self, lane: _Lane, reason: str, now: Now) -> None:
        """Drop a connection, and fail all its requests."""
        is_failure = lane.is_open or not lane.is_ready
        asks = [*lane.in_flight, *lane.waiting]
        del self._conns[lane.conn]
        self._sendable.pop(lane.conn, None)
        self._alarms.clear(lane.key)
        lane.in_flight.clear()
        lane.waiting.clear()
        lane.unsent.clear()
        lane.conn = NO_CONNECTION
        lane.active = now.mono
        for ask in asks:
            self._unanswered(ask, f"{_label(lane)}: {reason}")
        if is_failure:
            self._back_off(lane, reason, now)

    def _back_off(self, lane: _Lane, reason: str, now: Now) -> None:
        self.failed += 1
        limits = self.limits
        pause_ms = Backoff(limits.backoff_ms, limits.backoff_ms_max).pause(lane.failures)
        wait_ns = with_jitter(pause_ms * MS, self.entropy.below)
        lane.dial_at = MonoNs(now.mono + wait_ns)
        lane.failures += 1
        lane.failed = reason
        if lane.failures == 1:  # log once per outage
            self._note("warning", "peer lost", lane, reason=reason)

    def _tick_connections(self, now: Now) -> None:
        """Close idle connections, and drop idle lanes."""
        idle_since = now.mono - self.limits.idle_ms_max * MS
        for key, lane in list(self.lanes.items()):
            if lane.active > idle_since or lane.is_open:
                continue
            if lane.is_ready:
                self._close(lane, "nothing was asked for long", now)
            elif lane.conn == NO_CONNECTION:
                del self.lanes[key]
        if self.lanes:
            self._alarms.set(SWEEP, self._next_sweep(now))

    def _next_sweep(self, now: Now) -> MonoNs:
        return MonoNs(now.mono + max(1, self.limits.idle_ms_max // 20) * MS)

    # ---- requests and responses ----------------------------------------------------------------------

    @hot
    def _send(self, lane: _Lane, now: Now) -> None:
        """Send waiting requests, up to the in-flight limit."""
        if (self.logins or lane.login is not None) and lane.waiting and lane.session.is_expiring(now.mono):
            if not lane.in_flight:
                self._begin_setup(lane, now)
                self._effect(Send(lane.conn, [lane.session.login_request()]))
            return
        while lane.waiting and len(lane.in_flight) < self.limits.in_flight_max:
            ask = lane.waiting.popleft()
            try:
                data = lane.session.send(ask.request)
            except LocalProtocolError as error:
                self._unanswered(ask, f"{_label(lane)}: {error}")
                continue
            if isinstance(ask.request, FetchRequest):
                lane.session.frames.limit(FETCH_RESPONSE_BYTES_MAX, "")
            lane.in_flight.append(ask)
            lane.unsent.append(data)
            self._sendable[lane.conn] = lane
            self.has_effects = True

    @hot
    def _received(self, lane: _Lane, event: Received | Filled, now: Now) -> None:
        session = lane.session
        frames = session.frames
        try:
            complete_frames = frames.receive(event.data) if isinstance(event, Received) else frames.filled()
            for frame in complete_frames:
                self._answered(lane, frame, now)
        except RemoteProtocolError as error:
            self._violated(lane, error, now)
            return
        if lane.key[2] == SASL_PROBE.lane and lane.is_ready:
            self._close(lane, "the probe is answered", now)
        if lane.is_ready:  # otherwise the ApiVersions response or the login is incomplete
            self._send(lane, now)
        if frames.is_mid_frame and lane.conn != NO_CONNECTION:
            buffer = frames.wanted()
            if buffer is not None:
                self._effect(Fill(lane.conn, buffer))

    @hot
    def _answered(self, lane: _Lane, frame: memoryview, now: Now) -> None:
        """Handle one response: a step of the connection's setup, or the answer to the oldest request in flight."""
        was_ready, was_logged_in = lane.is_ready, lane.session.is_ready
        version, body = lane.session.response(frame)
        lane.active = now.mono
        if was_ready:
            self._complete(lane.in_flight.popleft(), version, body)
        else:
            self._continue_setup(lane, version, body, was_logged_in=was_logged_in)

    def _violated(self, lane: _Lane, error: RemoteProtocolError, now: Now) -> None:
        name = "login refused" if isinstance(error, LoginRefused) else "protocol violation"
        is_same_failure = lane.failures > 0 and lane.failed == f"{name}: {error}"
        is_repeated_refusal = isinstance(error, LoginRefused) and is_same_failure
        if not is_repeated_refusal:
            self._note("warning", name, lane, reason=str(error))
        self._close(lane, f"{name}: {error}", now)

    def _continue_setup(self, lane: _Lane, version: int, body: Message, *, was_logged_in: bool) -> None:
        if was_logged_in:
            self._choose_transport(lane, body)
        elif not lane.is_ready:
            self._effect(Send(lane.conn, [_setup_request(lane.session)]))
            return
        # Kafka allows only one ApiVersions before a login, so the setup's response answers the probes too.
        while lane.key[2] == SASL_PROBE.lane and lane.waiting:
            self._complete(lane.waiting.popleft(), version, body)
        self._alarms.clear(lane.key)
        if lane.failures:
            self._note("info", "peer reached", lane, failures=lane.failures)
        lane.failures = 0

    def _choose_transport(self, lane: _Lane, response: Message) -> None:
        """Take the response to the request for UCX. A node that does not know the field has skipped it."""
        assert isinstance(response, ApiVersionsResponse)
        lane.wants_ucx = False
        if response.transport == UCX:
            self._effect(Upgrade(lane.conn, self.ucx_poll_us))
        else:
            self._note(
                "info", "connection stays on TCP", lane, why="the peer does not offer UCX to this node"
            )

    @hot
    def _complete(self, ask: Ask, version: int, body: Message) -> None:
        self._finish(ask)
        self._answers.append(Answered(ask.token, version, body))

    def _overdue(self, lane: _Lane, token: Token, now: Now) -> None:
        """Handle the timeout of a request: fail it alone if it is unsent, and otherwise close its connection."""
        waiting = next((ask for ask in lane.waiting if ask.token == token), None)
        if waiting is not None:
            lane.waiting.remove(waiting)
            self._unanswered(waiting, f"{_label(lane)}: not sent within {waiting.timeout_ms} ms")
            return
        late = next(ask for ask in lane.in_flight if ask.token == token)
        request_name = type(late.request).__name__
        self._close(lane, f"no answer to {request_name} within {late.timeout_ms} ms", now)

    def _refuse(self, ask: Ask, reason: str) -> None:
        """Fail a request that was not queued."""
        self._answers.append(Unanswered(ask.token, reason))

    def _unanswered(self, ask: Ask, reason: str) -> None:
        self._finish(ask)
        self._answers.append(Unanswered(ask.token, reason))

    @hot
    def _finish(self, ask: Ask) -> None:
        del self._asked[ask.token]
        self._timeouts.finish(Ticket(ask.token))

    def _effect(self, effect: Effect) -> None:
        self._effects.append(effect)
        self.has_effects = True

    def _note(self, level: str, name: str, lane: _Lane, **fields: object) -> None:
        host, port, lane_name = lane.key
        self._effect(Note(level, name, {"host": host, "port": port, "lane": lane_name, **fields}))


def _setup_request(session: ClientSession) -> bytes:
    """Encode the next step of the login, or after it the request for UCX."""
    if not session.is_ready:
        return session.login_request()
    request = ApiVersionsRequest(client_software_name="rafka", client_software_version="node", transport=UCX)
    return session.send(request, version=TAGGED_VERSION)


def _label(lane: _Lane) -> str:
    host, port, name = lane.key
    return f"{host}:{port} ({name})"
