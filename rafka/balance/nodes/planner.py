"""The next step that brings a cluster's nodes nearer to a goal: a pure function of what is wanted and observed.

The caller performs the step, observes again, and asks again. Nothing is remembered between steps, so any process can
continue another's work. The planner has no clock: no wait ever makes a step safe.

    1. Start the nodes that are missing, and replace outdated ones that are down.
    2. Make the voters those controllers that stay, adding before removing.
    3. Restart outdated nodes one at a time, each when all others are up and in sync; the active controller last.
    4. Move the replicas off leaving nodes, then stop and unregister each; spread replicas to new ones.
    5. Raise the feature levels.

A stage that has to wait does not hold up a later one that can act.
"""

from collections.abc import Iterator, Mapping, Sequence
from enum import Enum

from rafka.balance.executor import AT_ONCE
from rafka.balance.layout import PlanBroker, PlanPartition
from rafka.balance.nodes.facts import ClusterFacts
from rafka.balance.planner import Move, TooFewBrokers, plan
from rafka.client.reports.quorum import QuorumStatus
from rafka.core.shape import evolve, field, value


class NodeProcessState(Enum):
    """What the supervisor of a node's process says of it."""

    ABSENT = "is not started"
    DOWN = "is down"
    UNREADY = "is not ready"
    READY = "is ready"
    STOPPING = "is stopping"


class NodeAction(Enum):
    """The caller performs the first three on processes, and the next five on the cluster (see `performer`)."""

    START = "start"
    RESTART = "restart"
    STOP = "stop"
    ADD_VOTER = "add voter"
    REMOVE_VOTER = "remove voter"
    MOVE = "move replicas"
    UNREGISTER = "unregister"
    FINALIZE = "finalize"
    WAIT = "wait"


class WaitRemedy(Enum):
    """What a person must change to end a wait that does not end by itself."""

    MORE_REPLICAS = "more replicas"
    FEWER_REPLICAS = "fewer replicas"


@value
class PlannedNode:
    """is_outdated: its process must be replaced; is_leaving: it is to be removed for good.

    is_controller: it is to vote; is_demoted: it stays, and is not to vote. Without either its vote is left as it is.
    """

    node_id: int
    state: NodeProcessState = NodeProcessState.READY
    is_broker: bool = True
    is_controller: bool = True
    is_outdated: bool = False
    is_leaving: bool = False
    is_demoted: bool = False


@value
class NodeGoal:
    """nodes: of those that leave, the last one stops first; levels: the feature levels to reach at the end.

    may_interrupt: restart a node even if a partition or the quorum has too few members ever to spare one.
    spreads: even out the numbers of replicas, as after new brokers have joined.
    """

    nodes: Sequence[PlannedNode]
    levels: Mapping[str, int] = field(factory=dict)
    may_interrupt: bool = False
    spreads: bool = False


@value
class NodeStep:
    """reason: a sentence for the user; node: -1 if the step concerns none; directory_id: that of a voter."""

    action: NodeAction
    reason: str
    node: int = -1
    directory_id: bytes = b""
    moves: Sequence[Move] = ()
    levels: Mapping[str, int] = field(factory=dict)
    remedy: WaitRemedy | None = None


def next_step(goal: NodeGoal, facts: ClusterFacts | str) -> NodeStep | None:
    """Return the next step; None if the goal is reached and all is in sync. facts: or why there are none."""
    steps = list(_revivals(goal, facts))
    if steps:
        return steps[0]
    if isinstance(facts, str) or facts.quorum is None:
        why = facts if isinstance(facts, str) else "the quorum has no leader"
        return _wait("; ".join([*_process_problems(goal.nodes), why]))
    stopping = [one for one in goal.nodes if one.state is NodeProcessState.STOPPING]
    if stopping:
        return _wait(f"node {stopping[0].node_id} is stopping", stopping[0].node_id)
    steps += _voter_changes(goal, facts, facts.quorum)
    steps += _restarts(goal, facts, facts.quorum)
    steps += _departures(goal, facts, facts.quorum)
    steps += map(_wait, _problems(goal, facts, facts.quorum))
    if not steps:
        steps += _moves(goal, facts) if goal.spreads else ()
        steps += _finalization(goal, facts)
    return min(steps, key=lambda one: one.action is NodeAction.WAIT, default=None)


def disruption_refusal(goal: NodeGoal, facts: ClusterFacts | str, node: int | None = None) -> NodeStep | None:
    """Return the wait that keeps this node (None: any node) from stopping now; None if it may stop."""
    if isinstance(facts, str):
        return _wait(facts)
    if facts.quorum is None:
        return _wait("the quorum has no leader")
    if why := next(_problems(goal, facts, facts.quorum, node), None):
        return _wait(why)
    why = _scarcity(goal, facts, facts.quorum, node)
    return NodeStep(NodeAction.WAIT, why, remedy=WaitRemedy.MORE_REPLICAS) if why else None


