"""A simulated process with one client of `rafka.native`, the library for Rafka's own line protocol.

The client's logic is a machine, an object without I/O, which a `LibraryClient` connects to the simulated network.
The application is a generator that calls the machine and yields what it waits for.
"""

from collections.abc import Callable, Generator
from typing import TypeVar

import attrs

from rafka.client.errors import RecordsDeleted
from rafka.client.outputs import Pending
from rafka.client.security.settings import ClientSecurity
from rafka.core.types import Now
from rafka.native.machine.client import NativeMachine, NativeReader
from rafka.native.settings import NativeClientSettings
from rafka.native.values import Record
from rafka.sim.authentication.settings import USER
from rafka.sim.clients.library import DELIVERY_MS, settings_of
from rafka.sim.clients.library_driver import LibraryClient, TimedWait, User, UserStep
from rafka.sim.clients.scripted_client import Wait
from rafka.sim.clients.shared_state import SharedState
from rafka.sim.native.listener import GUARDED_PORT, MECHANISMS, NATIVE_PORT
from rafka.sim.native.oracle import NativeOracle, TagWatch
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.world import World

T = TypeVar("T")
POLL_MS = 100


class WatchedMachine(NativeMachine):
    """A client machine whose received bytes are also checked by a `TagWatch`."""

    watch_of: Callable[[int], TagWatch] | None = None
    """Returns the checker of a connection. It is None if the connections are compressed."""

    def received(self, link: int, data: memoryview, now: Now) -> None:
        if self.watch_of is not None:
            self.watch_of(link).received(data)
        super().received(link, data, now)


class NativeActor:
    """One native client with the helpers that its application, `script`, needs.

    `timeout_ms` is the timeout of its calls.
    """

    def __init__(
        self,
        name: str,
        script: Callable[["NativeActor"], User],
        world: World,
        shared: SharedState,
        oracle: NativeOracle,
        chance: RandomStream,
        timeout_ms: int = DELIVERY_MS,
    ) -> None:
        self.name = name
        self.shared = shared
        self.oracle = oracle
        self.chance = chance
        self.is_patient = timeout_ms == DELIVERY_MS
        """Whether its timeout outlasts every fault, so that no call may time out."""
        self.is_told_of_deletion = False
        self.is_last = shared.is_over
        """Whether it was started after the faults, to finish its group's work."""
        mechanism = chance.one_of(None, None, *MECHANISMS)
        port = NATIVE_PORT if mechanism is None else GUARDED_PORT
        servers = sorted((f"{host.address}:{port}" for host in world.hosts), key=lambda _: chance.draw())
        settings = attrs.evolve(  # type: ignore[misc]  # a value is an attrs class
            settings_of(name, shared),
            bootstrap_servers=servers,
            operation_timeout_ms=timeout_ms,
            security=_security(mechanism),
        )
        native = NativeClientSettings(
            compress=chance.happens(0.2),
            batch_size=chance.one_of(0, 300, 64 << 10),
            buffer_memory=chance.one_of(2_000, 1 << 20),
            topic_timeout_ms=DELIVERY_MS,
        )
        self._machine = WatchedMachine(settings, native, chance.fork("entropy"))
        self._watches: dict[int, TagWatch] = {}
        self._machine.watch_of = None if native.compress else self._watch_of
        self.client = LibraryClient(name, self._machine, lambda: self._live(script), world, chance)
        self.client.entity = name.partition(".")[0]

    @property
    def machine(self) -> NativeMachine:
        """The machine, ready for a call."""
        return self._machine.at(self.client.now)

    def wake(self) -> None:
        """Tell the machine the time, before a call of one of its readers."""
        self._machine.at(self.client.now)

    def result(self, pending: Pending[T]) -> Generator[UserStep, None, T]:
        """Wait for a call, and return its result. Raises its error."""
        yield pending
        return pending.result()

    def poll(self, reader: NativeReader) -> Generator[UserStep, None, list[Record]]:
        """Return some records of a reader, or none after a while."""
        limit = 500 if self.shared.is_over else self.chance.one_of(1, 5, 500)
        self.wake()
        try:
            records = reader.take(limit)
        except RecordsDeleted:
            self.is_told_of_deletion = True
            return []
        if not records:
            yield TimedWait(reader.inbox.signal.news(), POLL_MS)
        return records

    def rest(self, share: float = 1.0) -> Wait:
        """Return a random pause of up to `share` times the run's think time. It is minimal once the run is over."""
        rest_ms = self.chance.draw() * self.shared.knobs.think_ms * share
        return Wait(min(rest_ms, 2) if self.shared.is_over else rest_ms)

    def _live(self, script: Callable[["NativeActor"], User]) -> User:
        yield from script(self)
        self._machine.abandon()

    def _watch_of(self, link: int) -> TagWatch:
        return self._watches.get(link) or self._watches.setdefault(link, TagWatch(self.oracle.ledger))


def _security(mechanism: str | None) -> ClientSecurity | None:
    if mechanism is None:
        return None
    login = {"sasl.mechanism": mechanism, "sasl.username": USER[0], "sasl.password": USER[1]}
    return ClientSecurity({"security.protocol": "SASL_PLAINTEXT", **login})
