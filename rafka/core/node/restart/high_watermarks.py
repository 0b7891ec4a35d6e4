"""The file `.high-watermarks`, from which a restarted broker knows what its logs had committed.

The file has a length and a checksum, and then the topic id, index and high watermark of each partition. It lags by
up to INTERVAL_NS, and a torn file is ignored.

It never decides what consumers see. It only reveals that a truncation removes committed records, or that a log has
lost some, for example because its files were removed. Such a log must not count as complete in an election. When an
operator rewinds a mirrored log on purpose, the file must therefore be updated at once.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from struct import Struct
from typing import Final
from zlib import crc32

from rafka.core.effects import Sync, SyncDir, Write
from rafka.core.errors import StorageError
from rafka.core.events import Entry
from rafka.core.log.directory import ROOT, content, ensure
from rafka.core.machine import Outbox
from rafka.core.node.partitions import Partitions
from rafka.core.replication.partition import LostRecords, Partition
from rafka.core.script import Script, run
from rafka.core.shape import field, mutable
from rafka.core.sweep import Sweep
from rafka.core.types import NO_ANSWER, File, MonoNs, Now, TopicIdPartition, Uuid

HIGH_WATERMARKS: Final = File(".high-watermarks")
INTERVAL_NS: Final = 5_000_000_000
PARTITION_NS: Final = 1_500
"""The estimated CPU time of one partition's entry."""
_HEAD: Final = Struct(">II")
"""The length and the CRC of the entries."""
_ENTRY: Final = Struct(">16siq")
SHORTENED: Final = (
    "the log ends before records that it had committed: its files were removed, cut or not synced"
)


@mutable(repr=False)
class HighWatermarks:
    """Reads the file at the start, and writes it whenever it would change."""

    out: Outbox
    partitions: Partitions
    rewind_of: Callable[[Partition], tuple[int, ...]] | None = None
    """Returns the offset to which a log is being rewound, if it is."""
    _is_urgent: bool = False
    """Whether a rewind of a mirrored log waits for the next save."""
    _saved: bytes = b""
    """The entries in the file."""
    shortened: dict[TopicIdPartition, int] = field(factory=dict)
    """The saved high watermarks that logs did not reach at the start. Each stays until its replica is in the ISR."""
    _entries: list[bytes] = field(factory=list)
    """The entries collected so far by the sweep over all partitions that is under way."""
    _sweep: Sweep[Partition] = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._sweep = Sweep(self.out.alarms, self._visit, self._visited_all)

    def read(self, entries: Iterable[Entry]) -> Script[None]:
        """Read the file, if a listing of the data directory has it."""
        size = next((entry.size for entry in entries if entry.name == HIGH_WATERMARKS), 0)
        with suppress(StorageError):
            data = (yield from content(HIGH_WATERMARKS, size)) if size else b""
            length, crc = _HEAD.unpack_from(data) if len(data) >= _HEAD.size else (0, 0)
            saved_entries = bytes(data[_HEAD.size : _HEAD.size + length])
            if crc32(saved_entries) == crc and len(saved_entries) % _ENTRY.size == 0:
                self._saved = saved_entries

    def begin(self, now: Now) -> None:
        """Tell the open partitions what was committed, and start saving."""
        for topic_id, index, saved in _ENTRY.iter_unpack(self._saved):
            partition = (self.partitions.by_id(Uuid(topic_id)) or {}).get(index)
            if partition is None:
                continue
            log, offset = partition.log, self._limited(partition, saved)
            end = log.log_end_offset
            partition.once_committed = min(offset, end)
            if end < offset and not (log.is_offline or log.is_damaged):
                self.out.note(
                    "error", "log shortened", log=log.directory, end=end, was=offset, reason=SHORTENED
                )
                self.shortened[partition.topic_id, index] = offset
                partition.lost = LostRecords(end, offset, partition.leader_epoch)
        self._rest(None, now)

    def partition_changed(self, topic_id: Uuid, index: int) -> None:
        """Save the file as soon as possible if the partition is being rewound."""
        partition = (self.partitions.by_id(topic_id) or {}).get(index)
        if partition is not None and self.rewind_of is not None and self.rewind_of(partition):
            self._is_urgent = True
            if self._save in self.out.alarms:
                self.out.alarms.set(self._save, MonoNs(0))

    def _limited(self, partition: Partition, offset: int) -> int:
        """Return an offset, lowered to the one to which the partition is being rewound."""
        return offset if self.rewind_of is None else min((offset, *self.rewind_of(partition)))

    def _committed(self, partition: Partition) -> int:
        """Return the high watermark to save. A shortened log keeps its old one, so that another restart notices
        too.
        """
        committed = min(max(partition.high_watermark, partition.once_committed), partition.log.durable_offset)
        return self._limited(
            partition, max(committed, self.shortened.get((partition.topic_id, partition.index), 0))
        )

    def _rest(self, _result: None, now: Now) -> None:
        """Schedule the next save."""
        self.out.alarms.set(self._save, MonoNs(0 if self._is_urgent else now.mono + INTERVAL_NS))

    def _save(self, now: Now) -> None:
        self._is_urgent = False
        self._sweep.begin(self.partitions, now)

    def _visit(self, partition: Partition, _now: Now) -> int:
        if self.partitions.of_log(partition.log) is not None and (offset := self._committed(partition)):
            self._entries.append(_ENTRY.pack(partition.topic_id, partition.index, offset))
        return PARTITION_NS

    def _visited_all(self, now: Now) -> None:
        entries, self._entries = b"".join(self._entries), []
        if entries == self._saved:
            self._rest(None, now)
        else:
            run(self._write(entries), self.out, self._rest)

    def _write(self, entries: bytes) -> Script[None]:
        with suppress(StorageError):  # the logs report a failing disk
            ensure((yield Write(HIGH_WATERMARKS, 0, [_HEAD.pack(len(entries), crc32(entries)), entries])))
            ensure((yield Sync(HIGH_WATERMARKS, NO_ANSWER)))
            if not self._saved:
                ensure((yield SyncDir(ROOT)))
            self._saved = entries