def is_only_trouble(goal: NodeGoal, facts: ClusterFacts | str, node: int) -> bool:
    """Whether any node could stop, once this one is back and in sync."""
    if isinstance(facts, str) or facts.quorum is None:
        return False
    return not (any(_problems(goal, facts, facts.quorum, node)) or _scarcity(goal, facts, facts.quorum, None))


def _wait(reason: str, node: int = -1) -> NodeStep:
    return NodeStep(NodeAction.WAIT, reason, node)


# ---- processes -----------------------------------------------------------------------------------


def _revivals(goal: NodeGoal, facts: ClusterFacts | str) -> Iterator[NodeStep]:
    """Yield the steps for nodes that serve nothing, which are always safe."""
    for one in goal.nodes:
        node = one.node_id
        if one.state is NodeProcessState.ABSENT:
            if not one.is_leaving:
                yield NodeStep(NodeAction.START, f"node {node} is not started", node)
            elif not isinstance(facts, str) and _held(facts, node):
                yield NodeStep(NodeAction.START, f"node {node} still has replicas", node)
        elif one.is_outdated and _is_down(one, goal, facts):
            yield NodeStep(NodeAction.RESTART, f"node {node} is outdated, and {one.state.value}", node)


def _is_down(one: PlannedNode, goal: NodeGoal, facts: ClusterFacts | str) -> bool:
    """Whether a node serves nothing. A probe may be late, so the cluster is asked about a process that runs."""
    if one.state is not NodeProcessState.UNREADY:
        return one.state is NodeProcessState.DOWN
    if isinstance(facts, str):
        return all(other.state is not NodeProcessState.READY for other in goal.nodes if other.is_broker)
    if facts.quorum is None:
        return True
    voter = facts.quorum.voter(one.node_id)
    return one.node_id not in facts.listed and (voter is None or voter.is_silent)


def _restarts(goal: NodeGoal, facts: ClusterFacts, quorum: QuorumStatus) -> Iterator[NodeStep]:
    outdated = [one.node_id for one in goal.nodes if one.is_outdated and not one.is_leaving]
    for node in outdated:
        wait = disruption_refusal(goal, facts, node)
        if wait is not None:
            yield evolve(wait, reason=f"node {node} cannot restart yet: {wait.reason}", node=node)
        elif node != quorum.leader_id or len(outdated) == 1:
            yield NodeStep(NodeAction.RESTART, f"node {node} is outdated", node)


def _process_problems(nodes: Sequence[PlannedNode]) -> Iterator[str]:
    for one in nodes:
        if one.state is not NodeProcessState.READY and not one.is_leaving:
            yield f"node {one.node_id} {one.state.value}"


def _problems(
    goal: NodeGoal, facts: ClusterFacts, quorum: QuorumStatus, but: int | None = None
) -> Iterator[str]:
    """Yield what is missing of a sound cluster, apart from one node. Each kind of problem is named once."""
    others = [one for one in goal.nodes if one.node_id != but]
    yield from _process_problems(others)
    for one in others:
        if one.is_broker and not one.is_leaving and one.node_id not in facts.up:
            yield f"node {one.node_id} {'does not answer' if one.node_id in facts.listed else 'is still fenced'}"
    for node in sorted(_weak_voters(goal, quorum) - {but}):
        yield f"voter {node} has not caught up with the quorum"
    serving = facts.up - {one.node_id for one in others if one.state is not NodeProcessState.READY}
    behind = [
        (one.place, node)
        for one in facts.partitions
        for node in one.replicas
        if node != but and node not in (one.adding or ()) and (node not in one.in_sync or node not in serving)
    ]
    if behind:
        place, node = behind[0]
        yield f"{len(dict(behind))} partition(s) not in sync yet, such as {place} on node {node}"
    outdated = {one.node_id for one in goal.nodes if one.is_outdated}  # a restart may be their remedy
    for refused in [one for one in facts.unserved if one.leader not in outdated][:1]:
        yield f"node {refused.leader} refuses {refused.topic}-{refused.partition} with {refused.reason}"


def _scarcity(goal: NodeGoal, facts: ClusterFacts, quorum: QuorumStatus, node: int | None) -> str | None:
    if goal.may_interrupt:
        return None
    if len(quorum.voters) < 3 and (node is None or quorum.voter(node) is not None):
        return f"a quorum of {len(quorum.voters)} can spare no voter"
    for one in facts.partitions:
        if one.is_scarce and (node is None or node in one.replicas):
            return f"{one.place} can spare no replica, as min.insync.replicas is {one.min_in_sync}"
        if one.lone_in_rack and (node is None or node in one.lone_in_rack):
            return f"{one.place} can spare no rack, as min.insync.racks asks for all that it has"
    return None


# ---- voters --------------------------------------------------------------------------------------


def _weak_voters(goal: NodeGoal, quorum: QuorumStatus) -> set[int]:
    """Return the voters that the majority cannot count on."""
    unready = {one.node_id for one in goal.nodes if one.state is not NodeProcessState.READY}
    return {*quorum.silent, *quorum.late, *(node for node in unready if quorum.voter(node) is not None)}


