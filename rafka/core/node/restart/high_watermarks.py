"""The file `.high-watermarks`, by which a follower knows after a restart that a truncation removes committed records.

It is a checksum, and then the topic id, index and high watermark of each replicated partition. It lags by up to
INTERVAL_NS, and a torn one is ignored. It decides only how a truncation is reported, and never what consumers see.
"""

from collections.abc import Iterable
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
from rafka.core.script import Script, run
from rafka.core.shape import mutable
from rafka.core.types import NO_ANSWER, File, MonoNs, Now, Uuid

HIGH_WATERMARKS: Final = File(".high-watermarks")
INTERVAL_NS: Final = 5_000_000_000
_HEAD: Final = Struct(">II")
"""The length and the CRC of the entries."""
_ENTRY: Final = Struct(">16siq")


@mutable(repr=False)
class HighWatermarks:
    """Reads the file at the start, and writes it whenever it would change."""

    out: Outbox
    partitions: Partitions
    _saved: bytes = b""
    """The entries in the file."""

    def read(self, entries: Iterable[Entry]) -> Script[None]:
        """Read the file, if a listing of the data directory has it."""
        size = next((one.size for one in entries if one.name == HIGH_WATERMARKS), 0)
        with suppress(StorageError):
            data = (yield from content(HIGH_WATERMARKS, size)) if size else b""
            length, crc = _HEAD.unpack_from(data) if len(data) >= _HEAD.size else (0, 0)
            found = bytes(data[_HEAD.size : _HEAD.size + length])
            if crc32(found) == crc and len(found) % _ENTRY.size == 0:
                self._saved = found

    def begin(self, now: Now) -> None:
        """Tell the open partitions what was committed, and start saving."""
        for topic_id, index, offset in _ENTRY.iter_unpack(self._saved):
            partition = (self.partitions.by_id(Uuid(topic_id)) or {}).get(index)
            if partition is not None:
                partition.once_committed = min(offset, partition.log.log_end_offset)
        self._rest(None, now)

    def _rest(self, _result: None, now: Now) -> None:
        self.out.alarms.set(self._save, MonoNs(now.mono + INTERVAL_NS))

    def _save(self, now: Now) -> None:
        found = b"".join(
            _ENTRY.pack(one.topic_id, one.index, max(one.role.high_watermark, one.once_committed))
            for one in self.partitions
            if one.role is not None and one.log.log_end_offset
        )
        if found == self._saved:
            self._rest(None, now)
        else:
            run(self._write(found), self.out, self._rest)

    def _write(self, found: bytes) -> Script[None]:
        with suppress(StorageError):  # the logs report a failing disk
            ensure((yield Write(HIGH_WATERMARKS, 0, [_HEAD.pack(len(found), crc32(found)), found])))
            ensure((yield Sync(HIGH_WATERMARKS, NO_ANSWER)))
            if not self._saved:
                ensure((yield SyncDir(ROOT)))
            self._saved = found
