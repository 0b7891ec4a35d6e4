"""`rafka consume --group`: one member of a classic consumer group, which shares partitions by the range assignor.

The member joins, and assigns the partitions of all members if it is the leader. While the command reads and prints,
a thread sends heartbeats and commits, so a slow reader of the output costs no membership. When the group, its topics
or their partitions change, the member commits and joins again. It commits where it starts, and what it has printed:
every few seconds and at the end, also at Ctrl-C and SIGTERM. So delivery is at least once.
Sources: KIP-62, KIP-394, Kafka's `AbstractCoordinator` and `ConsumerCoordinator`.
"""

import time
from collections.abc import Sequence
from contextlib import suppress

import click

from rafka.cli.network import retry
from rafka.cli.network.coordinator import NO_GENERATION, CommitPending, CoordinatorConnection
from rafka.cli.network.errors import check
from rafka.cli.network.offsets import PartitionKey
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.records.background import INTERRUPT_S, PeriodicThread
from rafka.cli.records.bounds import offsets_at
from rafka.cli.records.consumer import DELETED
from rafka.cli.records.output import RecordPrinter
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
LOST = (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.ILLEGAL_GENERATION, ErrorCode.REBALANCE_IN_PROGRESS)
"""The errors after which a member joins again."""
NOT_COMMITTED = "group {} did not take the last commit, so printed records will be read again: {}"
EVICTED = "it has gone on without this member"


@exit_on_sigterm()
def read_in_group(session: PollLoop, output: RecordPrinter, group: str) -> None:
    """Read as a member until the session ends. Raises RafkaError, also if the last commit is lost."""
    with session.subscription.connect(session.consumer.cluster.bootstrap_servers) as cluster:
        member = ConsoleMember(CoordinatorConnection(cluster, group))
        try:
            while read_generation(session, output, member):
                if member.uncommitted():
                    click.echo(
                        f"warning: group {group} has gone on without this member:"
                        " other members may print its last records again",
                        err=True,
                    )
            member.leave()
        except BaseException:
            member.abort()
            raise
    if member.uncommitted():
        raise RafkaError(NOT_COMMITTED.format(group, EVICTED))


def read_generation(session: PollLoop, output: RecordPrinter, member: "ConsoleMember") -> bool:
    """Join, read and commit; return whether to join again. Raises RafkaError."""
    consumer = session.consumer
    cluster = session.consumer.cluster
    consumer.assign({})
    topics = session.subscription.topics(cluster)
    assigned = member.join(topics)
    consumer.refresh()  # the leader may know of newer partitions
    assigned = [partition for partition in assigned if partition[0] in cluster.topics]
    positions = member.resume(assigned)
    if positions is None:
        return True
    for partition, earliest in offsets_at(cluster, positions, EARLIEST).items():
        positions[partition] = max(positions[partition], Position(earliest))
    member.positions = positions | session.starts(
        [partition for partition in assigned if partition not in positions]
    )
    # Without this commit, the next reader of a partition would start at a later end and skip records.
    member.commit()
    consumer.assign(dict(sorted(member.positions.items())))

    def printed(place: PartitionKey, offset: int) -> bool:
        member.positions[place] = consumer.readers[place].at(offset)
        return member.may_read

    output.on_printed = printed
    output.is_paused = False
    is_more = True
    with member.heartbeats():
        while is_more and member.may_read:
            is_more = session.poll() or (output.is_paused and output.room > 0)
            member.positions = consumer.positions
            if is_more and session.refresh_when_due():
                is_same = session.subscription.topics(cluster) == topics
                if not is_same or len(consumer.readers) != len(assigned) or member.is_stale(cluster):
                    break
    member.commit()
    return is_more


