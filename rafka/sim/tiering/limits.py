"""The simulator's workload for the limits of tiered storage: disks that are small, and a store that asks for pauses.

It runs once the other faults have ended. A producer writes several times the size of the smallest disk to a tiered or
a diskless topic whose local retention would keep everything (SL1). Then the store throttles every request, while a
consumer and a share group's worker ask again and again for the first record, which only the store has (SL2).

Each client is a script: a generator that yields requests and receives the responses. Its `route` moves its one
connection between brokers, and `route.ask` returns None if that is lost.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from rafka.core.api.share_fetch_request import FetchPartition, FetchTopic, ShareFetchRequest
from rafka.core.api.share_group_heartbeat_request import ShareGroupHeartbeatRequest
from rafka.core.config.free_space import MIN_FREE_BYTES
from rafka.core.config.remote import tiering
from rafka.core.config.remote.store import STORE_URL
from rafka.core.config.resource_types import GROUP
from rafka.core.node.free_space import INTERVAL_NS
from rafka.core.record.builder import Record, build_batch
from rafka.core.replication.partition import Partition
from rafka.core.store.failures import StoreFailure
from rafka.core.time_units import MS
from rafka.sim.authentication.client import node_on
from rafka.sim.clients.broker_route import BrokerRoute, RoutedClients
from rafka.sim.clients.library_driver import WALL_MS
from rafka.sim.clients.partition_steps import FinalChecks, create_topics, fetched, send
from rafka.sim.clients.scripted_client import Wait, WorkloadScript, WorkloadSubscript
from rafka.sim.clients.shared_state import SharedState
from rafka.sim.fault_profiles import SURVIVABLE, Profile
from rafka.sim.knobs import Knob
from rafka.sim.oracles.ledger import Violation
from rafka.sim.random_streams import RandomStream
from rafka.sim.workloads.interface import ONE_PRODUCER, Workload, WorkloadClients
from rafka.sim.world.world import World

TOPIC: Final = "limits"
"""The name of the topic, and of the share group."""
SMALL_DISKS: Final = Knob(
    "small_disks",
    "Whether a tiered or diskless topic outgrows the disks after the faults, and is read from a throttling store.",
    default=False,
)
_KEPT_BYTES: Final = 256 << 10
_ROOM_BYTES: Final = 1 << 20
"""The room for producers on the smallest disk."""
_RECORD_BYTES: Final = 48 << 10
_RECORDS: Final = 3 * _ROOM_BYTES // _RECORD_BYTES
_THROTTLED_S: Final = 3
_READS_A_SECOND_MAX: Final = 10
_MEMBER: Final = "AAAAAAAAAAAAAAAAAAAAAg"
_KEEPS_ALL: Final = {"retention.ms": "-1", "retention.bytes": "-1", "segment.bytes": str(1 << 30)}
_KINDS: Final = ({tiering.IS_TIERED: "true"}, {tiering.DISKLESS: "true"})


class LimitClients(WorkloadClients):
    """The producer, the consumer and the worker of one run, who act in turn."""

    def __init__(self, world: World, shared: SharedState, chance: RandomStream) -> None:
        self._world = world
        self._ledger = shared.ledger
        self._clients = RoutedClients(world, chance)

    def drain(self) -> None:
        """Start the client that does all this."""
        self._clients.start("limits", self._run, timeout_ms=5_000)

    def _run(self, _name: str, route: BrokerRoute, chance: RandomStream) -> WorkloadScript:
        yield from create_topics(route, {TOPIC: _KEEPS_ALL | chance.one_of(*_KINDS)}, TOPIC)
        yield from self._repeat(self._append, route)
        yield from self._repeat(self._check_copied)
        yield from self._outgrow_disks(route, chance)
        yield from self._repeat(self._join, route)
        yield from self._count_reads("a consumer", partial(fetched, route, TOPIC, 0, 1))
        yield from self._count_reads("a worker", partial(self._acquire, route))
        yield from self._repeat(self._check_readable, route)

    def _repeat(self, check: Callable[..., WorkloadSubscript], *arguments: object) -> WorkloadSubscript:
        return FinalChecks(self._world, pause_ms=300).repeat(check, *arguments)

    def _replicas(self) -> list[Partition]:
        nodes = filter(None, map(node_on, self._world.hosts))
        return [partition for node in nodes if (partition := node.partitions.find(TOPIC, 0))]

    # ---- small disks ---------------------------------------------------------------------------------

    def _outgrow_disks(self, route: BrokerRoute, chance: RandomStream) -> WorkloadScript:
        """Shrink the disk of the leader or of a follower, and write three times its size."""
        hosts = [
            host for host in self._world.hosts if (node := node_on(host)) and node.partitions.find(TOPIC, 0)
        ]
        disk = chance.one_of(*hosts).disk
        disk.limit(_KEPT_BYTES + _ROOM_BYTES)
        # The first append after this time makes the broker measure its volume.
        yield Wait(INTERVAL_NS // MS)
        for _ in range(_RECORDS):
            yield from self._repeat(self._append, route)
            yield Wait(chance.one_of(20, 100))
        yield from self._repeat(self._check_copied)
        self._ledger.count("SL1")
        disk.volume = None

    def _append(self, route: BrokerRoute) -> WorkloadSubscript:
        batch = bytes(build_batch([Record(None, bytes(_RECORD_BYTES))], timestamp=WALL_MS))
        is_connected = yield from route.to_leader(TOPIC, 0)
        if is_connected and (yield from send(route, TOPIC, batch, None, timeout_ms=3000)) is not None:
            return None
        return Violation("SL1", "a producer stays refused, although the store is healthy")

    def _check_copied(self) -> WorkloadSubscript:
        yield Wait(0)
        ends = sorted(replica.log.durable_offset for replica in self._replicas())
        return None if ends and ends[0] == ends[-1] else Violation("SL1", f"the replicas end at {ends}")

    # ---- a throttling store --------------------------------------------------------------------------

    def _join(self, route: BrokerRoute) -> WorkloadSubscript:
        yield from route.configure(GROUP, TOPIC, {"share.auto.offset.reset": "earliest"})
        request = ShareGroupHeartbeatRequest(
            group_id=TOPIC, member_id=_MEMBER, subscribed_topic_names=[TOPIC]
        )
        response = (yield from route.to_coordinator(TOPIC)) and (yield from route.ask(request))
        if response and not response.error_code and (yield from route.to_leader(TOPIC, 0)):
            return None
        return Violation("LV", "a worker cannot join its group")

    def _acquire(self, route: BrokerRoute) -> WorkloadSubscript:
        topic = FetchTopic(
            topic_id=self._replicas()[0].topic_id, partitions=[FetchPartition(partition_index=0)]
        )
        return route.ask(
            ShareFetchRequest(
                group_id=TOPIC, member_id=_MEMBER, max_wait_ms=300, min_bytes=1, max_records=1, topics=[topic]
            )
        )

    def _count_reads(self, reader: str, fetch: Callable[[], WorkloadSubscript]) -> WorkloadScript:
        """Repeat a fetch as fast as it is answered while the store throttles, and count the store's reads."""
        store = self._world.store
        store.failing, reads_before = StoreFailure.THROTTLED, store.requests["get"]
        until_ns = self._world.time_ns + _THROTTLED_S * 1000 * MS
        while self._world.time_ns < until_ns:
            yield from fetch()
            yield Wait(5)
        store.failing, reads = None, store.requests["get"] - reads_before
        if reads > _THROTTLED_S * _READS_A_SECOND_MAX:
            raise Violation("SL2", f"{reader} causes {reads} reads of a throttling store in {_THROTTLED_S} s")
        if reads:
            self._ledger.count("SL2")

    def _check_readable(self, route: BrokerRoute) -> WorkloadSubscript:
        data = (yield from route.to_leader(TOPIC, 0)) and (yield from fetched(route, TOPIC, 0, 1))
        return None if data and data.records else Violation("SL1", "the first record cannot be read")


WORKLOAD: Final = Workload(
    profile=Profile("store-limits", SURVIVABLE, flush_os=0.0, knobs={SMALL_DISKS.name: True, **ONE_PRODUCER}),
    knobs=[SMALL_DISKS],
    promises={
        "SL1": "Local copies of stored records give way, on leaders and followers, so a small disk stops no producer",
        "SL2": "Consumers and share groups cause only a few reads a second of a store that throttles",
    },
    clients=LimitClients,
    settings={STORE_URL: "s3://simulated", MIN_FREE_BYTES: str(_KEPT_BYTES), tiering.COMMIT_INTERVAL: "30"},
    is_in_all=False,
)
"""The workload's entry in the simulator: its faults, its parameters (knobs) and its invariants (promises)."""
