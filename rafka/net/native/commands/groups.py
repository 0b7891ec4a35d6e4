"""The native protocol's commands for groups: JOIN, CONFIRM, STORE and POSITION.

During a JOIN the broker's session acts as a member of a consumer group (KIP-848) or share group (KIP-932) on the
client's behalf, and sends the heartbeats. CONFIRM acknowledges an assignment. STORE commits an offset, and POSITION
fetches the committed one.

A command sends Kafka requests to its own node, with `ask` to continue in a callback, or with `tell` to ignore the
response. After `stand` it runs in the background, and is listed under its tag in `connection.standing`.
`context.members` has the running JOINs of all connections, by group and member id.
"""

import re
from typing import Final

from rafka.core.api.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequest, TopicPartitions
from rafka.core.api.consumer_group_heartbeat_response import ConsumerGroupHeartbeatResponse
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.find_coordinator_response import FindCoordinatorResponse
from rafka.core.api.offset_commit_request import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from rafka.core.api.offset_commit_response import OffsetCommitResponse
from rafka.core.api.offset_fetch_request import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
)
from rafka.core.api.offset_fetch_response import OffsetFetchResponse
from rafka.core.api.share_group_heartbeat_request import ShareGroupHeartbeatRequest
from rafka.core.api.share_group_heartbeat_response import ShareGroupHeartbeatResponse
from rafka.core.errors import ErrorCode
from rafka.core.machine import bind
from rafka.core.time_units import MS
from rafka.core.types import Uuid, uuid_text
from rafka.net.native.arguments import Arguments, HashedPosition, PartitionName
from rafka.net.native.commands.command import NO_PARTITION, CommandContext, NativeCommand, referral
from rafka.net.native.refusals import Refused, check, only

SILENCE_MS_MAX: Final = 30_000
"""A client that sends nothing for this long leaves its groups, for which the heartbeats would otherwise go on."""
REBALANCE_TIMEOUT_MS: Final = 300_000
HEARTBEAT_MS_MAX: Final = 1_000
"""A heartbeat does not leave the node, and frequent ones shorten a rebalance."""
RETRY_MS: Final = 100
_TRIES: Final = 50
"""How often a request is sent, RETRY_MS apart, before its command is refused."""
_LEAVING: Final = -1
"""The member epoch with which a member leaves its group."""
_ELSEWHERE: Final = (
    ErrorCode.NOT_COORDINATOR,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
)
_STORED_HASH: Final = re.compile(r"@([0-9a-f]{64})")


class _GroupCommand(NativeCommand):
    """A command for a coordinator. It waits a while for one that is being created or is loading.

    send         sends the subclass's request
    _answered    in the subclass: takes the response, and checks it with `is_coordinated`
    _located     only if no coordinator has answered: refers the client to another broker, or repeats `send`
    """

    def __init__(self, context: CommandContext, tag: str) -> None:
        super().__init__(context, tag)
        self.group = ""
        self._tries_left = _TRIES

    def send(self, _: None) -> None:
        """Send the command's request to the group's coordinator."""
        raise NotImplementedError

    def is_coordinated(self, error_code: int, message: str | None = None) -> bool:
        """Return whether a response has no error. Otherwise the request is sent again, or the command ends."""
        if error_code in _ELSEWHERE:
            self.ask(FindCoordinatorRequest(coordinator_keys=[self.group]), self._located)
            return False
        check(error_code, message)
        self._tries_left = _TRIES
        return True

    def retry(self, error_code: int) -> None:
        """Send the request again after a pause. Raises Refused with this error once the tries are used up."""
        self._tries_left -= 1
        check(0 if self._tries_left > 0 else error_code)
        self.sleep(RETRY_MS, self.send)

    def _located(self, response: FindCoordinatorResponse) -> None:
        coordinator = only(response.coordinators)
        if coordinator.error_code not in _ELSEWHERE:
            check(coordinator.error_code, coordinator.error_message)
            if coordinator.node_id != self.connection.node.image.node_id:
                raise referral(
                    coordinator.node_id, coordinator.host, coordinator.port, "coordinates the group"
                )
        self.retry(ErrorCode.COORDINATOR_NOT_AVAILABLE)


