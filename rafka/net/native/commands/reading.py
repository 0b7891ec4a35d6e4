"""The native protocol's commands FETCH and SEARCH, which read up to the end of the log and never wait for records.

They work in short steps, and let other clients run between two steps.

A command sends Kafka requests to its own node with `ask`, and continues in a callback (see `command.py`). A *cursor*
(`cursor.py`) holds fetched batches, and each of its steps decodes some of them into `entries`.
"""

from typing import Final

from rafka.core.api.fetch_response import FetchResponse, PartitionData
from rafka.core.config.setting import INT64_MAX
from rafka.core.errors import ErrorCode
from rafka.core.machine import bind
from rafka.net.native.arguments import (
    Arguments,
    HashedPosition,
    PartitionName,
    number_of,
    position_of,
)
from rafka.net.native.commands.command import EARLIEST, LATEST, NO_PARTITION, CommandContext, NativeCommand
from rafka.net.native.connection import Continuation
from rafka.net.native.cursor import (
    FETCH_BYTES,
    STEP_ITEMS,
    RecordCursor,
    Vanished,
    cost_of,
    entry_line,
    fetch_of,
)
from rafka.net.native.refusals import Refused, check, only
from rafka.net.native.syntax import BadCommand

ANSWER_BYTES_MAX: Final = 1 << 20
SEARCH_BYTES_MAX: Final = 16 << 20
FOUND_MAX: Final = 1000


class LogReader:
    """Fetches a partition's committed records into a cursor, on behalf of a command."""

    def __init__(self, command: NativeCommand, partition: PartitionName, start: HashedPosition) -> None:
        self.command = command
        self.partition = partition
        self.cursor = RecordCursor(start, command.connection.node.codecs)
        self.end = INT64_MAX
        """The last stable offset, as of the latest fetch; INT64_MAX before the first."""
        self.fetched_bytes = 0
        self._leadership = self._current_leadership()
        """The topic id and the leader epoch at the latest fetch."""

    def fetch(self, then: Continuation, max_bytes: int = FETCH_BYTES) -> None:
        """Fetch without waiting, and call `then` with whether there may be more records."""
        request = fetch_of({self.partition: self.cursor.fetch_offset}, 0, max_bytes)
        self.command.ask(request, bind(self._fetched, then))

    def load(self, data: PartitionData, then: Continuation) -> None:
        """Load the partition's part of a Fetch response, and call `then` with whether the cursor has got anything."""
        if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
            self.command.find_offset(self.partition, EARLIEST, bind(self._out_of_range, then))
        elif self.command.is_served(self.partition, data.error_code):
            leadership = self._current_leadership()
            if self.fetched_bytes and leadership != self._leadership:
                # The log may have been truncated or replaced, so fail the command. The client's next attempt
                # names the hash of its last record, which detects that.
                check(ErrorCode.FENCED_LEADER_EPOCH)
            self._leadership = leadership
            self.end = data.last_stable_offset
            self.cursor.load(data.records, data.aborted_transactions)
            # The extra byte makes the count positive after the first fetch, even an empty one.
            self.fetched_bytes += 1 + (len(data.records) if isinstance(data.records, bytearray) else 0)
            then(not self.cursor.is_empty)

    def _fetched(self, then: Continuation, response: FetchResponse) -> None:
        check(response.error_code)
        self.load(only(only(response.responses).partitions), then)

    def _out_of_range(self, then: Continuation, log_start: int) -> None:
        """Skip to the log start offset if the wanted records are deleted; refuse if they lie beyond the log's end."""
        if self.cursor.fetch_offset >= log_start:
            raise Refused(
                "DIVERGED", f"the log of {self.partition} ends before offset {self.cursor.next_offset}"
            )
        self.cursor.skip_to(log_start, b"DELETED")
        then(True)

    def _current_leadership(self) -> tuple[bytes, int] | None:
        """Return the topic's id and the partition's leader epoch; None if the partition does not exist."""
        connection = self.command.connection
        topic = connection.node.image.topic(connection.client.tenant + self.partition.topic)
        if topic is None or self.partition.number >= len(topic.partitions):
            return None
        return topic.topic_id, topic.partitions[self.partition.number].leader_epoch


class ReadingCommand(NativeCommand):
    """A command that may create a `LogReader`."""

    def __init__(self, context: CommandContext, tag: str) -> None:
        super().__init__(context, tag)
        self._reader: LogReader | None = None

    def ended(self) -> None:
        """Drop the reader. It refers back to the command, so only the garbage collector would free its batches."""
        self._reader = None


