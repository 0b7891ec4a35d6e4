"""An operator that reassigns replicas and moves leadership without any crash.

A healthy leader that is replaced has unreplicated records and becomes a follower at once. Replication bugs need
this state. Crashes seldom produce it, because a restarted broker has to catch up first.
"""

from rafka.core.api.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequest,
    ReassignablePartition,
    ReassignableTopic,
)
from rafka.core.api.elect_leaders_request import ElectLeadersRequest, TopicPartitions
from rafka.core.message import Message
from rafka.sim.clients.scripted_client import ScriptDisconnected, Wait, WorkloadScript
from rafka.sim.clients.shared_state import SharedState
from rafka.sim.random_streams import RandomStream

TIMEOUT_MS = 1000
REST_MS = 200


class Reassigner:
    """A scripted operator. Each move assigns a partition a new list of replicas, and elects the first as leader.

    A move is often reversed at once, so that the old leader leads again, possibly unaware of the leader in between.
    """

    def __init__(self, shared: SharedState, chance: RandomStream) -> None:
        self.shared = shared
        self.chance = chance

    def script(self) -> WorkloadScript:
        """Move a partition at random intervals until the run is over."""
        chance = self.chance
        while not self.shared.is_over:
            yield Wait(5 + chance.draw() * REST_MS)
            if self.shared.rest_ms:
                continue  # lagging replicas need time to catch up
            topic = chance.one_of(*self.shared.topics.values())
            index = chance.below(topic.partitions)
            requests: list[Message] = []
            for replicas in self._orders():
                requests += [_moved(topic.name, index, replicas), _elected(topic.name, index)]
            self.shared.ledger.count("moves", len(requests) // 2)
            try:
                yield requests
            except ScriptDisconnected:
                self.shared.ledger.count("connections lost")

    def _orders(self) -> list[list[int] | None]:
        """Draw a sequence of replica assignments. None cancels the ongoing reassignment."""
        knobs, chance = self.shared.knobs, self.chance
        if chance.happens(0.1):
            return [None]
        nodes = sorted(range(1, knobs.nodes + 1), key=lambda _: chance.draw())[: knobs.replicas]
        orders: list[list[int] | None] = [nodes, [*nodes[1:], nodes[0]], nodes]
        return orders[: chance.one_of(1, 2, 3)]


def _moved(topic: str, index: int, replicas: list[int] | None) -> Message:
    partition = ReassignablePartition(partition_index=index, replicas=replicas)
    return AlterPartitionReassignmentsRequest(
        timeout_ms=TIMEOUT_MS, topics=[ReassignableTopic(name=topic, partitions=[partition])]
    )


def _elected(topic: str, index: int) -> Message:
    partitions = [TopicPartitions(topic=topic, partitions=[index])]
    return ElectLeadersRequest(topic_partitions=partitions, timeout_ms=TIMEOUT_MS)