class JoinCommand(_GroupCommand):
    """A command that keeps the client in a group, and sends it each new assignment. It runs in the background.

    It alternates between `send`, which sends a heartbeat, and `_answered`, which starts the timer for the next one.
    It becomes a standing command when the first heartbeat succeeds, and leaves the group in `ended`.
    """

    usage = "JOIN group (topic...) [SHARE] [MEMBER id]"

    def __init__(self, context: CommandContext, tag: str) -> None:
        super().__init__(context, tag)
        self._topics: list[str] = []
        self._is_share = False
        self.member = ""
        """The member id."""
        self.epoch = 0
        """The member epoch; 0 until the coordinator has admitted the member."""
        self.owned: dict[PartitionName, Uuid] = {}
        """The partitions that the client may still be reading, with their topic ids: all assigned since its last
        CONFIRM.
        """
        self._assigned: dict[PartitionName, Uuid] = {}
        """The partitions of the latest assignment."""
        self._generation = 0
        """The number of the latest assignment that was sent to the client."""
        self._is_heartbeat_pending = False
        """Whether a heartbeat has been sent and has not succeeded yet."""
        self._has_owned_changed = False
        """Whether a CONFIRM has changed `owned` since the latest heartbeat, so that the next one is due at once."""

    def start(self, arguments: Arguments) -> None:
        self.group, topics = arguments.name("a group"), arguments.inner("topics")
        self._topics = [topics.name("a topic")]
        while topics:
            self._topics.append(topics.name("a topic"))
        for option in arguments.options("SHARE", "MEMBER"):
            if option == "SHARE":
                self._is_share = True
            else:
                self.member = arguments.name("a member's id")
        arguments.end()
        self.member = self.member or uuid_text(Uuid(self.connection.node.entropy.bytes(16)))
        self.send(None)

    def send(self, _: None) -> None:
        if self.epoch and self.connection.now.mono - self.connection.heard_ns > SILENCE_MS_MAX * MS:
            raise Refused("FENCED", "the member has been silent: send a NOOP every 10 seconds")
        if self.epoch and self.context.members.get(self._key) is not self:
            raise Refused("FENCED", "the member has joined again on another connection")
        self._is_heartbeat_pending = True
        self._has_owned_changed = False
        self.ask(self._heartbeat(self.epoch), self._answered)

    def confirm(self, generation: int) -> None:
        """Give up the partitions that the assignment with this number lacks, unless a later assignment was sent."""
        if generation > self._generation:
            raise Refused("INVALID", f"the last generation is {self._generation}")
        if generation == self._generation and self.owned != self._assigned:
            self.owned = dict(self._assigned)
            self._has_owned_changed = True
            if not self._is_heartbeat_pending:
                self.sleep(0, self.send)

    def ended(self) -> None:
        """See `NativeCommand`."""
        has_joined = self.epoch or self._is_heartbeat_pending
        # A member that has come back on another connection stays in the group.
        if has_joined and self.context.members.get(self._key, self) is self:
            self.context.members.pop(self._key, None)
            self.connection.tell(self._heartbeat(_LEAVING))

    @property
    def _key(self) -> tuple[str, str]:
        """The member's key in `context.members`."""
        return self.connection.client.tenant + self.group, self.member

    def _heartbeat(self, epoch: int) -> ConsumerGroupHeartbeatRequest | ShareGroupHeartbeatRequest:
        topics = None if epoch else self._topics
        if self._is_share:
            return ShareGroupHeartbeatRequest(
                group_id=self.group, member_id=self.member, member_epoch=epoch, subscribed_topic_names=topics
            )
        owned: dict[Uuid, TopicPartitions] = {}
        for partition, topic_id in self.owned.items():
            owned.setdefault(topic_id, TopicPartitions(topic_id=topic_id)).partitions.append(partition.number)
        return ConsumerGroupHeartbeatRequest(
            group_id=self.group,
            member_id=self.member,
            member_epoch=epoch,
            rebalance_timeout_ms=-1 if epoch else REBALANCE_TIMEOUT_MS,
            subscribed_topic_names=topics,
            topic_partitions=list(owned.values()),
        )

    def _answered(self, response: ConsumerGroupHeartbeatResponse | ShareGroupHeartbeatResponse) -> None:
        if self.epoch and response.error_code == ErrorCode.GROUP_ID_NOT_FOUND:
            raise _group_gone()
        if not self.is_coordinated(response.error_code, response.error_message):
            return
        if not self.epoch:
            self.context.members[self._key] = self
        self.epoch = response.member_epoch
        self._is_heartbeat_pending = False
        self.stand()
        if response.assignment is not None:
            self._assign({topic.topic_id: topic.partitions for topic in response.assignment.topic_partitions})
        interval_ms = min(response.heartbeat_interval_ms, HEARTBEAT_MS_MAX)
        self.sleep(0 if self._has_owned_changed else interval_ms, self.send)

    def _assign(self, partitions: dict[Uuid, list[int]]) -> None:
        """Send the client its assignment, if that is the first or has changed."""
        image, tenant = self.connection.node.image, self.connection.client.tenant
        assigned = {
            PartitionName(topic.name.removeprefix(tenant), number): topic_id
            for topic_id, numbers in partitions.items()
            if (topic := image.topic_by_id(topic_id)) is not None
            for number in numbers
        }
        if assigned != self._assigned or not self._generation:
            self._generation += 1
            self._assigned = assigned
            self.owned = dict(assigned) if self._is_share else self.owned | assigned
            self.data(f"ASSIGNED {self._generation} ({' '.join(map(str, sorted(assigned)))})".encode())


