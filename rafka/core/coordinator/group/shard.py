"""One shard of the group coordinator: all groups of one partition of __consumer_offsets.

This module dispatches requests and timers, and applies ("folds") committed records. `coordinator/shard.py` has the
contract. Classic groups are kept here. *Modern* groups (consumer, share and streams groups) are kept in
`modern/store.py`. All types share one space of group ids and one table of offsets.

`handle` and `tick` may change the membership of a classic group at once, because membership is volatile. Offsets
change only in `apply`. During the load, a classic group is built from its record. Once a request has touched the
group, its records only repeat the state in memory and are ignored, except that a tombstone removes the group if no
member has joined since.

An alarm that fires late means that the node was paused, so heartbeats and joins may be waiting unread in its
sockets. The shard then holds all alarms for a grace period. An alarm is held only once, so a slow node still
expires dead members.

`Group.is_restored` is true while no request has touched a classic group. A `GroupUpdate` collects the records
("rows"), replies and log lines of one decision.
"""

from collections import Counter, deque
from collections.abc import Hashable
from typing import TYPE_CHECKING, Final

from rafka.core.api.delete_groups_request import DeleteGroupsRequest
from rafka.core.api.describe_groups_request import DescribeGroupsRequest
from rafka.core.api.heartbeat_request import HeartbeatRequest
from rafka.core.api.heartbeat_response import HeartbeatResponse
from rafka.core.api.join_group_request import JoinGroupRequest
from rafka.core.api.leave_group_request import LeaveGroupRequest
from rafka.core.api.leave_group_response import LeaveGroupResponse
from rafka.core.api.list_groups_request import ListGroupsRequest
from rafka.core.api.offset_commit_request import OffsetCommitRequest
from rafka.core.api.offset_delete_request import OffsetDeleteRequest
from rafka.core.api.offset_fetch_request import OffsetFetchRequest
from rafka.core.api.sync_group_request import SyncGroupRequest
from rafka.core.client_identity import ClientIdentity
from rafka.core.coordinator.group import notes
from rafka.core.coordinator.group.admin import delete_groups, describe_groups, list_groups
from rafka.core.coordinator.group.classic import Group, GroupState, ReplyAddress, restored
from rafka.core.coordinator.group.fan_out import is_txn_commit
from rafka.core.coordinator.group.history import Cause, GroupHistory
from rafka.core.coordinator.group.join import Join, on_join
from rafka.core.coordinator.group.modern.types import TIMER, TYPE_BY_API, TYPE_BY_RECORD
from rafka.core.coordinator.group.offset_fetch import committed_in_topic, distinct_groups, fetch
from rafka.core.coordinator.group.offsets import (
    CommittedOffsets,
    commit,
    delete,
    expired,
    refusal_of_commit,
)
from rafka.core.coordinator.group.rebalance import GroupUpdate, Rebalancer, join_refusal, sync_refused
from rafka.core.coordinator.group.records import (
    group_row,
    group_value,
    is_by_mirror,
    key_of,
    offset_row,
    offset_value,
)
from rafka.core.coordinator.group.settings import GroupSettings, Topics
from rafka.core.coordinator.group.sync import on_heartbeat, on_leave, on_sync
from rafka.core.coordinator.shard import MetadataChange, ShardDecision, ShardRecord, check_interval_ns
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.machine import Entropy, Outbox
from rafka.core.record.marker import ProducerIdAndEpoch, TransactionMarker
from rafka.core.shape import field, mutable
from rafka.core.stored.group_metadata_key import GroupMetadataKey
from rafka.core.stored.group_metadata_value import GroupMetadataValue
from rafka.core.types import MonoNs, Now, Offset

if TYPE_CHECKING:
    from rafka.core.coordinator.group.modern.group import ModernGroup
    from rafka.core.coordinator.group.modern.store import GroupStore

