"""A node's write-ahead journal: one sync makes the small writes of all its logs durable.

A log writes its batches to its segment, so readers know nothing of the journal. Instead of syncing the segment, the
log hands the completed write to the journal. The journal copies the writes of one turn of the event loop, each as
an *entry*, into one *frame*, and syncs that. A *checkpoint* syncs the segments that have entries in a journal file,
after which the file is not needed. Three rules keep every acknowledged batch:

1. A write is durable when its frame is synced and everything before it in its log is durable (`writer.py`).
2. A journal file is removed or reused only after its checkpoint. If the sync of a segment has failed, the
   entries are written to the segment again first.
3. While the journal has an entry for a segment, that file only grows or is deleted, and no other takes its name.
   Truncation, compaction, a new recovery and a new log of the same name wait for a checkpoint (`JournalQueue.held`).

So a replay (`replay.py`) only puts back bytes that the segments had. Whenever the journal fails or has no room,
logs sync their own segments. Two files take turns: one is *open* and takes frames, while the other is *closed* for
its checkpoint and then waits as the *spare*. A full file is reused, because a sync of overwritten blocks needs no
commit of the file system's own journal.

A log's `head.direct_offset` is the end of its last write that the journal does not have. The log must sync its own
segment up to there.

Sources: BookKeeper's journal; PostgreSQL's checkpoints and recycled WAL segments.
"""

from typing import Final

from rafka.core.effects import MakeDir, Rename, Sync, SyncDir, Write
from rafka.core.errors import StorageError
from rafka.core.events import DiskEvent, Failed
from rafka.core.log import writer
from rafka.core.log.directory import ROOT, ensure
from rafka.core.log.formats.journal import ENTRY, ID_BYTES, JOURNAL, frame, path_of
from rafka.core.log.journal import replay
from rafka.core.log.journal.queue import FrameEntry, JournalQueue
from rafka.core.log.state import NEVER, LogState
from rafka.core.machine import Entropy, Outbox
from rafka.core.script import Script, run
from rafka.core.time_units import SECOND
from rafka.core.types import Buffer, MonoNs, Now
from rafka.speedups import hot

AGE_NS: Final = 30_000_000_000
"""The longest time between two checkpoints."""
PAUSE_NS: Final = 3_000_000_000
"""How long the journal stays empty after a failure or a full disk."""
RETRY_NS: Final = 500_000_000
"""The wait after a failure to create, reuse or remove a file."""
FRAME_BYTES: Final = 16 << 20
"""A frame takes no further entry beyond this size. It is a copy, which would double the memory of a long queue."""
SYNCS_AT_ONCE: Final = 4
"""How many segments a checkpoint usually syncs at the same time.

More would make the journal's own sync wait for the device, or for one of the driver's threads.
"""
SYNC_BYTES_AT_ONCE: Final = 1 << 20
"""Fewer segments are synced at the same time if they would have more unsynced bytes than this together.

The journal's own sync, and so every producer, waits while the device writes those bytes.
"""
SYNCS_MAX: Final = 64
"""The most segments that are synced at the same time: during shutdown, and while a checkpoint is behind schedule."""
SPREAD_NS_MAX: Final = 5 * SECOND
"""The longest time over which a busy node spreads the syncs of a checkpoint."""


@hot
class JournalFile:
    """One file of the journal."""

    __slots__ = ("id", "is_purged", "is_reused", "is_sealed", "logs", "path", "size_bytes")

    def __init__(self, file_id: bytes, *, is_reused: bool) -> None:
        self.id = file_id
        self.path = path_of(file_id)
        self.is_reused = is_reused
        self.is_purged = False
        """Whether it may hold records that were erased, so that it must be removed soon and not reused."""
        self.is_sealed = False
        """Whether it must take no more frames, under any id."""
        self.size_bytes = 0
        """The size of the frames written under this id. A reused file is larger than that."""
        self.logs: dict[LogState, int] = {}
        """The logs that have entries here, each with the base offset of the first segment concerned."""


