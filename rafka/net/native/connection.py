"""What the commands of one connection share: its output, its requests to the node, and its timers.

A command is a client of its own node. It asks with the requests of Kafka's protocol, which pass the same stages (quotas,
tenants, audit, ACLs) as any other. Timers also end as a `Reply`, so all of a session's code runs inside a call of the
server, and its output and requests leave with that call.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, Protocol

import attrs

from rafka.core.api import APIS
from rafka.core.client_identity import ClientIdentity
from rafka.core.effects import Close, Reply
from rafka.core.events import Requested
from rafka.core.machine import bind
from rafka.core.message import Message
from rafka.core.node.requests.produce import requested
from rafka.core.plain_produce import PlainHead, PlainProduce
from rafka.core.types import ConnId, MonoNs, Now, WallMs
from rafka.net.native.arguments import PartitionName
from rafka.net.native.syntax import sentence
from rafka.net.session import ClientRequest

if TYPE_CHECKING:
    from rafka.core.node.node import Node

MS: Final = 1_000_000
PRODUCE_VERSION: Final = 12
_VERSIONS: Final = {"Fetch": 10, "OffsetCommit": 9, "OffsetFetch": 9, "InitProducerId": 5}
"""The versions that name topics, where later ones take ids. From version 11 followers would answer a Fetch."""

Continuation = Callable[[Any], None]
"""Takes a response, or None from a timer. It is a bound method, because machines are pickled."""


class Waiter(Protocol):
    """The owner of a request or a timer."""

    def resume(self, then: Continuation, response: object) -> None:
        """Call one of its own methods with the response, unless it has ended."""


class StandingCommand(Protocol):
    """A command that runs beside the others."""

    def stop(self) -> None:
        """Complete with OK."""


@attrs.define(eq=False, repr=False)
class NativeConnection:
    """One client. has_plain: whether produces may take the fast path.

    commands: the number begun so far. appends: those running beside each other; others: those that make the next wait.
    """

    conn: ConnId
    node: "Node"
    has_plain: bool
    client_id: str | None = None
    selected: PartitionName | None = None
    commands: int = 0
    appends: int = 0
    others: int = 0
    standing: dict[str, StandingCommand] = attrs.field(factory=dict)
    on_line: tuple[Waiter, Continuation] | None = None
    """The command that takes the client's next line."""
    heard_ns: int = 0
    """When the client last sent something."""
    has_ended: bool = False
    output: list[bytes] = attrs.field(factory=list)
    requests: list[ClientRequest] = attrs.field(factory=list)
    waiting: dict[int, tuple[Waiter, Continuation]] = attrs.field(factory=dict)
    last_correlation: int = 0
    last_head: PlainHead | None = None
    _timers: set[int] = attrs.field(factory=set)

    @property
    def client(self) -> ClientIdentity:
        """The client's identity. It includes the tenant once a request has been answered."""
        return self.node.router.clients[self.conn]

    @property
    def now(self) -> Now:
        """The present time."""
        last = self.node.router.stages.now
        if self.heard_ns <= last.mono:
            return last
        return Now(MonoNs(self.heard_ns), WallMs(last.wall + (self.heard_ns - last.mono) // MS))

    def expect(self, owner: Waiter, then: Continuation) -> int:
        """Return a new correlation, whose reply goes to a method of `owner`."""
        self.last_correlation += 1
        self.waiting[self.last_correlation] = owner, then
        return self.last_correlation

    def ask(self, request: Message, owner: Waiter, then: Continuation) -> None:
        """Send a request to the node."""
        self.tell(request, self.expect(owner, then))

    def tell(self, request: Message, correlation: int = 0) -> None:
        """Send a request to the node. Without a correlation its response is dropped."""
        if not correlation:
            correlation = self.last_correlation = self.last_correlation + 1
        key: int = request.API_KEY  # type: ignore[attr-defined]  # every request has one
        version = _VERSIONS.get(APIS[key].name, self.node.served[key][1])
        self.requests.append(Requested(self.conn, correlation, key, version, self.client_id, request))

    def submit(self, produce: PlainProduce) -> None:
        """Send a produce whose correlation comes from `expect`."""
        self.requests.append(produce if self.has_plain else requested(produce))

    def sleep(self, delay_ms: int, owner: Waiter, then: Continuation) -> int:
        """Start a timer, and return it. With a delay of 0, other clients are served in between."""
        timer = self.expect(owner, then)
        self._timers.add(timer)
        self.node.out.alarms.set(bind(self._ring, timer), MonoNs(self.now.mono + delay_ms * MS))
        return timer

    def cancel(self, timer: int) -> None:
        """Stop a timer, unless it is over."""
        if timer in self._timers:
            self._timers.remove(timer)
            del self.waiting[timer]
            self.node.out.alarms.clear(bind(self._ring, timer))

    def end(self, reason: str) -> None:
        """Say BYE, and close the connection in the next turn."""
        if not self.has_ended:
            self.has_ended = True
            self.output.append(b"* BYE %b\r\n" % sentence(reason))
            self.node.out.alarms.set(bind(self._close, reason), MonoNs(self.now.mono + 1))

    def cancel_timers(self) -> None:
        """Stop all timers."""
        for timer in sorted(self._timers):
            self.cancel(timer)

    def _ring(self, timer: int, _now: Now) -> None:
        self._timers.discard(timer)
        self.node.out.effects.append(Reply(self.conn, timer, None))

    def _close(self, reason: str, _now: Now) -> None:
        self.node.out.effects.append(Close(self.conn, reason))
