"""The server: a node with protocol sessions around it, which turns bytes into requests and replies into bytes.

This is the state machine that an I/O driver or the simulator runs. It does no I/O itself: it takes *events*, such
as received bytes, and returns *effects*, such as Send, at the end of each *turn* of the event loop. It owns the
sessions (`session.py`), back-pressure, limits and idle timeouts of all connections, and knows no wire format.
Requests reach the node as `Requested`; the node's `Reply` effects leave as one `Send` per turn and connection.
Other events and effects pass through.

Limits, with Kafka's setting where there is one:

- `connections_max` (max.connections), `connections_per_ip_max` (max.connections.per.ip): a connection beyond these
  is closed at once and logged. The node can replace both with a `Limit`.
- `unanswered_max`: a connection with this many unanswered requests is not read until half are answered, and surplus
  bytes go back to the driver. This bounds the responses queued for a client that does not read them.
- `produces_max`: up to this many produces in progress do not count against `unanswered_max`. A diskless topic keeps
  each for a long time, and librdkafka sends one for each partition.
- `frame_bytes_max` (socket.request.max.bytes): a larger frame ends its connection.
- `queued_bytes_max` (queued.max.request.bytes): the memory of all requests together; see `memory_pool.py`.
- `idle_ms_max` (connections.max.idle.ms): a connection is closed after this long without a byte from the client and
  without an open request. A frame that has begun must be complete within that time too.

A connection is not read either while its requests wait for the node's scheduler (`request_queue.py`). While the memory
for responses is used up, a client that holds some and has stopped reading is disconnected.

The node *mutes* a connection that is over its quota. A muted connection is not read, and its open requests neither
keep it open nor keep memory from others. Requests to other nodes go through `peers.py`, whose connections have
negative ids. A client's protocol violation ends its own connection and nothing else.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Generic, TypeVar

from rafka.core.effects import Ask, Close, Effect, Fill, Limit, Mute, Note, Pause, Reply, Resume, Send, Unread
from rafka.core.errors import LocalProtocolError, RemoteProtocolError
from rafka.core.events import Blocked, Connected, Dialled, Disconnected, Event, Filled, Received
from rafka.core.machine import Entropy, Machine, bind
from rafka.core.plain_produce import Acknowledge, PlainProduce
from rafka.core.scheduler import Scheduler
from rafka.core.shape import field, mutable, value
from rafka.core.time_units import MS
from rafka.core.types import ConnId, MonoNs, Now, WallMs
from rafka.net.client_warnings import ClientWarnings
from rafka.net.memory_pool import FREE_BYTES, REQUEST_OVERHEAD_BYTES, STALLED_MS, MemoryPool
from rafka.net.request_queue import STEP_NS, RequestQueue
from rafka.net.session import ClientRequest, Session, WireProtocol, wants_no_response
from rafka.speedups import hot

if TYPE_CHECKING:
    from rafka.net.peers import Peers

W = TypeVar("W", bound=WireProtocol)
STEP_REQUESTS_MAX = 32
"""The most requests of a connection that a busy node decodes at a time."""
_SERVER_EFFECTS = frozenset((Acknowledge, Reply, Ask, Mute, Limit))
"""The node's effects that the server carries out itself. It passes all others on to the driver."""


@value
class Limits:
    """The limits of one server; the defaults are those of the settings."""

    connections_max: int = 10_000
    connections_per_ip_max: int = (1 << 31) - 1
    unanswered_max: int = 128
    produces_max: int = 0
    frame_bytes_max: int = 100 << 20
    queued_bytes_max: int = 256 << 20
    idle_ms_max: int = 600_000


class PeersFactory:
    """Creates a node's peer connections on first use, so that a single node never imports them."""

    __slots__ = ("entropy", "idle_ms_max", "name")

    def __init__(self, name: str, entropy: Entropy, idle_ms_max: int) -> None:
        self.name = name
        self.entropy = entropy
        self.idle_ms_max = idle_ms_max

    def peers(self) -> "Peers":
        """Make the connections to other nodes: none yet."""
        from rafka.net.peers import PeerLimits, Peers

        return Peers(self.name, self.entropy, PeerLimits(idle_ms_max=self.idle_ms_max))


