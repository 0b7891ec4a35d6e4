"""The fast path of APPEND: one value in a literal, recognised by its bytes.

A run of them that has arrived together, for one partition, shares a batch and a `PlainProduce`. They become commands
only if the node refuses that.
"""

import re
from binascii import hexlify
from collections.abc import Callable
from typing import Final

from rafka.core.plain_produce import PlainHead
from rafka.core.record.hashing import value_hash
from rafka.core.record.values import value_batch
from rafka.net.native.arguments import PartitionName
from rafka.net.native.command_reader import CommandReader
from rafka.net.native.connection import NativeConnection
from rafka.net.native.syntax import TAG

SHARED_BYTES_MAX: Final = 16 << 10
_RECORD_OVERHEAD: Final = 16
_BATCH_OVERHEAD: Final = 128
"""The header, and what encryption adds."""
_match: Final[Callable[[bytes, int], re.Match[bytes] | None]] = re.compile(
    rb"(%b) APPEND (?:([\w.-]{1,249}/\d{1,9}) )?\{(\d{1,5})\+\}\r\n" % TAG
).match


class AppendRun:
    """The APPENDs of one batch."""

    __slots__ = ("partition", "tags", "time", "values")

    def __init__(self, partition: PartitionName, time: int, tags: list[bytes], values: list[bytes]) -> None:
        self.partition = partition
        self.time = time
        self.tags = tags
        self.values = values


class PlainAppender:
    """The fast path of one connection. runs: the open ones, by correlation."""

    __slots__ = ("_connection", "_head", "_name", "_partition", "runs")

    def __init__(self, connection: NativeConnection) -> None:
        self.runs: dict[int, AppendRun] = {}
        self._connection = connection
        self._name = b""
        self._partition: PartitionName | None = None
        self._head: PlainHead | None = None

    def take(self, reader: CommandReader, count_max: int) -> bool:
        """Start the run at the reader's position; return False if there is none."""
        connection, buffer, position = self._connection, reader.buffer, reader.position
        found = _match(buffer, position)
        if found is None:
            return False
        name: bytes | None = found[2]
        partition = connection.selected if name is None else self._named(name)
        if partition is None:
            return False
        tags: list[bytes] = []
        values: list[bytes] = []
        size, room = _BATCH_OVERHEAD, 0
        while found is not None and found[2] == name and len(tags) < count_max:
            tag, start = found[1], found.end()
            end = start + int(found[3])
            size += end - start + _RECORD_OVERHEAD
            if tags and size > (room := room or self._room(partition)):
                break
            if buffer[end : end + 2] != b"\r\n" or size > reader.bytes_max:
                break
            if connection.standing and tag.decode() in connection.standing:
                break
            tags.append(tag)
            values.append(buffer[start:end])
            position = end + 2
            found = _match(buffer, position) if position < len(buffer) else None
        if not tags:
            return False
        reader.position = position
        reader.work += 4 + len(tags)
        self._submit(AppendRun(partition, connection.now.wall, tags, values))
        return True

    def acknowledge(self, run: AppendRun, offset: int, time: int) -> None:
        """Complete the APPENDs of a committed run."""
        connection, values = self._connection, run.values
        connection.appends -= len(values)
        connection.outcomes["APPEND", "OK"] += len(values)
        for index, tag in enumerate(run.tags):
            digits = hexlify(value_hash(offset, time, values[index]))
            connection.output.append(
                b"%b OK [APPENDED %d %d %d %b]\r\n" % (tag, offset, offset, time, digits)
            )
            offset += 1

    def _submit(self, run: AppendRun) -> None:
        connection, head = self._connection, self._head
        topic, number = run.partition
        if (
            head is None
            or head.topic != topic
            or head.index != number
            or head.client_id != connection.client_id
        ):
            head = self._head = connection.produce_head(run.partition)
        connection.appends += len(run.tags)
        connection.commands += len(run.tags)
        connection.last_correlation += 1
        self.runs[connection.last_correlation] = run
        connection.produce(head, value_batch(run.values, run.time), connection.last_correlation)

    def _named(self, name: bytes) -> PartitionName | None:
        if name != self._name:
            topic, _, number = name.partition(b"/")
            self._name, self._partition = name, PartitionName(topic.decode(), int(number))
        return self._partition

    def _room(self, partition: PartitionName) -> int:
        """Return the size up to which a shared batch is not refused for its size."""
        connection = self._connection
        found = connection.node.partitions.find(connection.client.tenant + partition.topic, partition.number)
        if found is None:
            return -1
        return min(SHARED_BYTES_MAX, found.log.config.max_message_bytes, found.log.config.segment_bytes)