class ConfirmCommand(NativeCommand):
    """Says that the client has stopped reading the partitions that an assignment took from it."""

    usage = "CONFIRM tag generation"

    def start(self, arguments: Arguments) -> None:
        tag, generation = arguments.atom("the tag of a JOIN"), arguments.number("a generation")
        arguments.end()
        join = self.connection.standing.get(tag)
        if not isinstance(join, JoinCommand):
            raise Refused("FENCED", f"no JOIN stands under the tag {tag}")
        join.confirm(generation)
        self.complete()


class StoreCommand(_GroupCommand):
    """Commits a position: an offset, and optionally the hash of the record before it."""

    usage = "STORE [partition] group position"

    def __init__(self, context: CommandContext, tag: str) -> None:
        super().__init__(context, tag)
        self._partition = NO_PARTITION
        self._position = HashedPosition(0)

    def start(self, arguments: Arguments) -> None:
        self._partition, self.group = arguments.partition(is_before_name=True), arguments.name("a group")
        self._position = arguments.position()
        arguments.end()
        self.send(None)

    def send(self, _: None) -> None:
        offset, previous = self._position
        part = OffsetCommitRequestPartition(
            partition_index=self._partition.number,
            committed_offset=offset,
            committed_metadata=f"@{previous.hex()}" if previous else "",
        )
        topic = OffsetCommitRequestTopic(name=self._partition.topic, partitions=[part])
        request = OffsetCommitRequest(group_id=self.group, topics=[topic])
        if (join := self._member()) is not None:
            request.member_id, request.generation_id_or_member_epoch = join.member, join.epoch
        self.ask(request, bind(self._answered, join is not None))

    def _member(self) -> JoinCommand | None:
        """Return the JOIN that owns the partition; None if this connection has no running JOIN of the group.

        Raises Refused if it has some, but none owns the partition.
        """
        standing = self.connection.standing.values()
        joins = [
            command
            for command in standing
            if isinstance(command, JoinCommand) and command.group == self.group
        ]
        owner = next((command for command in joins if self._partition in command.owned), None)
        if owner is None and joins:
            raise Refused("FENCED", f"{self._partition} is not assigned to this member")
        return owner

    def _answered(self, is_member: bool, response: OffsetCommitResponse) -> None:
        code = only(only(response.topics).partitions).error_code
        if is_member and code == ErrorCode.GROUP_ID_NOT_FOUND:
            raise _group_gone()
        if is_member and code == ErrorCode.STALE_MEMBER_EPOCH:
            self.retry(code)  # a heartbeat is bringing the new epoch
        elif self.is_coordinated(code):
            self.complete()


class PositionCommand(_GroupCommand):
    """Reports a group's committed position."""

    usage = "POSITION [partition] group"

    def __init__(self, context: CommandContext, tag: str) -> None:
        super().__init__(context, tag)
        self._partition = NO_PARTITION

    def start(self, arguments: Arguments) -> None:
        self._partition, self.group = arguments.partition(is_before_name=True), arguments.name("a group")
        arguments.end()
        self.send(None)

    def send(self, _: None) -> None:
        topic = OffsetFetchRequestTopics(
            name=self._partition.topic, partition_indexes=[self._partition.number]
        )
        group = OffsetFetchRequestGroup(group_id=self.group, topics=[topic])
        self.ask(OffsetFetchRequest(groups=[group], require_stable=True), self._answered)

    def _answered(self, response: OffsetFetchResponse) -> None:
        group = only(response.groups)
        if self.is_coordinated(group.error_code):
            result = only(only(group.topics).partitions)
            check(result.error_code)
            offset, stored = result.committed_offset, _STORED_HASH.fullmatch(result.metadata or "")
            # STORE keeps the hash of the previous record in the offset's metadata.
            position = HashedPosition(offset, bytes.fromhex(stored[1]) if stored and offset else b"")
            self.complete(f"OK [POSITION {'NIL' if offset < 0 else position}]")


def _group_gone() -> Refused:
    return Refused("FENCED", "the group has dropped this member, and was then deleted: JOIN it again")
