"""`rafka consume --group`: one member of a classic consumer group, which shares partitions by the range assignor.

The library's `GroupMemberMachine` joins the group and sends the heartbeats, in a thread of its own. The records are
read and printed as without a group. Another thread commits, so a slow reader of the output delays neither. When the
group, its topics or their partitions change, the command commits and joins again. It commits where it starts, and
what it has printed: every few seconds and at the end, also at Ctrl-C and SIGTERM. So delivery is at least once.
"""

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TypeVar

import click

from rafka.cli.network import retry
from rafka.cli.network.errors import Unavailable, error_of
from rafka.cli.network.library import CommandRetries, client_options
from rafka.cli.network.offsets import PartitionKey
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.network.scripts import explain
from rafka.cli.records.background import INTERRUPT_S, PeriodicThread
from rafka.cli.records.bounds import offsets_at
from rafka.cli.records.consumer import DELETED
from rafka.cli.records.output import RecordPrinter
from rafka.cli.records.session import PollLoop
from rafka.cli.terminal.signals import exit_on_sigterm
from rafka.client.blocking.base import BlockingClient
from rafka.client.drivers.system import SYSTEM
from rafka.client.errors import BrokerError, ClientError, CommitFailed, RecordsDeleted, TimedOut
from rafka.client.group.machine import GroupMemberMachine
from rafka.client.network.topology import Topology
from rafka.client.offsets import EARLIEST, Position, TopicPartition
from rafka.client.outputs import Pending
from rafka.client.settings import ClientSettings, ConsumerSettings
from rafka.core.errors import ErrorCode, RafkaError
from rafka.core.types import MonoNs, Now

T = TypeVar("T")

SESSION_MS = 10_000
REBALANCE_MS = 30_000
"""The time that a rebalance waits for this member. A join is answered within it."""
HEARTBEAT_S = 3.0
COMMIT_S = 5.0
COMMIT_CHECK_S = 0.5
"""The interval at which the committing thread checks whether a commit is due."""
NOT_COMMITTED = "group {} did not take the last commit, so printed records will be read again: {}"
EVICTED = "it has gone on without this member"
NO_ANSWER = "its coordinator does not answer"


@exit_on_sigterm()
def read_in_group(session: PollLoop, output: RecordPrinter, group: str) -> list[str]:
    """Read as a member until the session ends, and return the messages about records that were deleted unread.

    Raises RafkaError, also if the last commit is lost.
    """
    with GroupSession(session.consumer.cluster, group) as member:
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
    return member.losses


def read_generation(session: PollLoop, output: RecordPrinter, member: "GroupSession") -> bool:
    """Join, read and commit; return whether to join again. Raises RafkaError."""
    consumer = session.consumer
    cluster = session.consumer.cluster
    consumer.assign({})
    topics = session.subscription.topics(cluster)
    assigned = member.join(topics)
    consumer.refresh()  # the leader may know of newer partitions
    assigned = [partition for partition in assigned if partition[0] in cluster.topics]
    positions = member.resume(assigned, cluster.topology)
    if positions is None:
        return True
    deleted = {
        partition: range(positions[partition].offset, earliest)
        for partition, earliest in offsets_at(cluster, positions, EARLIEST).items()
        if positions[partition].offset < earliest
    }
    if deleted:
        member.losses.append(str(RecordsDeleted(deleted)))
        click.echo(f"warning: {member.losses[-1]}", err=True)  # the command may run for long, or be killed
        positions |= {partition: Position(offsets.stop) for partition, offsets in deleted.items()}
    member.positions = positions | session.starts(
        [partition for partition in assigned if partition not in positions]
    )
    # Without this commit, the next reader would report the same loss, or skip records after --last or --since.
    member.commit()
    consumer.assign(dict(sorted(member.positions.items())))
    if member.is_any_replaced(cluster.topology):  # a look-up above may have fetched newer metadata
        return True

    def printed(topic_partition: PartitionKey, offset: int) -> bool:
        member.positions[topic_partition] = consumer.readers[topic_partition].at(offset)
        return member.may_read

    output.on_printed = printed
    output.is_paused = False
    is_more = True
    with member.periodic_commits():
        while is_more and member.may_read:
            # A poll also returns False when `printed` has stopped the output for a rebalance. The member then joins
            # again, unless --max is reached.
            is_more = session.poll() or (output.is_paused and output.room > 0)
            member.positions = consumer.positions
            if is_more and session.refresh_when_due():
                has_other_topics = session.subscription.topics(cluster) != topics
                has_other_partitions = len(consumer.readers) != len(assigned)
                if has_other_topics or has_other_partitions:
                    break
                member.refresh_metadata()
    member.commit()
    member.check_heartbeats()
    return is_more


