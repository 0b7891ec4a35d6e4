"""The base class of the commands of Rafka's native protocol, a text protocol in the style of IMAP.

A client sends each command with a tag. The command may send data lines, and ends with exactly one completion line:
OK, NO or BAD. It does its work by sending Kafka requests to its own node.

A command runs in steps, each of which is a method. The first is `start`. A step either completes the command, or
names the next step: `ask` runs that with the response to a request, and `sleep` runs it with None after a delay.
The connection keeps the next step meanwhile. A command with several steps lists them in its class's docstring.

A connection runs its commands one at a time, with two exceptions. APPENDs overlap each other. A "standing" command,
such as IDLE or JOIN, keeps running in the background until it is stopped.
"""

from typing import ClassVar, Final

import attrs

from rafka.core.api.list_offsets_request import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from rafka.core.api.list_offsets_response import ListOffsetsResponse
from rafka.core.api.metadata_request import MetadataRequest, MetadataRequestTopic
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.errors import ErrorCode
from rafka.core.machine import bind
from rafka.core.message import Message
from rafka.core.types import READ_COMMITTED
from rafka.net.native.arguments import Arguments, PartitionName
from rafka.net.native.connection import TIMEOUT_MS, Continuation, NativeConnection
from rafka.net.native.feed import Feed
from rafka.net.native.login_gate import LoginGate
from rafka.net.native.refusals import MOVED, Refused, check, only, refusal_for
from rafka.net.native.syntax import BadCommand, sentence
from rafka.net.native.topic_journal import TopicJournal
from rafka.net.native.transport import NativeTransport

EARLIEST: Final = -2
"""ListOffsets' timestamps for the log's start and, in LATEST, its end."""
LATEST: Final = -1
STANDING_MAX: Final = 1024
NO_PARTITION: Final = PartitionName("", -1)
"""A command's partition until `start` has read the arguments."""


@attrs.frozen(eq=False, repr=False)
class CommandContext:
    """The parts of a session that its commands work with."""

    connection: NativeConnection
    transport: NativeTransport
    feed: Feed
    """Fetches records for all IDLEs of the connection."""
    journal: TopicJournal
    """The recent changes of topics, for LIST."""
    members: "dict[tuple[str, str], NativeCommand]"
    """The standing JOINs of all connections, by stored group and member id."""
    gate: LoginGate | None
    """Controls the login; None on a listener without SASL."""

    @property
    def capabilities(self) -> str:
        """The capabilities that the greeting and the CAPABILITY command list."""
        mechanisms = () if self.gate is None else self.gate.login.listener.mechanisms
        return " ".join(["RAFKA1", "COMPRESS=DEFLATE", *(f"AUTH={name}" for name in mechanisms)])


