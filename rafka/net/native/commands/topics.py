"""The native protocol's commands about topics and partitions: CREATE, LIST, SELECT and STATUS.

A command sends Kafka requests to its own node with `ask`, and continues in a callback (see `command.py`). The
*journal* here (`topic_journal.py`) lists the partitions of each topic that have changed since a version of the
metadata, and notifies its `followers`. WHOLE in place of a partition means that the topic was created, deleted or
extended. A topic's stored name begins with the prefix of the client's tenant, which the client does not see.
"""

from typing import Final

from rafka.core.api.create_topics_request import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from rafka.core.api.create_topics_response import CreateTopicsResponse
from rafka.core.api.list_offsets_response import ListOffsetsResponse
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.config.setting import INT64_MAX
from rafka.core.errors import ErrorCode
from rafka.core.machine import bind
from rafka.core.node.security.authorization import rights
from rafka.core.types import uuid_text
from rafka.net.native.arguments import Arguments, PartitionName, number_of, partition_of
from rafka.net.native.commands.command import (
    EARLIEST,
    LATEST,
    NO_PARTITION,
    CommandContext,
    NativeCommand,
    list_offsets,
    metadata_of,
)
from rafka.net.native.connection import TIMEOUT_MS
from rafka.net.native.refusals import Refused, check, only
from rafka.net.native.syntax import BadCommand
from rafka.net.native.topic_journal import WHOLE

PAGE_WORK: Final = 10_000
"""The work of one turn of a LIST, in partitions."""
TOPIC_WORK: Final = 20
"""The work of looking at one topic, in partitions."""
FOLLOWERS_MAX: Final = 4
"""The most LISTs with FOLLOW on one connection."""
WILDCARDS_MAX: Final = 8
STATUS_MAX: Final = 1000


class CreateCommand(NativeCommand):
    usage = "CREATE topic [PARTITIONS n] [RECEIPTS]"

    def start(self, arguments: Arguments) -> None:
        topic = CreatableTopic(name=arguments.name("a topic"), num_partitions=-1, replication_factor=-1)
        for option in arguments.options("PARTITIONS", "RECEIPTS"):
            if option == "PARTITIONS":
                topic.num_partitions = arguments.number("a number of partitions", 1)
            else:
                topic.configs = [CreatableTopicConfig(name="receipts", value="on")]
        arguments.end()
        self.ask(CreateTopicsRequest(topics=[topic], timeout_ms=TIMEOUT_MS), self._answered)

    def _answered(self, response: CreateTopicsResponse) -> None:
        result = only(response.topics)
        check(result.error_code, result.error_message)
        self.complete("OK created")


