"""Scripted clients: generators that yield requests and receive responses, over connections that can break.

    def script():
        while True:
            try:
                (made,) = yield [CreateTopicsRequest(...)]    # the requests of one list are pipelined
            except ScriptDisconnected:                        # the requests may or may not have arrived
                yield Wait(50)
                continue
            ...

A client connects at its first request, sends ApiVersions, and uses the newest version that both sides support. A
killed client never resumes. A Produce with acks=0 has no response, so its list needs another request that has one.
"""

from collections.abc import Callable, Generator
from typing import Any, Protocol, TypeAlias

from rafka.core.machine import Address
from rafka.core.message import Message
from rafka.core.shape import value
from rafka.core.time_units import MS
from rafka.net.kafka.client_session import ClientSession
from rafka.sim.world.disk_scheduler import VirtualClock
from rafka.sim.world.network import Peer, SimConnection

REDIAL_MS = 20


class ScriptDisconnected(Exception):
    """The connection ended before all responses arrived. The requests may or may not have taken effect."""


@value
class Wait:
    """A step that pauses the script."""

    ms: float


@value
class DropConnection:
    """Close the connection; the next request opens another."""


WorkloadStep: TypeAlias = list[Message] | Wait | DropConnection
WorkloadScript: TypeAlias = Generator[WorkloadStep, list[Message], None]
WorkloadSubscript: TypeAlias = Generator[WorkloadStep, list[Message], Any]
"""A part of a script that returns a result."""


def ask(request: Message) -> Generator[WorkloadStep, list[Message], Any]:
    """Send one request within a script, and return its response; None if the connection is lost."""
    try:
        (answer,) = yield [request]
    except ScriptDisconnected:
        return None
    return answer


class ScriptEnvironment(VirtualClock, Protocol):
    """The part of the world that a scripted client uses."""

    def dial(self, client: "ScriptedClient", address: Address | None = None) -> SimConnection | None:
        """Connect to an address, or to any host; None if no broker listens there."""


class SimClient(Peer, Protocol):
    """The interface of any client, for the world and the nemesis."""

    name: str
    is_done: bool
    sleeps_until: int
    """The client's process is paused until this time."""

    @property
    def wires(self) -> list[SimConnection]:
        """The client's connections."""

    def start(self) -> None:
        """Start the client."""

    def kill(self) -> None:
        """End the client without notifying the broker."""

    def hang_up(self) -> None:
        """Close the connections. The client reconnects."""

    def sleep(self, duration_ns: int) -> None:
        """Pause the client's process."""