@hot
@mutable
class _Connection:
    """The server's state of one client connection."""

    session: Session
    peer: str
    """The client's address, "host:port"."""
    active: MonoNs
    """The last time at which the client began or completed a frame."""
    queue: RequestQueue
    undecoded: memoryview | None = None
    """The received bytes behind the requests in `queue`. Decoded, they would take several times the memory."""
    read_at: MonoNs = MonoNs(0)
    """The last time at which the client is known to have read, while responses wait for it."""
    blocked_bytes: int = 0
    """The memory of those responses."""
    is_paused: bool = False
    """Whether reading has stopped until some of its requests have been started or answered."""
    is_closing: bool = False
    is_muted: bool = False

    @property
    def has_input(self) -> bool:
        """Whether requests or bytes wait for the scheduler."""
        return self.queue.needs_step or self.undecoded is not None


@hot
@mutable
class Server(Generic[W]):
    """The machine that connects clients to `node`, which takes Requested events and emits Reply effects."""

    node: Machine
    protocol: W
    limits: Limits = field(factory=Limits)
    peers: "Peers | None" = None
    """Carries the node's requests to other nodes. While it is None, `peers_factory` creates it at the first Ask."""
    peers_factory: PeersFactory | None = None
    listener_protocols: dict[str, WireProtocol] = field(factory=dict)
    """By listener name, the protocol of its sessions. Other listeners use `protocol`."""
    scheduler: Scheduler = field(factory=Scheduler)
    """The node's scheduler, which has an account for each connection."""
    room: MemoryPool = field(init=False)
    """The memory for requests.

    Its `under_way` has the connections with an incomplete request, `whole` those with complete but unanswered
    ones, and `waiting` those that are paused until memory is free.

    A large request is charged for its buffer while it arrives (`_gather`). Once the request is complete, the charge
    is kept under its sequence number (`_gathered`) until the response leaves (`drain`). Each session numbers its
    requests from 1, and `session.count` is the number of the latest.
    """
    _connections: dict[ConnId, _Connection] = field(factory=dict)
    _effects: list[Effect] = field(factory=list)
    _complaints: ClientWarnings = field(factory=ClientWarnings)
    _per_ip: dict[str, int] = field(factory=dict)
    """The number of connections from each IP address that has any."""
    _sendable: dict[ConnId, _Connection] = field(factory=dict)
    """Connections whose session may have answers to send, in the order they got them."""
    _released: list[ClientRequest] = field(factory=list)
    """Requests that `request_order.py` held back, and that start in the next turn."""
    _sweep_at: MonoNs | None = None
    """When to look for idle connections next; None: there were no connections at the last look."""
    _now: Now = Now(MonoNs(0), WallMs(0))
    """The time of the last tick."""
    accepted: int = 0
    """How many connections were accepted so far. `refused` counts those that met a limit."""
    refused: int = 0
    _dynamic: Limit | None = None
    """The connection limits that the node last set in place of those in `limits`."""

    def __attrs_post_init__(self) -> None:
        self.room = MemoryPool(self.limits.queued_bytes_max)

    @hot
    def handle(self, event: Event, now: Now) -> None:
        """Handle a connection event, and pass any other to the node."""
        kind = type(event)
        if kind is Received:
            self._received(event, now)  # type: ignore[arg-type]  # here and below: `kind` has the type
        elif kind is Filled:
            self._filled(event, now)  # type: ignore[arg-type]
        elif kind is Connected:
            self._connected(event, now)  # type: ignore[arg-type]
        elif kind is Disconnected:
            self._disconnected(event, now)  # type: ignore[arg-type]
        elif kind is Blocked:
            self._blocked(event, now)  # type: ignore[arg-type]
        elif kind is Dialled:
            self._of_peer(event, now)  # type: ignore[arg-type]
        else:
            self.node.handle(event, now)

    @hot
    def tick(self, now: Now) -> None:
        """Tick the protocols, the peers and the node, and close idle connections."""
        self.protocol.tick(now.mono)
        if self.listener_protocols:
            for protocol in self.listener_protocols.values():
                protocol.tick(now.mono)
        self._now = now
        if self.peers is not None and self.peers.lanes:
            for event in self.peers.tick(now):
                self.node.handle(event, now)
        if self._released:
            self._start_released(now)
        self.node.tick(now)
        if self._sweep_at is not None and self._sweep_at <= now.mono:
            self._tick_connections(now)

    @hot
    def drain(self) -> list[Effect]:
        """Return the turn's effects: the node's own, then one Send per connection with responses."""
        for effect in self.node.drain():
            kind = type(effect)
            if kind not in _SERVER_EFFECTS:
                self._effects.append(effect)
            elif isinstance(effect, Acknowledge):
                self._acknowledge(effect.produces)
            elif kind is Reply:
                answer = self._answer  # a direct call would bypass the simulator's override
                answer(effect)  # type: ignore[arg-type]  # here and below: `kind` has the type
            elif kind is Ask:
                self._ask(effect)  # type: ignore[arg-type]
            elif kind is Mute:
                self._mute(effect)  # type: ignore[arg-type]
            else:
                self._dynamic = effect  # type: ignore[assignment]  # a Limit
        if self.peers is not None and self.peers.has_effects:
            self._effects += self.peers.drain()
        for conn, connection in self._sendable.items():
            if connection.is_closing:
                continue
            session = connection.session
            pieces = session.drain()
            if pieces:
                self._effects.append(Send(conn, pieces))
            if self.room.whole and conn in self.room.whole:
                # All but the newest `unanswered` requests count as answered, so their memory is released.
                self.room.answered(conn, session.count - session.unanswered)
                connection.queue.account.request_bytes = self.room.held_by(conn)
            if connection.is_paused:
                self._resume(conn, connection)
        self._sendable.clear()
        if self.room.waiting:
            self._resume_waiting()
        effects, self._effects = self._effects, []
        return effects

    @hot
    def deadline(self) -> MonoNs | None:
        """Return the earliest deadline of the node, the peers and the idle check."""
        if self._released:
            return MonoNs(0)
        deadline_at = self.node.deadline()
        if self._sweep_at is not None and (deadline_at is None or self._sweep_at < deadline_at):
            deadline_at = self._sweep_at
        if self.peers is not None and self.peers.lanes:
            peers_at = self.peers.deadline()
            if peers_at is not None and (deadline_at is None or peers_at < deadline_at):
                return peers_at
        return deadline_at

    @property
    def connections(self) -> int:
        """How many connections are served now."""
        return len(self._connections)

    def check(self) -> None:
        """Assert the invariants that hold between turns."""
        assert not self._effects
        assert not self._sendable
        assert sum(self._per_ip.values()) == len(self._connections)
        assert all(self._per_ip.values())
        if self._dynamic is None:  # open connections outlast a lowered limit
            assert len(self._connections) <= self.limits.connections_max
            assert all(count <= self.limits.connections_per_ip_max for count in self._per_ip.values())
        assert self._sweep_at is not None or not self._connections
        self.room.check()
        if self.peers is not None:
            self.peers.check()

    def _connected(self, event: Connected, now: Now) -> None:
        ip = _ip(event.peer)
        total_max, per_ip_max = self._limits_at(event.local_port)
        if len(self._connections) >= total_max:
            self._refuse(event, "max.connections", total_max, now)
            return
        if self._per_ip.get(ip, 0) >= per_ip_max:
            self._refuse(event, "max.connections.per.ip", per_ip_max, now)
            return
        self.accepted += 1
        protocol = self.listener_protocols.get(event.listener, self.protocol)
        session = protocol.open(event.conn, self.limits.frame_bytes_max)
        self.node.handle(event, now)
        queue = RequestQueue(self.node, self.scheduler.account_of(event.conn), session.may_delay_requests)
        connection = self._connections[event.conn] = _Connection(session, event.peer, now.mono, queue)
        if session.has_answers:  # a greeting
            self._sendable[event.conn] = connection
        self._count(ip, 1)
        if self._sweep_at is None:
            self._sweep_at = self._next_sweep(now)

    def _limits_at(self, port: int) -> tuple[int, int]:
        """Return max.connections and max.connections.per.ip for a new connection to a port."""
        dynamic = self._dynamic
        limits: list[Limit | Limits] = [dynamic or self.limits]
        if dynamic is not None and port in dynamic.protected_ports:
            # On a controller's port the static limits are a minimum: undoing too low a limit needs the quorum.
            limits.append(self.limits)
        total_max = max(limit.connections_max for limit in limits)
        per_ip_max = max(limit.connections_per_ip_max for limit in limits)
        return total_max, per_ip_max

    def _disconnected(self, event: Disconnected, now: Now) -> None:
        connection = self._connections.get(event.conn)
        if connection is None:
            self._of_peer(event, now)
            return
        while connection.has_input:  # a client need not wait for responses, as with acks=0
            self._serve_input(event.conn, connection, now)
        del self._connections[event.conn]
        self._sendable.pop(event.conn, None)
        self._count(_ip(connection.peer), -1)
        self.room.left(event.conn)
        connection.queue.account.hold_responses(-connection.blocked_bytes)
        released = [request for request in self._released if request.conn == event.conn]
        for request in [*filter(wants_no_response, released), *connection.session.close()]:
            self.node.handle(request, now)
        self.node.handle(event, now)

    def _blocked(self, event: Blocked, now: Now) -> None:
        connection = self._connections.get(event.conn)
        if connection is not None:
            connection.queue.account.hold_responses(event.memory_bytes - connection.blocked_bytes)
            connection.blocked_bytes = event.memory_bytes
            connection.read_at = now.mono
            self._sweep_soon(now)

    def _of_peer(self, event: Dialled | Received | Filled | Disconnected, now: Now) -> None:
        """Handle an event of a peer connection; ignore one of a closed client connection."""
        if event.conn >= 0:
            return
        assert self.peers is not None, "only peer connections are dialled"
        for answer in self.peers.handle(event, now):
            self.node.handle(answer, now)

    def _ask(self, ask: Ask) -> None:
        if self.peers is None:
            assert self.peers_factory is not None, "this node has no peers"
            self.peers = self.peers_factory.peers()
        self.peers.ask(ask, self._now)

    def _refuse(self, event: Connected, setting: str, limit: int, now: Now) -> None:
        self.refused += 1
        self._effects.append(Close(event.conn, f"{setting} is reached"))
        self._effects += self._complaints.of(
            event.peer, "connection refused", now.mono, setting=setting, limit=limit
        )

    def _count(self, ip: str, change: int) -> None:
        count = self._per_ip.get(ip, 0) + change
        if count:
            self._per_ip[ip] = count
        else:
            del self._per_ip[ip]

    def _counted(self, session: Session) -> int:
        """Return how many of a connection's requests count against `unanswered_max`."""
        return session.unanswered - min(session.open_produces, self.limits.produces_max)

    @hot
    def _received(self, event: Received, now: Now) -> None:
        connection = self._connections.get(event.conn)
        if connection is None or connection.is_closing:
            self._of_peer(event, now)  # or bytes that were on their way when we closed
            return
        if connection.undecoded is not None:  # these bytes were on their way when it was paused
            connection.undecoded = memoryview(bytearray(connection.undecoded) + event.data)
            return
        session = connection.session
        self._take(event.conn, connection, event.data, self.limits.unanswered_max - session.unanswered, now)
        # `rest` is what the session has left unread at its limit. Running produces may leave room for more.
        # Once `_pass_on` pauses the connection, it takes `rest` away, which ends this loop.
        while (rest := session.frames.rest) is not None and not connection.is_closing:
            session.frames.rest = None
            self._take(event.conn, connection, rest, self.limits.unanswered_max - self._counted(session), now)

    @hot
    def _take(self, conn: ConnId, connection: _Connection, data: memoryview, free: int, now: Now) -> None:
        """Give received bytes to a session, and start its requests. `free` is how many more it may have unanswered."""
        session = connection.session
        was_mid_frame = session.frames.is_mid_frame
        size_bytes = len(data) + (self._uncharged_bytes(conn, session) if was_mid_frame else 0)
        session.now = now.mono
        if not self.scheduler.has_room:
            free = min(free, STEP_REQUESTS_MAX)
        try:
            requests = session.receive(data, free if free > 0 else 1)
        except RemoteProtocolError as error:
            self._violated(conn, connection, error, now)
            return
        if requests or not was_mid_frame:
            connection.active = now.mono
        # An incomplete frame has ended if a request came out, even if the same bytes begin the next frame.
        if was_mid_frame and (requests or not session.frames.is_mid_frame):
            self._gathered(conn, connection, requests)
        self._pass_on(conn, connection, requests, size_bytes, now)

    def _uncharged_bytes(self, conn: ConnId, session: Session) -> int:
        """Return the memory of a connection's incomplete frame, unless the pool counts it already."""
        return 0 if conn in self.room.under_way else session.frames.held_bytes

    def _filled(self, event: Filled, now: Now) -> None:
        """Like `_take`, for bytes that the driver has received straight into the buffer that `_gather` lent it."""
        connection = self._connections.get(event.conn)
        if connection is None or connection.is_closing:
            self._of_peer(event, now)
            return
        connection.session.now = now.mono
        size_bytes = self._uncharged_bytes(event.conn, connection.session)
        try:
            requests = connection.session.filled()
        except RemoteProtocolError as error:
            self._violated(event.conn, connection, error, now)
            return
        connection.active = now.mono
        if not connection.session.frames.is_mid_frame:
            self._gathered(event.conn, connection, requests)
        self._pass_on(event.conn, connection, requests, size_bytes, now)

    @hot
    def _pass_on(
        self,
        conn: ConnId,
        connection: _Connection,
        requests: Sequence[ClientRequest],
        size_bytes: int,
        now: Now,
    ) -> None:
        """Start the requests that a session has made of `size_bytes`, and pause the connection if it has enough."""
        if self._released:
            self._start_released(now)  # held requests start before new ones
        session, queue = connection.session, connection.queue
        for request in requests:
            # The session keeps a request that must wait for an earlier one, and returns it later for `_released`.
            if session.admission.admits(request):
                queue.add(request, now)
        if session.work_ns:
            queue.charge_session(session.work_ns)
            session.work_ns = 0
        if queue.needs_step and not queue.is_waiting:
            self._schedule(conn, connection)
        unanswered, limit = session.unanswered, self.limits.unanswered_max
        if requests and unanswered * (size_bytes + REQUEST_OVERHEAD_BYTES) > FREE_BYTES:
            self._charge_memory(conn, connection, len(requests), size_bytes)
        if session.frames.is_mid_frame:
            self._gather(conn, connection, now)
        is_full = unanswered >= limit and self._counted(session) >= limit
        is_full = is_full or (self.room.held > 0 and self.room.must_pause(conn))
        if is_full or queue.is_waiting:
            self._pause(conn, connection)
            if is_full:
                self._give_back(conn, connection)
        if session.has_answers:  # the session has answered a request without the node
            self._sendable[conn] = connection

    def _charge_memory(self, conn: ConnId, connection: _Connection, count: int, size_bytes: int) -> None:
        """Charge the newest requests of a connection, which were made of at most `size_bytes`."""
        session = connection.session
        cost = count * REQUEST_OVERHEAD_BYTES + size_bytes - len(session.frames.rest or b"")
        self.room.received(conn, session.count, cost)
        connection.queue.account.request_bytes += cost

    def _pause(self, conn: ConnId, connection: _Connection) -> None:
        """Stop reading from a connection, and keep the bytes that its session has left."""
        if not connection.is_paused:
            connection.is_paused = True
            self._effects.append(Pause(conn))
        frames = connection.session.frames
        connection.undecoded, frames.rest = frames.rest, None

    def _give_back(self, conn: ConnId, connection: _Connection) -> None:
        """Return a connection's undecoded bytes to the driver, which delivers them again after a Resume."""
        if connection.undecoded is not None:
            self._effects.append(Unread(conn, connection.undecoded))
            connection.undecoded = None

    def _schedule(self, conn: ConnId, connection: _Connection) -> None:
        queue = connection.queue
        queue.is_waiting = True
        has_backlog = connection.undecoded is not None or connection.session.frames.rest is not None
        queue.account.enqueue(bind(self._serve_queue, conn), STEP_NS if has_backlog else queue.expected_ns)

    def _serve_queue(self, conn: ConnId, _node_time: Now) -> None:
        """Take a connection's step at the scheduler."""
        connection = self._connections.get(conn)
        if connection is None:
            return
        self._serve_input(conn, connection, self._now)
        if connection.has_input:
            self._schedule(conn, connection)
        else:
            connection.queue.is_waiting = False
            self._sendable[conn] = connection  # `drain` resumes it

    def _serve_input(self, conn: ConnId, connection: _Connection, now: Now) -> None:
        """Start some of a connection's waiting requests, after decoding more if none is left."""
        if connection.is_muted or connection.is_closing or connection.blocked_bytes:
            self._give_back(conn, connection)
        if connection.undecoded is not None and not connection.queue.needs_step:
            data, connection.undecoded = connection.undecoded, None
            self._take(
                conn,
                connection,
                data,
                self.limits.unanswered_max - self._counted(connection.session),
                now,
            )
        connection.queue.serve(now)

    def _gather(self, conn: ConnId, connection: _Connection, now: Now) -> None:
        """Ask the driver to receive more of an incomplete frame straight into its buffer, which saves a copy.

        A large frame is first charged to the memory pool, and its connection is paused if the pool refuses it more.
        """
        frames, room = connection.session.frames, self.room
        is_large = frames.is_large
        if is_large:
            if conn in room.waiting:
                return
            room.took(conn, frames.held_bytes)  # replaces the frame's earlier charge
            account = connection.queue.account
            account.request_bytes = room.held_by(conn)
            if not room.admits(conn, frames.missing, is_node=self.scheduler.is_of_cluster(account)):
                # The refusal has put the connection into `room.waiting`, from where `_resume_waiting` continues.
                self._effects.append(Pause(conn))
                self._effects += self._complaints.of(
                    connection.peer, "no room for its request", now.mono, setting="queued.max.request.bytes"
                )
                self._sweep_soon(now)
                return
        buffer = frames.wanted()  # None if lending would not pay, or the driver has the buffer already
        if buffer is not None:
            self._effects.append(Fill(conn, buffer))
            if is_large:
                room.took(conn, frames.held_bytes)  # `wanted` may have enlarged the buffer

    def _gathered(self, conn: ConnId, connection: _Connection, requests: Sequence[object]) -> None:
        """Account for a frame that arrived in parts and is now complete: the first of `requests`, if any."""
        # `count` is the sequence number of the last of `requests`, so count back to the first.
        sequence_number = connection.session.count - max(0, len(requests) - 1)
        # `ended` returns whether the connection was waiting for memory, which a complete frame no longer needs.
        if self.room.ended(conn, sequence_number) and not (connection.is_paused or connection.is_muted):
            self._effects.append(Resume(conn))

    def _resume_waiting(self) -> None:
        """Resume the connections that waited for memory, as far as it is available."""
        while (conn := self.room.next()) is not None:
            connection = self._connections[conn]
            if connection.is_closing:
                continue
            connection.active = self._now.mono
            self._gather(conn, connection, self._now)
            if not (connection.is_paused or connection.is_muted):
                self._effects.append(Resume(conn))

    def _start_released(self, now: Now) -> None:
        """Start the requests that the last turn's responses released."""
        released, self._released = self._released, []
        for request in released:
            connection = self._connections.get(request.conn)
            if connection is not None and not connection.is_closing:
                connection.queue.add(request, now)
                if connection.queue.needs_step:
                    self._schedule(request.conn, connection)

    @hot
    def _answer(self, reply: Reply) -> None:
        connection = self._connections.get(reply.conn)
        if connection is None:
            return  # it went away before its answer came
        session = connection.session
        try:
            released = session.answer(reply.correlation, reply.body)
        except LocalProtocolError as error:
            # A bug of this broker. The client gets an error in place of its answer, or else loses its connection.
            self._note("error", "answer cannot be said", conn=reply.conn, reason=str(error))
            refusal = session.error_for(reply.correlation)
            if refusal is None:
                self._close(reply.conn, connection, f"answer cannot be said: {error}")
                return
            released = session.answer(reply.correlation, refusal)
        if released:
            self._released += released
        self._sendable[reply.conn] = connection

    @hot
    def _acknowledge(self, produces: Sequence[PlainProduce]) -> None:
        """Answer committed plain produces (`core/plain_produce.py`)."""
        connections = self._connections
        for produce in produces:
            conn = produce.conn
            connection = connections.get(conn)
            if connection is None:
                continue  # it went away before its answer came
            released = connection.session.acknowledge(produce)
            if released:
                self._released += released
            self._sendable[conn] = connection

    def _resume(self, conn: ConnId, connection: _Connection) -> None:
        if connection.queue.is_waiting or self.room.must_pause(conn):
            return
        if self._counted(connection.session) <= self.limits.unanswered_max // 2:
            connection.is_paused = False
            connection.active = self._now.mono  # the wait was not the client's
            if conn not in self.room.waiting and not connection.is_muted:
                self._effects.append(Resume(conn))

    def _mute(self, mute: Mute) -> None:
        connection = self._connections.get(mute.conn)
        if connection is None or connection.is_closing:
            return
        connection.is_muted = mute.is_muted
        connection.active = self._now.mono
        if mute.is_muted:
            self._effects.append(Pause(mute.conn))
        elif not connection.is_paused and mute.conn not in self.room.waiting:
            self._effects.append(Resume(mute.conn))

    def _violated(self, conn: ConnId, connection: _Connection, error: RemoteProtocolError, now: Now) -> None:
        self._effects += self._complaints.of(
            connection.peer, "protocol violation", now.mono, reason=str(error)
        )
        self._close(conn, connection, f"protocol violation: {error}")

    def _close(self, conn: ConnId, connection: _Connection, reason: str) -> None:
        connection.is_closing = True
        self._effects.append(Close(conn, reason))

    def _tick_connections(self, now: Now) -> None:
        """Close the connections that are idle, and those that hold memory without progress while others wait for
        it.
        """
        silent_since = now.mono - self.limits.idle_ms_max * MS
        stalled_since = now.mono - STALLED_MS * MS if self.room.waiting else silent_since
        for conn, connection in self._connections.items():
            session = connection.session
            is_waiting_for_us = session.unanswered > 0 and not (
                session.frames.is_mid_frame or connection.is_muted
            )
            if is_waiting_for_us or connection.is_closing or conn in self.room.waiting:
                continue
            is_muted = connection.is_muted
            blocks_memory = conn in self.room.under_way or (is_muted and conn in self.room.whole)
            is_clients_delay = is_muted or not connection.is_paused
            if connection.active <= silent_since:
                self._close(conn, connection, "idle for connections.max.idle.ms")
            elif connection.active <= stalled_since and blocks_memory and is_clients_delay:
                self._give_up(conn, connection, "its request stands still while others wait for room", now)
        if not self.scheduler.has_response_memory:
            self._close_stalled_readers(now)
        self._sweep_at = self._next_sweep(now) if self._connections else None

    def _close_stalled_readers(self, now: Now) -> None:
        for conn, connection in self._connections.items():
            is_stalled = connection.blocked_bytes > 0 and connection.read_at <= now.mono - STALLED_MS * MS
            if is_stalled and not connection.is_closing:
                self._give_up(
                    conn, connection, "it does not read its responses, whose memory others need", now
                )

    def _give_up(self, conn: ConnId, connection: _Connection, reason: str, now: Now) -> None:
        self._effects += self._complaints.of(connection.peer, "connection given up", now.mono, reason=reason)
        self._close(conn, connection, reason)

    def _sweep_soon(self, now: Now) -> None:
        """Bring the next idle check forward, if memory has become scarce."""
        assert self._sweep_at is not None, "a client is connected"
        self._sweep_at = min(self._sweep_at, self._next_sweep(now))

    def _next_sweep(self, now: Now) -> MonoNs:
        """Return the time of the next idle check. With ten checks per limit, a connection lives at most 10% too
        long.
        """
        limit_ms = self.limits.idle_ms_max
        if self.room.waiting or not self.scheduler.has_response_memory:
            limit_ms = min(limit_ms, STALLED_MS)
        return MonoNs(now.mono + max(1, limit_ms // 10) * MS)

    def _note(self, level: str, name: str, **fields: object) -> None:
        self._effects.append(Note(level, name, fields))


def _ip(peer: str) -> str:
    return peer.rpartition(":")[0]
