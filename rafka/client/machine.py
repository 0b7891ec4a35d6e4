"""The base class of the producer's, consumer's and admin's state machines, and their interface to a driver.

A machine does no I/O. Its driver owns the sockets and the clock, and runs the machine in turns. A turn is any
number of `connected`, `received`, `lost` and application calls, then `tick`, then `drain`. The driver performs the
drained outputs, and starts the next turn at an event or at `deadline`. A link is one connection to a broker,
identified by a number.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Protocol, TypeVar

from rafka.client.errors import ClientError, Closed
from rafka.client.network.link import NEVER
from rafka.client.network.network_client import NetworkClient
from rafka.client.network.script_runner import ScriptRunner
from rafka.client.outputs import ClientOutbox, Output, Pending
from rafka.client.script import Steps
from rafka.client.settings import ClientSettings
from rafka.core.types import MonoNs, Now
from rafka.speedups import hot

if TYPE_CHECKING:
    from rafka.core.machine import Entropy

T = TypeVar("T")


class DrivenMachine(Protocol):
    """What a driver needs of a machine. ClientMachine describes each member."""

    settings: ClientSettings
    is_closed: bool
    unsent_bytes: Callable[[], int]

    def connected(self, link: int, now: Now) -> None: ...
    def received(self, link: int, data: memoryview, now: Now) -> None: ...
    def lost(self, link: int, now: Now, reason: str = ...) -> None: ...
    def token_fetched(self, link: int, token: str, now: Now) -> None: ...
    def failed(self, link: int, error: ClientError, now: Now) -> None: ...
    def tick(self, now: Now) -> None: ...
    def drain(self) -> list[Output]: ...
    def deadline(self) -> MonoNs | None: ...
    def abandon(self) -> None: ...


class ApplicationMachine(DrivenMachine, Protocol):
    """What a driver also needs to log a machine's failures, and to follow the life of the application's process."""

    @property
    def out(self) -> ClientOutbox: ...
    @property
    def has_unsent_writes(self) -> bool: ...
    def renew_identity(self) -> None: ...
    def finish_writes(self) -> Pending[None] | None: ...
    def wind_down(self, now: Now) -> Pending[None] | None: ...


@hot
def earliest_after(ticked_at: MonoNs, deadlines: list[MonoNs | None]) -> MonoNs | None:
    """Return the next deadline, if any. Work that was due at the last tick is done, or waits for a response."""
    earliest = NEVER
    for due in deadlines:
        if due is not None and ticked_at < due < earliest:
            earliest = due
    return None if earliest == NEVER else earliest


@hot
class ClientMachine:
    """The part that all clients share: the connections, the cached metadata and the running scripts (`script.py`)."""

    def __init__(self, settings: ClientSettings, entropy: "Entropy", *, may_create: bool = False) -> None:
        self.settings = settings
        self.entropy = entropy
        self.out = ClientOutbox()
        self.cluster = NetworkClient(settings, entropy, self.out, may_create=may_create)
        self.scripts = ScriptRunner(self.cluster, self.out)
        self.is_closed = False
        """Whether the client has ended, and refuses further operations."""
        self.unsent_bytes: Callable[[], int] = lambda: 0
        """Returns the bytes that the driver still holds because brokers have not read them."""
        self._needs_tick = False
        """Whether a call of the application needs another tick."""

    def connected(self, link: int, now: Now) -> None:
        """Handle an established connection, the result of Dial."""
        self.cluster.connected(link, now)

    @hot
    def received(self, link: int, data: memoryview, now: Now) -> None:
        """Handle bytes from a link. The machine takes ownership of the buffer."""
        self.cluster.received(link, data, now)

    def lost(self, link: int, now: Now, reason: str = "the connection ended") -> None:
        """Handle a closed connection, or a failure to connect."""
        self.cluster.lost(link, now, reason)

    def token_fetched(self, link: int, token: str, now: Now) -> None:
        """Handle the result of FetchToken."""
        self.cluster.token_fetched(link, token, now)

    def failed(self, link: int, error: ClientError, now: Now) -> None:
        """Handle a failure of TLS or of FetchToken. The machine closes the link."""
        self.cluster.failed(link, error, now)

    @hot
    def tick(self, now: Now) -> None:
        """Do the work that is due. Called once per turn, after the events."""
        self._needs_tick = False
        if not self.is_closed:
            self.cluster.tick(now)
            self.scripts.tick(now)
            while self.cluster.refusals:
                self._on_refusal(self.cluster.refusals.popleft())
            self._tick(now)

    @hot
    def drain(self) -> list[Output]:
        """Return and clear the outputs. Called once per turn, after `tick`."""
        self.cluster.flush()
        outputs, self.out.outputs = self.out.outputs, []
        return outputs

    @hot
    def deadline(self) -> MonoNs | None:
        """Return the time of the next turn, unless an event comes first."""
        if self.out.outputs or self._needs_tick:
            return MonoNs(0)
        if self.is_closed:
            return None
        # This runs after every call of the application, and a loop is much cheaper than `min` over a generator.
        earliest = self.cluster.deadline()
        for due in (self.scripts.deadline(), self._due()):
            if due is not None and (earliest is None or due < earliest):
                earliest = due
        return earliest

    def abandon(self) -> None:
        """Close all links at once. Pending operations fail with Closed."""
        if not self.is_closed:
            self.is_closed = True
            self.scripts.stop_all(Closed("the client was closed"))
            self.cluster.hang_up()

    def renew_identity(self) -> None:
        """Draw the random ids again, in a forked copy of a machine that has not connected yet."""

    @property
    def has_unsent_writes(self) -> bool:
        """Whether any record is neither acknowledged nor failed."""
        return False

    def finish_writes(self) -> Pending[None] | None:
        """Send the buffered records, because the process ends. Returns None if the client writes no records."""
        return None

    def wind_down(self, now: Now) -> Pending[None] | None:
        """Start the last work of a client that the application has dropped. Returns None if there is none."""
        del now
        return self.finish_writes()

    def run(self, steps: Steps[T], now: Now, about: str, timeout_ms: int | None = None) -> Pending[T]:
        """Run a script, by default with `operation_timeout_ms`. Raises Closed."""
        self._must_be_open()
        limit = self.settings.operation_timeout_ms if timeout_ms is None else timeout_ms
        return self.scripts.run(steps, now, about, limit)

    def _must_be_open(self) -> None:
        if self.is_closed:
            raise Closed("the client is closed")

    def _on_refusal(self, error: ClientError) -> None:
        """Pass a failed login, or a tracked topic without authorization, to callers that wait for no request."""

    def _tick(self, now: Now) -> None:
        """Do the subclass's periodic work."""

    def _due(self) -> MonoNs | None:
        """Return the time at which `_tick` is due."""
        return None
