"""A classic group: its members, its state, and the queries that request handlers use.

    Empty ──join──> PreparingRebalance ──all joined, or time is up──> CompletingRebalance ──sync──> Stable
      ^                 │      ^                                           │                          │
      └──no members─────┘      └─── a member joins, leaves, times out, or does not sync ──────────────┘

Membership is volatile: it changes when a request is decided. One record per generation stores the generation id,
leader, members and assignments. After a restart, `restored` builds a stable or an empty group from that record.
Sources: KIP-62 (sessions), KIP-345 (static members), KIP-394 (member ids first); Kafka's ClassicGroup.
"""

from enum import Enum
from typing import Final

from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode, RemoteProtocolError
from rafka.core.message import codec
from rafka.core.shape import field, mutable
from rafka.core.stored.consumer_protocol_subscription import ConsumerProtocolSubscription
from rafka.core.stored.group_metadata_value import GroupMetadataValue, MemberMetadata
from rafka.core.tenant.names import prefix_of
from rafka.core.types import ConnId, MonoNs

CONSUMER_PROTOCOL: Final = "consumer"


class GroupState(Enum):
    """The states of a classic group, by the names that DescribeGroups shows."""

    EMPTY = "Empty"
    PREPARING = "PreparingRebalance"
    COMPLETING = "CompletingRebalance"
    STABLE = "Stable"
    DEAD = "Dead"


TRANSITIONS: Final = {
    GroupState.EMPTY: (GroupState.PREPARING, GroupState.DEAD),
    GroupState.PREPARING: (GroupState.COMPLETING, GroupState.EMPTY, GroupState.DEAD),
    GroupState.COMPLETING: (GroupState.STABLE, GroupState.PREPARING, GroupState.DEAD),
    GroupState.STABLE: (GroupState.PREPARING, GroupState.DEAD),
    GroupState.DEAD: (),
}


@mutable
class ReplyAddress:
    """The connection, correlation id and API version that are needed to answer a request, now or later."""

    conn: ConnId
    correlation: int
    version: int

    def reply(self, body: object) -> Reply:
        """Address a response body to the request."""
        return Reply(self.conn, self.correlation, body)


@mutable
class Member:
    """One member of a classic group."""

    member_id: str
    instance_id: str | None
    client_id: str
    client_host: str
    session_timeout_ms: int
    rebalance_timeout_ms: int
    protocols: list[tuple[str, bytes]]
    """The name and metadata of each protocol that the member supports, in its order of preference."""
    assignment: bytes = b""
    joining: ReplyAddress | None = None
    """The member's JoinGroup while it is parked, that is, waiting for the join phase to end."""
    syncing: ReplyAddress | None = None
    """The member's SyncGroup while it waits for the leader's assignment."""
    has_synced: bool = False
    is_new: bool = True
    """Whether the member has never been in a generation. It sends no heartbeats while its first join is parked."""

    def metadata(self, protocol: str | None) -> bytes:
        """Return the member's metadata for `protocol`; empty if it does not support the protocol."""
        return next((data for name, data in self.protocols if name == protocol), b"")


