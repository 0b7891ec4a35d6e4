"""Rebalances of a classic group: the join phase, the sync phase, and all member timers.

A rebalance begins when membership changes. Every member must rejoin within the longest rebalance timeout or is
removed, unless it is static (KIP-345). Each joined member then gets the new generation and has one rebalance
timeout to sync. A member that misses it is removed, and the next rebalance begins.

A request is *parked* while it waits for its phase to end. A session timer runs only while a heartbeat is expected,
so not while the member's join or sync is parked. The alarms:

    ("session", group, member)   heartbeat overdue, or the first join of a new member parked for five minutes
    ("pending", group, member)   an id given out by MEMBER_ID_REQUIRED never came back (KIP-394)
    ("rebalance", group)         the join phase is over
    ("sync", group)              the sync phase is over

Sources: KIP-62, KIP-134 (initial delay), KIP-345, KIP-394; Kafka's GroupMetadataManager.
"""

from collections.abc import Hashable
from typing import Final

from rafka.core.api.join_group_response import JoinGroupResponse, JoinGroupResponseMember
from rafka.core.api.sync_group_response import SyncGroupResponse
from rafka.core.coordinator.group.classic import Group, GroupState, Member, ReplyAddress
from rafka.core.coordinator.group.history import (
    NOT_REJOINED,
    NOT_SYNCED,
    Cause,
    GroupHistory,
    caused_by,
    session_expired,
)
from rafka.core.coordinator.group.records import group_row
from rafka.core.coordinator.group.settings import GroupSettings
from rafka.core.coordinator.shard import ShardCall, ShardDecision, ShardRecord
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.machine import Alarms
from rafka.core.note_limit import LimitedNote
from rafka.core.shape import field, mutable
from rafka.core.types import MonoNs, Now

NEW_MEMBER_JOIN_TIMEOUT_MS: Final = 300_000


@mutable
class GroupUpdate:
    """The output that is collected while one request, or one round of timers, is handled.

    `rows` are the records to append to __consumer_offsets. The `replies` to clients and the `calls` to other
    brokers are sent, and the `notes` are logged, once those are committed.
    """

    now: Now
    rows: list[ShardRecord] = field(factory=list)
    replies: list[Reply] = field(factory=list)
    calls: list[ShardCall] = field(factory=list)
    notes: list[LimitedNote] = field(factory=list)

    def decision(self) -> ShardDecision:
        """Return what was collected."""
        return ShardDecision(self.rows, self.replies, calls=self.calls, notes=self.notes)

    def after(self, timeout_ms: int) -> MonoNs:
        """Return the time `timeout_ms` from now."""
        return MonoNs(self.now.mono + timeout_ms * 1_000_000)


