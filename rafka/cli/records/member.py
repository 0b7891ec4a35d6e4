"""`rafka consume --group`: one member of a classic consumer group, which shares partitions by the range assignor.

The member joins, assigns the partitions of all members if it is the leader, and sends heartbeats between fetches.
When the group, its topics or their partitions change, it commits and joins again. Printed records are committed
every few seconds and at the end, also at Ctrl-C and SIGTERM. Others never are, so delivery is at least once.
Sources: KIP-62, KIP-394, Kafka's `AbstractCoordinator` and `ConsumerCoordinator`.
"""

import time
from collections.abc import Sequence
from contextlib import suppress

from rafka.cli.network import retry
from rafka.cli.network.coordinator import NO_GENERATION, CommitPending, CoordinatorConnection
from rafka.cli.network.errors import check
from rafka.cli.network.offsets import PartitionKey
from rafka.cli.records.bounds import offsets_at
from rafka.cli.records.consumer import DELETED
from rafka.cli.records.session import PollLoop
from rafka.cli.terminal.signals import exit_on_sigterm
from rafka.client.group.protocol import (
    PROTOCOL_TYPE,
    RANGE,
    assign_by_range,
    assignment_of,
    read_assignment,
    read_subscription,
    subscription_of,
)
from rafka.client.offsets import EARLIEST, Position
from rafka.core.api.heartbeat_request import HeartbeatRequest
from rafka.core.api.heartbeat_response import HeartbeatResponse
from rafka.core.api.join_group_request import JoinGroupRequest, JoinGroupRequestProtocol
from rafka.core.api.join_group_response import JoinGroupResponse
from rafka.core.api.leave_group_request import LeaveGroupRequest, MemberIdentity
from rafka.core.api.leave_group_response import LeaveGroupResponse
from rafka.core.api.sync_group_request import SyncGroupRequest, SyncGroupRequestAssignment
from rafka.core.api.sync_group_response import SyncGroupResponse
from rafka.core.errors import ErrorCode, RafkaError

SESSION_MS = 10_000
REBALANCE_MS = 30_000
"""The time that a rebalance waits for this member. A join is answered within it."""
HEARTBEAT_S = 3.0
COMMIT_S = 5.0
LEAVE_S = 3.0
"""How long an interrupted member waits for an unavailable coordinator."""
LOST = (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.ILLEGAL_GENERATION, ErrorCode.REBALANCE_IN_PROGRESS)
"""The errors after which a member joins again."""


@exit_on_sigterm()
def read_in_group(session: PollLoop, group: str) -> None:
    """Read as a member until the session ends. Raises RafkaError."""
    consumer = session.consumer
    coordinator = CoordinatorConnection(consumer.cluster, group)
    member = ConsoleMember(coordinator)
    try:
        while read_generation(session, member):
            pass
        member.leave()
    except BaseException:
        # The interrupted request may still be answered, so the member leaves on a new connection.
        consumer.cluster.close_all()
        coordinator.limit_s = LEAVE_S
        with suppress(RafkaError):
            member.commit(consumer.positions)
        with suppress(RafkaError):
            member.leave()
        raise


def read_generation(session: PollLoop, member: "ConsoleMember") -> bool:
    """Join, read and commit; return whether to join again. Raises RafkaError."""
    consumer, cluster = session.consumer, session.consumer.cluster
    consumer.assign({})  # the positions of the last generation must not be committed in the next
    topics = session.subscription.topics(cluster)
    assigned = member.join(topics)
    consumer.refresh()  # the leader may know of newer partitions
    assigned = [place for place in assigned if place[0] in cluster.topics]
    committed = member.committed(assigned)
    if committed is None:
        return True
    positions = session.starts([place for place in assigned if place not in committed])
    for place, earliest in offsets_at(cluster, committed, EARLIEST).items():
        positions[place] = max(committed[place], Position(earliest))
    member.mark(positions)
    consumer.assign(dict(sorted(positions.items())))
    is_more = True
    while member.heartbeat() and (is_more := session.poll()):
        member.commit_when_due(consumer.positions)
        if session.refresh_when_due():
            is_same = session.subscription.topics(cluster) == topics and len(consumer.readers) == len(
                assigned
            )
            if not is_same or member.has_stale_assignment():
                break
    if is_more:  # without a commit, the next owner of a partition would start at a later end
        member.mark(committed)
    member.commit(consumer.positions)
    return is_more


