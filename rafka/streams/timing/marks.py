"""The record format of a repartition topic that carries watermarks.

The reader must know which upstream task wrote each record, so every key begins with a tag. Watermarks travel as
control records called marks. The first byte of a tag never begins an ordinary packed key:

    0xFE  task  key    a record, and the number of the task that wrote it, in two bytes
    0xFD  task         a record without a key
    0xFC  task         a mark: how far that task has come. Each partition gets it, with the task's records.

A topic may also hold records without a tag, from a time when its topology needed no watermarks.
"""

from collections.abc import Callable
from typing import Any, Final, NamedTuple

from rafka.serdes.errors import Unreadable
from rafka.streams.operators.operation import OutputRow
from rafka.streams.operators.packing import pack, unpack, unpack_key

KEYED: Final = b"\xfe"
KEYLESS: Final = b"\xfd"
MARK: Final = b"\xfc"
TAGS: Final = (KEYED, KEYLESS, MARK)
TAG_BYTES: Final = 3


class ProgressMark(NamedTuple):
    """A control record in which a task tells the tasks downstream its watermark, and whether it is idle."""

    tasks: int
    """How many tasks write the topic."""
    position: int
    """The event time that the task has reached in its input."""
    time: int
    """The task's watermark for this topic."""
    is_held: bool
    """Whether results as old as `time` may still follow."""
    is_active: bool
    """Whether the task has had input since its last mark."""
    lag_ms: int
    """The task has processed everything that was written to its sources more than this long ago."""
    wall_ms: int
    """The task's wall clock when it made the mark."""

    def row(self, task: int) -> OutputRow:
        """Return the mark as a record written by the task with this number."""
        return MARK + task.to_bytes(2), pack(list(self)), (), self.wall_ms


def mark_in(value: bytes | None) -> ProgressMark:
    """Decode a mark from a record's value. Fields that later releases add are ignored."""
    return ProgressMark(*unpack(value or b"")[: len(ProgressMark._fields)])


def is_mark(key: bytes | None) -> bool:
    """Return whether a record of a repartition topic is a mark."""
    return key is not None and key[:1] == MARK


def tagging(task: int, write_key: Callable[[Any], bytes]) -> tuple[Callable[[Any], bytes], bytes]:
    """Return a function that encodes a key with a task's tag, and the bytes that stand for a null key."""
    tag = KEYED + task.to_bytes(2)
    return lambda key: tag + write_key(key), KEYLESS + task.to_bytes(2)


def read_key(data: bytes) -> Any:
    """Return the key of a record of a repartition topic, with or without watermarks."""
    # The usual case: UTF-8 text, which never begins with a byte as high as a tag's.
    if data < MARK:
        return data.decode()
    tag = data[:1]
    if tag not in TAGS:
        return unpack_key(data)
    if tag == MARK:
        raise Unreadable("a mark has no key")
    return unpack_key(data[TAG_BYTES:]) if tag == KEYED else None