class ConsoleMember:
    """The command's membership in a classic consumer group.

    It has its own connections, which belong to the thread of `heartbeats` while that runs.
    """

    def __init__(self, coordinator: CoordinatorConnection) -> None:
        self.coordinator = coordinator
        self.group = coordinator.group
        self.member_id = ""
        self.generation = NO_GENERATION
        self.positions: dict[PartitionKey, Position] = {}
        """For each assigned partition, the position after the records that were printed."""
        self._committed: dict[PartitionKey, int] = {}
        self._counts: dict[str, int] = {}
        """The partition counts by which this member, as the leader, made the assignment."""
        self._must_join = True
        self._thread: PeriodicThread | None = None
        self._commit_s = 0.0

    @property
    def may_read(self) -> bool:
        """Whether the generation holds, and the heartbeats go on."""
        return not self._must_join and self._thread is not None and self._thread.is_running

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
                    self._must_join = False
                    assignment = read_assignment(synced.assignment)
                    return [(name, partition) for name in assignment for partition in assignment[name]]

    def resume(self, places: Sequence[PartitionKey]) -> dict[PartitionKey, Position] | None:
        """Return the positions at which to resume those partitions that have one, or None if a rebalance begins
        first.

        These are the group's committed positions. Where this member's commit was lost and nobody has committed
        since, its own position is used.
        """
        self.coordinator.cluster.persist(self.coordinator.cluster.learn)  # commits name topics by their ids
        stable = self._stable_positions(places)
        if stable is None:
            return None
        before = self._committed
        unsaved = self.uncommitted()
        self.positions = {}
        self._committed = {partition: position.offset for partition, position in stable.items()}
        return stable | {
            partition: unsaved[partition]
            for partition in places
            if partition in unsaved and before.get(partition) == self._committed.get(partition)
        }

    def _stable_positions(self, places: Sequence[PartitionKey]) -> dict[PartitionKey, Position] | None:
        retries = retry.RetryTimer(retry.OUTAGE_S)
        while not self._must_join:
            try:
                return self.coordinator.stable_positions(places)
            except CommitPending as error:
                if not retries.wait(str(error)):
                    raise
            self._heartbeat()
        return None

    def is_stale(self, cluster: ConnectionPool) -> bool:
        """Whether this member leads and a topic of the group has changed its number of partitions."""
        return bool(self._counts) and cluster.partitions(list(self._counts)) != self._counts

    def heartbeats(self) -> PeriodicThread:
        """Return the thread that sends heartbeats and commits. It goes on while a rebalance waits for the member."""
        self._thread = PeriodicThread(self._tick, HEARTBEAT_S)
        return self._thread

    def _tick(self) -> None:
        self._heartbeat()
        if self._must_join or time.monotonic() - self._commit_s >= COMMIT_S:
            self.commit()

    def _heartbeat(self) -> None:
        if self.member_id:
            request = HeartbeatRequest(
                group_id=self.group, generation_id=self.generation, member_id=self.member_id
            )
            self._is_lost(self.coordinator.ask(request, HeartbeatResponse, _code).error_code)

    def uncommitted(self) -> dict[PartitionKey, Position]:
        """Return the positions that the group does not have."""
        positions = self.positions.copy()  # the other thread changes them
        return {
            partition: position
            for partition, position in positions.items()
            if self._committed.get(partition) != position.offset
        }

    def commit(self) -> None:
        """Commit the positions that have moved. If the group has gone on, they stay `uncommitted`."""
        self._commit_s = time.monotonic()
        if self.member_id and (moved := self.uncommitted()):
            code = self.coordinator.commit(moved, self.member_id, self.generation)
            if code in DELETED or not self._is_lost(code):
                self._committed |= {partition: position.offset for partition, position in moved.items()}

    def abort(self) -> None:
        """Commit and leave after an exception, without waiting long. Warn if the commit is lost."""
        why = "its coordinator does not answer"
        if self._thread is None or not self._thread.is_running:
            self.coordinator.cluster.close_all()  # an interrupted request may still be answered
            self.coordinator.limit_s = INTERRUPT_S
            try:
                self.commit()
                why = EVICTED
            except RafkaError as error:
                why = str(error)
            with suppress(RafkaError):
                self.leave()
        if self.uncommitted():
            click.echo(f"warning: {NOT_COMMITTED.format(self.group, why)}", err=True)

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
            SyncGroupRequestAssignment(member_id=member, assignment=assignment_of(assignment))
            for member, assignment in assign_by_range(subscriptions, self._counts).items()
        ]

    def _is_lost(self, code: int) -> bool:
        """Whether the member must join again. Raises RafkaError for any other error."""
        if code not in LOST:
            check(code, self.group, None)
            return False
        if code == ErrorCode.UNKNOWN_MEMBER_ID:
            self.member_id = ""
        self._must_join = True
        return True


def _code(answer: HeartbeatResponse | JoinGroupResponse | LeaveGroupResponse | SyncGroupResponse) -> int:
    return answer.error_code
