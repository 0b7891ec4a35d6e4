"""A member of a group whose coordinator assigns the partitions: a consumer group of KIP-848, or a share group.

The member joins, stays and leaves with the same heartbeat request, and any response may carry a new target
assignment. The member reports a partition as owned from the moment it is in the target until the consumer has
released it, so the coordinator never reassigns a partition that the consumer is about to take.

Sources: KIP-848, KIP-932, KIP-1082 (the member chooses its id).
"""

from base64 import urlsafe_b64encode
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from rafka.client.errors import (
    BrokerError,
    ClientError,
    CommitFailed,
    Fenced,
    Unanswered,
    check,
    is_retriable,
)
from rafka.client.group.coordinator import GROUP_LANE, CoordinatorClient
from rafka.client.group.protocol import MemberAssignment
from rafka.client.network.network_client import NetworkClient
from rafka.client.network.script_runner import ScriptRunner
from rafka.client.offsets import Position, TopicPartition
from rafka.client.outputs import Pending
from rafka.client.script import GENERAL, RequestStep, Sleep, Steps, Until
from rafka.client.settings import ConsumerSettings, ShareConsumerSettings
from rafka.core.api.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequest, TopicPartitions
from rafka.core.api.consumer_group_heartbeat_response import ConsumerGroupHeartbeatResponse
from rafka.core.api.share_group_heartbeat_request import KnownTopic, ShareGroupHeartbeatRequest
from rafka.core.api.share_group_heartbeat_response import ShareGroupHeartbeatResponse
from rafka.core.errors import ErrorCode
from rafka.core.grouping import grouped
from rafka.core.message import Message
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now, Uuid

JOIN: Final = 0
"""The member epoch of a heartbeat that joins the group. The next two epochs leave it."""
LEAVE: Final = -1
LEAVE_STATIC: Final = -2
REMOVED: Final = (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.GROUP_ID_NOT_FOUND)
STALE_COMMITS_MAX: Final = 6
"""The attempts of a commit that is refused because the heartbeat response with the new epoch has not arrived yet."""


