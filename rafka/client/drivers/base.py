"""The base class of the drivers, which do the I/O for a client's state machine (`client/machine.py`).

It runs one turn of the machine, carries out the machine's outputs, and adds TLS. A link is one connection to a
broker.
"""

import threading
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from rafka.client.drivers.security import providers_of
from rafka.client.drivers.system import SYSTEM, ClientClock
from rafka.client.errors import ClientError
from rafka.client.machine import DrivenMachine
from rafka.client.network.link import NEVER
from rafka.client.outputs import Dial, FetchToken, HangUp, Settled, Transmit
from rafka.core.types import Buffer, MonoNs, Now
from rafka.speedups import hot

if TYPE_CHECKING:
    from rafka.client.drivers.tls import ClientTlsChannel

LINGER_S = 1.0
"""The time that a closing link may take to send its remaining bytes."""


@hot
class ClientDriver:
    """Drives one machine. A subclass connects, sends, disconnects, wakes callers and sets the timer."""

    def __init__(self, machine: DrivenMachine, clock: ClientClock = SYSTEM.now) -> None:
        self.machine = machine
        self.now = clock
        machine.unsent_bytes = self.unsent_bytes
        self._armed: MonoNs = NEVER
        """The time of the next turn, unless an event comes first."""
        self._providers = providers_of(machine.settings.security)
        self._hosts: dict[int, str] = {}
        """The host of each link, for TLS and Kerberos."""
        self._channels: dict[int, ClientTlsChannel] = {}

    def turn(self) -> None:
        """Take a turn. A subclass may add work of its own."""
        self._run_machine()

    @hot
    def _run_machine(self) -> None:
        """Tick the machine and perform its outputs.

        If the tick raises, the machine is closed so that no caller waits forever, and the error propagates.
        """
        try:
            self.machine.tick(self.now())
        except BaseException:
            self.machine.abandon()
            self._perform_outputs()
            raise
        self._perform_outputs()

    @hot
    def _perform_outputs(self) -> None:
        settled: list[Settled] = []
        try:
            for output in self.machine.drain():
                if isinstance(output, Transmit):
                    self._send(output.link, output.data)
                elif isinstance(output, Settled):
                    settled.append(output)
                else:
                    self._manage_link(output)
            due = self.machine.deadline()
            self._armed = NEVER if due is None else due
        except BaseException:
            self._wake_callers(settled)
            raise
        # Callers are woken last. One that woke during a send would take the GIL, only to wait for the driver's lock.
        self._wake_callers(settled)
        self._arm()

    @hot
    def _wake_callers(self, settled: list[Settled]) -> None:
        for result in settled:
            self._wake(result.pending.waiter)

    @hot
    def schedule_turn(self) -> None:
        """Set the timer to an earlier time if the machine's deadline has become earlier."""
        due = self.machine.deadline()
        if due is not None and due < self._armed:
            self._armed = due
            self._arm()

    @hot
    def on_received(self, link: int, data: memoryview) -> None:
        """Handle received bytes."""
        channel = self._channels.get(link)
        if channel is None:
            self.machine.received(link, data, self.now())
        else:
            if plain := channel.decrypt(data):
                self.machine.received(link, memoryview(plain), self.now())
            self._send(link, b"")
            if channel.failure is not None:
                self.machine.failed(link, channel.failure, self.now())
        self.turn()

    def on_connected(self, link: int) -> None:
        """Handle an established connection."""
        host = self._hosts.get(link)
        if self._providers.tls is not None and host is not None:
            self._channels[link] = self._providers.tls.open(host)
            self._send(link, b"")  # the handshake begins even if the machine waits for a greeting
        self.machine.connected(link, self.now())
        self.turn()

    def on_closed(self, link: int, reason: str) -> None:
        """Handle a closed connection, or a failure to connect."""
        self._hosts.pop(link, None)
        channel = self._channels.pop(link, None)
        self.machine.lost(link, self.now(), reason if channel is None else channel.explain_end(reason))
        self.turn()

    def unsent_bytes(self) -> int:
        """Return the number of unsent bytes on all links."""
        raise NotImplementedError

    def _manage_link(self, output: Dial | HangUp | FetchToken) -> None:
        match output:
            case Dial(link, host, port):
                self._hosts[link] = host
                self._dial(link, host, port)
            case HangUp(link):
                self._hosts.pop(link, None)
                self._channels.pop(link, None)
                self._hang_up(link)
            case FetchToken(link):
                threading.Thread(
                    target=self._fetch_token,
                    args=(link, self._hosts.get(link, "")),
                    name="rafka-token",
                    daemon=True,
                ).start()

    @hot
    def _send(self, link: int, data: Buffer) -> None:
        if self._providers.tls is None:
            self._transmit(link, data)
        elif link in self._channels and (encrypted := self._channels[link].encrypt(data)):
            self._transmit(link, encrypted)

    def _fetch_token(self, link: int, host: str) -> None:
        """Get a token, in a thread of its own: a slow identity provider delays no other link."""
        try:
            event = partial(self.machine.token_fetched, link, self._providers.token(host))
        except ClientError as error:
            event = partial(self.machine.failed, link, error)
        self._call_from_thread(partial(self._deliver, event))

    def _deliver(self, event: Callable[[Now], None]) -> None:
        event(self.now())
        self.schedule_turn()

    def _call_from_thread(self, function: Callable[[], None]) -> None:
        """Run a function where it may use the machine, unless the event loop has ended."""
        raise NotImplementedError

    def _dial(self, link: int, host: str, port: int) -> None:
        """Begin to connect."""
        raise NotImplementedError

    def _transmit(self, link: int, data: Buffer) -> None:
        """Queue bytes for sending, in order."""
        raise NotImplementedError

    def _hang_up(self, link: int) -> None:
        """Close a link once its queued bytes are sent."""
        raise NotImplementedError

    def _wake(self, waiter: object) -> None:
        """Wake the caller that waits for a result."""
        raise NotImplementedError

    def _arm(self) -> None:
        """Set the timer to `_armed`; NEVER clears it."""
        raise NotImplementedError
