"""The simulator's workload for encryption: an operator keeps rotating the keys of the other clients' topics.

`oracle.py` checks what the brokers write meanwhile.

Each client is a script: a generator that yields requests and receives the responses. Its `route` moves its one
connection between brokers, and `route.ask` returns None if that is lost. `chance` is its random stream, and
`shared.is_over` is set when the faults end.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from rafka.core.api.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from rafka.core.api.metadata_request import MetadataRequest
from rafka.core.config.resource_types import TOPIC
from rafka.core.config.security.encryption import ENCRYPTION_KEY, key_lines
from rafka.sim.clients.broker_route import BrokerRoute, RoutedClients
from rafka.sim.clients.scripted_client import SimClient, Wait, WorkloadScript
from rafka.sim.clients.shared_state import SharedState
from rafka.sim.encryption.oracle import ENCRYPTION_KEYS, EncryptionOracle, decrypted_segment
from rafka.sim.fault_profiles import ALL, LYING, REPLACING, Profile, swarm
from rafka.sim.knobs import Knob
from rafka.sim.random_streams import RandomStream
from rafka.sim.workloads.interface import Workload, WorkloadClients
from rafka.sim.world.world import World

ENCRYPTS: Final = Knob(
    "encrypts", "Whether all topics are encrypted, with keys that keep rotating.", default=False
)
BROKER_SETTINGS: Final = {
    "encryption.keys": ",".join(key_lines(ENCRYPTION_KEYS)),
    "encryption.default.key": "a",
}


class EncryptionClients(WorkloadClients):
    """The client that rotates keys."""

    def __init__(self, world: World, shared: SharedState, chance: RandomStream) -> None:
        self._shared = shared
        self._clients = RoutedClients(world, chance)

    def factories(self) -> dict[str, Callable[[], SimClient]]:
        """Return the function that starts the next incarnation of the client."""
        return {"key-rotator": partial(self._clients.start, "key-rotator", self._rotate)}

    def _rotate(self, _name: str, route: BrokerRoute, chance: RandomStream) -> WorkloadScript:
        while not self._shared.is_over:
            response = yield from route.ask(MetadataRequest(topics=None))
            change = AlterableConfig(name=ENCRYPTION_KEY, value=chance.one_of(*ENCRYPTION_KEYS))
            resources = [
                AlterConfigsResource(resource_type=TOPIC, resource_name=topic.name, configs=[change])
                for topic in (response.topics if response else ())
                if chance.happens(0.5)
            ]
            yield from route.ask(IncrementalAlterConfigsRequest(resources=resources))
            yield Wait(100 + chance.below(1000))


WORKLOAD: Final = Workload(
    profile=Profile("encryption", swarm(*ALL, without=LYING + REPLACING), knobs={ENCRYPTS.name: True}),
    knobs=[ENCRYPTS],
    promises={
        "EN1": "No record of an encrypted topic is written in plain",
        "EN2": "No key and nonce encrypt two different messages",
    },
    clients=EncryptionClients,
    settings=BROKER_SETTINGS,
    stream="keys",
    oracle=lambda count: EncryptionOracle(count).watching,
    read_segment=decrypted_segment,
)
"""The workload's entry in the simulator: its faults, its parameters (knobs) and its invariants (promises)."""
