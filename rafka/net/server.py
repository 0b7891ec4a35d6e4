"""The server: a node with protocol sessions around it, which turns bytes into requests and replies into bytes.

This is the state machine that an I/O driver or the simulator runs. It does no I/O itself: it takes *events*, such
as received bytes, and returns *effects*, such as Send, at the end of each *turn* of the event loop. It knows no wire
format. A request takes this way:

    Received ──▶ session ──▶ request queue ──▶ node ──▶ Reply ──▶ session ──▶ one Send per turn and connection
                 decodes     waits for the                        encodes, and
                             scheduler                            keeps the order

Other events and effects pass through. Requests to other nodes go through `peers.py`, whose connections have negative
ids. The server itself decides three things:

- **Whether to accept a connection** (`connection_counts.py`).
- **Whether to read from it.** `connection.py` lists the reasons not to, and `memory_pool.py` has the rules for memory.
- **When to close it:** after a protocol violation, when it is idle, and when it holds memory that others need and
  makes no progress.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Generic, TypeVar

from rafka.core.effects import Ask, Close, Effect, Fill, Limit, Mute, Note, Reply, Send
from rafka.core.errors import LocalProtocolError, RemoteProtocolError
from rafka.core.events import Blocked, Connected, Dialled, Disconnected, Event, Filled, Received
from rafka.core.machine import Entropy, Machine, bind
from rafka.core.plain_produce import Acknowledge, PlainProduce
from rafka.core.scheduler import Scheduler
from rafka.core.shape import field, mutable, value
from rafka.core.time_units import MS
from rafka.core.types import ConnId, MonoNs, Now, WallMs
from rafka.net.client_warnings import ClientWarnings
from rafka.net.connection import (
    BACKLOG,
    MUTED,
    NO_ROOM_FOR_REQUEST,
    OVER_MEMORY_SHARE,
    TOO_MANY_REQUESTS,
    WAITS_FOR_DISK,
    WAITS_FOR_SCHEDULER,
    Connection,
)
from rafka.net.connection_counts import ConnectionCounts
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
    """max.connections. The node can replace this limit and the next with a `Limit`."""
    connections_per_ip_max: int = (1 << 31) - 1
    """max.connections.per.ip."""
    unanswered_max: int = 128
    """The most unanswered requests of a connection. This bounds the responses for a client that does not read."""
    produces_max: int = 0
    """Up to this many produces in progress do not count against `unanswered_max`.

    A diskless topic keeps each for a long time, and librdkafka sends one for each partition.
    """
    frame_bytes_max: int = 100 << 20
    """socket.request.max.bytes. A larger frame ends its connection."""
    queued_bytes_max: int = 256 << 20
    """queued.max.request.bytes: the memory of all requests together."""
    idle_ms_max: int = 600_000
    """connections.max.idle.ms: the longest time without a byte from the client and without an open request.

    A frame that has begun must be complete within that time too.
    """

    @property
    def of_connections(self) -> Limit:
        """The static limits on the number of connections."""
        return Limit(self.connections_max, self.connections_per_ip_max, ())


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
    """The node's scheduler. It shares the one thread among *accounts*, which are queues of work: one per connection."""
    room: MemoryPool = field(init=False)
    """The memory for requests. It knows a request by its sequence number in its session, which counts from 1.

    By connection, its `under_way` has the charge for an incomplete request, `whole` those for complete but unanswered
    ones, and `waiting` the bytes that a paused connection lacks.
    """
    _connections: dict[ConnId, Connection] = field(factory=dict)
    _counts: ConnectionCounts = field(factory=ConnectionCounts)
    _effects: list[Effect] = field(factory=list)
    _complaints: ClientWarnings = field(factory=ClientWarnings)
    _sendable: dict[ConnId, Connection] = field(factory=dict)
    """The connections that have made progress in this turn: they may have answers to send, and may be read again."""
    _waiting_for_disk: dict[ConnId, Connection] = field(factory=dict)
    """The connections with the pause reason WAITS_FOR_DISK."""
    _released: list[ClientRequest] = field(factory=list)
    """Requests that `request_order.py` held back, and that start in the next turn."""
    _sweep_at: MonoNs | None = None
    """When to look for idle connections next; None: there were no connections at the last look."""
    _now: Now = Now(MonoNs(0), WallMs(0))
    """The time of the last tick."""
    accepted: int = 0
    """How many connections were accepted so far. `refused` counts those that met a limit."""
    refused: int = 0

    def __attrs_post_init__(self) -> None:
        self.room = MemoryPool(self.limits.queued_bytes_max)

    # ---- the machine ---------------------------------------------------------------------------------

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
            self._sweep(now)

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
                self._counts.dynamic = effect  # type: ignore[assignment]  # a Limit
        if self.peers is not None and self.peers.has_effects:
            self._effects += self.peers.drain()
        self.room.node_holds(self.scheduler.batch_bytes)
        if self.scheduler.released_bytes:
            self._review_producers()
        for connection in self._sendable.values():
            if not connection.is_closing:
                self._send_answers(connection)
        self._sendable.clear()
        if self._waiting_for_disk and not self.room.is_disk_behind:
            self._resume_producers()
        if self.room.waiting:
            self._admit_waiting_frames()
        # The node fills `released_bytes` only on request, which spares it that work while requests are few and small.
        self.scheduler.reports_releases = bool(self.room.whole) or self.room.is_scarce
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
        assert self._sweep_at is not None or not self._connections
        self._counts.check(len(self._connections), self.limits.of_connections)
        self.room.check()
        for conn, connection in self._connections.items():
            if not connection.is_closing:
                reasons = connection.pause_reasons
                assert bool(reasons & NO_ROOM_FOR_REQUEST) == (conn in self.room.waiting)
                assert bool(reasons & WAITS_FOR_DISK) == (conn in self._waiting_for_disk)
                assert connection.session.frames.rest is None
                assert connection.undecoded is None or reasons & WAITS_FOR_SCHEDULER
        if self.peers is not None:
            self.peers.check()

    # ---- connections ---------------------------------------------------------------------------------

    def _connected(self, event: Connected, now: Now) -> None:
        reached = self._counts.reached_limit(event, len(self._connections), self.limits.of_connections)
        if reached is not None:
            self._refuse(event, *reached, now)
            return
        self.accepted += 1
        protocol = self.listener_protocols.get(event.listener, self.protocol)
        session = protocol.open(event.conn, self.limits.frame_bytes_max)
        self.node.handle(event, now)
        queue = RequestQueue(self.node, self.scheduler.account_of(event.conn), session.may_delay_requests)
        connection = Connection(event.conn, session, event.peer, now.mono, queue)
        self._connections[event.conn] = connection
        if session.has_answers:  # a greeting
            self._sendable[event.conn] = connection
        self._counts.change(event.peer, 1)
        if self._sweep_at is None:
            self._sweep_at = self._next_sweep(now)

    def _refuse(self, event: Connected, setting: str, limit: int, now: Now) -> None:
        self.refused += 1
        self._effects.append(Close(event.conn, f"{setting} is reached"))
        self._effects += self._complaints.of(
            event.peer, "connection refused", now.mono, setting=setting, limit=limit
        )

    def _disconnected(self, event: Disconnected, now: Now) -> None:
        connection = self._connections.get(event.conn)
        if connection is None:
            self._of_peer(event, now)
            return
        while connection.has_input:  # a client need not wait for responses, as with acks=0
            self._serve_input(connection, now)
        del self._connections[event.conn]
        self._sendable.pop(event.conn, None)
        self._waiting_for_disk.pop(event.conn, None)
        self._counts.change(connection.peer, -1)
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

    def _mute(self, mute: Mute) -> None:
        connection = self._connections.get(mute.conn)
        if connection is not None and not connection.is_closing:
            connection.active = self._now.mono
            connection.change_pause_reasons(self._effects, remove=MUTED, add=MUTED if mute.is_muted else 0)

    @hot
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

    # ---- from bytes to requests ----------------------------------------------------------------------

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
        self._decode(connection, event.data, self.limits.unanswered_max - session.unanswered, now)
        # If the session has stopped at its limit and the connection is not paused, running produces have left room.
        while (rest := session.frames.rest) is not None and not connection.is_closing:
            session.frames.rest = None
            self._decode(connection, rest, self.limits.unanswered_max - self._counted(session), now)

    @hot
    def _decode(self, connection: Connection, data: memoryview, requests_max: int, now: Now) -> None:
        """Have a session decode up to `requests_max` requests, but at least one, and pass them on."""
        session = connection.session
        was_mid_frame = session.frames.is_mid_frame
        size_bytes = len(data) + (self._uncharged_bytes(connection) if was_mid_frame else 0)
        session.now = now.mono
        if not self.scheduler.has_room:
            requests_max = min(requests_max, STEP_REQUESTS_MAX)
        try:
            requests = session.receive(data, requests_max if requests_max > 0 else 1)
        except RemoteProtocolError as error:
            self._violated(connection, error, now)
            return
        if requests or not was_mid_frame:
            connection.active = now.mono
        # An incomplete frame has ended if a request came out, even if the same bytes begin the next frame.
        if was_mid_frame and (requests or not session.frames.is_mid_frame):
            self._frame_completed(connection, requests)
        self._pass_on(connection, requests, size_bytes, now)

    def _filled(self, event: Filled, now: Now) -> None:
        """Like `_decode`, for bytes that the driver has received straight into the buffer of an incomplete frame."""
        connection = self._connections.get(event.conn)
        if connection is None or connection.is_closing:
            self._of_peer(event, now)
            return
        connection.session.now = now.mono
        size_bytes = self._uncharged_bytes(connection) + len(connection.session.frames.lent or b"")
        try:
            requests = connection.session.filled()
        except RemoteProtocolError as error:
            self._violated(connection, error, now)
            return
        connection.active = now.mono
        if not connection.session.frames.is_mid_frame:
            self._frame_completed(connection, requests)
        self._pass_on(connection, requests, size_bytes, now)

    @hot
    def _pass_on(
        self, connection: Connection, requests: Sequence[ClientRequest], size_bytes: int, now: Now
    ) -> None:
        """Start the requests that a session has made of `size_bytes`, and pause the connection if it has enough."""
        if self._released:
            self._start_released(now)  # held requests start before new ones
        session, queue = connection.session, connection.queue
        unanswered = session.unanswered
        if requests and unanswered * (size_bytes + REQUEST_OVERHEAD_BYTES) > FREE_BYTES:
            self._charge_memory(connection, len(requests), size_bytes)
        for request in requests:
            # The session keeps a request that must wait for an earlier one, and returns it later for `_released`.
            if session.admission.admits(request):
                queue.add(request, now)
        if session.work_ns:
            queue.charge_session(session.work_ns)
            session.work_ns = 0
        if queue.needs_step and not queue.is_waiting:
            self._schedule(connection)
        if session.frames.is_mid_frame:
            self._continue_frame(connection, now)
        reasons = self._backlog_reasons(connection, unanswered, self.limits.unanswered_max)
        if reasons:
            connection.change_pause_reasons(self._effects, add=reasons)
            connection.keep_undecoded()
            if reasons != WAITS_FOR_SCHEDULER:  # only that wait is sure to be short
                connection.return_undecoded(self._effects)
        if session.has_answers:  # the session has answered a request without the node
            self._sendable[connection.id] = connection

    @hot
    def _backlog_reasons(self, connection: Connection, unanswered: int, limit: int) -> int:
        """Return those of the `BACKLOG` reasons that apply, if `limit` unanswered requests are too many."""
        reasons = WAITS_FOR_SCHEDULER if connection.queue.is_waiting else 0
        if unanswered >= limit and self._counted(connection.session) >= limit:
            reasons |= TOO_MANY_REQUESTS
        if self.room.whole and self.room.must_pause(connection.id):
            reasons |= OVER_MEMORY_SHARE
        return reasons

    def _counted(self, session: Session) -> int:
        """Return how many of a connection's requests count against `unanswered_max`."""
        return session.unanswered - min(session.open_produces, self.limits.produces_max)

    # ---- requests that wait for the scheduler or for earlier requests --------------------------------

    def _schedule(self, connection: Connection) -> None:
        queue = connection.queue
        queue.is_waiting = True
        has_bytes = connection.undecoded is not None or connection.session.frames.rest is not None
        step = bind(self._serve_queue, connection.id)
        queue.account.enqueue(step, STEP_NS if has_bytes else queue.expected_ns)

    def _serve_queue(self, conn: ConnId, _node_time: Now) -> None:
        """Take a connection's step at the scheduler."""
        connection = self._connections.get(conn)
        if connection is None:
            return
        self._serve_input(connection, self._now)
        if connection.has_input:
            self._schedule(connection)
        else:
            connection.queue.is_waiting = False
            self._sendable[conn] = connection  # `drain` reviews its pause reasons

    def _serve_input(self, connection: Connection, now: Now) -> None:
        """Start some of a connection's waiting requests, after decoding more if none is left."""
        if connection.is_muted or connection.is_closing or connection.blocked_bytes:
            connection.return_undecoded(self._effects)
        if connection.undecoded is not None and not connection.queue.needs_step:
            data, connection.undecoded = connection.undecoded, None
            self._decode(
                connection, data, self.limits.unanswered_max - self._counted(connection.session), now
            )
        connection.queue.serve(now)

    def _start_released(self, now: Now) -> None:
        """Start the requests that the last turn's responses released."""
        released, self._released = self._released, []
        for request in released:
            connection = self._connections.get(request.conn)
            if connection is not None and not connection.is_closing:
                connection.queue.add(request, now)
                if connection.queue.needs_step:
                    self._schedule(connection)

    # ---- the memory of requests ----------------------------------------------------------------------

    def _uncharged_bytes(self, connection: Connection) -> int:
        """Return the received bytes of a connection's incomplete frame, less what the pool has charged for it."""
        return connection.session.frames.received_bytes - self.room.under_way.get(connection.id, 0)

    def _charge_memory(self, connection: Connection, count: int, size_bytes: int) -> None:
        """Charge the newest requests of a connection: `size_bytes`, without what is undecoded or begins a frame."""
        session = connection.session
        size_bytes -= len(session.frames.rest or b"") + session.frames.received_bytes
        self.room.received(connection.id, session.count, count, max(size_bytes, 0))
        self.scheduler.reports_releases = True
        connection.queue.account.request_bytes = self.room.held_by(connection.id)

    @hot
    def _review_producers(self) -> None:
        """Release the batches that this turn has appended or refused, and pause their senders if the disk is behind."""
        room, released_bytes = self.room, self.scheduler.released_bytes
        if room.whole:
            for conn, size_bytes in released_bytes.items():
                if conn in room.whole and not self._connections[conn].session.keeps_records:
                    room.appended(conn, size_bytes)
                    self._sendable[conn] = self._connections[conn]
        if room.is_disk_behind:
            for conn in released_bytes:
                if conn in self._connections:
                    self._wait_for_disk(self._connections[conn])
        released_bytes.clear()

    def _wait_for_disk(self, connection: Connection) -> None:
        self._waiting_for_disk[connection.id] = connection
        connection.change_pause_reasons(self._effects, add=WAITS_FOR_DISK)
        self._warn_of_memory(connection, "producer waits for the disk", self._now)

    def _resume_producers(self) -> None:
        for connection in self._waiting_for_disk.values():
            connection.active = self._now.mono  # the wait was not the client's
            connection.change_pause_reasons(self._effects, remove=WAITS_FOR_DISK)
        self._waiting_for_disk.clear()

    def _warn_of_memory(self, connection: Connection, name: str, now: Now) -> None:
        """Log that a connection waits for memory, and what holds the most."""
        holder = None if self.room.is_disk_behind else self.room.largest_holder()
        self._effects += self._complaints.of(
            connection.peer,
            name,
            now.mono,
            setting="queued.max.request.bytes",
            held_by="disk writes" if holder is None else self._connections[holder].peer.rpartition(":")[0],
        )

    def _continue_frame(self, connection: Connection, now: Now) -> None:
        """Ask the driver to receive more of an incomplete frame straight into its buffer, which saves a copy.

        A large frame is first charged to the memory pool, and its connection is paused if the pool refuses it more.
        """
        conn, frames, room = connection.id, connection.session.frames, self.room
        is_large = frames.is_large
        if is_large:
            if conn in room.waiting:
                return
            room.took(conn, frames.held_bytes)  # replaces the frame's earlier charge
            account = connection.queue.account
            account.request_bytes = room.held_by(conn)
            if not room.admits(conn, frames.missing, is_node=self.scheduler.is_of_cluster(account)):
                connection.change_pause_reasons(self._effects, add=NO_ROOM_FOR_REQUEST)
                self._warn_of_memory(connection, "no room for its request", now)
                self._sweep_soon(now)
                return
        buffer = frames.wanted()  # None if lending would not pay, or the driver has the buffer already
        if buffer is not None:
            self._effects.append(Fill(conn, buffer))
            if is_large:
                room.took(conn, frames.held_bytes)  # `wanted` may have enlarged the buffer

    def _frame_completed(self, connection: Connection, requests: Sequence[object]) -> None:
        """Account for a frame that arrived in parts and is now complete: the first of `requests`, if any."""
        # `count` is the sequence number of the last of `requests`, so count back to the first.
        sequence_number = connection.session.count - max(0, len(requests) - 1)
        self.room.ended(connection.id, sequence_number)
        if connection.id in self.room.whole:
            self.scheduler.reports_releases = True
        if connection.pause_reasons:
            connection.change_pause_reasons(self._effects, remove=NO_ROOM_FOR_REQUEST)

    def _admit_waiting_frames(self) -> None:
        """Continue the large frames that waited for memory, as far as it is available."""
        while (conn := self.room.next()) is not None:
            connection = self._connections[conn]
            if not connection.is_closing:
                connection.active = self._now.mono
                self._continue_frame(connection, self._now)
                connection.change_pause_reasons(self._effects, remove=NO_ROOM_FOR_REQUEST)

    # ---- from replies to bytes -----------------------------------------------------------------------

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
            fields: dict[str, object] = {"conn": reply.conn, "reason": str(error)}
            self._effects.append(Note("error", "answer cannot be said", fields))
            refusal = session.error_for(reply.correlation)
            if refusal is None:
                self._close(connection, f"answer cannot be said: {error}")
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

    @hot
    def _send_answers(self, connection: Connection) -> None:
        """Send the responses that may leave, release the memory of their requests, and review the backlog."""
        conn, session = connection.id, connection.session
        pieces = session.drain()
        if pieces:
            self._effects.append(Send(conn, pieces))
        if self.room.whole and conn in self.room.whole:
            # All but the newest `unanswered` requests count as answered.
            self.room.answered(conn, session.count - session.unanswered)
            connection.queue.account.request_bytes = self.room.held_by(conn)
        if connection.pause_reasons & BACKLOG:
            self._review_backlog(connection)

    def _review_backlog(self, connection: Connection) -> None:
        """End the `BACKLOG` reasons that no longer apply. Reading resumes at half the limit of unanswered requests."""
        limit = self.limits.unanswered_max // 2 + 1
        reasons = self._backlog_reasons(connection, connection.session.unanswered, limit)
        if not reasons:
            connection.active = self._now.mono  # the wait was not the client's
        connection.change_pause_reasons(self._effects, remove=BACKLOG, add=reasons)

    # ---- closing -------------------------------------------------------------------------------------

    def _sweep(self, now: Now) -> None:
        """Close the connections that are idle, and those that make no progress with memory that others need."""
        silent_since = now.mono - self.limits.idle_ms_max * MS
        stalled_since = now.mono - STALLED_MS * MS if self.room.waiting else silent_since
        for conn, connection in self._connections.items():
            session, reasons, is_muted = connection.session, connection.pause_reasons, connection.is_muted
            # The open requests of a muted connection neither keep it open nor keep memory from others.
            awaits_answer = session.unanswered > 0 and not (session.frames.is_mid_frame or is_muted)
            if awaits_answer or connection.is_closing or reasons & (NO_ROOM_FOR_REQUEST | WAITS_FOR_DISK):
                continue
            blocks_memory = conn in self.room.under_way or (is_muted and conn in self.room.whole)
            is_clients_delay = is_muted or not reasons
            if connection.active <= silent_since:
                self._close(connection, "idle for connections.max.idle.ms")
            elif connection.active <= stalled_since and blocks_memory and is_clients_delay:
                self._give_up(connection, "its request stands still while others wait for room", now)
        if not self.scheduler.has_response_memory:
            self._close_stalled_readers(now)
        self._sweep_at = self._next_sweep(now) if self._connections else None

    def _close_stalled_readers(self, now: Now) -> None:
        for connection in self._connections.values():
            is_stalled = connection.blocked_bytes > 0 and connection.read_at <= now.mono - STALLED_MS * MS
            if is_stalled and not connection.is_closing:
                self._give_up(connection, "it does not read its responses, whose memory others need", now)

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

    def _violated(self, connection: Connection, error: RemoteProtocolError, now: Now) -> None:
        self._effects += self._complaints.of(
            connection.peer, "protocol violation", now.mono, reason=str(error)
        )
        self._close(connection, f"protocol violation: {error}")

    def _give_up(self, connection: Connection, reason: str, now: Now) -> None:
        self._effects += self._complaints.of(connection.peer, "connection given up", now.mono, reason=reason)
        self._close(connection, reason)

    def _close(self, connection: Connection, reason: str) -> None:
        connection.is_closing = True
        self._effects.append(Close(connection.id, reason))