@mutable
class Group:
    """One classic group of one shard. Only its shard's handlers change it."""

    group_id: str
    state: GroupState = GroupState.EMPTY
    protocol_type: str | None = None
    protocol: str | None = None
    generation: int = 0
    leader: str | None = None
    state_timestamp: int = -1
    """Time of the last state change, wall-clock ms; -1 is unknown (an old record, or a simple group)."""
    members: dict[str, Member] = field(factory=dict)
    pending: dict[str, None] = field(factory=dict)
    """Member ids issued with MEMBER_ID_REQUIRED whose clients have not rejoined yet (KIP-394)."""
    instances: dict[str, str] = field(factory=dict)
    """Static members: instance id to member id (KIP-345)."""
    initial_until: MonoNs | None = None
    """The latest end of the initial delay, while the first rebalance of an empty group waits for more members."""
    has_newcomer: bool = False
    """Whether a member joined since the initial delay was last extended."""
    is_restored: bool = True
    """Whether the group still equals its records: no request has touched its membership."""

    def move(self, state: GroupState, wall_ms: int) -> None:
        """Make a state transition."""
        assert state in TRANSITIONS[self.state], (self.state, state)
        self.state = state
        self.state_timestamp = wall_ms

    def validate(self, member_id: str, instance_id: str | None) -> ErrorCode:
        """Check a request's member and instance ids: UNKNOWN_MEMBER_ID, FENCED_INSTANCE_ID or NONE."""
        if instance_id is not None:
            current_id = self.instances.get(instance_id)
            if current_id is None:
                return ErrorCode.UNKNOWN_MEMBER_ID
            if current_id != member_id:
                return ErrorCode.FENCED_INSTANCE_ID
        return ErrorCode.NONE if member_id in self.members else ErrorCode.UNKNOWN_MEMBER_ID

    def add(self, member: Member) -> None:
        """Add a member. The first member is the leader until the rebalance is over."""
        assert member.member_id not in self.members
        self.members[member.member_id] = member
        self.pending.pop(member.member_id, None)
        if member.instance_id is not None:
            self.instances[member.instance_id] = member.member_id
        if self.leader is None:
            self.leader = member.member_id

    def remove(self, member_id: str) -> Member:
        """Remove a member. If it was the leader, the next member in join order takes over."""
        member = self.members.pop(member_id)
        if member.instance_id is not None and self.instances.get(member.instance_id) == member_id:
            del self.instances[member.instance_id]
        if self.leader == member_id:
            self.leader = next(iter(self.members), None)
        return member

    def rename(self, old_id: str, new_id: str) -> Member:
        """Give a returning static member its new id, keeping its position in the join order."""
        member = self.members[old_id]
        assert member.instance_id is not None
        self.members = {
            (new_id if member_id == old_id else member_id): other for member_id, other in self.members.items()
        }
        member.member_id = new_id
        self.instances[member.instance_id] = new_id
        if self.leader == old_id:
            self.leader = new_id
        return member

    def common_protocols(self) -> list[str]:
        """Return the protocols that every member knows, in the order of the first member."""
        members = list(self.members.values())
        if not members:
            return []
        supported = [{name for name, _ in member.protocols} for member in members]
        return [name for name, _ in members[0].protocols if all(name in names for names in supported)]

    def selected_protocol(self) -> str:
        """Return the common protocol with most votes; each member votes for its first."""
        common = self.common_protocols()
        assert common, "a member without a common protocol is not let in"
        votes = dict.fromkeys(common, 0)
        for member in self.members.values():
            votes[next(name for name, _ in member.protocols if name in votes)] += 1
        return max(common, key=votes.__getitem__)

    def supports(self, protocol_type: str, names: list[str]) -> bool:
        """Whether a join with these protocols fits every member, the joiner's own previous join included."""
        if not self.members:
            return protocol_type != "" and names != []
        if protocol_type != self.protocol_type:
            return False
        if set(names).issuperset(name for name, _ in next(iter(self.members.values())).protocols):
            return True  # the common ones are among them, so the usual join need not look at every member
        return not set(names).isdisjoint(self.common_protocols())

    def rebalance_timeout_ms(self) -> int:
        """Return how long the slowest member may take to join again."""
        return max((member.rebalance_timeout_ms for member in self.members.values()), default=0)

    def has_all_joined(self) -> bool:
        """Whether every member, pending ids included, has joined the current rebalance."""
        return not self.pending and all(member.joining is not None for member in self.members.values())

    def subscribed_topics(self) -> list[str] | None:
        """Return the topics its members consume; None if that cannot be known."""
        if self.protocol_type != CONSUMER_PROTOCOL:
            return None
        topics: dict[str, None] = {}
        for member in self.members.values():
            subscription = member.metadata(self.protocol)
            try:
                # The first two bytes are the version. The topics are part of version 0, which every later version
                # extends.
                parsed, _ = codec(ConsumerProtocolSubscription, 0).decode(subscription, 2)
            except RemoteProtocolError:
                return None
            topics.update(dict.fromkeys(parsed.topics))
        # The id of a tenant's group has the tenant's prefix, and so do its topics, but not in the members'
        # metadata.
        prefix = prefix_of(self.group_id)
        return [prefix + name for name in topics]

    def stored(self) -> GroupMetadataValue:
        """Return the record value that stores this generation."""
        return GroupMetadataValue(
            protocol_type=self.protocol_type or "",
            generation=self.generation,
            protocol=self.protocol,
            leader=self.leader,
            current_state_timestamp=self.state_timestamp,
            members=[_stored_member(member, self.protocol) for member in self.members.values()],
        )

    def check(self) -> None:
        """Assert all invariants."""
        assert self.leader is None or self.leader in self.members
        assert (self.leader is None) == (not self.members)
        for instance_id, member_id in self.instances.items():
            assert self.members[member_id].instance_id == instance_id
        if self.state in (GroupState.EMPTY, GroupState.DEAD):
            assert not self.members
        if self.state is not GroupState.PREPARING:
            assert all(member.joining is None for member in self.members.values())
        if self.state is not GroupState.COMPLETING:
            assert all(member.syncing is None for member in self.members.values())


def restored(group_id: str, stored: GroupMetadataValue) -> Group:
    """Build a group from its record: stable with the members that it names, or empty.

    Members without a leader are those of a downgraded consumer group, whose rebalance is still due.
    """
    group = Group(
        group_id=group_id,
        state=GroupState.STABLE if stored.members else GroupState.EMPTY,
        protocol_type=stored.protocol_type or None,
        protocol=stored.protocol if stored.members else None,
        generation=stored.generation,
        state_timestamp=stored.current_state_timestamp,
    )
    for stored_member in stored.members:
        group.add(_restored_member(stored_member, stored.protocol or ""))
    if stored.leader in group.members:
        group.leader = stored.leader
    elif stored.leader is None and group.members:
        group.state = GroupState.PREPARING
    return group


def _stored_member(member: Member, protocol: str | None) -> MemberMetadata:
    return MemberMetadata(
        member_id=member.member_id,
        group_instance_id=member.instance_id,
        client_id=member.client_id,
        client_host=member.client_host,
        rebalance_timeout=member.rebalance_timeout_ms,
        session_timeout=member.session_timeout_ms,
        subscription=member.metadata(protocol),
        assignment=member.assignment,
    )


def _restored_member(row: MemberMetadata, protocol: str) -> Member:
    # Version 0 of the record has no rebalance timeout: the session's was used then.
    rebalance = row.session_timeout if row.rebalance_timeout == -1 else row.rebalance_timeout
    return Member(
        member_id=row.member_id,
        instance_id=row.group_instance_id,
        client_id=row.client_id,
        client_host=row.client_host,
        session_timeout_ms=row.session_timeout,
        rebalance_timeout_ms=rebalance,
        protocols=[(protocol, row.subscription)],
        assignment=row.assignment,
        has_synced=True,
        is_new=False,
    )
