"""Sets up connections between hosts, and simulates network partitions between hosts and to clients.

A cut blocks some paths, each in one direction. Data already in transit arrives, and later data waits, as in a TCP
stream that retransmits lost packets. Dialling needs both directions and is retried a few times. Cuts can overlap: a
path opens when its last cut heals. Neither end is notified of a cut or of its healing.

A `wire` is one end of a connection. Its `quality` has the delays and faults of the direction `down`, away from its
host, and `up`, towards it. The `near` end is the one that dials, and the `far` end accepts.
"""

from collections.abc import Iterable
from typing import Protocol

import attrs

from rafka.core.events import Dialled
from rafka.core.machine import Address
from rafka.core.time_units import MS
from rafka.core.types import ConnId
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.host import Host
from rafka.sim.world.host_link import HostConnection
from rafka.sim.world.network import Direction, Quality
from rafka.sim.world.process import ProcessEnvironment, SimProcess
from rafka.sim.world.sites import Sites
from rafka.sim.world.trace import CONNECTED

LinkPath = tuple[str, str]
"""Source and destination, each a host name or a client entity."""
RETRY_NS = 1_000 * MS
TRIES_MAX = 3
"""Dialling is retried after one, two and four seconds, and then fails."""
RESEND_NS = 200 * MS
"""The longest time until a stream resumes after its path has opened."""


@attrs.define(eq=False)
class LinkCut:
    """The paths that one fault cuts."""

    paths: frozenset[LinkPath]


@attrs.define(eq=False)
class _DialAttempt:
    """A connection that is being set up."""

    process: SimProcess
    wire: HostConnection
    host: Host | None
    port: int
    tries: int = 0
    """The number of unanswered attempts so far."""


class LinkEnvironment(ProcessEnvironment, Protocol):
    """The part of the world that links use."""

    all_hosts: list[Host]
    sites: Sites
    conns: int

    def host_at(self, address: Address) -> Host | None:
        """Return the host that has an address, if any."""