MembershipRequest = JoinGroupRequest | SyncGroupRequest | HeartbeatRequest | LeaveGroupRequest
EXPIRY: Final = ("expiry",)
EXPIRED_MAX: Final = 200
"""An expiry check stops at this many tombstones, and continues once they are committed."""
PREFIX_MAX: Final = 8_000
"""Characters of a client id or instance id used in a member id, which must fit a string of 32,767 bytes."""
LATE_NS: Final = 50_000_000
"""An alarm that is overdue by this much indicates a pause."""
GRACE_NS_MAX: Final = 3_000_000_000
"""The grace period is as long as the alarm was overdue, up to the clients' default heartbeat interval."""


@mutable
class GroupShard:
    """The `Shard` of the group coordinator."""

    settings: GroupSettings
    topics: Topics
    entropy: Entropy
    index: int = 0
    out: Outbox = field(factory=Outbox)
    """The node's outbox, for its log output and its expiry clock."""
    groups: dict[str, Group] = field(factory=dict)
    offsets: CommittedOffsets = field(factory=CommittedOffsets)
    rebalancer: Rebalancer = field(init=False)
    _committing: Counter[bytes] = field(factory=Counter)
    """The number of offset commits that are decided but neither applied nor failed, by record key."""
    _grace_until: MonoNs = MonoNs(0)
    """No alarm is handled before this time, which ends the grace period after a pause."""
    modern: "GroupStore | None" = None
    """None until the first request or record of a modern group."""
    _replaced: dict[str, list[tuple[ShardRecord, Group]]] = field(factory=dict)
    """Classic groups that gave way to a modern one, until their tombstone is committed or lost."""
    _last_expired: ShardRecord | None = None
    """The last tombstone of an expiry check that stopped at EXPIRED_MAX. Applying it continues the check."""
    _unchecked: deque[str] = field(factory=deque)
    """The groups that such an expiry check has yet to finish."""

    def __attrs_post_init__(self) -> None:
        self.rebalancer = Rebalancer(self.settings, history=GroupHistory(self.out))

    # ---- decide --------------------------------------------------------------------------------

    def handle(self, event: Requested, client: ClientIdentity, now: Now) -> ShardDecision:
        """Decide one request. A parked one has no reply yet."""
        update = GroupUpdate(now)
        if is_txn_commit(event.body):
            return self._on_txn_commit(event, update)
        # Rollbacks can be finished only after the last of a series of failed writes. An OffsetFetch that has waited
        # for a stable read may be handled between two of those failures.
        if not isinstance(event.body, OffsetFetchRequest):
            self._finish_rollbacks(update)
        address = ReplyAddress(event.conn, event.correlation, event.api_version)
        match event.body:
            case _ if group_type := self._modern_type_of(event):
                response = self._store().handle(group_type, event, client, update)
                if response is not None:
                    update.replies.append(address.reply(response))
            case JoinGroupRequest():
                self._on_join(event, event.body, f"/{client.host}", update)  # as Kafka prints an address
            case SyncGroupRequest():
                on_sync(self.rebalancer, self.groups.get(event.body.group_id), event.body, address, update)
            case _:
                update.replies.append(address.reply(self._answer(event, client, update)))
        if getattr(event.body, "with_rebalances", False):
            self.rebalancer.history.add_to(update.replies[-1].body)
        return update.decision()

    def _answer(self, event: Requested, client: ClientIdentity, update: GroupUpdate) -> object:
        version = event.api_version
        match event.body:
            case HeartbeatRequest() as body:
                code = ErrorCode.INVALID_GROUP_ID
                if body.group_id != "":
                    code = on_heartbeat(self.rebalancer, self.groups.get(body.group_id), body, update)
                return HeartbeatResponse(error_code=code)
            case LeaveGroupRequest() as body:
                if body.group_id == "":
                    return LeaveGroupResponse(error_code=ErrorCode.INVALID_GROUP_ID)
                return on_leave(self.rebalancer, self.groups.get(body.group_id), body, version, update)
            case OffsetCommitRequest() as body:
                return self._on_commit(body, version, client, update)
            case OffsetFetchRequest() as body:
                return self._on_fetch(body, version)
            case OffsetDeleteRequest() as body:
                group = self._modern(body.group_id) or self.groups.get(body.group_id)
                return delete(body, group, self.offsets, self.topics, client, update)
            case ListGroupsRequest() as body:
                return list_groups(body, self.groups, self.modern or ())
            case DescribeGroupsRequest() as body:
                return describe_groups(body, version, self.groups)
            case DeleteGroupsRequest() as body:
                return delete_groups(body, self.groups, self.modern, self.offsets, client, update)
            case _:
                raise AssertionError(f"not a request of groups: {event.body!r}")

    def _on_join(
        self, event: Requested, request: JoinGroupRequest, client_host: str, update: GroupUpdate
    ) -> None:
        address = ReplyAddress(event.conn, event.correlation, event.api_version)
        code = self._refusal_of_join(request)
        if code is not ErrorCode.NONE:
            update.replies.append(join_refusal(address, code, request.member_id))
            return
        # A modern group that has passed the checks is empty, and gives its id to the new classic group.
        modern = self._modern(request.group_id)
        if modern is not None:
            self._store().remove(modern, update)
        group = self.groups.setdefault(request.group_id, Group(request.group_id))
        prefix = (request.group_instance_id or event.client_id or "")[:PREFIX_MAX]
        on_join(
            self.rebalancer,
            Join(group, request, event, client_host, f"{prefix}-{self.random_uuid()}"),
            update,
        )

    def _allows_session(self, timeout_ms: int) -> bool:
        settings = self.settings
        return settings.group_min_session_timeout_ms <= timeout_ms <= settings.group_max_session_timeout_ms

    def _refusal_of_join(self, request: JoinGroupRequest) -> ErrorCode:
        if request.group_id == "":
            return ErrorCode.INVALID_GROUP_ID
        if not self._allows_session(request.session_timeout_ms):
            return ErrorCode.INVALID_SESSION_TIMEOUT
        modern = self._modern(request.group_id)
        if modern is not None and not (modern.is_empty and modern.commits_offsets):
            return ErrorCode.INCONSISTENT_GROUP_PROTOCOL
        if request.member_id != "" and request.group_id not in self.groups:
            return ErrorCode.UNKNOWN_MEMBER_ID
        return ErrorCode.NONE

    def random_uuid(self) -> str:
        """Return a new member id."""
        digits = self.entropy.bytes(16).hex()
        return "-".join((digits[:8], digits[8:12], digits[12:16], digits[16:20], digits[20:]))

    def _on_commit(
        self, request: OffsetCommitRequest, version: int, client: ClientIdentity, update: GroupUpdate
    ) -> object:
        group = self.groups.get(request.group_id)
        refusal = self._refusal_of_commit(request, version)
        if refusal is ErrorCode.NONE and group is not None and request.member_id in group.members:
            member = group.members[request.member_id]
            if member.joining is None:  # a commit counts as a heartbeat
                self.rebalancer.start_session(group, member, update)
        if refusal is ErrorCode.NONE and not request.member_id and not self._is_as_expected(request):
            refusal = ErrorCode.UNSTABLE_OFFSET_COMMIT
        response = commit(request, version, refusal, self.topics, self.settings, update)
        self._committing.update(key for key, _ in update.rows)
        if update.rows and not request.member_id:
            self._log_resets(request, client, update)
        return response

    def _log_resets(self, request: OffsetCommitRequest, client: ClientIdentity, update: GroupUpdate) -> None:
        """Log a commit from outside the group, if it looks like a reset of offsets.

        A consumer that assigns its own partitions sends the same request. In a group that has never had members,
        only an offset that moves backwards therefore counts as a reset. A mirror's commits never do.
        """
        group_id = request.group_id
        classic = self.groups.get(group_id)
        had_members = self._modern(group_id) is not None or (classic is not None and classic.generation > 0)
        written_keys = {key for key, _ in update.rows}
        for topic in request.topics:
            name = topic.name or self.topics.name_of(topic.topic_id) or ""
            moves: dict[int, tuple[int | None, int]] = {}
            for partition in topic.partitions:
                index = partition.partition_index
                new_offset = partition.committed_offset
                committed = self.offsets.find(group_id, (name, index))
                old_offset = None if committed is None else committed.offset
                is_backwards = old_offset is not None and new_offset < old_offset
                is_reset = is_backwards or (had_members and new_offset != old_offset)
                if not is_reset or is_by_mirror(partition):
                    continue
                record_key, _ = offset_row(group_id, name, index, None)
                if record_key in written_keys:
                    moves[index] = old_offset, new_offset
            if moves:
                update.notes.append(notes.offsets_reset(group_id, name, moves, client))

    def _is_as_expected(self, request: OffsetCommitRequest) -> bool:
        """Whether each partition still has the `expected_offset` of the request, and no commit for it is pending.

        This tagged field is Rafka's own. A mirror, which copies offsets from another cluster, sets it so that it
        does not overwrite an offset that a consumer has committed meanwhile. -1 expects no offset, and the default
        of -2 expects nothing.
        """
        group_id = request.group_id
        for topic in request.topics:
            for partition in topic.partitions:
                if not is_by_mirror(partition):
                    continue
                name = topic.name or self.topics.name_of(topic.topic_id) or ""
                index = partition.partition_index
                committed = committed_in_topic(group_id, name, index, self.offsets, self.topics)
                current_offset = -1 if committed is None else max(committed.offset, -1)
                if current_offset != partition.expected_offset:
                    return False
                record_key, _ = offset_row(group_id, name, index, None)
                if record_key in self._committing:
                    return False
        return True

    def _refusal_of_commit(self, request: OffsetCommitRequest, version: int) -> ErrorCode:
        modern = self._modern(request.group_id)
        if modern is not None:
            return self._store().manager(modern.group_type).refusal_of_commit(modern, request, version)
        return refusal_of_commit(self.groups.get(request.group_id), request, version)

    def _on_txn_commit(self, event: Requested, update: GroupUpdate) -> ShardDecision:
        from rafka.core.coordinator.group import txn_offset_commit as txn

        body = event.body
        assert is_txn_commit(body)
        request, version = txn.as_offset_commit(body, event.api_version)
        refusal = txn.refusal_in_transaction(request, self._refusal_of_commit(request, version))
        response = commit(request, version, refusal, self.topics, self.settings, update)
        self._committing.update(key for key, _ in update.rows)
        reply = Reply(event.conn, event.correlation, txn.as_txn_response(response, event.api_version))
        return ShardDecision(update.rows, [reply], ProducerIdAndEpoch(body.producer_id, body.producer_epoch))

    def _on_fetch(self, request: OffsetFetchRequest, version: int) -> object:
        response = fetch(request, version, self.offsets, self.topics)
        for asked, answer in zip(distinct_groups(request), response.groups, strict=False):
            group = self._modern(asked.group_id)
            if group is not None:
                manager = self._store().manager(group.group_type)
                if code := manager.refusal_of_fetch(group, asked.member_id, asked.member_epoch):
                    answer.error_code = code
                    answer.topics = []
        return response

    # ---- modern groups -------------------------------------------------------------------------

    def _store(self) -> "GroupStore":
        if self.modern is None:
            from rafka.core.coordinator.group.modern.store import GroupStore

            self.modern = GroupStore(self.topics.image, self)
        return self.modern

    def _modern(self, group_id: str) -> "ModernGroup | None":
        return None if self.modern is None else self.modern.find(group_id)

    def _modern_type_of(self, event: Requested) -> str | None:
        """Return the type whose manager takes a request. A consumer group serves classic members too."""
        body = event.body
        if isinstance(body, DeleteGroupsRequest) and body.groups_names:
            # The request was split, and names one group. Only a share group, which commits no offsets here, is
            # deleted by its manager.
            group = self._modern(body.groups_names[0])
            return None if group is None or group.commits_offsets else group.group_type
        if not isinstance(body, MembershipRequest):
            return TYPE_BY_API.get(event.api_key)
        group = self._modern(body.group_id)
        if group is None or group.is_empty or not group.admits_classic_members:
            return None
        is_valid = not isinstance(body, JoinGroupRequest) or self._allows_session(body.session_timeout_ms)
        return group.group_type if is_valid else None

    def replace_classic(self, group: Group, update: GroupUpdate) -> None:
        """Remove a classic group whose id and offsets pass to a modern one. Its parked members rejoin."""
        self._evict(group, update)
        update.rows.append(group_row(group.group_id, None))
        self._replaced.setdefault(group.group_id, []).append((update.rows[-1], group))

    def _evict(self, group: Group, update: GroupUpdate) -> None:
        del self.groups[group.group_id]
        update.replies += _fail_parked(group, ErrorCode.REBALANCE_IN_PROGRESS)
        self.rebalancer.stop_timers(group)

    def _end_replacement(self, group_id: str, record: ShardRecord) -> Group | None:
        """Return the replaced group whose tombstone this record is, and forget it."""
        replaced = self._replaced.pop(group_id, [])
        if rest := [replacement for replacement in replaced if replacement[0] is not record]:
            self._replaced[group_id] = rest
        return next((group for row, group in replaced if row is record), None)

    def _adopt_offsets(self, group_id: str) -> None:
        """Keep the invariant that committed offsets belong to exactly one group.

        Offsets without any group get an empty classic group. Where a modern group has the id, a classic group that
        is empty or was only loaded from its record is dropped.
        """
        classic = self.groups.get(group_id)
        if self._modern(group_id) is None:
            if classic is None and self.offsets.partitions_of(group_id):
                self.groups[group_id] = Group(group_id)
        elif classic is not None and (classic.is_restored or not classic.members):
            self.rebalancer.stop_timers(self.groups.pop(group_id))

    def _forget_history_if_gone(self, group_id: str) -> None:
        if group_id not in self.groups and self._modern(group_id) is None:
            self.rebalancer.history.forget(group_id)

    # ---- time ----------------------------------------------------------------------------------

    def deadline(self) -> MonoNs | None:
        """Return when `tick` is next due; None: not before the next request."""
        due = self.rebalancer.alarms.next()
        return None if due is None else max(due, self._grace_until)

    def tick(self, now: Now) -> ShardDecision:
        """Handle every alarm that is due."""
        self._allow_for_pause(now)
        if now.mono < self._grace_until:
            return ShardDecision()
        update = GroupUpdate(now)
        self._finish_rollbacks(update)
        alarms = self.rebalancer.alarms
        # Group alarms go first: completing a phase admits members whose own timers expire at the same time.
        for key in sorted(alarms.pop_due(now.mono), key=_is_of_member):
            if key not in alarms:  # otherwise an earlier alarm has reset it
                self._on_alarm(key, update)
        return update.decision()

    def _allow_for_pause(self, now: Now) -> None:
        """Begin a grace period if the next alarm is so late that the node was probably paused."""
        due = self.rebalancer.alarms.next()
        if due is None or due <= self._grace_until or now.mono - due < LATE_NS:
            return
        has_modern = any(not group.is_empty for group in self.modern or ())
        if has_modern or any(group.members for group in self.groups.values()):
            self._grace_until = MonoNs(now.mono + min(now.mono - due, GRACE_NS_MAX))

    def _on_alarm(self, key: Hashable, update: GroupUpdate) -> None:
        """Handle an alarm. The key of a classic group's alarm has a name, the group id, and possibly a member id."""
        assert isinstance(key, tuple)
        if key == EXPIRY:
            self._forget_expired(update)
            return
        if key[0] == TIMER:
            self._store().on_alarm(key, update)
            return
        alarm_name = key[0]
        group_id = key[1]
        group = self.groups.get(group_id)
        if group is None:
            return
        if group.members or group.pending:
            group.is_restored = False
        if alarm_name == "session":
            self.rebalancer.session_over(group, key[2], update)
        elif alarm_name == "pending":
            self.rebalancer.forget_pending(group, key[2], update)
        elif alarm_name == "rebalance":
            self.rebalancer.join_phase_over(group, update)
        else:
            assert alarm_name == "sync"
            self.rebalancer.sync_phase_over(group, update)

    def _forget_expired(self, update: GroupUpdate) -> None:
        """Write tombstones for expired offsets, and for empty groups that have no offsets left."""
        unchecked = self._unchecked
        if not unchecked:
            unchecked += [*self.groups, *(group.group_id for group in self.modern or ())]
        rows_max = len(update.rows) + EXPIRED_MAX
        expiry_ms = self.out.expiry_clock.time(update.now)
        while unchecked:
            group_id = unchecked.popleft()
            group = self.groups.get(group_id) or self._modern(group_id)
            if group is None:
                continue
            removed_count = self._expire_offsets(group, expiry_ms, rows_max, update)
            if removed_count == len(self.offsets.partitions_of(group_id)):
                self._expire_if_empty(group, update)
            if len(update.rows) >= rows_max:
                self._last_expired = update.rows[-1]
                unchecked.appendleft(group_id)
                break
        self._expect_expiry(update.now)

    def _expire_offsets(
        self, group: "Group | ModernGroup", expiry_ms: int, rows_max: int, update: GroupUpdate
    ) -> int:
        """Write tombstones for a group's expired offsets, except those with a pending commit. Return their number."""
        group_id = group.group_id
        removed = []
        for topic, index in expired(group, self.offsets, self.settings, expiry_ms):
            tombstone = offset_row(group_id, topic, index, None)
            record_key, _ = tombstone
            if record_key not in self._committing:
                update.rows.append(tombstone)
                removed.append((topic, index))
            if len(update.rows) >= rows_max:
                break
        if removed:
            reason = self._expiry_reason(group_id, removed[0])
            update.notes.append(notes.offsets_expired(group_id, removed, reason))
        return len(removed)

    def _expire_if_empty(self, group: "Group | ModernGroup", update: GroupUpdate) -> None:
        """Remove a group without offsets unless it has members, or is a share group, whose offsets are elsewhere."""
        if isinstance(group, Group):
            if group.state is GroupState.EMPTY and not group.pending:
                update.rows.append(group_row(group.group_id, None))
                update.notes.append(notes.group_expired(group.group_id))
        elif group.is_empty and group.commits_offsets:
            self._store().remove(group, update)
            update.notes.append(notes.group_expired(group.group_id))

    def _expiry_reason(self, group_id: str, key: tuple[str, int]) -> str:
        committed = self.offsets.find(group_id, key)
        if committed is not None and committed.expire_timestamp != -1:
            return "the retention time that the client gave with its commit has passed"
        return f"unused for offsets.retention.minutes={self.settings.offsets_retention_minutes}"

    def _expect_expiry(self, now: Now) -> None:
        interval_ns = check_interval_ns(self.settings.offsets_retention_check_interval_ms, self.index)
        self.rebalancer.alarms.set(EXPIRY, MonoNs(now.mono + interval_ns))

    def started(self, now: Now) -> None:
        """Start the session timers and offset expiry, after the last record was loaded."""
        for group in self.groups.values():
            for member in group.members.values():
                self.rebalancer.start_session(group, member, GroupUpdate(now))
            if group.state is GroupState.STABLE and len(group.members) > self.settings.group_max_size:
                group.is_restored = False
                # No member has joined yet, so the update gets no records and no replies.
                self.rebalancer.begin(
                    group, Cause("the group is larger than group.max.size"), GroupUpdate(now)
                )
            elif group.state is GroupState.PREPARING:  # stored so, or begun by an earlier call
                until = GroupUpdate(now).after(group.rebalance_timeout_ms())
                self.rebalancer.alarms.set(("rebalance", group.group_id), until)
        if self.modern is not None:
            self.modern.started(now)
        self._expect_expiry(now)

    def metadata_changed(self, change: MetadataChange, now: Now) -> ShardDecision:
        """Decide to remove the offsets of deleted topics."""
        update = GroupUpdate(now)
        if self.modern is not None:
            self.modern.metadata_changed(change, update)
        deleted = set(change.deleted_topics)
        if not deleted:
            return update.decision()
        for group_id in dict.fromkeys([*self.offsets.of, *self.offsets.pending.of]):
            if removed := [key for key in self.offsets.partitions_of(group_id) if key[0] in deleted]:
                update.rows += [offset_row(group_id, topic, index, None) for topic, index in removed]
                update.notes.append(notes.offsets_expired(group_id, removed, "the topic was deleted"))
        return update.decision()

    def ended(self) -> list[Reply]:
        """Fail every parked request, so that the clients look up their new coordinator."""
        code = ErrorCode.NOT_COORDINATOR
        replies = [] if self.modern is None else self.modern.fail_parked(code)
        return replies + [reply for group in self.groups.values() for reply in _fail_parked(group, code)]

    # ---- the fold ------------------------------------------------------------------------------

    def apply(
        self, record: ShardRecord, offset: Offset, producer: ProducerIdAndEpoch | None, now: Now
    ) -> None:
        """Fold one record. Malformed records and those of unknown types are skipped."""
        del offset
        if record is self._last_expired:
            self.rebalancer.alarms.set(EXPIRY, now.mono)
        key, value = record
        if key[:2] in TYPE_BY_RECORD:
            self._apply_to_modern(record)
            return
        if self._committing and value is not None:
            self._end_commit(key)
        decoded_key = key_of(key)
        if isinstance(decoded_key, GroupMetadataKey):
            self._apply_to_classic(decoded_key.group, record, now)
        elif decoded_key is not None:
            self._apply_offset(decoded_key.group, (decoded_key.topic, decoded_key.partition), value, producer)

    def _apply_to_modern(self, record: ShardRecord) -> None:
        _, value = record
        group_id = self._store().apply(record)
        if group_id is not None:
            self._adopt_offsets(group_id)
            if value is None:
                self._forget_history_if_gone(group_id)

    def _apply_to_classic(self, group_id: str, record: ShardRecord, now: Now) -> None:
        _, value = record
        if group_id in self._replaced:
            self._end_replacement(group_id, record)
        elif value is None:
            self._fold_group_tombstone(group_id)
        elif (stored := group_value(value)) is not None:
            self._fold_group(group_id, stored, now)

    def _apply_offset(
        self,
        group_id: str,
        partition: tuple[str, int],
        value: bytes | None,
        producer: ProducerIdAndEpoch | None,
    ) -> None:
        """Apply a commit or its tombstone. The commit of a transactional `producer` is pending until its marker."""
        if value is None:
            self.offsets.fold(group_id, partition, None)
            return
        committed = offset_value(value)
        if committed is None:
            return
        if producer is None:
            self.offsets.fold(group_id, partition, committed)
        else:
            self.offsets.pending.add(producer.producer_id, group_id, partition, committed)
        if group_id not in self.groups:
            self._adopt_offsets(group_id)

    def apply_marker(self, marker: TransactionMarker, now: Now) -> None:
        """Commit or drop the offsets of a transaction."""
        del now
        self.offsets.end_transaction(marker)

    def _fold_group(self, group_id: str, stored: GroupMetadataValue, now: Now) -> None:
        classic = self.groups.get(group_id)
        if classic is not None and not classic.is_restored:
            return
        if self._modern(group_id) is not None:
            return  # the record is of a release that ignores modern groups; its members rejoin
        for member_id in [] if classic is None else list(classic.members):
            self.rebalancer.alarms.clear(("session", group_id, member_id))
        group = self.groups[group_id] = restored(group_id, stored)
        for member in group.members.values():
            self.rebalancer.start_session(group, member, GroupUpdate(now))

    def _fold_group_tombstone(self, group_id: str) -> None:
        classic = self.groups.get(group_id)
        if classic is not None and not classic.is_restored and (classic.members or classic.pending):
            return  # a member joined after the tombstone was decided, and its generation will be stored
        if classic is not None:
            self.rebalancer.stop_timers(self.groups.pop(group_id))
        self._adopt_offsets(group_id)
        self._forget_history_if_gone(group_id)

    def _end_commit(self, key: bytes) -> None:
        """Stop counting a pending commit of this key, if there is one."""
        if self._committing[key] > 1:
            self._committing[key] -= 1
        else:
            self._committing.pop(key, None)

    # ---- failed writes ---------------------------------------------------------------------------

    def write_failed(self, decision: ShardDecision, now: Now) -> None:
        """Undo a decision, and rebalance the classic groups whose generation was not stored."""
        for record in reversed(decision.records):
            key, value = record
            if key[:2] in TYPE_BY_RECORD:
                self._store().roll_back(record, now)
            elif isinstance(decoded_key := key_of(key), GroupMetadataKey):
                self._group_write_failed(decoded_key.group, record, GroupUpdate(now))
            elif value is not None:
                self._end_commit(key)

    def _group_write_failed(self, group_id: str, record: ShardRecord, update: GroupUpdate) -> None:
        """Restore a replaced classic group, and rebalance a stable group whose record was not stored.

        No request is parked in the groups that this rebalances, so `update` gets no records or replies.
        """
        group = self.groups.get(group_id)
        replaced = self._end_replacement(group_id, record)
        if replaced is not None and (group is None or not group.members):
            group = self.groups[group_id] = replaced
            self.rebalancer.restart_timers(group, update)
        if group is not None and group.state is GroupState.STABLE:
            self.rebalancer.begin(group, Cause("the coordinator could not store the generation"), update)

    def _finish_rollbacks(self, update: GroupUpdate) -> None:
        """After rollbacks, resolve ids that belong to both a classic and a modern group, or to neither.

        Writes fail oldest first, so the type of a group is known only after the last failure.
        """
        while self.modern is not None and self.modern.rolled_back:
            group_id, _ = self.modern.rolled_back.popitem()
            if group_id in self.groups and self._modern(group_id) is not None:
                self._evict(self.groups[group_id], update)
            self._adopt_offsets(group_id)

    def check(self) -> None:
        """Assert all invariants."""
        for group in self.groups.values():
            group.check()
        if self.modern is None or not (self.modern.has_pending or self.modern.rolled_back):
            assert not any(group.group_id in self.groups for group in self.modern or ())
            assert all(group_id in self.groups or self._modern(group_id) for group_id in self.offsets.of)


def _fail_parked(group: Group, code: ErrorCode) -> list[Reply]:
    members = group.members.values()
    joins = [
        join_refusal(member.joining, code, member.member_id)
        for member in members
        if member.joining is not None
    ]
    syncs = [member.syncing.reply(sync_refused(code)) for member in members if member.syncing is not None]
    for member in members:
        member.joining = member.syncing = None
    return joins + syncs


def _is_of_member(key: Hashable) -> bool:
    """Whether an alarm belongs to one member rather than a whole group."""
    return isinstance(key, tuple) and key[0] in ("session", "pending")
