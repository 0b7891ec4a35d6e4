"""The record of each log's durable end: the file `.log-ends` (`formats/log_ends.py`), and its copy in memory.

A recovery takes damage for a torn write only above a log's recorded end. The record may lag behind a log, but must
never be ahead of it. So an end is raised in memory and saved later (`node/restart/end_recorder.py`), whereas it is
lowered on disk before the log is truncated. If that write fails, as on a full disk, the file is removed instead.
"""

from collections.abc import Iterable

from rafka.core.effects import Sync, SyncDir, Unlink, Write
from rafka.core.errors import StorageError
from rafka.core.events import Entry
from rafka.core.log.directory import ROOT, content, ensure
from rafka.core.log.formats.log_ends import (
    EMPTY_SLOT,
    LOG_ENDS,
    NO_END,
    SLOT_BYTES,
    DurableEnd,
    decode_entries,
    digest_in,
    encode_entry,
)
from rafka.core.script import Script
from rafka.core.shape import field, mutable
from rafka.core.types import NO_ANSWER, TopicIdPartition


@mutable(repr=False)
class DurableEnds:
    """The durable ends of the logs in one data directory. All logs of a node share this object."""

    ends: dict[TopicIdPartition, DurableEnd] = field(factory=dict)
    """The end of each log, which is changed only through the methods."""
    digest: bytes = b""
    """The digest of a clean shutdown, as `read` has found it."""
    is_changed: bool = False
    """Whether the file needs to be saved."""
    _content: bytearray = field(factory=lambda: bytearray(EMPTY_SLOT))
    _positions: dict[TopicIdPartition, int] = field(factory=dict)
    """The slot of each log. A dropped log keeps its slot for as long as the file may still have its entry."""
    _dropped: list[TopicIdPartition] = field(factory=list)
    """The logs that were dropped since the last save."""
    _free_positions: list[int] = field(factory=list)
    _has_durable_name: bool = False

    def read(self, entries: Iterable[Entry]) -> Script[None]:
        """Read the file, if a listing of the data directory has it. Raises StorageError."""
        size = next((entry.size for entry in entries if entry.name == LOG_ENDS), 0)
        data = bytes((yield from content(LOG_ENDS, size))) if size else b""
        self.digest = digest_in(data)
        stored = decode_entries(data)
        for position in range(SLOT_BYTES, len(data), SLOT_BYTES):
            if position in stored:
                key, end = stored[position]
                self.ends[key], self._positions[key] = end, position
                self._content += data[position : position + SLOT_BYTES]
            else:
                self._free_positions.append(position)
                self._content += EMPTY_SLOT

    def of(self, key: TopicIdPartition) -> DurableEnd:
        """Return a log's end; NO_END if none is recorded."""
        return self.ends.get(key, NO_END)

    def put(self, key: TopicIdPartition, end: DurableEnd) -> None:
        """Set a log's end in memory."""
        if end == self.of(key):
            return
        if key not in self._positions:
            self._positions[key] = self._free_positions.pop() if self._free_positions else len(self._content)
        self.ends[key] = end
        self._set_slot(self._positions[key], encode_entry(key, end))

    def drop(self, key: TopicIdPartition) -> None:
        """Remove, in memory, the entry of a log that this node no longer has."""
        del self.ends[key]
        self._dropped.append(key)
        self._set_slot(self._positions[key], EMPTY_SLOT)

    def put_digest(self, digest: bytes) -> None:
        """Set, in memory, the digest of a clean shutdown."""
        self._set_slot(0, digest.ljust(SLOT_BYTES, b"\0"))

    def save(self) -> Script[None]:
        """Write the whole file durably, if anything has changed. Raises StorageError."""
        if not self.is_changed:
            return
        self.is_changed = False
        dropped, self._dropped = self._dropped, []
        try:
            yield from self._write(0, bytes(self._content))
        except StorageError:
            self.is_changed = True
            self._dropped += dropped
            raise
        for key in dropped:
            if key in self._positions and key not in self.ends and key not in self._dropped:
                self._free_positions.append(self._positions.pop(key))

    def lower(self, key: TopicIdPartition, offset: int, log_end_offset: int) -> Script[None]:
        """Lower a log's end to `offset` durably, before other batches take the offsets above. Raises StorageError.

        A committed offset above `log_end_offset` stays, because it shows that the log has lost records.
        """
        if key not in self._positions:
            return
        former = self.of(key)
        committed = former.committed if former.committed > log_end_offset else min(former.committed, offset)
        lowered = DurableEnd(min(former.synced, offset), committed)
        if lowered == former and key in self.ends:
            return
        self.put(key, lowered)
        try:
            yield from self._write_slot(self._positions[key])
        except StorageError:
            self.put(key, former)  # so that the next attempt writes again
            raise

    def clear_digest(self) -> Script[None]:
        """Remove the digest from the file durably, because it holds for one start only. Raises StorageError."""
        if self.digest:
            yield from self._write_slot(0)

    def discard(self) -> Script[None]:
        """Forget everything and remove the file, because it may not describe these logs. Raises StorageError."""
        self.ends, self._positions, self._free_positions = {}, {}, []
        self.digest, self._content = b"", bytearray(EMPTY_SLOT)
        yield from self._remove_file()

    def _set_slot(self, position: int, data: bytes) -> None:
        self._content[position : position + SLOT_BYTES] = data
        self.is_changed = True

    def _write_slot(self, position: int) -> Script[None]:
        """Make sure that the file no longer has a slot's former content."""
        try:
            yield from self._write(position, bytes(self._content[position : position + SLOT_BYTES]))
        except StorageError:
            yield from self._remove_file()

    def _write(self, position: int, data: bytes) -> Script[None]:
        ensure((yield Write(LOG_ENDS, position, [data])))
        ensure((yield Sync(LOG_ENDS, NO_ANSWER)))
        if not self._has_durable_name:
            ensure((yield SyncDir(ROOT)))
            self._has_durable_name = True

    def _remove_file(self) -> Script[None]:
        self._has_durable_name = False
        self.is_changed = True
        ensure((yield Unlink(LOG_ENDS)))
        ensure((yield SyncDir(ROOT)))
