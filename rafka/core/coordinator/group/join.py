"""JoinGroup for classic groups: admission, member ids, and the effect of a join on the group.

The checks are in Kafka's order, because clients act on the first error they see. The request's version matters:

    0         has no rebalance timeout, so the session timeout is used
    4 and up  must join with an id that the coordinator gave out (KIP-394)
    5 and up  may be a static member (KIP-345)
    9         can be told to skip the assignment (KIP-814)

A static member that returns to a stable group takes its old place without a rebalance, unless that would change the
group's protocol. Source: Kafka's GroupMetadataManager.
"""

from rafka.core.api.join_group_request import JoinGroupRequest
from rafka.core.coordinator.group.classic import Group, GroupState, Member, ReplyAddress
from rafka.core.coordinator.group.history import JOINED, REPLACED, caused_by
from rafka.core.coordinator.group.rebalance import (
    NEW_MEMBER_JOIN_TIMEOUT_MS,
    GroupUpdate,
    Rebalancer,
    join_refusal,
    joined,
    sync_refused,
)
from rafka.core.coordinator.group.records import group_row
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.shape import value

_CHANGED_METADATA = "the member rejoined with another subscription, or with other owned partitions"


@value
class Join:
    """A JoinGroup request that is being decided, with its group."""

    group: Group
    request: JoinGroupRequest
    event: Requested
    client_host: str
    fresh_id: str
    """The member id to issue if the client needs a new one."""

    def address(self) -> ReplyAddress:
        """Return the address of the response."""
        return ReplyAddress(self.event.conn, self.event.correlation, self.event.api_version)

    def protocols(self) -> list[tuple[str, bytes]]:
        """Return the member's protocols in order of preference; copied, because the request's bytes are a view."""
        return [(protocol.name, bytes(protocol.metadata)) for protocol in self.request.protocols]

    def rebalance_timeout_ms(self) -> int:
        """Return how long the member may take to rejoin."""
        requested_ms = self.request.rebalance_timeout_ms
        return self.request.session_timeout_ms if requested_ms == -1 else requested_ms


def on_join(rebalancer: Rebalancer, join: Join, update: GroupUpdate) -> None:
    """Decide a join. The group exists, and the group id and the session timeout are valid.

    The join is refused, answered at once, or parked: kept in `member.joining` until the join phase of the rebalance
    ends. `update` collects the replies and the records to write.
    """
    group = join.group
    request = join.request
    group.is_restored = False
    names = [protocol.name for protocol in request.protocols]
    if not _has_room(group, request.member_id, rebalancer.settings.group_max_size):
        _refuse(join, ErrorCode.GROUP_MAX_SIZE_REACHED, update, member_id="")
        if request.member_id in group.members:  # the limit was lowered: the rebalance must not wait for it
            rebalancer.leave(group, request.member_id, "the group is larger than group.max.size", update)
    elif not group.supports(request.protocol_type, names):
        _refuse(join, ErrorCode.INCONSISTENT_GROUP_PROTOCOL, update)
    elif request.member_id == "":
        _join_unknown(rebalancer, join, update)
    elif request.member_id in group.pending and request.group_instance_id is None:
        rebalancer.alarms.clear(("pending", group.group_id, request.member_id))
        _add(rebalancer, join, request.member_id, update)
    else:
        code = group.validate(request.member_id, request.group_instance_id)
        if code is not ErrorCode.NONE:
            _refuse(join, code, update)
        else:
            _join_again(rebalancer, join, update)


def _has_room(group: Group, member_id: str, size_max: int) -> bool:
    """Whether group.max.size admits a member. During a rebalance, only the members that have rejoined count."""
    if group.state is GroupState.EMPTY:
        return size_max > 0
    if group.state is GroupState.PREPARING and len(group.members) >= size_max:
        waiting = [member for member in group.members.values() if member.joining is not None]
        return any(member.member_id == member_id for member in waiting) or len(waiting) < size_max
    return member_id in group.members or len(group.members) < size_max


def _join_unknown(rebalancer: Rebalancer, join: Join, update: GroupUpdate) -> None:
    """Handle a join without a member id: a returning static member, or a new member, which may first get its id."""
    group = join.group
    instance_id = join.request.group_instance_id
    if instance_id is not None and instance_id in group.instances:
        _replace_static(rebalancer, join, group.instances[instance_id], update)
    elif instance_id is None and join.event.api_version >= 4:
        group.pending[join.fresh_id] = None
        timeout_ms = join.request.session_timeout_ms
        rebalancer.alarms.set(("pending", group.group_id, join.fresh_id), update.after(timeout_ms))
        _refuse(join, ErrorCode.MEMBER_ID_REQUIRED, update, member_id=join.fresh_id)
    else:
        _add(rebalancer, join, join.fresh_id, update)