@mutable
class Rebalancer:
    """Drives the rebalances of all classic groups of one shard, that is, one partition of __consumer_offsets."""

    settings: GroupSettings
    alarms: Alarms[Hashable] = field(factory=Alarms)
    history: GroupHistory = field(factory=GroupHistory)

    # ---- the join phase ----------------------------------------------------------------------

    def begin(self, group: Group, cause: Cause, update: GroupUpdate) -> None:
        """Begin a rebalance: parked syncs fail, and every member must rejoin."""
        self.history.rebalancing(group.group_id, "classic", group.generation + 1, cause, update.now)
        for member in list(group.members.values()):
            if group.state is GroupState.COMPLETING:
                member.assignment = b""  # the generation ends before its leader has assigned anything
            if member.syncing is not None:
                self.answer_sync(group, member, ErrorCode.REBALANCE_IN_PROGRESS, update)
        self.alarms.clear(("sync", group.group_id))
        delay_ms = self.settings.group_initial_rebalance_delay_ms
        timeout_ms = group.rebalance_timeout_ms()
        is_initial = group.state is GroupState.EMPTY
        if is_initial and delay_ms > 0:
            group.initial_until = update.after(max(timeout_ms, delay_ms))
            group.has_newcomer = False
            timeout_ms = delay_ms
        group.move(GroupState.PREPARING, update.now.wall)
        self.alarms.set(("rebalance", group.group_id), update.after(timeout_ms))
        if is_initial and delay_ms == 0:
            self._complete_join(group, update)  # the first generation does not wait for pending member ids
        else:
            self.complete_if_joined(group, update)

    def complete_if_joined(self, group: Group, update: GroupUpdate) -> None:
        """Complete the join phase if all members have joined and no initial delay runs."""
        if group.state is GroupState.PREPARING and group.initial_until is None and group.has_all_joined():
            self._complete_join(group, update)

    def join_phase_over(self, group: Group, update: GroupUpdate) -> None:
        """Extend the initial delay while members keep arriving, or complete the join with those present."""
        if group.state is not GroupState.PREPARING:
            return
        until, group.initial_until = group.initial_until, None
        if until is not None and group.has_newcomer and update.now.mono < until:
            group.initial_until = until
            group.has_newcomer = False
            next_ms = self.settings.group_initial_rebalance_delay_ms
            self.alarms.set(("rebalance", group.group_id), min(until, update.after(next_ms)))
            return
        self._complete_join(group, update)

    def _complete_join(self, group: Group, update: GroupUpdate) -> None:
        for member in list(group.members.values()):
            if member.joining is None and member.instance_id is None:
                self.forget(group, member, NOT_REJOINED, update)
        if group.members and not _elect_joined_leader(group):
            self.alarms.set(("rebalance", group.group_id), update.after(group.rebalance_timeout_ms()))
            return  # only static members remain and none has rejoined: they stay in the group
        self.alarms.clear(("rebalance", group.group_id))
        group.initial_until = None
        group.generation += 1
        if not group.members:
            group.protocol = None
            group.move(GroupState.EMPTY, update.now.wall)
            update.rows.append(group_row(group.group_id, group.stored()))
            return
        group.protocol = group.selected_protocol()
        group.move(GroupState.COMPLETING, update.now.wall)
        for member in group.members.values():
            member.has_synced = False
            self._answer_new_generation(group, member, update)
            self.start_session(group, member, update)  # absent static members get a full session, too
        self.alarms.set(("sync", group.group_id), update.after(group.rebalance_timeout_ms()))

    def _answer_new_generation(self, group: Group, member: Member, update: GroupUpdate) -> None:
        if member.joining is None:
            return
        is_leader = member.member_id == group.leader
        address = member.joining
        member.joining = None
        member.is_new = False
        update.replies.append(address.reply(joined(group, member.member_id, with_members=is_leader)))

    # ---- the sync phase ----------------------------------------------------------------------

    def assign(self, group: Group, assignments: dict[str, bytes], update: GroupUpdate) -> None:
        """Store the leader's assignment, answer the parked syncs, and make the group stable."""
        for member in group.members.values():
            member.assignment = assignments.get(member.member_id, b"")
        group.move(GroupState.STABLE, update.now.wall)
        self.history.stable(group.group_id, group.generation, len(group.members), update.now)
        update.rows.append(group_row(group.group_id, group.stored()))
        for member in group.members.values():
            if member.syncing is not None:
                self.answer_sync(group, member, ErrorCode.NONE, update)
        self.note_synced(group)

    def note_synced(self, group: Group) -> None:
        """Cancel the sync timeout once every member of the generation has synced."""
        if all(member.has_synced for member in group.members.values()):
            self.alarms.clear(("sync", group.group_id))

    def sync_phase_over(self, group: Group, update: GroupUpdate) -> None:
        """Remove the members that have not synced, and rebalance without them."""
        late = [member for member in group.members.values() if not member.has_synced]
        if group.state not in (GroupState.COMPLETING, GroupState.STABLE) or not late:
            return
        causes = [self.forget(group, member, NOT_SYNCED, update) for member in late]
        self.begin(group, causes[0], update)

    def answer_sync(self, group: Group, member: Member, code: ErrorCode, update: GroupUpdate) -> None:
        """Answer the parked SyncGroup of a member with its assignment or an error."""
        assert member.syncing is not None
        address, member.syncing = member.syncing, None
        update.replies.append(address.reply(synced(group, member) if code == 0 else sync_refused(code)))
        self.start_session(group, member, update)

    # ---- members and their timers --------------------------------------------------------------

    def start_session(self, group: Group, member: Member, update: GroupUpdate) -> None:
        """Expect the next heartbeat within the session timeout."""
        self.alarms.set(
            ("session", group.group_id, member.member_id), update.after(member.session_timeout_ms)
        )

    def stop_timers(self, group: Group) -> None:
        """Cancel all timers of a group, and forget its pending member ids."""
        for member_id in group.members:
            self.alarms.clear(("session", group.group_id, member_id))
        for member_id in group.pending:
            self.alarms.clear(("pending", group.group_id, member_id))
        group.pending.clear()
        self.alarms.clear(("rebalance", group.group_id))
        self.alarms.clear(("sync", group.group_id))

    def restart_timers(self, group: Group, update: GroupUpdate) -> None:
        """Give all members of a group without timers a full session, and its current phase a full timeout."""
        for member in group.members.values():
            self.start_session(group, member, update)
        phase = {GroupState.PREPARING: "rebalance", GroupState.COMPLETING: "sync"}.get(group.state)
        if phase is not None:
            self.alarms.set((phase, group.group_id), update.after(group.rebalance_timeout_ms()))

    def forget(
        self, group: Group, member: Member, reason: str, update: GroupUpdate, client_reason: str | None = None
    ) -> Cause:
        """Remove a member and its session timer, and log why. Return the cause for the rebalance that follows."""
        cause = caused_by(member.member_id, member, reason, client_reason)
        self.history.member_removed(group.group_id, cause, update.now)
        self.alarms.clear(("session", group.group_id, member.member_id))
        group.remove(member.member_id)
        return cause

    def leave(
        self, group: Group, member_id: str, reason: str, update: GroupUpdate, client_reason: str | None = None
    ) -> None:
        """Remove a member that left or timed out, fail its parked requests, and rebalance the rest."""
        member = group.members[member_id]
        cause = self.forget(group, member, reason, update, client_reason)
        if member.joining is not None:
            update.replies.append(join_refusal(member.joining, ErrorCode.UNKNOWN_MEMBER_ID, member_id))
        if member.syncing is not None:
            update.replies.append(member.syncing.reply(sync_refused(ErrorCode.UNKNOWN_MEMBER_ID)))
        if group.state in (GroupState.STABLE, GroupState.COMPLETING):
            self.begin(group, cause, update)
        else:
            self.complete_if_joined(group, update)

    def session_over(self, group: Group, member_id: str, update: GroupUpdate) -> None:
        """Remove a member whose session has expired, unless it is an existing member with a parked join or sync."""
        member = group.members.get(member_id)
        if member is None:
            return
        is_parked = member.joining is not None or member.syncing is not None
        if member.is_new:
            self.leave(
                group, member_id, "the new member's join waited five minutes for the other members", update
            )
        elif not is_parked:
            self.leave(group, member_id, session_expired(member.session_timeout_ms), update)

    def forget_pending(self, group: Group, member_id: str, update: GroupUpdate) -> None:
        """Stop waiting for a pending member id (KIP-394)."""
        self.alarms.clear(("pending", group.group_id, member_id))
        group.pending.pop(member_id, None)
        self.complete_if_joined(group, update)


