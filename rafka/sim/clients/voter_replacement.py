"""An operator that restores the vote of nodes whose disks were replaced.

A node with a new directory is a new replica and not a voter (KIP-853). The operator removes the old voter, and adds
the observer of that id which DescribeQuorum shows to have fetched last. It does not wait for the new process, so it
often names the lost disk. After an error or a timeout it describes the quorum and tries again. With
`operator.mistake` it also gives the address of another node or listener, and repeats a step.

QV1: no AddRaftVoter succeeds for a directory that was lost, or an address that was wrong, when it was sent.
"""

from collections.abc import Callable, Generator, Sequence

from rafka.client.reports.quorum import quorum_request
from rafka.core.api.add_raft_voter_request import AddRaftVoterRequest, Listener
from rafka.core.api.describe_quorum_response import DescribeQuorumResponse, PartitionData
from rafka.core.api.remove_raft_voter_request import RemoveRaftVoterRequest
from rafka.core.message import Message
from rafka.core.raft.voters import ReplicaKey, Voter, VoterEndpoint
from rafka.core.shape import evolve
from rafka.core.types import Uuid
from rafka.sim.clients.scripted_client import Wait, WorkloadScript, WorkloadStep
from rafka.sim.clients.shared_state import SharedState
from rafka.sim.faults import Source
from rafka.sim.oracles.ledger import Violation

PAUSE_MS = 100
TIMEOUT_MS = 1000


class VoterReplacer:
    """A scripted operator that sends RemoveRaftVoter and AddRaftVoter.

    `joining` returns the ids of the nodes that have a new disk and have yet to become voters. `replicas` holds the
    directory id and address that each node really has now. `mistakes` decides when the operator errs; with None it
    never does.
    """

    def __init__(
        self,
        shared: SharedState,
        joining: Callable[[], Sequence[int]],
        replicas: dict[int, Voter],
        mistakes: Source | None,
    ) -> None:
        self._shared = shared
        self._joining = joining
        self._replicas = replicas
        self._mistakes = mistakes

    def script(self) -> WorkloadScript:
        """Make each joining replica a voter, until the run is over."""
        while self._joining() or not self._shared.is_over:
            yield Wait(PAUSE_MS)
            for node_id in self._joining():
                state = yield from self._describe()
                if state is not None:
                    yield from self._replace(node_id, state)

    def _describe(self) -> Generator[WorkloadStep, list[Message], PartitionData | None]:
        answer = yield from self._shared.ask(quorum_request())
        if not isinstance(answer, DescribeQuorumResponse) or answer.error_code:
            return None
        (state,) = answer.topics[0].partitions
        return None if state.error_code else state

    def _replace(self, node_id: int, state: PartitionData) -> WorkloadScript:
        """Take the next step for one node."""
        voter = next((replica for replica in state.current_voters if replica.replica_id == node_id), None)
        observers = [replica for replica in state.observers if replica.replica_id == node_id]
        newest = max(observers, key=lambda replica: replica.last_fetch_timestamp, default=None)
        if voter is None and newest is not None:
            yield from self._add(ReplicaKey(node_id, newest.replica_directory_id))
        elif voter is not None and voter.replica_directory_id != self._replicas[node_id].key.directory_id:
            removal = _removal(ReplicaKey(node_id, voter.replica_directory_id))
            for _ in range(2 if self._mistake() else 1):
                yield from self._shared.ask(removal)

    def _add(self, key: ReplicaKey) -> WorkloadScript:
        actual = self._replicas[key.id]
        requested = Voter(key, (self._mistyped(actual.endpoints[0], self._mistake()),))
        for _ in range(2 if self._mistake() else 1):
            answer = yield from self._shared.ask(_addition(requested))
            if answer is None:
                return
            if requested != actual and not answer.error_code:
                mistake = "an address where it does not listen" if key == actual.key else "a lost disk"
                raise Violation("QV1", f"node {key.id} becomes a voter with {mistake}")
            self._shared.ledger.count("wrong voters refused", requested != actual)

    def _mistake(self) -> float:
        """Draw whether the operator errs now. Return the mistake's strength in (0, 1], or 0 for no mistake."""
        return 0.0 if self._mistakes is None else self._mistakes.strikes()

    def _mistyped(self, endpoint: VoterEndpoint, strength: float) -> VoterEndpoint:
        """Return the address as typed: correct, with the port of the clients, or that of another node."""
        if not strength:
            return endpoint
        if strength < 0.5:
            return evolve(endpoint, port=endpoint.port - 1)
        return next(
            voter.endpoints[0] for voter in self._replicas.values() if endpoint not in voter.endpoints
        )


def _removal(voter: ReplicaKey) -> Message:
    return RemoveRaftVoterRequest(
        cluster_id=None, voter_id=voter.id, voter_directory_id=Uuid(voter.directory_id)
    )


def _addition(voter: Voter) -> Message:
    return AddRaftVoterRequest(
        cluster_id=None,
        timeout_ms=TIMEOUT_MS,
        voter_id=voter.key.id,
        voter_directory_id=Uuid(voter.key.directory_id),
        listeners=[
            Listener(name=endpoint.name, host=endpoint.host, port=endpoint.port)
            for endpoint in voter.endpoints
        ],
    )
