"""The metadata quorum as its leader describes it: voters, observers and their lag (KIP-595, KIP-836, KIP-853)."""

from rafka.client.errors import BrokerError, check
from rafka.client.script import Steps, call, persist
from rafka.core.api.describe_quorum_request import DescribeQuorumRequest, PartitionData, TopicData
from rafka.core.api.describe_quorum_response import DescribeQuorumResponse, ReplicaState
from rafka.core.errors import ErrorCode
from rafka.core.shape import value
from rafka.core.types import Uuid

SILENT_MS = 3000
"""A replica that has not fetched for this long is silent. A running one fetches twice a second."""
ELECTION_ERRORS = frozenset(
    {ErrorCode.REQUEST_TIMED_OUT, ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.LEADER_NOT_AVAILABLE}
)


@value
class QuorumReplica:
    """A voter or an observer of the metadata quorum."""

    node_id: int
    directory_id: Uuid
    lag: int | None
    """The offsets by which it is behind, or None if unknown."""
    fetched_ms: int
    """The time of its last fetch, or -1 if unknown."""
    caught_up_ms: int
    """The time at which it was last caught up, or -1 if unknown."""
    is_silent: bool


@value
class QuorumStatus:
    """The state of the metadata quorum, as its leader reports it."""

    leader_id: int
    leader_epoch: int
    high_watermark: int
    voters: list[QuorumReplica]
    observers: list[QuorumReplica]
    listeners: dict[int, tuple[str, str, int]]
    """The name, host and port of each voter's first listener, by node id."""

    @property
    def silent(self) -> list[int]:
        """The voters that have stopped fetching; none if the leader reports no fetch times."""
        return [voter.node_id for voter in self.voters if voter.is_silent]

    @property
    def late(self) -> list[int]:
        """The voters that fetch but have not caught up, and so cannot replace another."""
        voters = [voter for voter in self.voters if not voter.is_silent]
        newest = max((voter.caught_up_ms for voter in voters), default=0)
        return [voter.node_id for voter in voters if voter.caught_up_ms < newest - SILENT_MS]

    @property
    def spare_voters(self) -> int:
        """The number of voters that may fail in addition to the silent ones."""
        return max(0, (len(self.voters) - 1) // 2 - len(self.silent))

    def voter(self, node: int) -> QuorumReplica | None:
        """Return the voter with this id."""
        return next((voter for voter in self.voters if voter.node_id == node), None)

    def observer(self, node: int) -> QuorumReplica | None:
        """Return the observer with this id that fetched last. Any other belongs to a replaced disk."""
        observers = [observer for observer in self.observers if observer.node_id == node]
        return max(observers, key=lambda observer: observer.fetched_ms, default=None)


def quorum_request() -> DescribeQuorumRequest:
    """Return the request that describes the metadata log."""
    return DescribeQuorumRequest(
        topics=[TopicData(topic_name="__cluster_metadata", partitions=[PartitionData(partition_index=0)])]
    )


def describe_quorum(election_ms: int | None = None, timeout_ms: int | None = None) -> Steps[QuorumStatus]:
    """Return the quorum's state, after waiting up to `election_ms` for a leader and `timeout_ms` for each response."""

    def once() -> Steps[QuorumStatus]:
        response = yield from call(quorum_request(), DescribeQuorumResponse, timeout_ms=timeout_ms)
        codes = [
            response.error_code,
            *(partition.error_code for topic in response.topics for partition in topic.partitions),
        ]
        check(next(filter(None, codes), ErrorCode.NONE), "the quorum", response.error_message)
        return _status(response)

    return persist(
        once, lambda error: isinstance(error, BrokerError) and error.code in ELECTION_ERRORS, election_ms
    )


def _status(response: DescribeQuorumResponse) -> QuorumStatus:
    log = response.topics[0].partitions[0]
    replicas = (*log.current_voters, *log.observers)
    end = max((state.log_end_offset for state in replicas), default=0)
    # The leader reports the current time as its own last fetch.
    now_ms = max((state.last_fetch_timestamp for state in replicas), default=0)

    def replica(state: ReplicaState) -> QuorumReplica:
        return QuorumReplica(
            node_id=state.replica_id,
            directory_id=state.replica_directory_id,
            lag=end - state.log_end_offset if state.log_end_offset >= 0 else None,
            fetched_ms=state.last_fetch_timestamp,
            caught_up_ms=state.last_caught_up_timestamp,
            is_silent=state.last_fetch_timestamp < now_ms - SILENT_MS,
        )

    return QuorumStatus(
        leader_id=log.leader_id,
        leader_epoch=log.leader_epoch,
        high_watermark=log.high_watermark,
        voters=[replica(state) for state in log.current_voters],
        observers=[replica(state) for state in log.observers],
        listeners={
            node.node_id: (listener.name, listener.host, listener.port)
            for node in response.nodes
            for listener in node.listeners[:1]
        },
    )


def tolerance_text(found: QuorumStatus) -> str:
    """Return a sentence on the number of voters that may still fail."""
    spare = found.spare_voters
    if not found.silent:
        return f"{spare or 'none'} of {len(found.voters)} voters may fail"
    if not spare:
        return f"{are_silent(found.silent)}, and the quorum cannot survive the failure of another voter"
    voters = "voter" if spare == 1 else "voters"
    return f"{are_silent(found.silent)}, and the quorum can survive the failure of {spare} more {voters}"


def are_silent(nodes: list[int]) -> str:
    """Return the phrase that names silent nodes."""
    return (
        f"node {nodes[0]} is silent" if len(nodes) == 1 else f"nodes {', '.join(map(str, nodes))} are silent"
    )