class NativeCommand:
    """A running command. Its steps may raise Refused or BadCommand, which completes it.

    A command begins as exclusive, may change once to overlapping or standing, and is done after `complete`:

        state         entered by    later commands         the connection has it in
        exclusive     `__init__`    wait                   the count `others`
        overlapping   `overlap`     start, if APPENDs      the count `appends`
        standing      `stand`       start                  the dictionary `standing`
    """

    usage: ClassVar[str]
    """Its name and arguments."""

    def __init__(self, context: CommandContext, tag: str) -> None:
        self.context = context
        self.connection = context.connection
        self.tag = tag
        self.is_done = False
        self._is_standing = False
        self._overlaps = False
        self._timer = 0
        """The connection's number for the timer of the latest `sleep`; 0 before the first."""
        self.connection.others += 1

    def start(self, arguments: Arguments) -> None:
        """Read the arguments, and begin."""
        raise NotImplementedError

    def ended(self) -> None:
        """Release what the command holds; called once, however it ends."""

    def resume(self, then: Continuation, response: object) -> None:
        """Run the step `then` with a response, and turn a refusal or a mistake that it raises into the completion."""
        if self.is_done:
            return
        try:
            then(response)
        except Refused as refusal:
            self.complete(f"NO [{refusal.code}] {refusal}")
        except BadCommand as mistake:
            self.complete(f"BAD {mistake}; the form is {self.usage}")

    # ---- answering ---------------------------------------------------------------------------------

    def data(self, line: bytes) -> None:
        """Send a data line."""
        self.connection.output.append(b"* %b %b\r\n" % (self.tag.encode(), line))

    def complete(self, outcome: str = "OK") -> None:
        """Send the completion."""
        assert not self.is_done
        connection = self.connection
        self.is_done = True
        connection.output.append(b"%b %b\r\n" % (self.tag.encode(), sentence(outcome)))
        status, *words = outcome.split(" ", 2)
        # For metrics, count the command by its name and by OK, BAD or the bracketed code of a NO.
        command_name = self.usage.partition(" ")[0]
        result = words[0].strip("[]") if status == "NO" else status
        connection.outcomes.others[command_name, result] += 1
        connection.cancel(self._timer)
        if self._is_standing:
            del connection.standing[self.tag]
        elif self._overlaps:
            connection.appends -= 1
        else:
            connection.others -= 1
        self.ended()

    def overlap(self) -> None:
        """Let later APPENDs start."""
        self._overlaps = True
        self.connection.others -= 1
        self.connection.appends += 1

    def stand(self) -> None:
        """Let later commands start, and run on until `stop`."""
        if self._is_standing:
            return
        if len(self.connection.standing) >= STANDING_MAX:
            raise Refused("LIMIT", f"a connection has at most {STANDING_MAX} standing commands: open another")
        self._is_standing = True
        self.connection.others -= 1
        self.connection.standing[self.tag] = self

    def stop(self) -> None:
        """End a standing command, as DONE asks."""
        self.complete()

    # ---- asking the node ---------------------------------------------------------------------------

    def ask(self, request: Message, then: Continuation) -> None:
        """Send a request to the node, and continue at `then` with its response."""
        self.connection.ask(request, self, then)

    def sleep(self, delay_ms: int, then: Continuation) -> None:
        """Continue at `then` after a delay. This replaces an earlier `sleep` that has not ended."""
        self.connection.cancel(self._timer)
        self._timer = self.connection.sleep(delay_ms, self, then)

    def find_offset(self, partition: PartitionName, time: int, then: Continuation) -> None:
        """Call `then` with the first committed offset at a time, or at EARLIEST or LATEST; -1 if there is none."""
        self.ask(list_offsets([partition], time), bind(self._offset_found, (partition, then)))

    def is_served(self, partition: PartitionName, error_code: int, message: str | None = None) -> bool:
        """Return whether a partition's response has no error. Otherwise the command ends, with a referral if it can."""
        if error_code in MOVED:
            self.ask(metadata_of([partition.topic]), bind(self._refer, partition))
            return False
        check(error_code, message)
        return True

    def leader_of(self, partition: PartitionName, response: MetadataResponse) -> int:
        """Return a partition's leader, or -1. Raises Refused if the response does not let the client see the
        partition.
        """
        check(only(response.topics).error_code)
        partitions = self.connection.partitions_of(partition.topic)
        if not partitions:
            raise refusal_for(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        if partition.number >= len(partitions):
            raise Refused("NONEXISTENT", f"the last partition is {partition.topic}/{len(partitions) - 1}")
        return partitions[partition.number].leader

    def _offset_found(self, asked: tuple[PartitionName, Continuation], response: ListOffsetsResponse) -> None:
        partition, then = asked
        result = only(only(response.topics).partitions)
        if self.is_served(partition, result.error_code):
            then(result.offset)

    def _refer(self, partition: PartitionName, response: MetadataResponse) -> None:
        """Refuse the command with the address of the partition's leader, or with the reason why there is none."""
        node, leader = self.connection.node, self.leader_of(partition, response)
        if leader != node.image.node_id:
            for broker in response.brokers:
                if broker.node_id == leader:
                    raise referral(broker.node_id, broker.host, broker.port, f"leads {partition}")
            if leader in node.image.brokers and not node.image.brokers[leader].fenced:
                raise refusal_for(ErrorCode.LISTENER_NOT_FOUND)
        raise refusal_for(ErrorCode.LEADER_NOT_AVAILABLE)


def referral(node_id: int, host: str, port: int, role: str) -> Refused:
    """Return the refusal that sends a client to another broker."""
    return Refused(f"REFERRAL {node_id} {host} {port}", f"broker {node_id} {role}")


def metadata_of(topics: list[str]) -> MetadataRequest:
    """Return the request that describes the brokers and these topics.

    On a native listener the response omits the partitions, which `connection.partitions_of` has.
    """
    return MetadataRequest(
        topics=[MetadataRequestTopic(name=topic) for topic in topics], allow_auto_topic_creation=False
    )


def list_offsets(partitions: list[PartitionName], time: int) -> ListOffsetsRequest:
    """Return the request for an offset of each of these distinct partitions."""
    topics: dict[str, ListOffsetsTopic] = {}
    for name, number in partitions:
        wanted = ListOffsetsPartition(partition_index=number, timestamp=time)
        topics.setdefault(name, ListOffsetsTopic(name=name)).partitions.append(wanted)
    return ListOffsetsRequest(
        replica_id=-1, isolation_level=READ_COMMITTED, topics=list(topics.values()), timeout_ms=TIMEOUT_MS
    )
