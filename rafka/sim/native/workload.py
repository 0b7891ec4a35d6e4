"""The simulator's workload for the native protocol, Rafka's own line protocol.

Each client has a role, which is the generator that plays its application. After the faults, one more reader of each
kind finishes the work of its group. `oracle.py` has the invariants.
"""

from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Final

from rafka.client.admin import AdminMachine
from rafka.core.config.resource_types import GROUP
from rafka.sim.clients.broker_route import RoutedClients
from rafka.sim.clients.library import DELIVERY_MS, settings_of
from rafka.sim.clients.library_driver import LibraryClient, User
from rafka.sim.clients.scripted_client import SimClient
from rafka.sim.clients.shared_state import SharedState
from rafka.sim.fault_profiles import SURVIVABLE, Profile
from rafka.sim.knobs import Knob
from rafka.sim.native import readers
from rafka.sim.native.actor import NativeActor
from rafka.sim.native.listener import with_native_listeners
from rafka.sim.native.oracle import NativeOracle
from rafka.sim.native.sparse import readers as sparse_readers
from rafka.sim.native.sparse import writers as sparse_writers
from rafka.sim.native.sparse.oracle import COMPACTED, WHOLE, SparseOracle
from rafka.sim.native.stranger import NativeStranger
from rafka.sim.native.typist import NativeTypist
from rafka.sim.native.writers import RACE, NativeAppender, race
from rafka.sim.pipeline.workload import BROKER_SETTINGS as PIPELINE_SETTINGS
from rafka.sim.random_streams import RandomStream
from rafka.sim.workloads.interface import Workload, WorkloadClients
from rafka.sim.world.world import World

