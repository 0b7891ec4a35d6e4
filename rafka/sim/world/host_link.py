"""A connection between two hosts: two ends, each in the network of its own process and each the other's peer.

Bytes leave one end as they would for a client, delayed and in pieces, and enter the other end's receive buffer.
They wait there until the process reads. The buffer is bounded, so a peer that does not read blocks the sender. A
close arrives after all bytes sent before it.

The dialling end exists from the start and can queue data. It is established once the other host has accepted.

From `SimConnection`, each end inherits `_up`, its receive buffer, and `_down`, its queue of outbound data. Its
`quality` has the delays and faults of both directions. An end that `is_cut` can no longer reach its peer.
"""

from rafka.core.time_units import MS
from rafka.core.types import ConnId
from rafka.sim.world.network import Direction, Network, Quality, SimConnection
from rafka.sim.world.process import ProcessHost

WINDOW_BYTES = 256 * 1024
"""The size of the receive buffer."""


class NoPeer:
    """The peer of an end that is not established yet."""

    def __init__(self, entity: str) -> None:
        self.entity = entity

    def received(self, wire: SimConnection, data: bytes) -> None:
        """Fail: an end sends nothing before it is established."""
        raise AssertionError(f"{len(data)} bytes left connection {wire.conn}, which is not established")

    def lost(self, wire: SimConnection) -> None:
        """Ignore the end of the connection."""


class HostConnection(SimConnection):
    """One end of a connection between hosts. It is also the `Peer` of the other end, under its host's name."""

    __slots__ = (
        "entity",
        "far_quality",
        "host",
        "is_blocked",
        "is_established",
        "is_stopped",
        "port",
        "reason",
    )

    def __init__(self, conn: ConnId, network: Network, quality: Quality, host: ProcessHost, to: str) -> None:
        super().__init__(conn, NoPeer(to), network, quality)
        # The connection's number in the trace. The top bit and the host number keep it apart from others.
        self.mark = (host.number << 24 | abs(conn)) & 0x7FFF_FFFF | 0x8000_0000
        self.host = host
        self.entity = host.name
        self.far_quality = quality
        """The quality of the other end, which is drawn before that end exists."""
        self.is_established = False
        self.is_blocked = False
        """Whether sending waits, because the peer's receive buffer is full or a fault has stopped this end."""
        self.is_stopped = False
        """Whether a fault blocks all outbound data; see `stop`."""
        self.port = 0
        """The port that this end dialled; 0 for an accepted end."""
        self.reason = ""
        """The reason why the connection ended."""

    @property
    def outbound(self) -> Direction:
        """The outbound direction."""
        return self.quality.down

    def establish(self, far: "HostConnection") -> None:
        """Establish the connection."""
        self.peer = far
        self.is_established = True
        self._transfer_soon()

    # ---- events from the other end -------------------------------------------------------------------

    def received(self, wire: SimConnection, data: bytes) -> None:
        """Buffer bytes from the other end."""
        if self.is_open:
            self._up += data
            if self._may_receive and not self._delivering:
                self.deliver()
        elif not self.is_cut and not self.host.is_unreachable and isinstance(wire, HostConnection):
            wire.reset_soon()  # a kernel resets an unknown connection

    def lost(self, wire: SimConnection) -> None:
        """Handle the close of the other end: a reset at once, a normal close after all its data."""
        if isinstance(wire, HostConnection) and wire.reason.startswith("reset"):
            self.end("reset by peer")
        else:
            self.hang_up()

    def reset_soon(self) -> None:
        """Schedule a reset of the connection."""
        self._network.later(_reset, self, 1)

    @property
    def is_full(self) -> bool:
        """Whether the receive buffer is full."""
        return self.is_open and len(self._up) >= WINDOW_BYTES

    def unblock(self) -> None:
        """Resume sending."""
        if self.is_blocked:
            self.is_blocked = False
            self._transfer_soon()

    # ---- actions of the process, and faults ----------------------------------------------------------

    def close(self, reason: str) -> None:
        """Close once all queued data is sent, or is blocked in the kernel."""
        if not self.is_established:
            self.end(reason)
            return
        if self.closing is None and (self.outbound.is_held or self.is_blocked):
            self.closing = reason
            self._network.later(_finish_close, self, 1 + self._network.below(MS))
            return
        super().close(reason)

    def process_died(self, reason: str) -> None:
        """Handle the death of the process: the kernel closes the connection, or resets it if data is unread."""
        self.end(reason if not self._up else "reset: " + reason)

    def end(self, reason: str) -> None:
        """End the connection. The notice travels to the other end like data, so a network partition delays it."""
        if not self.is_open:
            return
        self.is_open = False
        self.reason = reason
        self._network.ended(self, reason)
        if not self.is_cut:
            self._network.transmit(self, self.outbound, SimConnection.notify_peer)

    def hold_back(self, until: int) -> None:
        """Delay queued data, and all data behind it, until a time."""
        if self._down:
            self.outbound.until = until

    @property
    def is_sending(self) -> bool:
        """Whether outbound data is queued."""
        return bool(self._down)

    def hold_answers(self, until: int) -> None:
        """Delay the other end's future data until a time."""
        if isinstance(self.peer, HostConnection):
            self.peer.outbound.until = until

    def stop(self) -> None:
        """Block all outbound data, including data in transit, until `release`."""
        self.is_stopped = True

    def release(self) -> None:
        """Release the data that `stop` blocked."""
        self.is_stopped = False
        self.unblock()

    def blackhole(self, until: int) -> None:
        """Block both directions until a time."""
        self.outbound.until = until
        self.hold_answers(until)

    def abandon(self) -> None:
        """Drop the connection in a middlebox: the other end notices at once, this end much later."""
        far = self.peer
        if self.is_open and isinstance(far, HostConnection) and far.is_open:
            far.is_cut = True
            far.end("reset by peer")
            self.vanish()

    # ---- scheduled transfers -------------------------------------------------------------------------

    def _transfer_soon(self) -> None:
        if self.is_established:
            super()._transfer_soon()

    def transfer(self) -> None:
        """Transmit some queued bytes, if the peer's receive buffer has room."""
        far = self.peer
        if self._down and (self.is_stopped or (isinstance(far, HostConnection) and far.is_full)):
            self._transferring = False
            self.is_blocked = True
            return
        super().transfer()

    def deliver(self) -> None:
        """Deliver some buffered bytes to the process."""
        super().deliver()
        far = self.peer
        if isinstance(far, HostConnection) and not self.is_full:
            far.unblock()


def _reset(wire: SimConnection) -> None:
    wire.end("reset by peer")


def _finish_close(wire: SimConnection) -> None:
    """Close the process's end, leaving unsent data to the kernel."""
    wire.end(wire.closing or "closed")
