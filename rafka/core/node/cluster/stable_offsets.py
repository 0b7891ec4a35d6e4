"""Holds a request for stable offsets until this broker is known to have been the coordinator when the request arrived.

A replaced coordinator has old offsets, and a transactional consumer that resumes from them processes records twice.
A valid broker session does not rule that out: a broker that was cut off may renew its session before it gets the
metadata that names its successor, and a partition may be moved away from a broker whose metadata lags.

The proof is that every replica which could have been elected has fetched from this broker since the request arrived.
One silent follower must not stop all consumers, so the controller is asked if that proof is late: the broker's metadata
must catch up with the controller's (`barrier.py`), and still name this broker as leader. A controller that was cut off
together with this broker has old metadata too. The controller's answer therefore counts only if some follower has
fetched as well, or if all followers are fenced.

Without a proof the client gets NOT_COORDINATOR, and looks its coordinator up again.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from rafka.core.api.offset_fetch_request import OffsetFetchRequest
from rafka.core.client_identity import ClientIdentity
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.machine import bind
from rafka.core.metadata.topics.names import CONSUMER_OFFSETS
from rafka.core.node.cluster.membership import ClusterMembership
from rafka.core.node.routing.router import RequestHandler
from rafka.core.replication.leader import LONG_AGO
from rafka.core.replication.partition import Partition
from rafka.core.shape import field, mutable, value
from rafka.core.time_units import MS, SECOND
from rafka.core.types import ConnId, MonoNs, Now

CHECK_INTERVAL_NS: Final = 10 * MS
FOLLOWERS_LATE_NS: Final = 100 * MS
"""The controller is asked about a request that has waited this long, and at most once in this time."""
WAIT_NS_MAX: Final = 3 * SECOND


@value
class _HeldRequest:
    """A request for stable offsets, or a write that waits behind one on the same connection."""

    event: Requested
    client: ClientIdentity
    partitions: list[Partition]
    """The partitions whose leadership must be proven. A write has none."""
    arrived_ns: MonoNs


@mutable(repr=False)
class StableOffsetReads:
    """The held requests for stable offsets of one broker. `hold_read` and `hold_write` are `RequestCheck`s."""

    member: ClusterMembership
    serve: RequestHandler
    """Passes a request to its handler."""
    demand_proof: Callable[[Partition, Now], None]
    """Makes the followers of a partition fetch in quick succession."""
    _held: dict[ConnId, deque[_HeldRequest]] = field(factory=dict)
    _asked_ns: MonoNs = LONG_AGO
    """When the controller was last asked for its metadata offset."""
    _caught_up_ns: MonoNs = LONG_AGO
    """This broker has all metadata that the controller had at this time."""

    def hold_read(self, event: Requested, client: ClientIdentity, now: Now) -> bool:
        """Hold or refuse an OffsetFetch whose offsets a successor may have overwritten."""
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
        # A broker that has heard neither a controller nor its followers for seconds would wait in vain.
        if any(isolation.may_be_replaced(partition, now) for partition in partitions):
            self._refuse(event)
            return True
        for partition in partitions:
            self.demand_proof(partition, now)
        if not self._held:
            self.member.out.alarms.set(self._release, MonoNs(now.mono + CHECK_INTERVAL_NS))
        self._held.setdefault(event.conn, deque()).append(_HeldRequest(event, client, partitions, now.mono))
        return True

    def hold_write(self, event: Requested, client: ClientIdentity, now: Now) -> bool:
        """Hold a write behind the held reads of its connection, which must not see it."""
        queue = self._held.get(event.conn)
        if queue:
            queue.append(_HeldRequest(event, client, [], now.mono))
        return bool(queue)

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

    def _release(self, now: Now) -> None:
        """End the waits that are over, and ask the controller about those that are late."""
        for conn, queue in list(self._held.items()):
            while queue and self._try_end(queue[0], now):
                queue.popleft()
            if not queue:
                del self._held[conn]
        if not self._held:
            return
        self.member.out.alarms.set(self._release, MonoNs(now.mono + CHECK_INTERVAL_NS))
        late_before = now.mono - FOLLOWERS_LATE_NS
        if self._asked_ns <= late_before and any(
            self._caught_up_ns <= queue[0].arrived_ns <= late_before for queue in self._held.values()
        ):
            self._asked_ns = now.mono
            self.member.barrier.wait(bind(self._barrier_ended, now.mono), now)

    def _barrier_ended(self, asked_ns: MonoNs, outcome: ErrorCode, _now: Now) -> None:
        if outcome is ErrorCode.NONE:
            self._caught_up_ns = max(self._caught_up_ns, asked_ns)

    def _try_end(self, request: _HeldRequest, now: Now) -> bool:
        """Serve or refuse a request, unless it must wait longer. Return whether it has ended."""
        is_replaced = not all(map(self._leads, request.partitions))
        if not is_replaced and all(
            self._is_proven(partition, request.arrived_ns) for partition in request.partitions
        ):
            self.serve(request.event, request.client, now)
        elif is_replaced or now.mono >= request.arrived_ns + WAIT_NS_MAX:
            self._refuse(request.event)
        else:
            return False
        return True

    def _leads(self, partition: Partition) -> bool:
        """Whether the metadata names this broker as leader. A partition's role can lag behind the metadata."""
        image = self.member.quorum.image
        topic = image.topic_by_id(partition.topic_id)
        return topic is not None and topic.partitions[partition.index].leader == image.node_id

    def _is_proven(self, partition: Partition, time_ns: MonoNs) -> bool:
        """Whether the followers, or the controller in their place, show that this broker still led at a time."""
        if partition.has_led_at(time_ns):
            return True
        if (leading := partition.leading) is None:
            return False
        unfenced = [copy for copy in leading.copies.values() if copy.node_id in leading.brokers.alive]
        is_followed = not unfenced or any(copy.proven_ns > time_ns for copy in unfenced)
        return is_followed and self._caught_up_ns > time_ns

    def _refuse(self, event: Requested) -> None:
        from rafka.core.coordinator.group.fan_out import unavailable

        refusal = unavailable(event.body, event.api_version, ErrorCode.NOT_COORDINATOR)
        self.member.out.effects.append(Reply(event.conn, event.correlation, refusal))
