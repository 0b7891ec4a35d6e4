"""ElectLeaders (KIP-183, KIP-460), and the controller's periodic elections.

A preferred election makes the first replica the leader, or the first in preferred.leader.rack that is in sync; an
unclean one makes a live replica the leader of a partition that has none: the one with the best log, if logs have been
reported.

Source: `ReplicationControlManager.electLeaders`, `maybeBalancePartitionLeaders` and
`maybeElectUncleanLeaders` of Kafka 4.4.
"""

from collections import deque
from typing import Final

from rafka.core.api.elect_leaders_request import ElectLeadersRequest
from rafka.core.api.elect_leaders_response import (
    ElectLeadersResponse,
    PartitionResult,
    ReplicaElectionResult,
)
from rafka.core.errors import ErrorCode
from rafka.core.metadata.decision import ControllerContext, ControllerResult, Refusal
from rafka.core.metadata.draft import Draft
from rafka.core.metadata.image import NO_LEADER, TopicImage
from rafka.core.metadata.nodes.directories import is_reserved
from rafka.core.metadata.nodes.log_reports import LogReports
from rafka.core.metadata.partition_image import PartitionImage
from rafka.core.metadata.partitions.log_comparison import elect_by_logs
from rafka.core.metadata.partitions.partition_change import ElectionType, PartitionChange
from rafka.core.shape import field, mutable
from rafka.core.types import Uuid

AT_ONCE: Final = 100
"""The most partitions in one periodic election, which a node applies in one turn. The next round follows directly."""
VISITS_AT_ONCE = 20_000
"""The most partitions that a periodic election looks at in one turn."""
_VISITS_PER_TOPIC: Final = 10
"""Looking at a topic costs about as much as looking at so many partitions."""
_VISITS_PER_ELECTION: Final = 50
"""The same for an attempt to elect a leader, which may well change nothing."""


def elect_leaders(request: ElectLeadersRequest, context: ControllerContext) -> ControllerResult:
    """Answer an ElectLeaders: for the partitions that are named, or for all that need an election."""
    election = request.election_type if context.version >= 1 else ElectionType.PREFERRED
    if election not in (ElectionType.PREFERRED, ElectionType.UNCLEAN):
        return ControllerResult(_unknown_type(request), [])
    draft = Draft(context.image)
    results: list[ReplicaElectionResult] = []
    is_for_all = request.topic_partitions is None
    for name, indexes in _wanted(request, context):
        outcomes = [
            (index, _elected(name, index, ElectionType(election), draft, context.log_reports))
            for index in indexes
        ]
        partitions = [
            _result(index, refusal)
            for index, refusal in outcomes
            if not (is_for_all and refusal is not None and refusal.code is ErrorCode.ELECTION_NOT_NEEDED)
        ]
        if partitions or not is_for_all:
            results.append(ReplicaElectionResult(topic=name, partition_result=partitions))
    return ControllerResult(ElectLeadersResponse(replica_election_results=results), draft.records)


def _unknown_type(request: ElectLeadersRequest) -> ElectLeadersResponse:
    refusal = Refusal(ErrorCode.INVALID_REQUEST, f"Unknown election type {request.election_type}")
    results = [
        ReplicaElectionResult(
            topic=topic.topic, partition_result=[_result(i, refusal) for i in topic.partitions]
        )
        for topic in request.topic_partitions or ()
    ]
    return ElectLeadersResponse(error_code=refusal.code, replica_election_results=results)


def _wanted(request: ElectLeadersRequest, context: ControllerContext) -> list[tuple[str, list[int]]]:
    if request.topic_partitions is None:
        return [(topic.name, list(range(len(topic.partitions)))) for topic in context.image.topics.values()]
    return [(topic.topic, topic.partitions) for topic in request.topic_partitions]


def _elected(
    name: str, index: int, election: ElectionType, draft: Draft, reports: LogReports
) -> Refusal | None:
    """Add the change that elects a partition's leader to the draft. Return None on success, or else the error."""
    topic = draft.image.topic(name)
    if topic is None:
        return Refusal(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"No such topic as {name}")
    if not 0 <= index < len(topic.partitions):
        return Refusal(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"No such partition as {name}-{index}")
    partition = draft.partition(topic, index)
    has_wanted_leader = (
        partition.leader == draft.preferred_leaders(topic, partition.replicas)[0]
        if election is ElectionType.PREFERRED
        else partition.leader != NO_LEADER
    )
    if has_wanted_leader:
        return Refusal(ErrorCode.ELECTION_NOT_NEEDED)
    logs = reports.of(draft.image, topic.topic_id, partition) if election is ElectionType.UNCLEAN else {}
    if logs and elect_by_logs(draft, topic, partition, logs, is_forced=True):
        return None
    is_changed = PartitionChange(draft, topic, partition, election).decide()
    if election is ElectionType.UNCLEAN and draft.partition(topic, index).leader == NO_LEADER:
        is_changed = _elect_empty_replica(draft, topic, draft.partition(topic, index))
    if is_changed:
        return None
    return Refusal(
        ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE
        if election is ElectionType.PREFERRED
        else ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE
    )


