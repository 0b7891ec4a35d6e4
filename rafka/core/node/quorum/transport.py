"""Carries the messages of a node's Raft replica to and from the other replicas, as Kafka requests and responses.

Raft has message classes of its own, and `raft/wire` converts them. Those modules are imported only when they are
needed, because a single node has no peers and starts faster without them.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from rafka.core.api_rules import API_KEYS
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Answered, PeerEvent, Requested
from rafka.core.machine import Address, Outbox
from rafka.core.message import Message
from rafka.core.node import channels
from rafka.core.node.quorum.addresses import PeerAddresses
from rafka.core.node.quorum.cluster_mismatch import ClusterMismatch
from rafka.core.node.quorum.config import (
    QuorumConfig,
)
from rafka.core.raft import messages
from rafka.core.raft.batch import RaftBatch
from rafka.core.raft.messages import UNKNOWN_OFFSET
from rafka.core.raft.raft import Raft
from rafka.core.raft.roles import Follower
from rafka.core.raft.voters import ReplicaKey, Voter
from rafka.core.time_units import MS
from rafka.core.types import ConnId, Now, Token

if TYPE_CHECKING:
    from rafka.core.raft.wire.requests import LocalReplica

_FOR_LEADERS: Final = (API_KEYS["Fetch"], API_KEYS["FetchSnapshot"], API_KEYS["UpdateRaftVoter"])
"""The requests that only a leader can answer."""


class RaftTransport:
    """The network side of one Raft replica.

    `on_delivered` is called after Raft has received a message. `bytes_of` encodes a batch for a fetch response.
    """

    def __init__(
        self,
        out: Outbox,
        config: QuorumConfig,
        raft: Raft,
        on_delivered: Callable[[], None],
        bytes_of: Callable[[RaftBatch], Any],
    ) -> None:
        self.out = out
        self.config = config
        self.raft = raft
        self._on_delivered = on_delivered
        self._bytes_of = bytes_of
        self.addresses = PeerAddresses(config)
        self.mismatch = ClusterMismatch()
        """Detects that the peers belong to another cluster."""
        self.leader_high_watermark = UNKNOWN_OFFSET
        """The largest high watermark received from a leader since the start."""
        self._outbound: dict[Token, messages.Request] = {}
        """This replica's requests that await a response."""
        self._inbound: dict[int, Requested] = {}
        """Peers' requests that await a response, by a correlation id that is unique across connections."""
        self._last_correlation = 0
        self._newest_fetches: dict[ReplicaKey, int] = {}
        """The correlation id of the newest fetch of each replica."""
        self._next_voter_update_ns = 0
        """The earliest time for the next UpdateRaftVoter request."""

    def address_of(self, node_id: int) -> Address | None:
        """Return where a replica listens; None: not known."""
        return self.addresses.of(node_id, self.raft.voters)

    # ---- requests from other replicas ----------------------------------------------------------------

    def handle(self, event: Requested, now: Now) -> None:
        """Pass a peer's request to Raft, whose response arrives in `reply`."""
        correlation = self._next_correlation()
        request = self._to_raft_request(event, correlation)
        if isinstance(request, ErrorCode):
            self.refuse(event, request)
            return
        self._inbound[correlation] = event
        endpoints = getattr(event.body, "leader_endpoints", None)
        if endpoints:
            self.addresses.learned[request.sender] = (endpoints[0].host, endpoints[0].port)
        if isinstance(request, messages.FetchRequest):
            self._supersede_fetch(request)
        self._deliver(request, now)

    def _supersede_fetch(self, fetch: messages.FetchRequest) -> None:
        """Fail the replica's previous fetch if that still waits, so that it does not block its connection."""
        previous_correlation = self._newest_fetches.get(fetch.replica)
        if previous_correlation in self._inbound:
            self.refuse(self._inbound.pop(previous_correlation), ErrorCode.REQUEST_TIMED_OUT)
        self._newest_fetches[fetch.replica] = fetch.correlation

    def refuse(self, event: Requested, code: ErrorCode) -> None:
        """Answer a peer's request with an error."""
        from rafka.core.raft.wire import responses

        body = responses.refusal_body(event.body, code)
        self.out.effects.append(Reply(event.conn, event.correlation, body))

    def reply(self, response: messages.Response) -> None:
        """Send Raft's response, unless the request was already failed or its connection has ended."""
        from rafka.core.raft.wire import responses

        event = self._inbound.pop(response.correlation, None)
        if event is None:
            return
        leader_address = None
        has_endpoints_field = event.api_version >= responses.ENDPOINTS_FROM.get(event.api_key, 0)
        if has_endpoints_field and response.leader_id >= 0:
            leader_address = self.address_of(response.leader_id)
        body = responses.response_body(response, leader_address, self._bytes_of)
        self.out.effects.append(Reply(event.conn, event.correlation, body))

    def fail_requests_for_leader(self) -> None:
        """Fail the waiting requests that only a leader can answer. Raft drops them when it stops leading."""
        for correlation, event in list(self._inbound.items()):
            if event.api_key in _FOR_LEADERS:
                from rafka.core.raft.wire import responses

                request = self._to_raft_request(event, correlation)
                assert not isinstance(request, ErrorCode)
                code = ErrorCode.NOT_LEADER_OR_FOLLOWER
                self.reply(responses.failed(request, code, self.raft.epoch, self.raft.leader_id))

    def disconnected(self, conn: ConnId) -> None:
        """Forget the requests of a connection that has ended."""
        if self._inbound:
            self._inbound = {
                correlation: event for correlation, event in self._inbound.items() if event.conn != conn
            }

    # ---- requests to other replicas ------------------------------------------------------------------

    def send(self, request: messages.Request, guess: Address | None = None) -> None:
        """Send a request of Raft. `guess` is an address to try in place of the peer's known one."""
        from rafka.core.raft.wire import requests

        address = guess or self.address_of(request.to)
        if address is None:
            self.out.note("debug", "quorum: address unknown", node=request.to)
            return
        is_fetch = isinstance(request, messages.FetchRequest | messages.FetchSnapshotRequest)
        channel = channels.RAFT_FETCH if is_fetch else channels.RAFT
        timeout_ms = self.config.raft.request_timeout_ns // MS
        body = requests.request_body(request, self._local_replica())
        token = channel.send(self.out, self, address, body, timeout_ms)
        self._outbound[token] = request
        if isinstance(request, messages.VoteRequest):
            self.addresses.votes[token] = address, guess is not None

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Handle a peer's response, or the failure of a request."""
        from rafka.core.raft.wire import responses

        request = self._outbound.pop(event.token)
        response = None
        error = None
        if isinstance(event, Answered):
            role = self.raft.role
            snapshot_so_far = role.snapshot_data if isinstance(role, Follower) else b""
            response = responses.response_in(event.body, request, snapshot_so_far)
        if response is not None:
            error = response.error
        # A request for a vote that has failed is repeated at other addresses, in case the voter has moved.
        guesses = self.addresses.answered(event.token, request.to, error, self.raft.voters)
        if guesses is None:  # this request went to a wrongly guessed address
            return
        for guess in guesses:
            self.send(request, guess)
        if response is not None:
            assert isinstance(event, Answered)
            self.addresses.learned |= responses.leader_in(event.body)
            self._accept_response(request.to, response, now)
        elif isinstance(request, messages.FetchRequest | messages.FetchSnapshotRequest):
            # Only failed fetches are reported. Raft retries the other requests on its own timer.
            self._deliver(responses.failed(request, ErrorCode.NETWORK_EXCEPTION), now)

    def _accept_response(self, peer_id: int, response: messages.Response, now: Now) -> None:
        explanation = self.mismatch.explanation(peer_id, response.error, self.raft.leader_id)
        if explanation is not None:
            host, port = self.address_of(peer_id) or ("", 0)
            self.out.note("error", "quorum: refused", host=host, port=port, reason=explanation)
        self.mismatch.record(peer_id, response.error, self.raft)
        if isinstance(response, messages.FetchResponse) and response.error is ErrorCode.NONE:
            self.leader_high_watermark = max(self.leader_high_watermark, response.high_watermark)
        self._deliver(response, now)

    def update_own_endpoints(self, now: Now) -> None:
        """Send UpdateRaftVoter if the voter set has other endpoints for this voter (KIP-853)."""
        config = self.config
        stored_voter = self.raft.voters.voters.get(config.key.id)
        if stored_voter is None or stored_voter.key != config.key:
            return
        if not config.endpoints or config.endpoints == stored_voter.endpoints:
            return
        leader_id = self.raft.leader_id
        if leader_id < 0 or now.mono < self._next_voter_update_ns:
            return
        self._next_voter_update_ns = now.mono + config.raft.fetch_timeout_ns
        voter = Voter(config.key, config.endpoints)
        request = messages.UpdateVoterRequest(
            config.key.id, leader_id, self._next_correlation(), self.raft.epoch, voter
        )
        if leader_id == config.key.id:
            self._deliver(request, now)
        else:
            self.send(request)

    # ---- both directions -----------------------------------------------------------------------------

    def _deliver(self, message: messages.Request | messages.Response, now: Now) -> None:
        self.raft.receive(message, now.mono)
        self._on_delivered()

    def _next_correlation(self) -> int:
        self._last_correlation += 1
        return self._last_correlation

    def _to_raft_request(self, event: Requested, correlation: int) -> messages.Request | ErrorCode:
        from rafka.core.raft.wire import requests

        assert isinstance(event.body, Message)
        return requests.request_in(event.body, self._local_replica(), correlation)

    def _local_replica(self) -> "LocalReplica":
        from rafka.core.raft.wire.requests import LocalReplica

        config = self.config
        return LocalReplica(config.cluster_id, config.key, config.endpoints)