def _add(rebalancer: Rebalancer, join: Join, member_id: str, update: GroupUpdate) -> None:
    group = join.group
    request = join.request
    if not group.members:
        group.protocol_type = request.protocol_type
    member = Member(
        member_id=member_id,
        instance_id=request.group_instance_id,
        client_id=join.event.client_id or "",
        client_host=join.client_host,
        session_timeout_ms=request.session_timeout_ms,
        rebalance_timeout_ms=join.rebalance_timeout_ms(),
        protocols=join.protocols(),
        joining=join.address(),
    )
    group.add(member)
    group.has_newcomer = True
    rebalancer.alarms.set(("session", group.group_id, member_id), update.after(NEW_MEMBER_JOIN_TIMEOUT_MS))
    _rebalance(rebalancer, join, member, JOINED, update)


def _join_again(rebalancer: Rebalancer, join: Join, update: GroupUpdate) -> None:
    """Handle a join of a current member. It starts a rebalance, unless it repeats a join that changes nothing.

    The leader of a stable group always starts one, since it may want to assign the partitions differently.
    """
    group = join.group
    member = join.group.members[join.request.member_id]
    is_same = member.protocols == join.protocols()
    is_leader = group.leader == member.member_id
    if group.state is GroupState.COMPLETING and is_same:
        # The member missed the response, so it is repeated.
        update.replies.append(join.address().reply(joined(group, member.member_id, with_members=is_leader)))
    elif group.state is GroupState.STABLE and is_same and not is_leader:
        update.replies.append(join.address().reply(joined(group, member.member_id, with_members=False)))
    else:
        _update(rebalancer, join, member, update)
        reason = "the leader rejoined, as it does when the topics change" if is_same else _CHANGED_METADATA
        _rebalance(rebalancer, join, member, reason, update)


def _update(rebalancer: Rebalancer, join: Join, member: Member, update: GroupUpdate) -> None:
    if member.joining is not None:
        # The client retried, on this or a new connection. Only the latest join stays parked.
        update.replies.append(join_refusal(member.joining, ErrorCode.UNKNOWN_MEMBER_ID, member.member_id))
    member.joining = join.address()
    _renew(join, member)
    if not member.is_new:
        rebalancer.alarms.clear(("session", join.group.group_id, member.member_id))


def _renew(join: Join, member: Member) -> None:
    member.protocols = join.protocols()
    member.session_timeout_ms = join.request.session_timeout_ms
    member.rebalance_timeout_ms = join.rebalance_timeout_ms()
    member.client_id = join.event.client_id or ""
    member.client_host = join.client_host


def _rebalance(rebalancer: Rebalancer, join: Join, member: Member, reason: str, update: GroupUpdate) -> None:
    group = join.group
    if group.state is GroupState.PREPARING:
        rebalancer.complete_if_joined(group, update)
    else:
        rebalancer.begin(group, caused_by(member.member_id, member, reason, join.request.reason), update)


def _replace_static(rebalancer: Rebalancer, join: Join, old_id: str, update: GroupUpdate) -> None:
    """Let a restarted static member replace its previous instance, which is fenced (KIP-345)."""
    group = join.group
    old_leader = group.leader or ""
    rebalancer.alarms.clear(("session", group.group_id, old_id))
    cause = caused_by(old_id, group.members[old_id], REPLACED, join.request.reason)
    rebalancer.history.member_removed(group.group_id, cause, update.now)
    member = group.rename(old_id, join.fresh_id)
    if member.joining is not None:
        update.replies.append(join_refusal(member.joining, ErrorCode.FENCED_INSTANCE_ID, old_id))
        member.joining = None
    if member.syncing is not None:
        update.replies.append(member.syncing.reply(sync_refused(ErrorCode.FENCED_INSTANCE_ID)))
        member.syncing = None
    _renew(join, member)
    if group.state is GroupState.STABLE and group.selected_protocol() == group.protocol:
        _keep_place(rebalancer, join, member, old_leader, update)
        return
    member.joining = join.address()
    member.is_new = False
    _rebalance(rebalancer, join, member, "a static member restarted", update)


def _keep_place(
    rebalancer: Rebalancer, join: Join, member: Member, old_leader: str, update: GroupUpdate
) -> None:
    """Answer a returning static member with the current generation, and store its new member id."""
    group = join.group
    update.rows.append(group_row(group.group_id, group.stored()))
    rebalancer.start_session(group, member, update)
    is_leader = group.leader == member.member_id
    can_skip = join.event.api_version >= 9
    body = joined(
        group, member.member_id, with_members=is_leader and can_skip, skip_assignment=is_leader and can_skip
    )
    if not can_skip:
        # A client that cannot skip the assignment must not take itself for the leader (KIP-814).
        body.leader = old_leader
    update.replies.append(join.address().reply(body))


def _refuse(join: Join, code: ErrorCode, update: GroupUpdate, *, member_id: str | None = None) -> None:
    shown = join.request.member_id if member_id is None else member_id
    update.replies.append(join_refusal(join.address(), code, shown))
