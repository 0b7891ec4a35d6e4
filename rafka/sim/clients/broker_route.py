"""Scripted clients that find their way to the leaders and coordinators of a cluster."""

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.metadata_request import MetadataRequest, MetadataRequestTopic
from rafka.core.machine import Address
from rafka.core.message import Message
from rafka.sim.clients.scripted_client import (
    DropConnection,
    ScriptedClient,
    SimClient,
    Wait,
    WorkloadScript,
    WorkloadSubscript,
    ask,
)
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.world import World

RETRY_MS: Final = 40


class BrokerRoute:
    """The single connection of a script, which follows leaders and coordinators."""

    client: ScriptedClient
    any_broker: Callable[[], Address | None] = staticmethod(lambda: None)
    """Returns the address to try when there is no better one; None leaves that to the world."""

    def ask(self, request: Message, version: int | None = None) -> WorkloadSubscript:
        """Send a request to the current broker. After a lost connection return None, and try any broker next."""
        self.client.version = version
        response = yield from ask(request)
        if response is None:
            self.client.address = self.any_broker()
        return response

    def to_leader(self, topic: str, index: int) -> WorkloadSubscript:
        """Connect to a partition's leader, and return the topic's metadata; None after a pause if that fails."""
        request = MetadataRequest(topics=[MetadataRequestTopic(name=topic)], allow_auto_topic_creation=False)
        response = yield from self.ask(request)
        partitions = response.topics[0].partitions if response else []
        leader = next((one.leader_id for one in partitions if one.partition_index == index), -1)
        brokers = {one.node_id: (one.host, one.port) for one in (response.brokers if response else [])}
        return response.topics[0] if (yield from self._dial(brokers.get(leader))) else None

    def to_coordinator(self, key: str, key_type: int = 0) -> WorkloadSubscript:
        """Connect to a key's coordinator; return False after a pause if that fails."""
        response = yield from self.ask(FindCoordinatorRequest(key_type=key_type, coordinator_keys=[key]))
        found = response and response.coordinators[0]
        return (yield from self._dial((found.host, found.port) if found and not found.error_code else None))

    def _dial(self, address: Address | None) -> WorkloadSubscript:
        if address is None or address != self.client.address:
            self.client.address = address or self.any_broker()
            yield DropConnection()
        if address is None:
            yield Wait(RETRY_MS)
        return address is not None


RoutedScript = Callable[[str, BrokerRoute, RandomStream], WorkloadScript]


class RoutedClients:
    """Starts scripts, each incarnation with its own name, route and random stream.

    brokers: the addresses of their cluster, if the world has several.
    """

    def __init__(self, world: World, chance: RandomStream, brokers: Sequence[Address] = ()) -> None:
        self._brokers = brokers
        self._world = world
        self._chance = chance
        self._incarnations: Counter[str] = Counter()

    def start(self, name: str, script: RoutedScript, timeout_ms: int = 1500) -> SimClient:
        """Start the next incarnation of a client."""
        self._incarnations[name] += 1
        own, route = f"{name}.{self._incarnations[name]}", BrokerRoute()
        route.client = self._world.add_script(
            own, script(own, route, self._chance.fork(own)), timeout_ms=timeout_ms
        )
        route.client.entity = name
        if self._brokers:
            route.any_broker = partial(self._chance.fork(f"{own} brokers").one_of, *self._brokers)
            route.client.address = route.any_broker()
        return route.client
