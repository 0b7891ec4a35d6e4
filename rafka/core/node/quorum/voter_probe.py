"""Proves that replicas answer as controllers now, before a change of the voters depends on them.

A new voter set counts as soon as it is appended. If its majority does not answer, it is neither committed nor undone.
So the leader first announces itself with BeginQuorumEpoch, as it does to every voter. The request names the cluster,
the node and its directory; only a controller listener serves it, and only that replica answers without an error. Apache
Kafka's controllers do the same. Source: KIP-853; Kafka's `KafkaRaftClient.handleBeginQuorumEpochRequest`.
"""

from collections.abc import Callable, Mapping

from rafka.core.errors import ErrorCode
from rafka.core.events import Answered, PeerEvent
from rafka.core.machine import Address
from rafka.core.node import channels
from rafka.core.node.quorum.raft_manager import RaftManager
from rafka.core.raft.messages import BeginQuorumEpochRequest
from rafka.core.raft.voters import ReplicaKey
from rafka.core.raft.wire import requests, responses
from rafka.core.time_units import MS
from rafka.core.types import Now, Token


class VoterProbe:
    """Asks replicas until `needed` of them have answered, or until that has become impossible.

    The callback `done` then receives the error of each replica that failed, or an empty dict if the probe
    succeeded.
    """

    def __init__(
        self, quorum: RaftManager, needed: int, done: Callable[[dict[int, ErrorCode], Now], None]
    ) -> None:
        self._quorum = quorum
        self._needed = needed
        self._done = done
        self._asked: dict[Token, BeginQuorumEpochRequest] = {}
        self._failed: dict[int, ErrorCode] = {}
        self._is_over = False

    def send(self, replicas: Mapping[ReplicaKey, Address | None], now: Now) -> None:
        """Ask each replica at its address."""
        quorum, config = self._quorum, self._quorum.config
        local_replica = requests.LocalReplica(config.cluster_id, config.key, config.endpoints)
        timeout_ms = config.raft.request_timeout_ns // MS
        for key, address in replicas.items():
            if address is None:
                self._failed[key.id] = ErrorCode.NETWORK_EXCEPTION
                continue
            request = BeginQuorumEpochRequest(config.key.id, key.id, 0, quorum.epoch, key)
            body = requests.request_body(request, local_replica)
            self._asked[channels.VOTER_PROBE.send(quorum.out, self, address, body, timeout_ms)] = request
        self._conclude(now)

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Count a replica's response, or the failure of its request."""
        request = self._asked.pop(event.token)
        error = ErrorCode.NETWORK_EXCEPTION
        if isinstance(event, Answered):
            error = responses.response_in(event.body, request).error
        if error is ErrorCode.NONE:
            self._needed -= 1
        else:
            self._failed[request.to] = error
        self._conclude(now)

    def _conclude(self, now: Now) -> None:
        # The probe ends when no more answers are needed, or when too few requests are left to give them.
        if not self._is_over and not 0 < self._needed <= len(self._asked):
            self._is_over = True
            self._done(self._failed if self._needed > 0 else {}, now)
