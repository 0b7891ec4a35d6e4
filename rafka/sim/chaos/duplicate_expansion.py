"""The fault `aimed.isr-duplicate`: a copy of an ISR expansion arrives after the replica has left the ISR again.

A leader sends an AlterPartition again if it gets no response, so the network can hold one copy of a request long
after another has taken effect. The fault lets the expansion succeed, and stalls the new member's fetches until the
leader has removed the member and has committed records without it. Then the copy reaches the controller. No broker
has restarted and the leader is the same, so only the partition epoch shows that the request is stale.

This takes seconds. The fault therefore strikes at most once in a run, and prolongs the run's fault phase.
"""

from collections.abc import Callable

from rafka.core.api.alter_partition_request import (
    AlterPartitionRequest,
    BrokerState,
    PartitionData,
    TopicData,
)
from rafka.core.node.node import Node
from rafka.core.time_units import MS
from rafka.sim.clients.scripted_client import Wait, WorkloadScript, ask
from rafka.sim.world.cluster import CONTROLLERS, PORT, TIMES
from rafka.sim.world.host import Host
from rafka.sim.world.host_link import HostConnection
from rafka.sim.world.world import World

DELAY_MS = 2 * int(TIMES["replica.lag.time.max.ms"])
"""The delay of the copy. A leader removes a stalled follower within one and a half times the permitted lag."""
TIMEOUT_MS = 300


class DuplicateExpansion:
    """The injector of the fault in one run. `count` raises one of the run's counters."""

    def __init__(self, world: World, count: Callable[[str], None]) -> None:
        self.ends_at_ns = 0
        """When the fault is over; 0 if it has not struck."""
        self._world = world
        self._count = count
        self._source = world.book.source("aimed.isr-duplicate", "nodes")

    def on_isr_expansion(self, host: Host, joining: Host, leader: Node) -> None:
        """Maybe copy the request by which `leader`, the node on `host`, is adding `joining` to an ISR."""
        controller_id = leader.quorum.leader_id
        if self._source is None or self.ends_at_ns or joining.process is None or controller_id < 0:
            return
        if not self._source.strikes():
            return
        world = self._world
        self.ends_at_ns = world.time_ns + (DELAY_MS + TIMEOUT_MS) * MS
        # The connections to the controller keep working, or the broker would be fenced and so be ineligible.
        for wire in joining.process.network.wires.values():
            if isinstance(wire, HostConnection) and (wire.peer.entity, wire.port) == (host.name, PORT):
                wire.hold_answers(self.ends_at_ns)
        script = self._deliver_late(_pending_request(leader))
        sender = world.add_script("isr-duplicate", script, timeout_ms=TIMEOUT_MS)
        sender.address = (world.all_hosts[controller_id - 1].address, CONTROLLERS)

    def _deliver_late(self, request: AlterPartitionRequest) -> WorkloadScript:
        yield Wait(DELAY_MS)
        response = yield from ask(request)
        if response is not None and not response.error_code:
            self._count("duplicate ISR changes answered")


def _pending_request(leader: Node) -> AlterPartitionRequest:
    """Return the AlterPartition for the ISR changes that a node is proposing."""
    node_id = leader.identity.node_id
    request = AlterPartitionRequest(broker_id=node_id, broker_epoch=leader.image.brokers[node_id].epoch)
    for partition in leader.partitions:
        if partition.leading is None or (proposal := partition.leading.isr.pending) is None:
            continue
        members = [BrokerState(broker_id=member, broker_epoch=epoch) for member, epoch in proposal.isr]
        change = PartitionData(
            partition_index=partition.index,
            leader_epoch=proposal.leader_epoch,
            partition_epoch=proposal.partition_epoch,
            new_isr_with_epochs=members,
        )
        request.topics.append(TopicData(topic_id=partition.topic_id, partitions=[change]))
    return request
