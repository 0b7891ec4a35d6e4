"""The IDLE command of Rafka's native text protocol, which pushes records to the client, and those that control it.

IDLE is a standing command: it runs in the background until DONE ends it (see `command.py`). The client limits the
pushed records by granting credit with CREDIT. ACK, NACK and EXTEND accept, release or reject, and renew the records
of a share group.

The connection's *feed* (`feed.py`) keeps the credit and fetches for all its IDLEs together. It asks each subscription
that has nothing left to push for the offset that it wants, passes it the fetched data, and lets it push.
"""

from rafka.core.api.fetch_response import PartitionData
from rafka.core.share.acknowledgements import ACCEPT, REJECT, RELEASE, RENEW
from rafka.net.native.arguments import Arguments, HashedPosition, PartitionName
from rafka.net.native.commands.command import LATEST, CommandContext, NativeCommand
from rafka.net.native.commands.reading import LogReader
from rafka.net.native.commands.share import ShareSubscription
from rafka.net.native.cursor import cost_of, entry_line
from rafka.net.native.feed import SUBSCRIBERS_MAX
from rafka.net.native.refusals import Refused


class IdleCommand(NativeCommand):
    """A standing command that pushes a partition's records to the client as they arrive.

    For a share group, `start` creates a `ShareSubscription`, which has the further steps. Otherwise it asks for the
    end of the log, and `_begin` creates a `_LogSubscription`. From then on the feed calls the subscription.
    """

    usage = "IDLE [partition] (position | * | SHARE group) [CREDIT n]"

    def __init__(self, context: CommandContext, tag: str) -> None:
        super().__init__(context, tag)
        self.partition: PartitionName | None = None
        self._start: HashedPosition | None = None
        """The position to read from; None for the end of the log, and for a share group."""
        self.share: ShareSubscription | None = None
        """The subscription, if the command reads for a share group."""
        self._log_subscription: _LogSubscription | None = None
        """The subscription otherwise, once the offset to start at is known."""

    def start(self, arguments: Arguments) -> None:
        partition = arguments.partition()
        # CREDIT may come before or after the start.
        credit = arguments.number("a credit") if arguments.has("CREDIT") else 0
        group = arguments.name("a group") if arguments.has("SHARE") else None
        self._start = None if group or arguments.has("*") else arguments.position()
        credit += arguments.number("a credit") if arguments.has("CREDIT") else 0
        arguments.end()
        self._check_limit(partition, group)
        self.partition = partition
        self.context.feed.grant(credit)
        if group:
            self.share = ShareSubscription(self, partition, group)
        else:
            self.find_offset(partition, LATEST, self._begin)

    def ended(self) -> None:
        """See `NativeCommand`."""
        if self.share is not None:
            self.share.close()
        elif self._log_subscription is not None:
            self.context.feed.remove(self._log_subscription)
        self.share = self._log_subscription = None

    def _check_limit(self, partition: PartitionName, group: str | None) -> None:
        """Raise Refused if the connection has too many IDLEs for share groups, or of this partition."""
        others = [other for other in self.connection.standing.values() if isinstance(other, IdleCommand)]
        if group:
            similar_count = sum(bool(other.share) for other in others)
        else:
            similar_count = sum(other.partition == partition for other in others)
        if similar_count >= SUBSCRIBERS_MAX:
            what = "for share groups" if group else "of one partition"
            raise Refused("LIMIT", f"a connection has at most {SUBSCRIBERS_MAX} IDLEs {what}: open another")

    def _begin(self, end: int) -> None:
        assert self.partition is not None
        start = self._start or HashedPosition(end)
        self.stand()
        # The hint reminds a client that has granted no credit yet that no records will come.
        self.data(b"READY %d%b" % (start.offset, self.context.feed.hint))
        self._log_subscription = _LogSubscription(LogReader(self, self.partition, start))
        # End the waiting fetches, so that the next one includes this partition.
        self.context.feed.regroup()
        self.context.feed.add(self._log_subscription)


class _LogSubscription:
    """The `FeedSubscriber` (see `feed.py`) of an IDLE that reads a partition's log directly, without a share group.

    The feed repeats three calls: `wanted` for the offset to fetch, `fetched` with the data, and `push` until the
    subscription is drained. Work that may fail runs through the command's `resume`, so that a refusal completes it.
    """

    def __init__(self, reader: LogReader) -> None:
        self._reader = reader
        self._command = reader.command
        self._tag = reader.command.tag.encode()

    @property
    def is_done(self) -> bool:
        return self._command.is_done

    @property
    def is_drained(self) -> bool:
        return self._reader.cursor.is_empty

    def push(self, credit: int) -> int:
        cursor, output, cost = self._reader.cursor, self._command.connection.output, 0
        if not cursor.entries:
            self._command.resume(self._step, None)
        while cursor.entries and cost < credit and not self._command.is_done:
            output.append(line := entry_line(self._tag, cursor.entries.popleft()))
            cost += cost_of(line)
        return cost

    def wanted(self, _credit: int) -> tuple[PartitionName, int]:
        return self._reader.partition, self._reader.cursor.fetch_offset

    def fetched(self, data: PartitionData) -> None:
        self._command.resume(self._load, data)

    def _step(self, _: None) -> None:
        self._reader.cursor.step()

    def _load(self, data: PartitionData) -> None:
        self._reader.load(data, self._loaded)

    def _loaded(self, _has_more: bool) -> None:
        self._command.context.feed.add(self)


class CreditCommand(NativeCommand):
    """Adds to the credit that the connection's IDLEs share. A pushed line uses 1, and 1 more for each KiB."""

    usage = "CREDIT n"

    def start(self, arguments: Arguments) -> None:
        credit = arguments.number("a credit")
        arguments.end()
        self.context.feed.grant(credit)
        self.complete()


class DoneCommand(NativeCommand):
    """Ends the standing command with a tag, or all of them."""

    usage = "DONE [tag]"

    def start(self, arguments: Arguments) -> None:
        standing = self.connection.standing
        tags = [arguments.atom("a tag")] if arguments else list(standing)
        arguments.end()
        for tag in tags:
            if tag not in standing:
                raise Refused("NONEXISTENT", f"no command stands under the tag {tag}")
            standing[tag].stop()
        self.complete()


class _Acknowledgement(NativeCommand):
    """A command that acknowledges records of a share group. It names them by their hashes, and not by offsets."""

    def acknowledge(self, tag: str, arguments: Arguments, kind: int) -> None:
        hashes = arguments.hashes()
        idle = self.connection.standing.get(tag)
        if not isinstance(idle, IdleCommand) or idle.share is None:
            raise Refused("NOTHELD", f"no IDLE for a share group stands under the tag {tag}")
        idle.share.acknowledge(self, hashes, kind)


class AckCommand(_Acknowledgement):
    usage = "ACK tag hash..."

    def start(self, arguments: Arguments) -> None:
        self.acknowledge(arguments.atom("the tag of an IDLE"), arguments, ACCEPT)


class NackCommand(_Acknowledgement):
    usage = "NACK tag [REJECT] hash..."

    def start(self, arguments: Arguments) -> None:
        tag = arguments.atom("the tag of an IDLE")
        self.acknowledge(tag, arguments, REJECT if arguments.has("REJECT") else RELEASE)


class ExtendCommand(_Acknowledgement):
    usage = "EXTEND tag hash..."

    def start(self, arguments: Arguments) -> None:
        self.acknowledge(arguments.atom("the tag of an IDLE"), arguments, RENEW)