class ScriptedClient:
    """Runs one script. It is done when the script has returned, or the client was killed."""

    def __init__(
        self, name: str, script: WorkloadScript, world: ScriptEnvironment, *, timeout_ms: int = 0
    ) -> None:
        self.name = name
        self.entity = name
        """The name under which faults strike the client. It stays the same when the client is restarted."""
        self.principal = ""
        """The principal of its connections, as if from a certificate."""
        self.is_done = False
        self.sleeps_until = 0
        """The client's process is paused until this time."""
        self.wire: SimConnection | None = None
        self.address: Address | None = None
        """The address to dial; None for any host."""
        self.version: int | None = None
        """The version of its requests; None: the newest that both sides know."""
        self._script = script
        self._world = world
        self._connection = ClientSession(name)
        self._asked: list[Message] = []
        """The requests of the script's latest step."""
        self._awaited = 0
        """The number of responses that the script awaits."""
        self._answers: list[Message] = []
        self._timeout_ns = timeout_ms * MS
        self._due = 0
        """The deadline of the awaited responses."""
        self._is_timed = False
        """Whether a call of `_check_timeout` is scheduled."""

    @property
    def wires(self) -> list[SimConnection]:
        """The client's connection, if it has one."""
        return [] if self.wire is None else [self.wire]

    def start(self) -> None:
        """Take the first step."""
        self._step(self._next)

    def received(self, wire: SimConnection, data: bytes) -> None:
        """Handle bytes from the broker."""
        if wire is not self.wire:
            return  # the client has closed this connection
        if self.sleeps_until > self._world.time_ns:
            self._world.at(self.sleeps_until, self._received_late, (wire, data))
            return
        connection = self._connection
        was_ready = connection.is_ready
        answers = connection.receive(memoryview(data))
        if not was_ready and connection.is_ready:
            answers = answers[1:]  # drop the ApiVersions response
            self._ask()
        if answers:
            self._answers += answers
            if self._awaited and len(self._answers) == self._awaited:
                self._awaited = 0
                answers = self._answers
                self._answers = []
                self._step(self._script.send, answers)

    def lost(self, wire: SimConnection) -> None:
        """Handle the end of the connection, and notify the script if it awaits responses."""
        if wire is not self.wire:
            return
        self.wire = None
        if self._awaited:
            self._world.at(max(self._world.time_ns, self.sleeps_until), self._give_up, self._asked)

    def kill(self) -> None:
        """End the client without notifying the script or the broker."""
        self.is_done = True
        self._awaited = 0
        if self.wire is not None and self.wire.is_open:
            self.wire.vanish()
        self.wire = None

    def hang_up(self) -> None:
        """Close the connection, as after a request timeout."""
        wire = self.wire
        self.wire = None
        if wire is not None:
            wire.hang_up()
            if self._awaited:
                self._world.at(self._world.time_ns, self._give_up, self._asked)

    def sleep(self, duration_ns: int) -> None:
        """Pause the client's process. Events that arrive meanwhile are handled afterwards."""
        self.sleeps_until = max(self.sleeps_until, self._world.time_ns + duration_ns)

    # ---- steps ---------------------------------------------------------------------------------------

    def _step(self, resume: Callable[..., WorkloadStep], *sent: object) -> None:
        """Resume the script, and carry out the step that it yields."""
        if self.is_done:
            return
        try:
            step = resume(*sent)
        except StopIteration:
            self.is_done = True
            self.hang_up()
            return
        if type(step) is Wait:
            self._world.at(self._world.time_ns + int(step.ms * MS), self._resume, None)
        elif type(step) is DropConnection:
            self.hang_up()
            self._world.at(self._world.time_ns, self._resume, None)
        else:
            assert isinstance(step, list)
            self._asked, self._awaited = step, sum(map(_wants_answer, step))
            if self._timeout_ns:
                self._due = self._world.time_ns + self._timeout_ns
                if not self._is_timed:
                    self._is_timed = True
                    self._world.at(self._due, self._check_timeout, None)
            self._ask()

    def _next(self) -> WorkloadStep:
        return next(self._script)

    def _resume(self, _: None) -> None:
        if self.sleeps_until > self._world.time_ns:
            self._world.at(self.sleeps_until, self._resume, None)
        else:
            self._step(self._next)

    def _received_late(self, arrival: tuple[SimConnection, bytes]) -> None:
        self.received(*arrival)

    def _give_up(self, requests: list[Message]) -> None:
        """Raise ScriptDisconnected in the script, if it still awaits these responses."""
        if self._awaited and self._asked is requests and not self.is_done:
            self._awaited = 0
            self._answers = []
            self._step(self._script.throw, ScriptDisconnected())

    def _check_timeout(self, _: None) -> None:
        self._is_timed = False
        if not self._awaited or self.is_done:
            return
        now = self._world.time_ns
        if now < self._due:
            self._is_timed = True
            self._world.at(self._due, self._check_timeout, None)
            return
        wire = self.wire
        self.wire = None
        if wire is not None:
            wire.hang_up()
        self._give_up(self._asked)

    def _ask(self) -> None:
        """Send the step's requests, or connect first. `received` calls this again once ApiVersions is answered."""
        if self.wire is None:
            self._dial(None)
        elif self._connection.is_ready:
            send = self._connection.send
            frames = [send(one, version=self.version, wants_answer=_wants_answer(one)) for one in self._asked]
            self.wire.send(b"".join(frames))

    def _dial(self, _: None) -> None:
        if self.wire is not None or not self._awaited or self.is_done:
            return  # the connection is no longer needed
        self.wire = self._world.dial(self, self.address)
        if self.wire is None:
            self._world.at(self._world.time_ns + REDIAL_MS * MS, self._dial, None)
            return
        self._connection = ClientSession(self.name)
        self.wire.send(self._connection.greet())


def _wants_answer(request: Message) -> bool:
    return getattr(request, "acks", None) != 0