IMPATIENT_MS: Final = 900
"""The timeout of some writers, which many faults outlast."""
_SHARE_GROUP_SETTINGS: Final = {
    "share.auto.offset.reset": "earliest",
    "share.isolation.level": "read_committed",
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
_CROWDED: Final = ("appender", "racer", "consumer", "worker")
"""The roles with `native_clients` clients each. The others have one."""
_SPARSE_ROLES: Final[dict[str, Callable[[SparseOracle, NativeActor], User]]] = {
    "updater": sparse_writers.update,
    "whole-follower": partial(sparse_readers.follow, WHOLE),
    "compacted-follower": partial(sparse_readers.follow, COMPACTED),
    "browser": sparse_readers.browse,
    "sparse-consumer": sparse_readers.consume,
    "sparse-worker": sparse_readers.work,
}
"""The roles that use the topics with transactions and compaction (`sparse/`)."""
_LAST: Final = (
    "subscriber", "consumer", "worker", "whole-follower", "compacted-follower", "sparse-consumer", "sparse-worker"
)  # fmt: skip
"""The roles of the readers that are started after the faults."""
_COMPACTS: Final = {
    "cleanup.policy": "compact",
    "min.cleanable.dirty.ratio": "0",
    "delete.retention.ms": "300",
    "segment.ms": "200",
    "receipts": "on",
}
NATIVE_CLIENTS: Final = Knob(
    "native_clients", "The clients of each role that speak the native protocol, on a listener of their own."
)


class NativeClients(WorkloadClients):
    """The clients that run `rafka.native`."""

    def __init__(self, world: World, shared: SharedState, chance: RandomStream) -> None:
        self._world = world
        self._shared = shared
        self._chance = chance
        self._oracle = NativeOracle(shared.ledger, is_alone=shared.knobs.nodes == 1)
        self._sparse = SparseOracle(shared.ledger)
        self._roles = _ROLES | {role: partial(script, self._sparse) for role, script in _SPARSE_ROLES.items()}
        self._transactors = RoutedClients(world, chance)
        self._incarnations: Counter[str] = Counter()

    def set_up(self) -> None:
        """Start the client that creates the topics of these clients and configures the share groups."""
        chance = self._chance.fork("set-up")
        admin = AdminMachine(settings_of("native-set-up", self._shared), chance)

        def user() -> User:
            for group in (readers.NATIVE_SHARE_GROUP, sparse_readers.SPARSE_SHARE_GROUP):
                yield (altered := admin.alter_configs(group, _SHARE_GROUP_SETTINGS, client.now, kind=GROUP))
                altered.result()
            for topic, configs in {RACE.topic: {}, WHOLE: {}, COMPACTED: _COMPACTS}.items():
                yield (created := admin.create_topic(topic, client.now, partitions=1, configs=configs))
                created.result()
            yield admin.describe_group(group, client.now)  # creates the coordinator's topic before the faults
            yield admin.close()

        client = LibraryClient("native-set-up", admin, user, self._world, chance)
        self._world.join(client)
        self._transactors.start("native-coordinator", sparse_writers.await_coordinator, timeout_ms=0)

    def factories(self) -> dict[str, Callable[[], SimClient]]:
        """Return the function that starts the next incarnation of each client."""
        count = self._shared.knobs[NATIVE_CLIENTS]
        factories: dict[str, Callable[[], SimClient]] = {"native-stranger": self._start_stranger}
        for role in self._roles:
            for number in range(count if role in _CROWDED else 1):
                factories[f"native-{role}-{number}"] = partial(self._start, role, number)
        transact = partial(sparse_writers.transact, self._shared, self._sparse)
        for name in (f"native-transactor-{number}" for number in range(count)):
            factories[name] = partial(self._transactors.start, name, transact, timeout_ms=900)
        for name in (f"native-typist-{number}" for number in range(2 * count)):
            factories[name] = partial(self._start_typist, name)
        return factories

    def drain(self) -> None:
        """Start a reader of each kind, which ends once it has dealt with every acknowledged record."""
        for role in _LAST:
            self._start(role, 0)

    def _start(self, role: str, number: int) -> SimClient:
        incarnation = self._next_name(f"native-{role}-{number}")
        chance = self._chance.fork(incarnation)
        timeout_ms = IMPATIENT_MS if role in ("appender", "racer") and chance.happens(0.3) else DELIVERY_MS
        actor = NativeActor(
            incarnation, self._roles[role], self._world, self._shared, self._oracle, chance, timeout_ms
        )
        self._world.join(actor.client)
        return actor.client

    def _start_stranger(self) -> SimClient:
        incarnation = self._next_name("native-stranger")
        stranger = NativeStranger(incarnation, self._world, self._shared, self._chance.fork(incarnation))
        self._world.join(stranger.client)
        return stranger.client

    def _start_typist(self, name: str) -> SimClient:
        incarnation = self._next_name(name)
        typist = NativeTypist(
            incarnation, self._world, self._shared, self._oracle, self._chance.fork(incarnation)
        )
        self._world.join(typist.client)
        return typist.client

    def _next_name(self, name: str) -> str:
        self._incarnations[name] += 1
        return f"{name}.{self._incarnations[name]}"


WORKLOAD: Final = Workload(
    profile=Profile(
        "native",
        SURVIVABLE,
        flush_os=0.0,
        knobs={
            NATIVE_CLIENTS.name: 2,
            "cleaner_backoff_ms": 200,
            "producers": 1,
            "readers": 1,
            "groups": 0,
            "topics": 1,
            "compacts": False,
            "retention_ms": -1,
            "retention_bytes": -1,
            "offsets_retention_minutes": 1_000_000,
        },
    ),
    knobs=[NATIVE_CLIENTS],
    promises={
        "NP1": "A command of the native protocol is understood, and completed at most once",
        "NP2": "An acknowledged append is in the log with its hash, and a refused one is not",
        "NP3": "Of the conditional appends at one position at most one wins",
        "NP4": "A subscriber gets each committed record once and in order",
        "NP5": "A group's stored position never passes a record that no member has processed",
        "NP6": "A record that a share group has accepted does not come back",
        "NP7": "A reader gets each committed record once, and no other, despite transactions and compaction",
        "NP8": "No native command is served without a valid session",
    },
    clients=NativeClients,
    settings=PIPELINE_SETTINGS,
    listeners=with_native_listeners,
)
"""The workload's entry in the simulator: its faults, its parameters (knobs) and its invariants (promises)."""