class ListCommand(NativeCommand):
    """Lists the brokers, the topics and their leaders. With FOLLOW it stays running and reports changes.

    It handles one page of topics per turn. A Metadata request decides what the client may see; the leaders come
    from the node's metadata image. A *round* sends the whole list, or the changes since a version:

        _begin            asks for the brokers
        _brokers_known    sends them, and chooses the round's topics
        _next_page        asks for the metadata of some of these topics
        _described        sends them, and goes back to `_next_page`
        _finish           completes, or with FOLLOW waits until `topics_changed` begins the next round
    """

    usage = "LIST [pattern] [SINCE version] [FOLLOW]"

    def __init__(self, context: CommandContext, tag: str) -> None:
        super().__init__(context, tag)
        self._pattern: list[str] = []
        """The pattern, split at its stars."""
        self._follows = False
        self._known_version = -1
        """The version up to which the client knows the metadata, or -1. Each round advances it."""
        self._changes: dict[str, list[int]] | None = None
        """The changed partitions that this round reports, by topic; None if it sends the whole list."""
        self._topics_left: list[str] = []
        """The topics that this round has yet to look at, with the next one last."""

    def start(self, arguments: Arguments) -> None:
        first = arguments.peek()
        has_pattern = isinstance(first, bytes) or (
            isinstance(first, str) and first.upper() not in ("SINCE", "FOLLOW")
        )
        pattern = arguments.name("a pattern") if has_pattern else "*"
        self._pattern = pattern.split("*")
        for option in arguments.options("SINCE", "FOLLOW"):
            if option == "SINCE":
                self._known_version = arguments.number("a version", 0, INT64_MAX)
            else:
                self._follows = True
        arguments.end()
        if pattern.count("*") > WILDCARDS_MAX:
            raise BadCommand(f"a pattern has at most {WILDCARDS_MAX} stars")
        followers = sum(isinstance(command, ListCommand) for command in self.connection.standing.values())
        if self._follows and followers >= FOLLOWERS_MAX:
            raise Refused("LIMIT", f"a connection follows at most {FOLLOWERS_MAX} lists")
        self._begin(None)

    def topics_changed(self) -> None:
        """Report the journal's new changes in the next turn."""
        self.sleep(0, self._begin)

    def ended(self) -> None:
        """See `NativeCommand`."""
        self.context.journal.followers.pop(self, None)

    def _begin(self, _: None) -> None:
        self.context.journal.followers.pop(self, None)
        self.ask(metadata_of([]), self._brokers_known)

    def _brokers_known(self, response: MetadataResponse) -> None:
        check(response.error_code)
        image = self.connection.node.image
        # A version is an offset of the metadata log. After a change of the ACLs the client may see other topics, so
        # it gets the whole list again, which RESET announces.
        may_send_changes = image.acls.changed_at <= self._known_version <= image.offset
        self._changes = self.context.journal.since(self._known_version) if may_send_changes else None
        self._known_version = image.offset
        if self._changes is None:
            self.data(b"RESET")
        self._topics_left = sorted(image.topics if self._changes is None else self._changes, reverse=True)
        for broker in response.brokers:
            self.data(f"BROKER {broker.node_id} {broker.host} {broker.port}".encode())
        self._next_page(None)

    def _next_page(self, _: None) -> None:
        image, tenant = self.connection.node.image, self.connection.client.tenant
        page: list[str] = []
        work = 0
        while self._topics_left and work < PAGE_WORK:
            name = self._topics_left.pop()
            work += TOPIC_WORK
            if (
                name.startswith(tenant)
                and _matches(name[len(tenant) :], self._pattern)
                and self._may_see(name)
            ):
                page.append(name[len(tenant) :])
                work += len(topic.partitions) if (topic := image.topic(name)) else 0
        if page:
            self.ask(metadata_of(page), self._described)
        elif self._topics_left:
            self.sleep(0, self._next_page)
        else:
            self._finish()

    def _may_see(self, stored_name: str) -> bool:
        """Leave out what Metadata would deny, so that a list does not fill the audit log with denials."""
        stage = self.connection.node.authorization
        client = self.connection.client
        return (
            stage is None
            or stage.policy.decide(client, "Metadata", rights.DESCRIBE_TOPIC, stored_name).is_allowed
        )

    def _described(self, response: MetadataResponse) -> None:
        shown = {broker.node_id: str(broker.node_id) for broker in response.brokers}
        for topic in response.topics:
            name = str(topic.name)
            # Unquoted, that name would be the protocol's null.
            atom = f'"{name}"' if name.upper() == "NIL" else name
            partitions = [] if topic.error_code else self.connection.partitions_of(name)
            changed = (
                [WHOLE] if self._changes is None else self._changes[self.connection.client.tenant + name]
            )
            if partitions and WHOLE in changed:
                leaders = " ".join([shown.get(partition.leader, "-1") for partition in partitions])
                self.data(f"TOPIC {atom} {uuid_text(topic.topic_id)} ({leaders})".encode())
            elif partitions:
                moved = [partitions[number] for number in sorted(changed) if number < len(partitions)]
                pairs = " ".join(
                    [f"{partition.index} {shown.get(partition.leader, -1)}" for partition in moved]
                )
                self.data(f"LEADERS {atom} ({pairs})".encode())
            elif topic.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION and self._changes is not None:
                self.data(f"DELETED {atom}".encode())
        self._next_page(None)

    def _finish(self) -> None:
        journal = self.context.journal
        self.data(b"VERSION %d" % max(self._known_version, 0))
        if not self._follows:
            self.complete()
            return
        self.stand()
        journal.followers[self] = None
        if journal.version > self._known_version:
            self.topics_changed()


