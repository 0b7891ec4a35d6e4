"""Holds a request for stable offsets until this broker is known to have been the coordinator when the request arrived.

A replaced coordinator has old offsets, and a transactional consumer that resumes from them processes records twice.
A valid broker session does not rule that out: a broker that was cut off may renew its session before it gets the
metadata that names its successor, and a partition may be moved away from a broker whose metadata lags.

Either of two proofs is enough, so that a silent controller or a silent follower alone stops no consumer:

    1  the broker's metadata has caught up with the controller's (`barrier.py`), and still names this broker as leader
    2  every replica that could have been elected has fetched from this broker since the request arrived

The first proof takes one round trip, and the second is tried only if the first fails. Without a proof the client gets
NOT_COORDINATOR, and looks its coordinator up again. Requests that arrive during a round share the next round.
"""

from collections.abc import Callable

from rafka.core.api.offset_fetch_request import OffsetFetchRequest
from rafka.core.client_identity import ClientIdentity
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.metadata.topics.names import CONSUMER_OFFSETS
from rafka.core.node.cluster.membership import ClusterMembership
from rafka.core.node.datapath.fetch import SOON_NS
from rafka.core.node.routing.router import RequestHandler
from rafka.core.replication.leader import SILENCE_NS
from rafka.core.replication.partition import Partition
from rafka.core.shape import field, mutable, value
from rafka.core.types import MonoNs, Now


@value
class _HeldRead:
    """A request for stable offsets that waits for a proof."""

    event: Requested
    client: ClientIdentity
    partitions: list[Partition]
    """The partitions of the request's groups that this broker leads, and that another replica could take over."""
    arrived_ns: MonoNs

    @property
    def is_proven_by_followers(self) -> bool:
        return all(
            partition.leading is not None and partition.leading.proven_ns > self.arrived_ns
            for partition in self.partitions
        )


@mutable(repr=False)
class StableOffsetReads:
    """The held requests for stable offsets of one broker."""

    member: ClusterMembership
    serve: RequestHandler
    """Passes a request to the group coordinator."""
    demand_proof: Callable[[Partition, Now], None]
    """Makes the followers of a partition fetch in quick succession."""
    _round: list[_HeldRead] = field(factory=list)
    _next_round: list[_HeldRead] = field(factory=list)
    _followers_deadline: MonoNs = MonoNs(0)

    def hold(self, event: Requested, client: ClientIdentity, now: Now) -> bool:
        """Hold or refuse an OffsetFetch that a successor's commits may have outdated. This is a `RequestCheck`."""
        assert isinstance(event.body, OffsetFetchRequest)
        isolation = self.member.isolation
        if not event.body.require_stable or isolation is None:
            return False
        partitions = [
            partition
            for partition in self._partitions_of(event)
            if partition.leading is not None and partition.leading.proven_ns <= now.mono
        ]
        if not partitions:
            return False
        # A controller that is cut off together with this broker has old metadata too, and would give a false proof.
        if any(isolation.may_be_replaced(partition, now) for partition in partitions):
            self._refuse(event)
        else:
            self._next_round.append(_HeldRead(event, client, partitions, now.mono))
            self._begin_round(now)
        return True

    def _partitions_of(self, event: Requested) -> list[Partition]:
        """Return the local partitions of the offsets topic that hold a request's groups."""
        from rafka.core.coordinator.group.fan_out import groups_of
        from rafka.core.coordinator.group.partitioner import partition_for

        topic = self.member.quorum.image.topic(CONSUMER_OFFSETS)
        if topic is None or not topic.partitions:
            return []
        group_ids = groups_of(event.body, event.api_version)
        indexes = dict.fromkeys(partition_for(group_id, len(topic.partitions)) for group_id in group_ids)
        found = (self.member.partitions.find(CONSUMER_OFFSETS, index) for index in indexes)
        return [partition for partition in found if partition is not None]

    def _begin_round(self, now: Now) -> None:
        if self._next_round and not self._round:
            self._round, self._next_round = self._next_round, []
            self.member.barrier.wait(self._barrier_ended, now)

    def _barrier_ended(self, outcome: ErrorCode, now: Now) -> None:
        if outcome is ErrorCode.NONE:
            reads, self._round = self._round, []
            for read in reads:
                if all(map(self._is_led_in_image, read.partitions)):
                    self.serve(read.event, read.client, now)
                else:
                    self._refuse(read.event)
            self._begin_round(now)
            return
        for partition in dict.fromkeys(partition for read in self._round for partition in read.partitions):
            self.demand_proof(partition, now)
        self._followers_deadline = MonoNs(now.mono + SILENCE_NS)
        self._check_followers(now)

    def _is_led_in_image(self, partition: Partition) -> bool:
        """Whether the metadata agrees with a partition's role here. Roles follow a large change over several turns."""
        image = self.member.quorum.image
        topic = image.topic_by_id(partition.topic_id)
        if topic is None:
            return False
        state = topic.partitions[partition.index]
        return state.leader == image.node_id and state.leader_epoch == partition.leader_epoch

    def _check_followers(self, now: Now) -> None:
        unproven = []
        for read in self._round:
            if read.is_proven_by_followers:
                self.serve(read.event, read.client, now)
            elif now.mono >= self._followers_deadline:
                self._refuse(read.event)
            else:
                unproven.append(read)
        self._round = unproven
        if unproven:
            self.member.out.alarms.set(self._check_followers, MonoNs(now.mono + SOON_NS))
        self._begin_round(now)

    def _refuse(self, event: Requested) -> None:
        from rafka.core.coordinator.group.fan_out import unavailable

        refusal = unavailable(event.body, event.api_version, ErrorCode.NOT_COORDINATOR)
        self.member.out.effects.append(Reply(event.conn, event.correlation, refusal))