def _elect_joined_leader(group: Group) -> bool:
    """Elect a joined member if the leader has not rejoined; False if no member has."""
    assert group.leader is not None
    if group.members[group.leader].joining is None:
        joined_ids = [member.member_id for member in group.members.values() if member.joining is not None]
        if not joined_ids:
            return False
        group.leader = joined_ids[0]
    return True


def joined(
    group: Group, member_id: str, *, with_members: bool, skip_assignment: bool = False
) -> JoinGroupResponse:
    """Return the join response of the current generation. The leader needs `with_members` to assign partitions."""
    return JoinGroupResponse(
        generation_id=group.generation,
        protocol_type=group.protocol_type,
        protocol_name=group.protocol,
        leader=group.leader or "",
        skip_assignment=skip_assignment,
        member_id=member_id,
        members=[_joined_member(member, group.protocol) for member in group.members.values()]
        if with_members
        else [],
    )


def _joined_member(member: Member, protocol: str | None) -> JoinGroupResponseMember:
    return JoinGroupResponseMember(
        member_id=member.member_id,
        group_instance_id=member.instance_id,
        metadata=member.metadata(protocol),
    )


def join_refused(code: ErrorCode, member_id: str, version: int) -> JoinGroupResponse:
    """Return the error response to a join. The protocol name is nullable from version 7 on."""
    return JoinGroupResponse(error_code=code, member_id=member_id, protocol_name=None if version >= 7 else "")


def join_refusal(address: ReplyAddress, code: ErrorCode, member_id: str) -> Reply:
    """Return the reply that refuses a waiting join."""
    return address.reply(join_refused(code, member_id, address.version))


def synced(group: Group, member: Member) -> SyncGroupResponse:
    """Return the sync response with a member's assignment."""
    return SyncGroupResponse(
        protocol_type=group.protocol_type, protocol_name=group.protocol, assignment=member.assignment
    )


def sync_refused(code: ErrorCode) -> SyncGroupResponse:
    """Return the error response to a sync."""
    return SyncGroupResponse(error_code=code)