class HeartbeatMembership(CoordinatorClient):
    """The membership of one consumer in such a group. The inherited `generation` is the member epoch.

    After each new target, the consumer gives up its `surplus`, calls `release`, and then calls `acquire`.
    """

    requires_stable = True

    def __init__(
        self,
        cluster: NetworkClient,
        consuming: ConsumerSettings | ShareConsumerSettings,
        scripts: ScriptRunner,
    ) -> None:
        assert consuming.group_id is not None
        instance_id = consuming.group_instance_id if isinstance(consuming, ConsumerSettings) else None
        super().__init__(cluster, consuming.group_id, instance_id)
        self.own_id = _new_member_id(cluster)
        """The member id for the client's lifetime. `member_id` is empty while it is outside the group."""
        self.is_stable = False
        """Whether the member has joined, and sends heartbeats."""
        self.must_rejoin = False
        """Whether the consumer must call `join`."""
        self.is_lost = False
        """Whether the member was removed from the group, so that its partitions may belong to other members."""
        self.error: ClientError | None = None
        """The permanent error of a heartbeat, for the consumer to raise."""
        self.is_reconciled = True
        """Whether the consumer has taken the target assignment."""
        self.held: dict[tuple[Uuid, int], TopicPartition] = {}
        """The partitions that the consumer has taken, by topic id and partition index."""
        self.known_topics: dict[Uuid, list[int]] | None = None
        """For a worker, the topics that did not appear while it waited: see `share/first_start.py`."""
        self._target: dict[tuple[Uuid, int], None] = {}
        """The coordinator's target assignment, as an ordered set of topic ids and partition indexes."""
        self._consuming = consuming
        self._scripts = scripts
        self._topics: list[str] = []
        self._must_report = False
        """Whether the next heartbeat must be a full one, which has the subscription and the owned partitions."""
        self._heartbeat: Pending[None] | None = None
        self._due = MonoNs(0)
        self._interval_ms = 0
        self._failures = 0
        self._leaves_in_progress = 0
        """The number of leave requests in progress. A join waits until there are none."""
        self._commit_version = 0
        """Raised by each commit and each loss of partitions. A retry of an earlier commit could undo newer ones."""

    # ---- membership ----------------------------------------------------------------------------------

    def renew_id(self) -> None:
        """Draw another member id, before the first join."""
        self.own_id = _new_member_id(self.cluster)

    def subscribe(self, topics: Sequence[str]) -> None:
        """Change the subscription. A member does so without joining again."""
        self._topics = list(topics)
        self._must_report = True
        self.must_rejoin = not self.member_id

    def join(self, topics: Sequence[str]) -> Steps[MemberAssignment]:
        """Join with no partitions; `acquire` gives them. Raises ClientError for a permanent error."""
        self._reset()
        self._topics = list(topics)
        self.member_id = self.own_id
        self.must_rejoin = False
        if self._leaves_in_progress:
            yield Until(lambda: not self._leaves_in_progress)
        try:
            yield from self.persist(lambda: self._beat(JOIN))
        except ClientError:
            self._reset()
            raise
        self.is_stable = True
        self.is_lost = False
        self.is_reconciled = False
        return {}

    def begin(self, now: Now) -> None:
        """Schedule the next heartbeat after a successful one."""
        self._due = MonoNs(now.mono + self._interval_ms * MS)
        self._failures = 0

    def tick(self, now: Now) -> None:
        """Handle the last heartbeat's result, and send the next when it is due or there is something to report."""
        if self._heartbeat is not None and self._heartbeat.is_done:
            error = self._heartbeat.error
            self._heartbeat = None
            self._handle_heartbeat(error, now)
        is_due = self._due <= now.mono or (self._must_report and not self._failures)
        if self.is_stable and self._heartbeat is None and is_due:
            self._heartbeat = self._scripts.run(
                self.once(lambda: self._beat(self.generation)), now, "a heartbeat"
            )

    def deadline(self) -> MonoNs | None:
        """Return the time of the next tick."""
        return self._due if self.is_stable and self._heartbeat is None else None

    def leave(self) -> Steps[None]:
        """Leave. The coordinator keeps a static member's partitions for it until the session times out."""
        was_member = bool(self.member_id)
        self._reset()
        if was_member:
            request = self._request(LEAVE if self.instance_id is None else LEAVE_STATIC, is_full=False)
            self._leaves_in_progress += 1
            try:
                yield from self.persist(lambda: self._send(request, GENERAL))  # behind the last commit
            finally:
                self._leaves_in_progress -= 1

    def _handle_heartbeat(self, error: ClientError | None, now: Now) -> None:
        if error is None:
            self.begin(now)
        elif is_retriable(error):
            self._must_report = True
            self._failures += 1
            self.cluster.note_retry(error, self._failures)
            self._due = MonoNs(now.mono + self.cluster.backoff_ns(self._failures))
        else:
            self._reset()
            self.must_rejoin = self.is_lost = True
            if not (isinstance(error, BrokerError) and error.code in REMOVED):
                self.error = error

    def _reset(self) -> None:
        if self._heartbeat is not None:
            self._scripts.stop(self._heartbeat, Unanswered("not a member any more"))
            self._heartbeat = None
        self.is_stable = False
        self.is_reconciled = True
        self.member_id = ""
        self.generation = -1
        self.held = {}
        self._target = {}
        self._commit_version += 1

    def _beat(self, epoch: int) -> Steps[None]:
        """Send one heartbeat, and take the member epoch and the target assignment from its response."""
        is_full = self._must_report or epoch == JOIN
        self._must_report = False
        response = yield from self._send(self._request(epoch, is_full=is_full), GROUP_LANE)
        self.generation = response.member_epoch
        self._interval_ms = max(response.heartbeat_interval_ms, 1)
        if response.assignment is not None:
            topics = response.assignment.topic_partitions
            target = dict.fromkeys(
                (Uuid(bytes(topic.topic_id)), index) for topic in topics for index in topic.partitions
            )
            if target != self._target:
                self._target = target
                self.is_reconciled = False
                self._must_report = True

    def _send(
        self, request: Message, lane: str
    ) -> Steps[ConsumerGroupHeartbeatResponse | ShareGroupHeartbeatResponse]:
        node = yield from self.coordinator()
        response = yield RequestStep(request, node, lane)
        assert isinstance(response, ConsumerGroupHeartbeatResponse | ShareGroupHeartbeatResponse)
        if response.error_code == ErrorCode.FENCED_INSTANCE_ID:
            raise Fenced(response.error_code, f"member {self.instance_id}", response.error_message)
        check(response.error_code, f"group {self.group_id}", response.error_message)
        return response

    def _request(self, epoch: int, *, is_full: bool) -> Message:
        consuming = self._consuming
        topics = self._topics if is_full else None
        if isinstance(consuming, ShareConsumerSettings):
            return ShareGroupHeartbeatRequest(
                group_id=self.group_id,
                member_id=self.own_id,
                member_epoch=epoch,
                subscribed_topic_names=topics,
                is_waiting=self.known_topics is not None,
                known_topics=[
                    KnownTopic(topic_id=key, end_offsets=ends)
                    for key, ends in (self.known_topics or {}).items()
                ],
            )
        request = ConsumerGroupHeartbeatRequest(
            group_id=self.group_id,
            member_id=self.own_id,
            member_epoch=epoch,
            instance_id=self.instance_id,
            subscribed_topic_names=topics,
        )
        if is_full:
            owned = grouped({**self.held, **self._target})
            request.topic_partitions = [TopicPartitions(topic_id=key, partitions=owned[key]) for key in owned]
            request.rebalance_timeout_ms = consuming.max_poll_interval_ms
            request.server_assignor = consuming.group_remote_assignor
        return request

    # ---- partitions ----------------------------------------------------------------------------------

    def surplus(self) -> list[TopicPartition]:
        """Return the partitions that the consumer must give up."""
        return [partition for key, partition in self.held.items() if key not in self._target]

    def release(self, places: Iterable[TopicPartition]) -> None:
        """Let the coordinator hand these partitions on."""
        if released := set(places):
            self.held = {key: partition for key, partition in self.held.items() if partition not in released}
            self._must_report = True
            self._commit_version += 1

    def acquire(self) -> list[TopicPartition]:
        """Take the new partitions of the target, once there is no surplus. Those of unknown topics come later."""
        names = self.cluster.topology.names
        added = {
            (topic_id, index): TopicPartition(names[topic_id], index)
            for topic_id, index in self._target
            if (topic_id, index) not in self.held and topic_id in names
        }
        self.held |= added
        if self.known_topics is not None:
            # If the group loses its offsets later, it must not go back to where this member began.
            self.known_topics |= {topic_id: [] for topic_id, _ in added}
        self.is_reconciled = len(self.held) == len(self._target)
        if not self.is_reconciled:
            self.cluster.refresh()
        return sorted(added.values())

    def commit(self, offsets: Mapping[TopicPartition, Position], *, is_final: bool = False) -> Steps[None]:
        """Commit offsets. A new member epoch alone is no failure: it changes while the member keeps its partitions."""
        self._commit_version += 1
        version = self._commit_version
        for failures in range(1, STALE_COMMITS_MAX + 1):
            try:
                return (yield from super().commit(offsets, is_final=is_final))
            except BrokerError as error:
                if error.code != ErrorCode.STALE_MEMBER_EPOCH:
                    raise
                yield Sleep(None, failures, error)
            if version != self._commit_version:
                break
        raise CommitFailed(
            f"group {self.group_id} refused the commit, its members have changed: STALE_MEMBER_EPOCH"
        )


def _new_member_id(cluster: NetworkClient) -> str:
    return urlsafe_b64encode(cluster.entropy.bytes(16)).rstrip(b"=").decode()
