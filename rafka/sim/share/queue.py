"""The topic and the share group of a simulated run, and a script's connection to their brokers."""

from typing import Any, Final

import attrs

from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.metadata_request import MetadataRequest, MetadataRequestTopic
from rafka.core.machine import Address
from rafka.core.message import Message
from rafka.core.types import ZERO_UUID, Uuid
from rafka.sim.clients.scripted_client import DropConnection, ScriptedClient, Wait, WorkloadSubscript, ask
from rafka.sim.clients.shared_state import SharedState
from rafka.sim.share.oracle import ShareOracle
from rafka.sim.world.host import Host
from rafka.sim.world.world import World

QUEUE: Final = "queue"
DEAD_LETTERS: Final = "dlq.queue"
SHARE_GROUP: Final = "workers"
RETRY_MS: Final = 40


@attrs.define(eq=False)
class SimulatedQueue:
    """What the share clients of a run have in common. is_draining: the faults are over, and the group has lag."""

    world: World
    shared: SharedState
    oracle: ShareOracle
    partitions: int
    topic_id: Uuid = ZERO_UUID
    is_draining: bool = False

    @property
    def is_open(self) -> bool:
        """Whether consumers go on."""
        return self.is_draining or not self.shared.is_over

    def term(self, host: Host, index: int) -> tuple[int, int, int] | None:
        """Return a host's number, its process's number, and the leader epoch that it knows for a partition."""
        node: Any = getattr(host.process and host.process.machine, "core", None)
        partition = None if node is None else node.partitions.find(QUEUE, index)
        return None if partition is None else (host.number, host.lives, partition.leader_epoch)


class BrokerRoute:
    """The single connection of a script, which follows leaders and coordinators."""

    client: ScriptedClient

    def ask(self, request: Message) -> WorkloadSubscript:
        """Send a request to the current broker. After a lost connection return None, and try any broker next."""
        response = yield from ask(request)
        if response is None:
            self.client.address = None
        return response

    def to_leader(self, topic: str, index: int) -> WorkloadSubscript:
        """Connect to a partition's leader, and return the topic's metadata; None after a pause if that fails."""
        request = MetadataRequest(topics=[MetadataRequestTopic(name=topic)], allow_auto_topic_creation=False)
        response = yield from self.ask(request)
        partitions = response.topics[0].partitions if response else []
        leader = next((one.leader_id for one in partitions if one.partition_index == index), -1)
        brokers = {one.node_id: (one.host, one.port) for one in (response.brokers if response else [])}
        return response.topics[0] if (yield from self._dial(brokers.get(leader))) else None

    def to_coordinator(self) -> WorkloadSubscript:
        """Connect to the group's coordinator; return False after a pause if that fails."""
        response = yield from self.ask(FindCoordinatorRequest(coordinator_keys=[SHARE_GROUP]))
        found = response and response.coordinators[0]
        return (yield from self._dial((found.host, found.port) if found and not found.error_code else None))

    def _dial(self, address: Address | None) -> WorkloadSubscript:
        if address is None or address != self.client.address:
            self.client.address = address
            yield DropConnection()
        if address is None:
            yield Wait(RETRY_MS)
        return address is not None