def _matches(name: str, parts: list[str]) -> bool:
    """Match a name against a pattern that was split at its stars.

    `fnmatch` is not used, because it would compile clients' patterns and cache 32,768 of them.
    """
    if len(parts) == 1:
        return name == parts[0]
    position = len(parts[0])
    for part in parts[1:-1]:
        if (position := name.find(part, position)) < 0:
            return False
        position += len(part)
    return name.startswith(parts[0]) and name.endswith(parts[-1], position)


class SelectCommand(NativeCommand):
    """Makes a partition the default for later commands, and reports its start and end offsets.

    It asks for one offset after the other: `start`, `_start_known`, `_end_known`.
    """

    usage = "SELECT topic/partition"

    def __init__(self, context: CommandContext, tag: str) -> None:
        super().__init__(context, tag)
        self._partition = NO_PARTITION

    def start(self, arguments: Arguments) -> None:
        # As in IMAP: the commands after a failed SELECT must not use the partition that was selected before.
        self.connection.selected = None
        self._partition = partition_of(arguments.atom("a partition such as orders/0"))
        arguments.end()
        self.find_offset(self._partition, EARLIEST, self._start_known)

    def _start_known(self, start: int) -> None:
        self.find_offset(self._partition, LATEST, bind(self._end_known, start))

    def _end_known(self, start: int, end: int) -> None:
        self.connection.selected = self._partition
        self.complete(f"OK [START {start} END {end}] selected")


class StatusCommand(NativeCommand):
    """Reports the offsets of several partitions. If one fails, the others are still reported before the refusal.

    It asks for all start offsets, and then for all end offsets: `start`, `_starts_known`, `_ends_known`.
    """

    usage = "STATUS partition[:end]..."

    def __init__(self, context: CommandContext, tag: str) -> None:
        super().__init__(context, tag)
        self._known_ends: dict[PartitionName, int] = {}
        """The end offset that the client knows for each partition, or -1. Unchanged partitions are not reported."""

    def start(self, arguments: Arguments) -> None:
        while arguments or not self._known_ends:
            name, colon, end = arguments.atom("a partition such as orders/0").partition(":")
            self._known_ends[partition_of(name)] = number_of(end, "an offset") if colon else -1
            if len(self._known_ends) > STATUS_MAX:
                raise Refused("TOOBIG", f"a STATUS has at most {STATUS_MAX} partitions: split it")
        self.ask(list_offsets(list(self._known_ends), EARLIEST), self._starts_known)

    def _starts_known(self, starts: ListOffsetsResponse) -> None:
        self.ask(list_offsets(list(self._known_ends), LATEST), bind(self._ends_known, starts))

    def _ends_known(self, *responses: ListOffsetsResponse) -> None:
        starts, ends = (
            {
                (topic.name, result.partition_index): result
                for topic in response.topics
                for result in topic.partitions
            }
            for response in responses
        )
        failures: list[tuple[PartitionName, int]] = []
        for partition, known_end in self._known_ends.items():
            # Authorization may have removed a partition from a response. `only` then refuses the command.
            start, end = (
                only([results[partition]] if partition in results else []) for results in (starts, ends)
            )
            if code := start.error_code or end.error_code:
                failures.append((partition, code))
            elif end.offset != known_end:
                self.data(f"STATUS {partition} {start.offset} {end.offset}".encode())
        if not failures or self.is_served(*failures[0]):
            self.complete()