class FetchCommand(ReadingCommand):
    """Sends the records of a range of offsets. If a limit ends the answer early, NEXT says where to go on.

    After `start` it repeats `_step`, each time after a fetch or a pause.
    """

    usage = "FETCH [partition] position[:last] [LIMIT n], where last may be *"

    def __init__(self, context: CommandContext, tag: str) -> None:
        super().__init__(context, tag)
        self._last_offset = INT64_MAX
        self._records_left = INT64_MAX
        """How many more records the answer may have."""
        self._bytes_left = ANSWER_BYTES_MAX
        """How many more bytes the answer may have."""

    def start(self, arguments: Arguments) -> None:
        partition = arguments.partition()
        first, colon, last = arguments.atom("a range such as 10:20").partition(":")
        start = position_of(first)
        if last != "*":
            self._last_offset = number_of(last, "the last offset") if colon else start.offset
        if arguments.has("LIMIT"):
            self._records_left = arguments.number("a limit", 1)
        arguments.end()
        if self._last_offset < start.offset:
            raise BadCommand("the range ends before it begins")
        self._reader = LogReader(self, partition, start)
        self._reader.fetch(self._step)

    def _step(self, has_more: bool | None) -> None:
        """Send some of the fetched records, and then complete, fetch more, or continue in the next turn.

        `has_more` says whether a fetch has brought anything; it is None after a pause.
        """
        reader = self._reader
        assert reader is not None
        cursor = reader.cursor
        self._send_entries(cursor)
        is_at_end = has_more is False or (cursor.is_empty and cursor.fetch_offset >= reader.end)
        is_end_known = reader.end < INT64_MAX
        if is_end_known and (is_at_end or self._has_enough(cursor)):
            self.complete(f"OK [NEXT {min(cursor.next_offset, self._last_offset + 1)} END {reader.end}]")
        elif cursor.is_empty:
            reader.fetch(self._step)
        else:
            self.sleep(0, self._step)

    def _send_entries(self, cursor: RecordCursor) -> None:
        """Send decoded entries until the answer is full, or one step's work is done."""
        output, tag, work = self.connection.output, self.tag.encode(), 0
        if not cursor.entries:
            cursor.step()
        while cursor.entries and work < STEP_ITEMS and not self._has_enough(cursor):
            entry = cursor.entries.popleft()
            # `Vanished` stands for a range of offsets that has no records.
            if isinstance(entry, Vanished):
                entry = entry._replace(last=min(entry.last, self._last_offset))
            else:
                self._records_left -= 1
            output.append(line := entry_line(tag, entry))
            self._bytes_left -= len(line)
            work += cost_of(line)

    def _has_enough(self, cursor: RecordCursor) -> bool:
        return self._records_left <= 0 or self._bytes_left <= 0 or cursor.next_offset > self._last_offset


class SearchCommand(ReadingCommand):
    """Scans the log for records with a key or in a range of times, and sends their offsets.

    start     asks for the end of the log
    _seek     asks for the first offset that is late enough for SINCE
    _begin    fetches from there
    _step     scans some records; it is repeated after a fetch or a pause
    """

    usage = "SEARCH [partition] [KEY string] [SINCE time] [BEFORE time] [FROM offset] [LIMIT n]"

    def __init__(self, context: CommandContext, tag: str) -> None:
        super().__init__(context, tag)
        self._partition = NO_PARTITION
        self._keys: list[bytes | None] = []
        """The key to look for; empty for any. It is a list because None is a key too."""
        self._since = EARLIEST
        """The earliest timestamp. It is also passed to ListOffsets, for which EARLIEST means the log's start."""
        self._before = INT64_MAX
        """The first timestamp that is too late."""
        self._from = 0
        """The lowest offset to look at."""
        self._limit = FOUND_MAX
        self._found: list[int] = []
        """The offsets of the matching records so far."""

    def start(self, arguments: Arguments) -> None:
        self._partition = arguments.partition()
        for option in arguments.options("KEY", "SINCE", "BEFORE", "FROM", "LIMIT"):
            if option == "KEY":
                self._keys = [arguments.data("a key")]
            elif option == "SINCE":
                self._since = arguments.time()
            elif option == "BEFORE":
                self._before = arguments.time()
            elif option == "FROM":
                self._from = arguments.number("an offset", 0, INT64_MAX)
            else:
                self._limit = min(arguments.number("a limit", 1), FOUND_MAX)
        arguments.end()
        self.find_offset(self._partition, LATEST, self._seek)

    def _seek(self, end: int) -> None:
        self.find_offset(self._partition, self._since, bind(self._begin, end))

    def _begin(self, end: int, first: int) -> None:
        """Start at `first`, the first record that is late enough, or at FROM if that is later.

        If `first` is -1, there is no such record, and the search starts at `end`, the log's end before the search.
        """
        earliest = end if first < 0 else first
        latest = max(end, first)
        start = min(max(self._from, earliest), latest)
        self._reader = LogReader(self, self._partition, HashedPosition(start))
        self._reader.fetch(self._step)

    def _step(self, has_more: bool | None) -> None:
        """Scan some of the fetched records, and go on as `FetchCommand._step` does."""
        reader, offsets = self._reader, self._found
        assert reader is not None
        cursor = reader.cursor
        cursor.step()
        while cursor.entries and len(offsets) < self._limit:
            entry = cursor.entries.popleft()
            if isinstance(entry, Vanished):
                continue
            key, _, _, timestamp, offset = entry
            if self._since <= timestamp < self._before and (not self._keys or key in self._keys):
                offsets.append(offset)
        is_last_fetch = cursor.fetch_offset >= reader.end or reader.fetched_bytes >= SEARCH_BYTES_MAX
        if has_more is False or len(offsets) >= self._limit or (cursor.is_empty and is_last_fetch):
            self.data(b"FOUND" + b"".join([b" %d" % offset for offset in offsets]))
            self.complete(f"OK [NEXT {cursor.next_offset} END {reader.end}]")
        elif cursor.is_empty:
            reader.fetch(self._step)
        else:
            self.sleep(0, self._step)
