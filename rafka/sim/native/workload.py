"""The native clients of a run: their set-up, their roles, and the members that finish the groups' work."""

from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Final

from rafka.client.admin import GROUP, AdminMachine
from rafka.sim.clients.library import DELIVERY_MS, settings_of
from rafka.sim.clients.library_driver import LibraryClient, User
from rafka.sim.clients.scripted_client import SimClient
from rafka.sim.clients.shared_state import SharedState
from rafka.sim.native import readers
from rafka.sim.native.actor import NativeActor
from rafka.sim.native.oracle import NativeOracle
from rafka.sim.native.writers import RACE, NativeAppender, race
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.world import World

IMPATIENT_MS: Final = 900
"""The timeout of some writers, which many faults outlast."""
_SHARE_GROUP_SETTINGS: Final = {
    "share.auto.offset.reset": "earliest",
    "share.delivery.count.limit": "25",
    "share.record.lock.duration.ms": "1000",
}
_ROLES: Final[dict[str, Callable[[NativeActor], User]]] = {
    "appender": lambda actor: NativeAppender(actor).run(),
    "racer": race,
    "subscriber": readers.subscribe,
    "consumer": readers.consume,
    "worker": readers.work,
    "auditor": readers.audit_positions,
    "mapper": readers.follow_map,
}
_SINGLE: Final = ("subscriber", "auditor", "mapper")


class NativeWorkload:
    """The clients that run `rafka.native`."""

    def __init__(self, world: World, shared: SharedState, chance: RandomStream) -> None:
        self._world = world
        self._shared = shared
        self._chance = chance
        self._oracle = NativeOracle(shared.ledger, is_alone=shared.knobs.nodes == 1)
        self._incarnations: Counter[str] = Counter()

    def set_up(self) -> None:
        """Start the client that creates the racers' topic and configures the share group."""
        chance = self._chance.fork("set-up")
        admin = AdminMachine(settings_of("native-set-up", self._shared), chance)

        def user() -> User:
            group = readers.NATIVE_SHARE_GROUP
            yield (altered := admin.alter_configs(group, _SHARE_GROUP_SETTINGS, client.now, kind=GROUP))
            altered.result()
            yield admin.create_topic(RACE.topic, client.now, partitions=1)
            yield admin.describe_group(group, client.now)  # creates the coordinator's topic before the faults
            yield admin.close()

        client = LibraryClient("native-set-up", admin, user, self._world, chance)
        self._world.join(client)

    def factories(self) -> dict[str, Callable[[], SimClient]]:
        """Return the function that starts the next incarnation of each client."""
        count = self._shared.knobs.native_clients
        return {
            f"native-{role}-{number}": partial(self._start, role, number)
            for role in _ROLES
            for number in range(1 if role in _SINGLE else count)
        }

    def drain(self) -> None:
        """Start a reader of each kind, which ends once it has dealt with every acknowledged record."""
        for role in ("subscriber", "consumer", "worker"):
            self._start(role, 0)

    def _start(self, role: str, number: int) -> SimClient:
        name = f"native-{role}-{number}"
        self._incarnations[name] += 1
        own = f"{name}.{self._incarnations[name]}"
        chance = self._chance.fork(own)
        timeout_ms = IMPATIENT_MS if role in ("appender", "racer") and chance.happens(0.3) else DELIVERY_MS
        actor = NativeActor(own, _ROLES[role], self._world, self._shared, self._oracle, chance, timeout_ms)
        self._world.join(actor.client)
        return actor.client
