"""A simulated group member that speaks the classic protocol, in a group that may change its protocol.

It rebalances eagerly or cooperatively (KIP-429). Its methods are scripts: generators that yield requests and
receive the responses.
"""

import attrs

from rafka.client.group.protocol import PROTOCOL_TYPE, RANGE, assign_by_range, assignment_of, read_assignment
from rafka.core.api.heartbeat_request import HeartbeatRequest
from rafka.core.api.join_group_request import JoinGroupRequest, JoinGroupRequestProtocol
from rafka.core.api.join_group_response import JoinGroupResponse
from rafka.core.api.leave_group_request import LeaveGroupRequest, MemberIdentity
from rafka.core.api.sync_group_request import SyncGroupRequest, SyncGroupRequestAssignment
from rafka.core.coordinator.group.records import framed
from rafka.core.errors import ErrorCode
from rafka.core.message import Message, decode
from rafka.core.stored.consumer_protocol_subscription import ConsumerProtocolSubscription, TopicPartition
from rafka.sim.clients.scripted_client import Wait, WorkloadScript, WorkloadSubscript
from rafka.sim.consumer_groups.member import FIRST_PARTITIONS, FORGOTTEN, GROUP_ID, ORDERS, PartitionOwner
from rafka.sim.consumer_groups.oracle import CONSUMER_SESSION_MS


@attrs.define(eq=False)
class JoinScript:
    """Keeps a member in its group with JoinGroup, SyncGroup and Heartbeat."""

    member: PartitionOwner
    is_cooperative: bool
    revocation_ms: int = 300
    """The longest time that it takes to give up partitions."""
    is_revoking: bool = False
    _must_join: bool = True

    def step(self) -> WorkloadScript:
        """Rejoin, or send one heartbeat."""
        member = self.member
        if self._must_join:
            yield from self._join()
            return
        sent_ns = member.oracle.shared.clock.time_ns
        request = HeartbeatRequest(
            group_id=GROUP_ID,
            generation_id=member.epoch,
            member_id=member.member_id,
            group_instance_id=member.instance_id,
        )
        if (yield from self._call(request)):
            yield from member.consume(sent_ns)

    def leave(self) -> WorkloadScript:
        """Say once that the member leaves, unless it is static."""
        if self.member.instance_id is None:
            identity = MemberIdentity(member_id=self.member.member_id)
            yield from self._call(LeaveGroupRequest(group_id=GROUP_ID, members=[identity]))

    def _call(self, request: Message) -> WorkloadSubscript:
        """Return the response to a request; None after any error."""
        response = yield from self.member.call(request)
        if response is None or not (code := response.error_code):
            return response
        self._must_join |= code != ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        if code in (*FORGOTTEN, ErrorCode.ILLEGAL_GENERATION):
            self.member.reset()
        if code in (*FORGOTTEN, ErrorCode.MEMBER_ID_REQUIRED):
            self.member.member_id = "" if code in FORGOTTEN else response.member_id
        return None

    def _join(self) -> WorkloadScript:
        """Join and sync. A cooperative member that has to give up partitions takes a while, and must then join
        again.
        """
        member = self.member
        if not self.is_cooperative:
            member.own(())
        subscription = ConsumerProtocolSubscription(
            topics=list(ORDERS[:2]),
            owned_partitions=[
                TopicPartition(topic=name, partitions=[index]) for name, index in sorted(member.owned)
            ],
            generation_id=member.epoch,
        )
        join = JoinGroupRequest(
            group_id=GROUP_ID,
            member_id=member.member_id,
            group_instance_id=member.instance_id,
            session_timeout_ms=CONSUMER_SESSION_MS,
            rebalance_timeout_ms=CONSUMER_SESSION_MS,
            protocol_type=PROTOCOL_TYPE,
            protocols=[JoinGroupRequestProtocol(name=RANGE, metadata=framed(2, subscription, 2))],
        )
        if not (joined := (yield from self._call(join))):
            return
        member.member_id, member.epoch = joined.member_id, joined.generation_id
        yield Wait(member.chance.below(40))
        sync = SyncGroupRequest(
            group_id=GROUP_ID,
            member_id=member.member_id,
            group_instance_id=member.instance_id,
            generation_id=member.epoch,
            protocol_type=PROTOCOL_TYPE,
            protocol_name=RANGE,
            assignments=_assignments(joined),
        )
        if synced := (yield from self._call(sync)):
            assigned = {
                (name, index)
                for name, indexes in read_assignment(synced.assignment).items()
                for index in indexes
            }
            self._must_join = not member.owned <= assigned
            if self._must_join:
                self.is_revoking = True
                yield Wait(member.chance.below(self.revocation_ms))
                self.is_revoking = False
            member.own(assigned)


def _assignments(joined: JoinGroupResponse) -> list[SyncGroupRequestAssignment]:
    """Assign ranges as the leader, but withhold the partitions that another member still owns."""
    # The metadata begins with the two bytes of its version.
    subscriptions = {
        member.member_id: decode(ConsumerProtocolSubscription, 2, member.metadata[2:])
        for member in joined.members
    }
    topics = {member_id: subscription.topics for member_id, subscription in subscriptions.items()}
    assignments = []
    for member_id, share in assign_by_range(topics, dict.fromkeys(ORDERS[:2], FIRST_PARTITIONS)).items():
        others = (subscription for other_id, subscription in subscriptions.items() if other_id != member_id)
        taken = {
            (owned.topic, index)
            for subscription in others
            for owned in subscription.owned_partitions
            for index in owned.partitions
        }
        free = {
            name: [index for index in indexes if (name, index) not in taken]
            for name, indexes in share.items()
        }
        assignments.append(SyncGroupRequestAssignment(member_id=member_id, assignment=assignment_of(free)))
    return assignments