def _voter_changes(goal: NodeGoal, facts: ClusterFacts, quorum: QuorumStatus) -> Iterator[NodeStep]:
    brokers = sum(one.is_broker and not one.is_leaving for one in goal.nodes)
    may_leave = all(len(one.replicas) - len(one.adding or ()) <= brokers for one in facts.partitions)
    for one in goal.nodes:
        if not one.is_controller or one.is_leaving:
            continue
        node = one.node_id
        voter, observer = quorum.voter(node), quorum.observer(node)
        if observer is not None and (observer.is_silent or one.state is not NodeProcessState.READY):
            observer = None
        may_leave &= voter is not None
        if voter is None and observer is None:
            yield _wait(f"node {node} cannot vote yet: it does not follow the quorum", node)
        elif voter is None and observer is not None:
            yield NodeStep(NodeAction.ADD_VOTER, f"node {node} is to vote", node, observer.directory_id)
        elif voter is not None and observer is not None and observer.directory_id != voter.directory_id:
            yield _removal(goal, quorum, node, f"node {node} has a new disk")
    surplus = [one for one in reversed(goal.nodes) if one.is_leaving or one.is_demoted]
    for one in sorted(surplus, key=lambda one: one.node_id == quorum.leader_id) if may_leave else ():
        if quorum.voter(one.node_id) is not None:
            why = "is leaving" if one.is_leaving else "is not to vote"
            yield _removal(goal, quorum, one.node_id, f"node {one.node_id} {why}")


def _removal(goal: NodeGoal, quorum: QuorumStatus, node: int, reason: str) -> NodeStep:
    voter = quorum.voter(node)
    assert voter is not None
    weak = sorted(_weak_voters(goal, quorum) - {node})
    if 2 * len(weak) >= len(quorum.voters) - 1:
        why = f"voter {weak[0]} has not caught up" if weak else "it is the only voter"
        return _wait(f"{reason}, but the majority needs its vote: {why}", node)
    return NodeStep(NodeAction.REMOVE_VOTER, reason, node, voter.directory_id)


# ---- replicas ------------------------------------------------------------------------------------


def _held(facts: ClusterFacts, node: int) -> int:
    return sum(node in one.replicas for one in facts.partitions)


def _departures(goal: NodeGoal, facts: ClusterFacts, quorum: QuorumStatus) -> Iterator[NodeStep]:
    leaving = [one for one in goal.nodes if one.is_leaving]
    if any(_held(facts, one.node_id) for one in leaving):
        yield from _moves(goal, facts)
        return
    for one in leaving:
        node = one.node_id
        if one.state is NodeProcessState.ABSENT and node in facts.listed:
            yield _wait(f"node {node} has stopped, but is not fenced yet", node)
        elif one.state is NodeProcessState.ABSENT and node in facts.racks:
            yield NodeStep(NodeAction.UNREGISTER, f"node {node} has left", node)
    started = [one.node_id for one in leaving if one.state is not NodeProcessState.ABSENT]
    if started and not any(quorum.voter(node) for node in started):
        yield NodeStep(NodeAction.STOP, f"node {started[-1]} has no replicas and no vote", started[-1])


def _moves(goal: NodeGoal, facts: ClusterFacts) -> Iterator[NodeStep]:
    """Yield the next batch of moves, once the last has ended."""
    moving = [one.place for one in facts.partitions if one.adding is not None]
    if moving:
        yield _wait(f"{len(moving)} partition(s) are moving, such as {moving[0]}")
        return
    leaving = {one.node_id for one in goal.nodes if one.is_leaving}
    absent = [one.node_id for one in goal.nodes if one.is_broker and one.node_id not in facts.up | leaving]
    why = f"node {absent[0]} is not up" if absent else next(_process_problems(goal.nodes), None)
    if why is not None:
        yield _wait(f"replicas cannot move yet: {why}")
        return
    brokers = [PlanBroker(node, rack, node in facts.up) for node, rack in facts.racks.items()]
    try:
        moves = plan(brokers, [PlanPartition(*one.place, one.replicas) for one in facts.partitions], leaving)
    except TooFewBrokers as error:
        why = f"the leaving nodes cannot be drained: {error.problem}"
        yield NodeStep(NodeAction.WAIT, why, remedy=WaitRemedy.FEWER_REPLICAS)
        return
    moves = [one for one in moves if not leaving or leaving.intersection(one.before)]
    if moves:
        purpose = "leave the nodes that are removed" if leaving else "are spread over all brokers"
        yield NodeStep(NodeAction.MOVE, f"{len(moves)} partition(s) {purpose}", moves=moves[:AT_ONCE])


def _finalization(goal: NodeGoal, facts: ClusterFacts) -> Iterator[NodeStep]:
    levels = {name: level for name, level in goal.levels.items() if level > facts.levels.get(name, 0)}
    lacking = [name for name, level in levels.items() if level > facts.highest.get(name, 0)]
    if lacking:
        yield _wait(f"not every broker supports {lacking[0]}={levels[lacking[0]]}")
    elif levels:
        yield NodeStep(NodeAction.FINALIZE, "all nodes support higher feature levels", levels=levels)
