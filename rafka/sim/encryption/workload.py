"""An operator who keeps rotating the keys of the other clients' topics."""

from collections.abc import Callable
from functools import partial

from rafka.core.api.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from rafka.core.api.metadata_request import MetadataRequest
from rafka.core.config.security.encryption import ENCRYPTION_KEY
from rafka.core.metadata.image import TOPIC
from rafka.sim.clients.broker_route import BrokerRoute, RoutedClients
from rafka.sim.clients.scripted_client import SimClient, Wait, WorkloadScript
from rafka.sim.clients.shared_state import SharedState
from rafka.sim.knobs import ENCRYPTION_KEYS
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.world import World


class EncryptionWorkload:
    """The client that rotates keys."""

    def __init__(self, world: World, shared: SharedState, chance: RandomStream) -> None:
        self._shared = shared
        self._clients = RoutedClients(world, chance)

    def set_up(self) -> None:
        """Do nothing: topics get their first key from encryption.default.key."""

    def factories(self) -> dict[str, Callable[[], SimClient]]:
        """Return the function that starts the next incarnation of the client."""
        return {"key-rotator": partial(self._clients.start, "key-rotator", self._rotate)}

    def drain(self) -> None:
        """Do nothing: the other workloads read their topics to the end."""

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