def _elect_empty_replica(draft: Draft, topic: TopicImage, partition: PartitionImage) -> bool:
    """Elect a replica whose disk was replaced, since no replica with data is available.

    The ordinary unclean election has passed over every replica. If a replica's broker is active and the replica
    names a real directory, the reason is that the broker no longer has that directory. So the replica is assigned
    to the broker's present directory, where it starts empty.
    """
    for node_id in partition.replicas:
        broker, directory = draft.broker(node_id), partition.directory_of(node_id)
        if broker is not None and broker.is_active and broker.directories and not is_reserved(directory):
            change = PartitionChange(draft, topic, partition, ElectionType.UNCLEAN)
            change.directories = {node_id: broker.directories[0]}
            return change.decide()
    return False


def _result(index: int, refusal: Refusal | None) -> PartitionResult:
    if refusal is None:
        return PartitionResult(partition_id=index, error_message=None)
    return PartitionResult(partition_id=index, error_code=refusal.code, error_message=refusal.message)


# ---- periodic elections ------------------------------------------------------------------------


@mutable
class PeriodicElection:
    """A pass over all partitions that elects preferred leaders, or unclean leaders where topics allow them.

    A pass takes several steps if it finds much to do or the cluster is large. Each step goes on where the last ended.
    """

    election: ElectionType
    _topic_ids: deque[Uuid] = field(factory=deque)
    """The topics that the pass has not finished."""
    _next_index: int = 0
    """The next partition of the first of these topics."""

    @property
    def is_under_way(self) -> bool:
        """Whether the next step continues a pass, instead of beginning one."""
        return bool(self._topic_ids)

    def step(self, draft: Draft) -> bool:
        """Add the next elections to the draft. Return whether the pass has more partitions to visit."""
        if not self.is_under_way:
            self._topic_ids = deque(draft.image.topics_by_id)
        visits_left = VISITS_AT_ONCE
        while self._topic_ids:
            if visits_left <= 0:
                return True
            topic = draft.image.topic_by_id(self._topic_ids[0])
            if topic is not None:
                partitions = topic.partitions[self._next_index : self._next_index + visits_left]
                for partition in self._in_need(draft, topic, partitions):
                    if len(draft.records) >= AT_ONCE or visits_left <= 0:
                        self._next_index = partition.index
                        return True
                    PartitionChange(
                        draft, topic, draft.partition(topic, partition.index), self.election
                    ).decide()
                    visits_left -= _VISITS_PER_ELECTION
                self._next_index += len(partitions)
                visits_left -= len(partitions) + _VISITS_PER_TOPIC
            if topic is None or self._next_index >= len(topic.partitions):
                self._topic_ids.popleft()
                self._next_index = 0
        return False

    def _in_need(
        self, draft: Draft, topic: TopicImage, partitions: list[PartitionImage]
    ) -> list[PartitionImage]:
        """Return the partitions that need an election."""
        if self.election is ElectionType.UNCLEAN:
            # If the replicas' logs are compared, that comparison elects the leader (`log_comparison.py`).
            return [
                partition
                for partition in partitions
                if partition.leader == NO_LEADER
                and draft.allows_unclean(topic)
                and not draft.compares_logs(partition)
            ]
        if not draft.image.log_config(topic.name).preferred_leader_rack:  # the usual case needs no call
            return [partition for partition in partitions if partition.leader != partition.replicas[0]]
        return [
            partition
            for partition in partitions
            if partition.leader != draft.preferred_leaders(topic, partition.replicas)[0]
        ]


def end_moves(draft: Draft) -> None:
    """Complete the reassignments that a lowered min.insync.replicas has unblocked.

    `PartitionChange` completes a reassignment whenever its conditions hold, so no election needs to be asked for.
    """
    for topic, partition in draft.partitions():
        if partition.leader != NO_LEADER and (partition.adding_replicas or partition.removing_replicas):
            PartitionChange(draft, topic, partition).decide()