class GroupSession(BlockingClient[GroupMemberMachine]):
    """The library's group member as the command uses it, together with the positions that it has yet to commit.

    All methods raise RafkaError.
    """

    def __init__(self, cluster: ConnectionPool, group: str) -> None:
        self.group = group
        self.positions: dict[PartitionKey, Position] = {}
        """For each assigned partition, the position after the records that were printed."""
        self.losses: list[str] = []
        """The messages about records that were deleted before the group read them."""
        self._committed: dict[PartitionKey, int] = {}
        self._topology = cluster.topology
        """The metadata of the topics that the positions belong to."""
        self._outage_since: MonoNs | None = None
        """The start of the latest run of failed heartbeats, which `_outage_timer` limits."""
        self._outage_timer: retry.RetryTimer | None = None
        self._commit_thread: PeriodicThread | None = None
        self._committed_at_s = 0.0
        self._retries = CommandRetries(self._explain)
        self._limit_s: float | None = None
        """The time that one operation may take after an interrupt. None before that."""
        settings = ClientSettings(**client_options(cluster))
        consuming = ConsumerSettings(
            group_id=group,
            session_timeout_ms=SESSION_MS,
            heartbeat_interval_ms=int(HEARTBEAT_S * 1000),
            max_poll_interval_ms=REBALANCE_MS,
        )
        machine = GroupMemberMachine(settings, consuming, SYSTEM.entropy)
        machine.cluster.may_retry = self._may_retry
        self._membership = machine.membership
        self._membership.heartbeat_timeout_ms = min(SESSION_MS, retry.answer_ms())
        super().__init__(machine)

    @property
    def may_read(self) -> bool:
        """Whether the member may go on reading: no rebalance has begun, and the thread that commits has not failed."""
        thread = self._commit_thread
        return not self._membership.must_rejoin and thread is not None and thread.is_running

    def join(self, topics: Sequence[str]) -> list[PartitionKey]:
        """Join, or join again, and return the assigned partitions."""
        self.check_heartbeats()
        try:
            return list(self._perform(lambda now: self.machine.join(topics, now)))
        except ClientError as error:
            raise self._explain(error) from error

    def resume(
        self, partitions: Sequence[PartitionKey], topology: Topology
    ) -> dict[PartitionKey, Position] | None:
        """Return the positions at which to resume partitions, or None if a rebalance begins first.

        These are the group's committed positions, so a partition may have none. Where this member's commit was lost
        and nobody has committed since, its own position is used. Until the next call, all positions belong to the
        topic ids in `topology`.
        """
        self.positions = {
            partition: position
            for partition, position in self.positions.items()
            if not self._is_replaced(partition[0], topology)
        }
        self._topology = topology
        wanted = [TopicPartition(*partition) for partition in partitions]
        try:
            stable = self._perform(lambda now: self.machine.committed(wanted, topology, now))
        except ClientError as error:
            self.check_heartbeats()
            if _has_code(error, *DELETED) or self._is_overtaken(error):
                return None
            raise self._explain(error) from error
        committed_before = self._committed
        unsaved = self.uncommitted()
        self.positions = {}
        self._committed = {partition: position.offset for partition, position in stable.items()}
        positions: dict[PartitionKey, Position] = dict(stable.items())
        for partition in partitions:
            if partition in unsaved and committed_before.get(partition) == self._committed.get(partition):
                positions[partition] = unsaved[partition]
        return positions

    def is_any_replaced(self, topology: Topology) -> bool:
        """Return whether newer metadata shows that the topic of some position was deleted or created again."""
        return any(self._is_replaced(topic, topology) for topic, _ in self.positions)

    def _is_replaced(self, topic: str, topology: Topology) -> bool:
        return topology.topic_id(topic) != self._topology.topic_id(topic)

    def refresh_metadata(self) -> None:
        """Let the group's leader notice new partitions. It then joins again to assign them."""
        self._do(self.machine.cluster.refresh)

    def check_heartbeats(self) -> None:
        """Raise the permanent error of a heartbeat, if there was one."""
        if (error := self._do(lambda: self._membership.error)) is not None:
            raise self._explain(error) from error

    def periodic_commits(self) -> PeriodicThread:
        """Return the thread that commits. It also commits for a rebalance that waits for the member.

        The thread fails, and so ends the command, when heartbeats have failed for longer than --retry-for.
        """
        self._commit_thread = PeriodicThread(self._commit_if_due, COMMIT_CHECK_S)
        return self._commit_thread

    def _check_outage(self) -> None:
        """Raise the error of the failing heartbeats, unless it is transient and --retry-for allows more retries."""
        outage = self._membership.heartbeat_outage
        if outage is None:
            return
        if self._outage_timer is None or self._outage_since != outage.since:
            self._outage_since = outage.since
            self._outage_timer = retry.RetryTimer(retry.OUTAGE_S, outage.since / 1e9)
        error = self._explain(outage.last_error)
        if not (isinstance(error, Unavailable) and self._outage_timer.allows_retry(str(error))):
            raise error from outage.last_error

    def _commit_if_due(self) -> None:
        self._check_outage()
        if self._membership.must_rejoin or time.monotonic() - self._committed_at_s >= COMMIT_S:
            self.commit()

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
        self._committed_at_s = time.monotonic()
        moved = {TopicPartition(*partition): position for partition, position in self.uncommitted().items()}
        if not moved:
            return
        try:
            self._perform(lambda now: self.machine.commit(moved, now))
        except CommitFailed:
            return
        except ClientError as error:
            if not _has_code(error, *DELETED):  # the offsets of the other topics were committed
                raise self._explain(error) from error
        self._committed |= {partition: position.offset for partition, position in moved.items()}

    def abort(self) -> None:
        """Commit and leave after an exception, without waiting long. Warn if the commit is lost."""
        why = NO_ANSWER
        if self._commit_thread is None or not self._commit_thread.is_running:
            self._limit_s = INTERRUPT_S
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
        try:
            self._perform(self.machine.leave)
        except ClientError as error:
            # A refusal does not matter: it usually means that the group has already removed the member.
            if isinstance(explained := self._explain(error), Unavailable):
                raise explained from error

    def _perform(self, operation: Callable[[Now], Pending[T]]) -> T:
        """Run an operation of the machine, and wait for its result. Raises ClientError, Unavailable."""
        self._retries.restart(self._limit_s)
        pending = self._do(lambda: operation(self._now()))
        if not self._driver.wait(pending, self._limit_s):
            raise Unavailable(NO_ANSWER)
        return pending.result()

    def _is_overtaken(self, error: ClientError) -> bool:
        """Whether a rebalance has begun while the member waits for an open transaction's offsets."""
        return self._membership.must_rejoin and _has_code(error, ErrorCode.UNSTABLE_OFFSET_COMMIT)

    def _may_retry(self, error: ClientError) -> bool:
        return not self._is_overtaken(error) and self._retries.may_retry(error)

    def _explain(self, error: ClientError) -> RafkaError:
        """Return an error of the library in the command line's words."""
        if isinstance(error, TimedOut):
            return Unavailable(f"group {self.group}: {error}")
        if not isinstance(error, BrokerError):
            return explain(error)
        if error.code == ErrorCode.UNSTABLE_OFFSET_COMMIT:
            return Unavailable(f"{error.resource} has an offset commit in progress")
        return error_of(error.raw_code, self.group, error.message)

    def _close(self, *, is_clean: bool) -> None:  # noqa: ARG002 – `leave` or `abort` has ended the membership
        self._driver.stop()


def _has_code(error: ClientError, *codes: ErrorCode) -> bool:
    return isinstance(error, BrokerError) and error.code in codes