class ConsoleMember:
    """One membership: its id, its generation and the offsets that it has committed."""

    def __init__(self, coordinator: CoordinatorConnection) -> None:
        self.coordinator = coordinator
        self.group = coordinator.group
        self.member_id = ""
        self.generation = NO_GENERATION
        self._committed: dict[PartitionKey, int] = {}
        self._counts: dict[str, int] = {}
        """The partition counts by which this member, as the leader, made the assignment."""
        self._beat_s = 0.0
        self._commit_s = 0.0

    def join(self, topics: Sequence[str]) -> list[PartitionKey]:
        """Join, or join again, and return the assigned partitions. Raises RafkaError."""
        while True:
            joined = self._join(topics)
            if joined.error_code == ErrorCode.MEMBER_ID_REQUIRED:
                self.member_id = joined.member_id
            elif not self._is_lost(joined.error_code):
                self.member_id, self.generation = joined.member_id, joined.generation_id
                synced = self._sync(joined)
                if not self._is_lost(synced.error_code):
                    self._beat_s = time.monotonic()
                    share = read_assignment(synced.assignment)
                    return [(name, partition) for name in share for partition in share[name]]

    def committed(self, places: Sequence[PartitionKey]) -> dict[PartitionKey, Position] | None:
        """Return the group's positions once no commit is pending; None if a rebalance begins first."""
        retries = retry.RetryTimer(retry.OUTAGE_S)
        while self.heartbeat():
            try:
                return self.coordinator.stable_positions(places)
            except CommitPending as error:
                if not retries.wait(str(error)):
                    raise
        return None

    def has_stale_assignment(self) -> bool:
        """Whether this member leads and a topic of the group has changed its number of partitions."""
        return bool(self._counts) and self.coordinator.cluster.partitions(list(self._counts)) != self._counts

    def mark(self, positions: dict[PartitionKey, Position]) -> None:
        """Remember where reading starts: there is nothing to commit before it moves on."""
        self._committed = {place: at.offset for place, at in positions.items()}
        self._commit_s = time.monotonic()

    def heartbeat(self) -> bool:
        """Send a heartbeat if one is due; return whether the generation still holds. Raises RafkaError."""
        now = time.monotonic()
        if now - self._beat_s < HEARTBEAT_S:
            return True
        self._beat_s = now
        request = HeartbeatRequest(
            group_id=self.group, generation_id=self.generation, member_id=self.member_id
        )
        return not self._is_lost(self.coordinator.ask(request, HeartbeatResponse, _code).error_code)

    def commit_when_due(self, positions: dict[PartitionKey, Position]) -> None:
        """Commit, unless that was just done."""
        if time.monotonic() - self._commit_s >= COMMIT_S:
            self.commit(positions)

    def commit(self, positions: dict[PartitionKey, Position]) -> None:
        """Commit the positions that have moved. A group in a newer generation ignores them."""
        self._commit_s = time.monotonic()
        moved = {place: at for place, at in positions.items() if self._committed.get(place) != at.offset}
        code = self.coordinator.commit(moved, self.member_id, self.generation)
        if code == ErrorCode.NONE:
            self._committed |= {place: at.offset for place, at in moved.items()}
        elif code not in DELETED and self._is_lost(code):
            self._beat_s = 0.0  # the next heartbeat reports the member's state

    def leave(self) -> None:
        """Leave the group, so that it rebalances without waiting for the session timeout."""
        if self.member_id:
            identity = MemberIdentity(member_id=self.member_id, reason="rafka consume ends")
            request = LeaveGroupRequest(group_id=self.group, members=[identity])
            self.coordinator.ask(request, LeaveGroupResponse, _code)

    def _join(self, topics: Sequence[str]) -> JoinGroupResponse:
        protocol = JoinGroupRequestProtocol(name=RANGE, metadata=subscription_of(list(topics)))
        request = JoinGroupRequest(
            group_id=self.group,
            session_timeout_ms=SESSION_MS,
            rebalance_timeout_ms=REBALANCE_MS,
            member_id=self.member_id,
            protocol_type=PROTOCOL_TYPE,
            protocols=[protocol],
        )
        return self.coordinator.ask(request, JoinGroupResponse, _code, waits_for_others=True)

    def _sync(self, joined: JoinGroupResponse) -> SyncGroupResponse:
        self._counts = {}
        is_leader = joined.leader == joined.member_id and not joined.skip_assignment
        request = SyncGroupRequest(
            group_id=self.group,
            generation_id=joined.generation_id,
            member_id=joined.member_id,
            protocol_type=PROTOCOL_TYPE,
            protocol_name=RANGE,
            assignments=self._assign(joined) if is_leader else [],
        )
        return self.coordinator.ask(request, SyncGroupResponse, _code, waits_for_others=True)

    def _assign(self, joined: JoinGroupResponse) -> list[SyncGroupRequestAssignment]:
        if joined.protocol_name != RANGE:
            raise RafkaError(f"the group uses the assignor {joined.protocol_name}, not {RANGE}")
        subscriptions = {member.member_id: read_subscription(member.metadata) for member in joined.members}
        names = sorted({topic for topics in subscriptions.values() for topic in topics})
        self._counts = self.coordinator.cluster.partitions(names)
        return [
            SyncGroupRequestAssignment(member_id=member, assignment=assignment_of(share))
            for member, share in assign_by_range(subscriptions, self._counts).items()
        ]

    def _is_lost(self, code: int) -> bool:
        """Whether the member must join again. Raises RafkaError for any other error."""
        if code not in LOST:
            check(code, self.group, None)
            return False
        if code == ErrorCode.UNKNOWN_MEMBER_ID:
            self.member_id = ""
        return True


def _code(answer: HeartbeatResponse | JoinGroupResponse | LeaveGroupResponse | SyncGroupResponse) -> int:
    return answer.error_code
