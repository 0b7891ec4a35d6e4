"""Floods a broker while a follower is frozen, and while its disk hangs, and measures the memory that it then holds."""

from functools import partial
from typing import Final

from rafka.core.api.metadata_request import MetadataRequest
from rafka.core.machine import Address
from rafka.core.message import Message
from rafka.core.record.builder import Record, build_batch
from rafka.core.time_units import MS
from rafka.sim.clients import requests
from rafka.sim.clients.broker_route import BrokerRoute, RoutedClients
from rafka.sim.clients.scripted_client import ScriptDisconnected, Wait, WorkloadScript, WorkloadSubscript
from rafka.sim.oracles.ledger import Ledger
from rafka.sim.overload.oracle import check_memory
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.broker import CheckedBroker
from rafka.sim.world.disk_scheduler import Hang
from rafka.sim.world.process import SimProcess
from rafka.sim.world.world import World

PRODUCE_VERSION: Final = 12
"""The last version that names topics."""
_TOPIC: Final = "stalled"
_CONFIGS: Final = {"segment.bytes": str(64 << 20), "segment.ms": "3600000"}
_MARKER: Final = b"<a stalled record>"
_BATCH_BYTES: Final = 16 << 10
_FLOODERS: Final = 4
_IN_FLIGHT: Final = {-1: 16, 0: 3}
"""The batches that a producer sends at a time, by its acks. Three are few enough for the journal to take them."""
_FLOOD_BYTES: Final = 2 << 20
"""What each producer sends if nothing stops it."""
_POOL_BYTES: Final = 512 << 10
_WRITE_BEHIND_BYTES: Final = 512 << 10
_STALL_MS: Final = 200
"""Shorter than the timeouts after which a node gives up its disk, or a leader its follower."""
_RECOVERY_MS: Final = 300


class Stalls:
    """The part of the overload workload that checks OV5 and OV6."""

    def __init__(self, world: World, ledger: Ledger, clients: RoutedClients) -> None:
        self._world = world
        self._ledger = ledger
        self._clients = clients
        self._target: Address | None = None
        """The flooded broker, while a flood lasts."""

    def run(self, route: BrokerRoute) -> WorkloadSubscript:
        """Create a topic, and flood its leader during each kind of stall."""
        yield from route.create(requests.new_topic(_TOPIC, _CONFIGS))
        if len(self._world.hosts) > 1:
            leader = yield from self._prepare(route)
            follower = next(host.process for host in self._world.hosts if host.process not in (leader, None))
            assert follower is not None
            follower.stall(_STALL_MS * MS)
            yield from self._flood_and_check(leader, route, acks=-1)
        for how in Hang:
            leader = yield from self._prepare(route)
            leader.storage.hang(how)
            yield from self._flood_and_check(leader, route, acks=0)
            leader.storage.heal()

    def _prepare(self, route: BrokerRoute) -> WorkloadSubscript:
        """Wait until the topic takes a record, and return the process of its leader."""
        while True:
            yield Wait(_RECOVERY_MS)
            if (yield from route.to_leader(_TOPIC, 0)):
                response = yield from route.ask(_produce(acks=-1), PRODUCE_VERSION)
                if response is not None and not response.responses[0].partition_responses[0].error_code:
                    host = self._world.host_at(route.client.address)
                    assert host is not None
                    return host.process

    def _flood_and_check(self, leader: SimProcess, route: BrokerRoute, acks: int) -> WorkloadSubscript:
        assert isinstance(leader.machine, CheckedBroker)
        leader.machine.room.bytes_max = _POOL_BYTES
        self._target = route.client.address
        for index in range(_FLOODERS):
            self._clients.start(f"stalled-{index}", partial(self._flood, acks), timeout_ms=0)
        yield Wait(_STALL_MS - 10)
        # The documented bound: a sixteenth more than the pool, and each connection's last receive.
        receives_bytes = _FLOODERS * (_IN_FLIGHT[acks] + 1) * _BATCH_BYTES
        check_memory(leader, _MARKER, _POOL_BYTES * 17 // 16 + receives_bytes + _WRITE_BEHIND_BYTES)
        self._ledger.count("OV5")
        self._ledger.count("OV6")
        self._target = None

    def _flood(self, acks: int, _name: str, route: BrokerRoute, _chance: RandomStream) -> WorkloadScript:
        route.client.address, route.client.version = self._target, PRODUCE_VERSION
        # With acks=0, only the response to the last request tells that the broker has read the others.
        step = [*[_produce(acks)] * _IN_FLIGHT[acks], MetadataRequest(topics=[])]
        for _ in range(_FLOOD_BYTES // (_IN_FLIGHT[acks] * _BATCH_BYTES)):
            if self._target is None:
                return
            try:
                yield step
            except ScriptDisconnected:
                return


def _produce(acks: int) -> Message:
    batch = build_batch([Record(None, _MARKER.ljust(_BATCH_BYTES))], timestamp=1)
    return requests.produce(batch, _TOPIC, acks=acks, timeout_ms=30_000)