@hot
class Journal:
    """A node's journal.

    A checkpoint is due when the open file reaches `file_bytes`. If the other file is not ready, the open one goes
    on taking frames up to twice that size. A journal of size 0 never begins. `busy_rate` is the number of writes a
    second from which the node counts as busy.
    """

    def __init__(self, out: Outbox, entropy: Entropy, file_bytes: int, busy_rate: int = 0) -> None:
        self.out = out
        self.entropy = entropy
        self.file_bytes = file_bytes
        self.queue: JournalQueue[LogState] = JournalQueue(out)
        self.queue.busy_until = 0 if busy_rate else NEVER
        self._busy_rate = busy_rate
        self._second_end = 0
        self._writes_in_second = 0
        self.is_active = False
        """Whether it has begun, and not yet removed its directory."""
        self._is_closing = False
        self._open: JournalFile | None = None
        self._spare: JournalFile | None = None
        self._closed: JournalFile | None = None
        """The file whose checkpoint is in progress."""
        self._unsynced: list[LogState] = []
        """The logs that the checkpoint has yet to sync."""
        self._syncing: dict[LogState, int] = {}
        """The logs whose sync the checkpoint is waiting for, each with the offset that must become synced."""
        self._failed: list[LogState] = []
        """The logs that went offline before their sync. Their segments are restored from the journal."""
        self._rotated_at = 0
        """When the open file was opened."""
        self._sync_interval_ns = 0
        """The time between two of the checkpoint's syncs, if they are spread; otherwise 0."""
        self._next_sync_at = 0
        self._is_working = False
        """Whether a script is creating or removing a file."""
        self._purges_next_frame = False
        """Whether writes were queued at the last `purge`, so that each file which receives them must be purged."""
        self._paused_until = 0
        self._retry_at = 0
        self._frame: list[FrameEntry[LogState]] = []
        """The entries of the frame that is being synced."""
        self._frame_file: JournalFile | None = None
        """The file of that frame; None if no frame is in flight."""
        self._unanswered = 0
        """How many of the frame's two operations, Write and Sync, have not completed."""

    @property
    def files(self) -> list[JournalFile]:
        """Its files, oldest first."""
        return [file for file in (self._closed, self._open, self._spare) if file is not None]

    @property
    def is_purging(self) -> bool:
        """Whether a write from before the last `purge` may still be in a file."""
        return self._purges_next_frame or any(file.is_purged for file in self.files)

    def purge(self) -> None:
        """Remove all writes so far from the disk soon, because they may hold erased records.

        That includes the old frames that a reused file has yet to overwrite.
        """
        self._purges_next_frame = bool(self.queue.entries)
        for file in self.files:
            file.is_purged = file.is_purged or file.is_reused or file.size_bytes > 0
        self.queue.is_checkpoint_due = self.queue.is_checkpoint_due or self.is_purging
        self.out.alarms.set(self._wake, MonoNs(0))

    def begin(self) -> None:
        """Start, once the journal of the last process is replayed."""
        self.is_active = self.file_bytes > 0 and not self._is_closing

    def close(self) -> None:
        """Take no more writes, and remove all files after their checkpoint. `is_active` ends then."""
        self._is_closing = True
        self._seal()

    @hot
    def flush(self, now: Now) -> None:
        """Issue the Write and Sync of a frame unless one is in flight, and continue a checkpoint; once a turn."""
        queue = self.queue
        if queue.is_disk_full:
            queue.is_disk_full = False
            self._pause(now)
        while queue.entries and self._frame_file is None:
            self._write_frame(now)
        if (self._spare is None or self._needs_checkpoint_now()) and self.is_active and not self._is_working:
            self._maintain(now)

    @hot
    def _needs_checkpoint_now(self) -> bool:
        """Return whether something waits for a checkpoint: a log, a purge, or frames that need a fresh file."""
        file, queue = self._open, self.queue
        return (
            queue.is_checkpoint_due or not queue.is_open or file is None or file.size_bytes >= self.file_bytes
        )

    # ---- frames --------------------------------------------------------------------------------------

    @hot
    def _write_frame(self, now: Now) -> None:
        queue, file, out = self.queue, self._open, self.out
        entries = self._take_entries()
        is_purged = self._purges_next_frame
        if not queue.entries:
            self._purges_next_frame = False
        if file is None or not queue.is_open:
            self._release_memory(entries)
            self._give_back(entries, now)
            return
        self._count_writes(len(entries), now)
        if is_purged:
            file.is_purged = queue.is_checkpoint_due = True
        parts: list[Buffer] = []
        for entry in entries:
            path = entry.segment.file.encode()
            parts.append(ENTRY.pack(entry.position, entry.size_bytes, len(path)))
            parts.append(path)
            parts += entry.batches
            entry.batches = []
            log: LogState = entry.log
            if log.head.journal_file_number != queue.file_number:
                self._add_log(file, entry)
        buffers = frame(file.id, parts)
        out.effects.append(Write(file.path, file.size_bytes, buffers, out.token(self), precedes_sync=True))
        out.effects.append(Sync(file.path, out.token(self)))
        self._frame, self._frame_file, self._unanswered = entries, file, 2
        if self._expire not in out.alarms:
            out.alarms.set(self._expire, MonoNs(now.mono + AGE_NS))
        file.size_bytes += len(buffers[0]) + len(buffers[1])
        queue.is_open = file.size_bytes < 2 * self.file_bytes

    @hot
    def _take_entries(self) -> list[FrameEntry[LogState]]:
        """Remove and return the entries for one frame, which are usually all."""
        queue = self.queue
        entries, queue.entries = queue.entries, []
        size_bytes = 0
        for count, entry in enumerate(entries):
            if size_bytes >= FRAME_BYTES:
                queue.entries = entries[count:]
                return entries[:count]
            size_bytes += entry.memory_bytes
            log: LogState = entry.log
            log.head.journal_entry = None
        return entries

    def _add_log(self, file: JournalFile, entry: FrameEntry[LogState]) -> None:
        """Note a log's first entry in the open file."""
        log = entry.log
        log.head.journal_file_number = self.queue.file_number
        file.logs[log] = entry.segment.base_offset
        has_rolled = entry.segment is not log.active and log.head.direct_offset > entry.end_offset
        if has_rolled and log.config.cleanup_compact:
            # The checkpoint that the roll asked for, for the cleaner, may have begun before this write.
            self.queue.is_checkpoint_due = True

    @hot
    def _count_writes(self, count: int, now: Now) -> None:
        """Let the node count as busy until the end of the next second, if this one has had enough writes."""
        if now.mono >= self._second_end:
            self._second_end, self._writes_in_second = now.mono + SECOND, 0
        self._writes_in_second += count
        if 0 < self._busy_rate <= self._writes_in_second:
            self.queue.busy_until = self._second_end + SECOND

    @hot
    def completed(self, event: DiskEvent, now: Now) -> None:
        """Handle the answer to a frame's Write or Sync. The frame is durable if both have succeeded."""
        self._unanswered -= 1
        if self._unanswered:  # whichever answer comes first, the driver has let go of the frame
            self._release_memory(self._frame)
        if isinstance(event, Failed):
            assert self._frame_file is not None
            self._frame_file.is_sealed = True
            self._warn(StorageError(event.op, event.file, event.errno, event.text))
            self._pause(now)
            entries, self._frame = self._frame, []
            self._give_back(entries, now)
        if not self._unanswered:
            for entry in self._frame:
                writer.on_journalled(entry.log, entry.end_offset)
            self._frame, self._frame_file = [], None

    @hot
    def _release_memory(self, entries: list[FrameEntry[LogState]]) -> None:
        for entry in entries:
            self.out.scheduler.batch_bytes -= entry.memory_bytes

    def _give_back(self, entries: list[FrameEntry[LogState]], now: Now) -> None:
        """Let the logs sync these writes in their own segments, because the journal cannot."""
        for entry in entries:
            log = entry.log
            log.head.mark_direct(entry.end_offset)
            writer.flush(log, now)
        self.update_held(now)

    def _pause(self, now: Now) -> None:
        self._paused_until = now.mono + PAUSE_NS
        self._seal()

    def _seal(self) -> None:
        self.queue.is_open = False
        if self._open is not None:
            self._open.is_sealed = True

    def _warn(self, error: StorageError) -> None:
        self.out.note_failure("warning", "journal failed", error, reason=str(error))

    # ---- checkpoints ---------------------------------------------------------------------------------

    def _expire(self, _now: Now) -> None:
        self.queue.is_checkpoint_due = True

    def _wake(self, _now: Now) -> None:
        """Cause a turn, which ends with `flush`."""

    @hot
    def _maintain(self, now: Now) -> None:
        """Take the next step towards having an open file and a spare; in a pause or at shutdown, towards no files."""
        is_wanted = not self._is_closing and now.mono >= self._paused_until
        if self._closed is None:
            self._rotate(now, is_wanted=is_wanted)
        closed = self._closed
        if now.mono < self._retry_at:
            self.out.alarms.set(self._wake, MonoNs(self._retry_at))
        elif closed is not None:
            if self._sync_logs(closed, now) and closed is not self._frame_file:
                self._start(self._retire(closed, may_reuse=is_wanted))
        elif is_wanted:
            if self._spare is None:
                self._start(self._create())
        elif self._is_closing:
            self._start(self._end())
        else:
            self.out.alarms.set(self._wake, MonoNs(self._paused_until))

    def _rotate(self, now: Now, *, is_wanted: bool) -> None:
        """Close the open file if its checkpoint is due, and open the spare."""
        queue, previous = self.queue, self._open
        is_asked_for = previous is None or previous.is_sealed or queue.is_checkpoint_due
        if previous is not None and not is_asked_for and previous.size_bytes < self.file_bytes:
            return
        self._closed, self._open = previous, None
        queue.file_number += 1
        if is_wanted:
            self._open, self._spare = self._spare, None
        elif previous is None:
            self._closed, self._spare = self._spare, None
        queue.is_open = self._open is not None
        queue.is_checkpoint_due = self._open is not None and self._open.is_purged
        self._unsynced = [] if previous is None else list(previous.logs)
        self._plan_syncs(now, may_spread=not is_asked_for and queue.is_busy(now))
        self.out.alarms.clear(self._expire)
        had_frames = previous is not None and previous.size_bytes > 0
        has_old_frames = self._open is not None and self._open.is_reused
        if had_frames or has_old_frames:
            self.out.alarms.set(self._expire, MonoNs(now.mono + AGE_NS))  # old records must not stay for ever

    def _plan_syncs(self, now: Now, *, may_spread: bool) -> None:
        """Spread the syncs of a checkpoint that nothing waits for over most of the time that its file took to fill.

        Each sync costs the event loop and the device some time. In quick succession they would delay every request.
        """
        spread_ns = min((now.mono - self._rotated_at) * 3 // 4, SPREAD_NS_MAX) if may_spread else 0
        self._sync_interval_ns = spread_ns // max(len(self._unsynced), 1)
        self._rotated_at = self._next_sync_at = now.mono

    @hot
    def _sync_logs(self, closed: JournalFile, now: Now) -> bool:
        """Have a few logs of the closed file sync their segments; return whether all have done so, or have failed."""
        for log, end_offset in list(self._syncing.items()):
            if self._is_done(log, end_offset, now):
                del self._syncing[log]
        if self._needs_checkpoint_now():
            self._sync_interval_ns = self._next_sync_at = 0
        if now.mono >= self._next_sync_at:
            limit = SYNCS_MAX if self._is_closing else self._syncs_at_once(closed)
            while self._unsynced and len(self._syncing) < limit and now.mono >= self._next_sync_at:
                log = self._unsynced.pop()
                self._next_sync_at += self._sync_interval_ns
                if not self._is_done(log, log.written_offset, now):
                    self._syncing[log] = log.written_offset
        if self._unsynced and now.mono < self._next_sync_at:
            self.out.alarms.set(self._wake, MonoNs(self._next_sync_at))
        return not (self._syncing or self._unsynced)

    def _syncs_at_once(self, closed: JournalFile) -> int:
        """Return how many segments the checkpoint may sync at the same time.

        A busy node has few turns, and a few syncs in each may not get through many logs before the open file is full.
        Every log would then have to sync every write. So the checkpoint follows a schedule by which it ends when the
        open file has one and a half times its normal size, and catches up if it is behind that.
        """
        log_count = len(closed.logs)
        segment_bytes = closed.size_bytes // max(log_count, 1)
        usual = max(1, min(SYNCS_AT_ONCE, SYNC_BYTES_AT_ONCE // max(segment_bytes, 1)))
        open_bytes = 0 if self._open is None else self._open.size_bytes
        due = 2 * log_count * open_bytes // (3 * self.file_bytes)
        done = log_count - len(self._unsynced) - len(self._syncing)
        return min(max(usual, due - done), SYNCS_MAX)

    def _is_done(self, log: LogState, end: int, now: Now) -> bool:
        """Return whether a log is synced up to `end`, or has failed. If neither is so, ask it to sync."""
        if log.head.segment_synced_offset() >= end:
            return True
        if log.is_offline:
            self._failed.append(log)
            return True
        writer.sync_segment(log, now)
        return False

    def _retire(self, file: JournalFile, *, may_reuse: bool) -> Script[None]:
        """End the checkpoint: restore the segments of failed logs, then remove the file or make it the spare."""
        # Only a log's last written segment can be unsynced. That of a deleted log is not there.
        last_segments = [log.segment_before(log.written_offset).file for log in self._failed if log.segments]
        if segments := (yield from replay.existing(last_segments)):
            writes: replay.SegmentWrites = {}
            yield from replay.read_writes(self.out, file.id, file.size_bytes, writes)
            yield from replay.restore(writes, segments)
        self._failed = []
        is_reusable = file.size_bytes >= self.file_bytes and not (file.is_sealed or file.is_purged)
        if may_reuse and self._spare is None and is_reusable:
            spare = JournalFile(self.entropy.bytes(ID_BYTES), is_reused=True)
            file.is_sealed = True  # if a step fails, the next attempt removes it
            ensure((yield Rename(file.path, spare.path)))
            file.path = spare.path
            ensure((yield SyncDir(JOURNAL)))
            self._spare, spare.is_purged = spare, file.is_purged
        else:
            yield from replay.remove_files([file.path])
        self._closed = None

    def _create(self) -> Script[None]:
        """Make an empty spare with a durable name."""
        # The file counts as closed until it is complete, so that it is removed if a step fails.
        file = self._closed = JournalFile(self.entropy.bytes(ID_BYTES), is_reused=False)
        ensure((yield MakeDir(JOURNAL)))
        ensure((yield SyncDir(ROOT)))
        ensure((yield Write(file.path, 0, [b""])))
        ensure((yield SyncDir(JOURNAL)))
        self._spare, self._closed = file, None

    def _end(self) -> Script[None]:
        yield from replay.remove_directory()
        self.is_active = False

    def _start(self, script: Script[None]) -> None:
        self._is_working = True
        run(_error_of(script), self.out, self._on_finished)

    def _on_finished(self, error: StorageError | None, now: Now) -> None:
        self._is_working = False
        if error is None:
            self.update_held(now)
        else:
            self._warn(error)
            self._retry_at = now.mono + RETRY_NS
            self._pause(now)

    def update_held(self, now: Now) -> None:
        """Forget the directories that have no entries any more, and continue the logs that waited for that."""
        queue = self.queue
        held = queue.held = {}
        for file in self.files:
            for log, base_offset in file.logs.items():
                held.setdefault(log.directory, base_offset)
        for entry in queue.entries:
            held.setdefault(entry.log.directory, entry.segment.base_offset)
        blocked, queue.blocked = queue.blocked, {}
        for log in blocked:
            writer.flush(log, now)


def _error_of(script: Script[None]) -> Script[StorageError | None]:
    try:
        yield from script
    except StorageError as error:
        return error
    return None
