"""The light model of a broker: what a controller sees of one, without logs or a metadata image."""

from collections.abc import Callable
from functools import partial

from bench.scale_model.network import Call, Network
from bench.scale_model.real_node import CLUSTER_ID, directory_of
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.api.broker_heartbeat_request import BrokerHeartbeatRequest
from rafka.core.api.broker_heartbeat_response import BrokerHeartbeatResponse
from rafka.core.api.broker_registration_response import BrokerRegistrationResponse
from rafka.core.api.fetch_response import FetchResponse
from rafka.core.api.fetch_snapshot_response import FetchSnapshotResponse
from rafka.core.config.settings import Listener, Settings
from rafka.core.message import Message
from rafka.core.node.cluster.broker_lifecycle import SOON_MS, LifecycleTimeouts, registration_of
from rafka.core.raft import messages
from rafka.core.raft.settings import RaftSettings
from rafka.core.raft.voters import ReplicaKey
from rafka.core.raft.wire.requests import LocalReplica, request_body
from rafka.core.record.batch import Header
from rafka.core.time_units import MS
from rafka.core.types import ConnId, Uuid

TIMEOUTS = LifecycleTimeouts()
RAFT = RaftSettings()
RETRY_NS = 100 * MS
APPLY_NS = 20_000
"""The time that a real broker takes to apply one metadata record, and so waits before its next fetch."""
_SETTINGS = Settings.from_pairs({})