class Links:
    """The network paths of one world."""

    def __init__(self, world: LinkEnvironment, chance: RandomStream) -> None:
        self._world = world
        self._chance = chance
        self._cuts: list[LinkCut] = []
        self._closed: frozenset[LinkPath] = frozenset()
        """The union of all cuts."""
        self._held: dict[Direction, LinkPath] = {}
        """The directions of connections that a cut blocks, each with its path."""

    # ---- cuts ----------------------------------------------------------------------------------------

    @property
    def closed(self) -> frozenset[LinkPath]:
        """The paths that are cut."""
        return self._closed

    def cut(self, paths: Iterable[LinkPath]) -> LinkCut:
        """Cut paths until the returned cut is healed."""
        cut = LinkCut(frozenset(paths))
        self._cuts.append(cut)
        self._apply_cuts()
        return cut

    def heal(self, cut: LinkCut) -> None:
        """Undo a cut, if it was not undone already."""
        if cut in self._cuts:
            self._cuts.remove(cut)
            self._apply_cuts()

    def heal_among(self, names: Iterable[str]) -> None:
        """Open all paths between the named hosts and clients."""
        among = set(names)
        for cut in self._cuts:
            cut.paths = frozenset(path for path in cut.paths if not among.issuperset(path))
        self._apply_cuts()

    def heal_all(self) -> None:
        """Open every path."""
        self._cuts = []
        self._apply_cuts()

    def is_cut(self, entity: str, host: Host) -> bool:
        """Return whether either direction between an entity and a host is cut."""
        closed = self._closed
        return bool(closed) and ((entity, host.name) in closed or (host.name, entity) in closed)

    def apply(self, host: Host) -> None:
        """Block the connections of a host that use cut paths."""
        if host.process is None or not self._closed:
            return
        for wire in host.process.network.wires.values():
            other = wire.peer.entity
            self._hold(wire.quality.down, (host.name, other))
            if not isinstance(wire, HostConnection):
                self._hold(wire.quality.up, (other, host.name))

    def _hold(self, direction: Direction, path: LinkPath) -> None:
        if path in self._closed:
            direction.is_held = True
            self._held[direction] = path

    def _apply_cuts(self) -> None:
        """Block and release connections after the cuts have changed."""
        self._closed = frozenset(path for cut in self._cuts for path in cut.paths)
        for direction in [held for held, path in self._held.items() if path not in self._closed]:
            del self._held[direction]
            direction.is_held = False
            parked, direction.parked = direction.parked, []
            for action, wire in parked:
                self._later(self._chance.below(RESEND_NS), action, wire)
        for host in self._world.all_hosts:
            self.apply(host)

    # ---- dialling ------------------------------------------------------------------------------------

    def dial(self, process: SimProcess, conn: ConnId, address: Address) -> None:
        """Dial an address for a process, which later gets Dialled or Disconnected."""
        assert conn < 0, "outbound connections have negative ids"
        host = self._world.host_at(address)
        name = host.name if host is not None else "nowhere"
        quality = self._world.lines.dialled(f"{process.host.name}>{name}")
        near, far = (quality or Quality({})).ends()
        sites, own_name = self._world.sites, process.host.name
        near.down.route, far.down.route = sites.route(own_name, name), sites.route(name, own_name)
        wire = HostConnection(conn, process.network, near, process.host, name)
        wire.port, wire.far_quality = address[1], far
        process.network.admit(wire)
        attempt = _DialAttempt(process, wire, host, address[1])
        self._later(self._delay_ns(process, name), self._on_syn if quality is not None else _refuse, attempt)

    def _on_syn(self, attempt: _DialAttempt) -> None:
        """Handle the arrival of the SYN at the other host."""
        host, wire = attempt.host, attempt.wire
        if not wire.is_open:
            return  # the dialling process has timed out or died
        if host is None or self.is_cut(attempt.process.host.name, host) or host.is_unreachable:
            attempt.tries += 1
            if attempt.tries > TRIES_MAX:
                wire.end("nobody answers")
            else:
                self._later(RETRY_NS << (attempt.tries - 1), self._on_syn, attempt)
        elif host.process is None or attempt.port not in host.process.ports:
            _refuse(attempt)
        else:
            self._accept(attempt, host, host.process)

    def _accept(self, attempt: _DialAttempt, host: Host, process: SimProcess) -> None:
        world = self._world
        world.conns += 1
        caller = attempt.process.host
        far = HostConnection(
            ConnId(world.conns), process.network, attempt.wire.far_quality, host, caller.name
        )
        far.far_quality = attempt.wire.quality
        process.admit(far, f"{caller.address}:{50_000 - attempt.wire.conn % 10_000}", attempt.port)
        self._later(self._delay_ns(process, caller.name), self._on_syn_ack, (attempt, far))

    def _on_syn_ack(self, ends: tuple[_DialAttempt, HostConnection]) -> None:
        """Handle the arrival of the SYN-ACK at the dialling host."""
        attempt, far = ends
        near = attempt.wire
        if not near.is_open:
            far.hang_up()
        elif not far.is_open:
            near.end("reset by peer")
        else:
            self._world.trace.note(self._world.time_ns, CONNECTED, near.mark)
            attempt.process.dial_finished(Dialled(near.conn))
            far.establish(near)
            near.establish(far)
            for host in self._world.all_hosts:
                self.apply(host)

    def _delay_ns(self, process: SimProcess, to: str) -> int:
        host = process.host
        return self._chance.around(host.latencies.net_ns) + self._world.sites.delay_ns(host.name, to)

    def _later(self, delay_ns: int, action: object, subject: object) -> None:
        self._world.at(self._world.time_ns + 1 + delay_ns, action, subject)  # type: ignore[arg-type]


def _refuse(attempt: _DialAttempt) -> None:
    attempt.wire.end("connection refused")