class LightBroker:
    """One run of a broker, which registers, sends heartbeats and follows the metadata log with real requests.

    It reads only the headers of the batches that it fetches. It can be killed, or shut down in a controlled way.
    """

    def __init__(self, network: Network, node_id: int, rack: str, controllers: list[int]) -> None:
        self.network, self.node_id, self.rack, self._controllers = network, node_id, rack, controllers
        self.is_up = True
        self.is_fenced = True
        self.broker_epoch = -1
        self.fetch_offset = 0
        self._last_epoch = 0
        """The leader epoch of the last batch that was fetched."""
        self._high_watermark = 0
        self._leader_id = controllers[node_id % len(controllers)]
        """The controller that this broker takes for the active one."""
        self._leader_epoch = 0
        self.is_leaving = False
        self._heartbeat_round = 0
        """Counts the planned heartbeats, so that an earlier one can replace a later one."""
        self._replica = LocalReplica(CLUSTER_ID, ReplicaKey(node_id, directory_of(node_id)), ())

    def start(self, previous: "LightBroker | None" = None) -> None:
        """Join the cluster, with the metadata log that the previous run has left on its disk."""
        clean_epoch = -1
        if previous is not None:
            self.fetch_offset, self._last_epoch = previous.fetch_offset, previous._last_epoch  # noqa: SLF001
            clean_epoch = previous.broker_epoch if previous.is_leaving else -1
        self.network.hosts[self.node_id] = self
        listeners = [Listener("PLAINTEXT", str(self.node_id), 9092, "PLAINTEXT")]
        incarnation = Uuid(self.node_id.to_bytes(8) + self.network.time_ns.to_bytes(8))
        self._registration = registration_of(
            _SETTINGS,
            CLUSTER_ID,
            self.node_id,
            directory_of(self.node_id),
            listeners,
            incarnation,
            clean_epoch,
        )
        self._registration.rack = self.rack
        if previous is not None:
            self._registration.earlier_incarnations = [previous._registration.incarnation_id]  # noqa: SLF001
        self._fetch()
        self._register()

    def leave(self) -> None:
        """Begin a controlled shutdown."""
        self.is_leaving = True
        self._plan_heartbeat(0)

    def receive(self, call: Call) -> None:
        """Answer the controller's probe."""
        response = ApiVersionsResponse()
        self.network.respond(self.node_id, call, response, call.encoded_size(response))

    def disconnected(self, conn: ConnId) -> None:
        """Ignore the end of a probe's connection."""

    def ask_controller(
        self, lane: str, request: Message, timeout_ms: int, on_response: Callable[[Message | None], None]
    ) -> None:
        """Send a request to the active controller, unless this broker has stopped."""

        def on_response_while_up(response: Message | None) -> None:
            if self.is_up:
                on_response(response)

        if self.is_up:
            self.network.call(self.node_id, self._leader_id, lane, request, timeout_ms, on_response_while_up)

    # ---- registration and heartbeats -------------------------------------------------------------

    def _register(self) -> None:
        self.ask_controller("heartbeat", self._registration, TIMEOUTS.request_ms, self._registered)

    def _registered(self, response: Message | None) -> None:
        if isinstance(response, BrokerRegistrationResponse) and not response.error_code:
            self.broker_epoch = response.broker_epoch
            self._plan_heartbeat(0)
        else:
            self.network.after(RETRY_NS, self._register)

    def _plan_heartbeat(self, delay_ns: int) -> None:
        self._heartbeat_round += 1
        self.network.after(delay_ns, partial(self._heartbeat, self._heartbeat_round))

    def _heartbeat(self, heartbeat_round: int) -> None:
        if heartbeat_round == self._heartbeat_round:
            request = BrokerHeartbeatRequest(
                broker_id=self.node_id,
                broker_epoch=self.broker_epoch,
                current_metadata_offset=min(self.fetch_offset, self._high_watermark) - 1,
                want_shut_down=self.is_leaving,
                clock_ms=self.network.now.wall,
            )
            self.ask_controller("heartbeat", request, TIMEOUTS.request_ms, self._heartbeat_answered)

    def _heartbeat_answered(self, response: Message | None) -> None:
        if not isinstance(response, BrokerHeartbeatResponse) or response.error_code:
            self._plan_heartbeat(RETRY_NS)
        elif response.should_shut_down:
            self.network.kill(self.node_id)
        else:
            self.is_fenced = response.is_fenced
            is_waiting = self.is_leaving or not response.is_caught_up
            self._plan_heartbeat((SOON_MS if is_waiting else TIMEOUTS.heartbeat_ms) * MS)

    # ---- the metadata log ------------------------------------------------------------------------

    def _fetch(self) -> None:
        request = messages.FetchRequest(
            self.node_id,
            self._leader_id,
            0,
            self._leader_epoch,
            self._replica.key,
            self.fetch_offset,
            self._last_epoch,
            self._high_watermark,
            RAFT.fetch_wait_ns,
        )
        self._ask_quorum(request, self._fetched)

    def _ask_quorum(self, request: messages.Request, on_response: Callable[[Message | None], None]) -> None:
        body = request_body(request, self._replica)
        self.ask_controller("fetch", body, RAFT.request_timeout_ns // MS, on_response)

    def _fetched(self, response: Message | None) -> None:
        if not isinstance(response, FetchResponse) or not response.responses:
            self._find_leader(-1, 0)
            return
        partition = response.responses[0].partitions[0]
        if partition.error_code:
            self._find_leader(partition.current_leader.leader_id, partition.current_leader.leader_epoch)
        elif partition.snapshot_id.end_offset > 0:
            self._fetch_snapshot(
                messages.SnapshotId(partition.snapshot_id.end_offset, partition.snapshot_id.epoch), 0
            )
        elif partition.diverging_epoch.end_offset >= 0:
            self.fetch_offset, self._last_epoch = (
                partition.diverging_epoch.end_offset,
                partition.diverging_epoch.epoch,
            )
            self._fetch()
        else:
            applied_offset = self._high_watermark
            if isinstance(partition.records, list):
                last_batch = Header(partition.records[-1])
                self.fetch_offset, self._last_epoch = last_batch.last_offset + 1, last_batch.leader_epoch
            self._high_watermark = max(applied_offset, min(partition.high_watermark, self.fetch_offset))
            self.network.after((self._high_watermark - applied_offset) * APPLY_NS, self._fetch)

    def _find_leader(self, leader_id: int, leader_epoch: int) -> None:
        """Follow the leader that a response names, or else try the next controller."""
        self._leader_epoch = max(self._leader_epoch, leader_epoch)
        if leader_id < 0:
            leader_id = self._controllers[
                (self._controllers.index(self._leader_id) + 1) % len(self._controllers)
            ]
        self._leader_id = leader_id
        self.network.after(RETRY_NS, self._fetch)

    def _fetch_snapshot(self, snapshot: messages.SnapshotId, position: int) -> None:
        request = messages.FetchSnapshotRequest(
            self.node_id,
            self._leader_id,
            0,
            self._leader_epoch,
            self._replica.key,
            snapshot,
            position,
            RAFT.snapshot_bytes_max,
        )
        self._ask_quorum(request, partial(self._snapshot_fetched, snapshot))

    def _snapshot_fetched(self, snapshot: messages.SnapshotId, response: Message | None) -> None:
        if not isinstance(response, FetchSnapshotResponse) or response.topics[0].partitions[0].error_code:
            self.network.after(RETRY_NS, self._fetch)
            return
        piece = response.topics[0].partitions[0]
        position = piece.position + len(piece.unaligned_records)
        if position < piece.size:
            self._fetch_snapshot(snapshot, position)
        else:
            self.fetch_offset = self._high_watermark = snapshot.end_offset
            self._last_epoch = snapshot.epoch
            self._fetch()
