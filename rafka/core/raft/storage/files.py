"""The Raft machine's two stores as files, in the directory of the metadata log:

    quorum-state                                   the election, replaced whole
    voter-addresses                                the voters' new addresses, after a move (`moves.py`)
    <base offset>.log and its auxiliary files      the log (rafka.core.log)
    <end offset>-<epoch>.checkpoint                a snapshot; that of offset 0 names the first voters (KIP-853)

This module implements the contract of `effects.py`. One election file is written at a time, always the
newest, and its acknowledgement covers earlier ones. Log appends start at once and share syncs; any other log
operation is a barrier. A crash therefore leaves a prefix of the operations.

Appends that fail on a full disk are retried, as is a truncation whose position cannot be read. Any other log
failure, or damage at that position, is fatal: `on_dead` is called and no further token is acknowledged.

A *token* is the number by which Raft learns that a write is durable. A *script* is a generator that yields disk
operations and receives their results.

Source: Kafka's `FileQuorumStateStore`, `KafkaRaftLog`, `Snapshots`; KIP-630.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from rafka.core.effects import SyncDir, Unlink
from rafka.core.errors import CorruptRecord, ErrorCode, StorageError
from rafka.core.log.directory import ensure
from rafka.core.log.formats.checkpoint import replace
from rafka.core.log.log import Log
from rafka.core.machine import Outbox
from rafka.core.raft.batch import RaftBatch
from rafka.core.raft.effects import (
    AppendLog,
    DeleteBefore,
    ResetLog,
    SaveElection,
    SaveSnapshot,
    TruncateLog,
)
from rafka.core.raft.messages import SnapshotId
from rafka.core.raft.storage.moves import Moves
from rafka.core.raft.storage.quorum_state import NAME, election_text
from rafka.core.record.batch import Header
from rafka.core.script import Script, run_inline
from rafka.core.shape import field, mutable
from rafka.core.types import Buffer, File, MonoNs, Now

RETRY_NS: Final = 1_000_000_000
"""The delay before a failed disk operation is retried."""
CHECKPOINT: Final = ".checkpoint"

RaftLogEffect = AppendLog | TruncateLog | ResetLog | SaveSnapshot | DeleteBefore
BytesOf = Callable[[RaftBatch], Buffer]


def snapshot_file(directory: File, snapshot: SnapshotId) -> File:
    """Name a snapshot's file."""
    return File(f"{directory}/{snapshot.end_offset:020d}-{snapshot.epoch:010d}{CHECKPOINT}")


def snapshot_named(name: str) -> SnapshotId | None:
    """Read a snapshot's file name; None if it is not one."""
    end_offset, _, rest = name.partition("-")
    epoch = rest.removesuffix(CHECKPOINT)
    is_snapshot = rest.endswith(CHECKPOINT) and len(end_offset) == 20 and len(epoch) == 10
    return (
        SnapshotId(int(end_offset), int(epoch)) if is_snapshot and (end_offset + epoch).isdecimal() else None
    )


@mutable
class RaftStorage:
    """Performs a replica's disk effects, and reports their results through callbacks."""

    out: Outbox
    log: Log
    bytes_of: BytesOf
    """Encodes a batch."""
    on_election: Callable[[int, Now], None]
    """Receives each acknowledged token of the election file."""
    on_log: Callable[[int, Now], None]
    """Receives each acknowledged token of the log."""
    on_dead: Callable[[ErrorCode, Now], None]
    """Called when the log has failed permanently."""
    on_trouble: Callable[[], None]
    """Called when an operation has failed and will be retried."""
    on_full: Callable[[int], int | None] = lambda end_offset: None  # noqa: ARG005
    """Called with the offset from which the full disk refuses appends.

    It returns the log's end offset after a rollback, or None to have the appends retried.
    """
    snapshots: dict[tuple[int, int], None] = field(factory=dict)
    """End offset and epoch of each durable snapshot."""
    moves: Moves = field(factory=dict)
    """The new addresses of voters that have moved (`moves.py`)."""
    _election: SaveElection | None = None
    """The newest election state that waits to be written."""
    _is_electing: bool = False
    """Whether the election file is being written."""
    _asked: deque[RaftLogEffect] = field(factory=deque)
    """Log operations that have not started."""
    _appends: deque[tuple[int, int]] = field(factory=deque)
    """Token and end offset of each append that is not durable."""
    _batches: deque[RaftBatch] = field(factory=deque)
    """The batches of those appends, kept for retries."""
    _is_busy: bool = False
    """Whether a script has exclusive use of the log."""
    _retry_at: int = 0
    is_dead: bool = False
    trouble: str | None = None
    """The last disk error; None after a successful write."""

    # ---- elections -------------------------------------------------------------------------------

    def save_election(self, effect: SaveElection, now: Now) -> None:
        """Replace the election file."""
        self._election = effect
        self._write_election(now)

    def _write_election(self, now: Now) -> None:
        effect = self._election
        if effect is None or self._is_electing:
            return
        self._election = None
        self._is_electing = True

        def done(failed: StorageError | None, now: Now) -> None:
            self._is_electing = False
            if failed is None:
                self.trouble = None
                self.on_election(effect.token, now)
                self._write_election(now)
                return
            self._refused(str(failed))
            self.out.note_failure("error", "election not written", failed, reason=str(failed))
            self._election = self._election or effect
            self.out.alarms.set(self.retry, MonoNs(now.mono + RETRY_NS))

        file = File(f"{self.log.directory}/{NAME}")
        run_inline(
            _guarded(replace(file, election_text(effect.election), self.log.attempt())), self.out, done, now
        )

    # ---- the log -----------------------------------------------------------------------------------

    @property
    def is_settled(self) -> bool:
        """Whether no disk operation is pending."""
        return self.is_dead or not (
            self._asked or self._appends or self._is_busy or self._is_electing or self._election
        )

    def do(self, effect: RaftLogEffect, now: Now) -> None:
        """Queue a log operation."""
        self._asked.append(effect)
        self._start_queued(now)

    def moved(self, now: Now) -> None:
        """Handle a new durable offset or a failure of the log."""
        self._answer(now)
        batches = self._batches
        if self.log.is_offline:
            self._die(now)
        elif batches and self.log.log_end_offset < batches[-1].end_offset:
            self._wait(now)  # the disk was full, and the log dropped its unwritten batches
            self._refused(f"{self.log.directory} has no room")
            self._roll_back(now)
        self._start_queued(now)

    def _answer(self, now: Now) -> None:
        """Acknowledge the durable appends."""
        durable = self.log.durable_offset
        appends, batches = self._appends, self._batches
        while batches and batches[0].end_offset <= durable:
            batches.popleft()
        while appends and appends[0][1] <= durable:
            self.trouble = None
            self.on_log(appends.popleft()[0], now)

    def retry(self, now: Now) -> None:
        """Retry failed operations when the alarm fires."""
        self._write_election(now)
        self._start_queued(now)

    def save_own(
        self, snapshot: SnapshotId, data: bytes, done: Callable[[bool, Now], None], now: Now
    ) -> None:
        """Write a local snapshot ahead of its SaveSnapshot effect, so that appends need not wait for it."""

        def ended(failed: StorageError | None, now: Now) -> None:
            if failed is not None:
                self.out.note_failure("warning", "snapshot not written", failed, reason=str(failed))
            done(failed is None, now)

        run_inline(_guarded(self._write_snapshot(snapshot, data)), self.out, ended, now)

    def _start_queued(self, now: Now) -> None:
        """Start queued operations until one has to wait."""
        while not self._is_busy and not self.is_dead and self._submit_batches(now) and self._asked:
            effect = self._asked[0]
            if isinstance(effect, AppendLog):
                self._asked.popleft()
                self._appends.append((effect.token, effect.batches[-1].end_offset))
                self._batches.extend(effect.batches)
            elif self._appends:  # any other operation waits until the earlier appends are durable
                return
            else:
                self._asked.popleft()
                self._run(effect, now)

    def _submit_batches(self, now: Now) -> bool:
        """Append the `_batches` that the log lacks. Return whether the log has them all and accepts more."""
        if now.mono < self._retry_at:
            return False
        end = self.log.log_end_offset
        batches = self._batches
        if not batches or batches[-1].end_offset <= end:
            return True
        if self.log.refuses(now) is not None:
            self._wait(now)
            return False
        views = [memoryview(self.bytes_of(batch)) for batch in batches if batch.base_offset >= end]
        headers = [Header(view) for view in views]
        assert headers[0].base_offset == end, "appends follow each other"
        self.log.append_as_follower(list(zip(views, headers, strict=True)), now)
        self.log.flush(now)
        return True

    def _roll_back(self, now: Now) -> None:
        """Ask the owner what to do about a full disk, and drop the batches that it rolls back.

        The tokens of their appends then cover only the remaining batches.
        """
        end_offset = self.on_full(self.log.log_end_offset)
        if end_offset is None:
            return
        while self._batches and self._batches[-1].end_offset > end_offset:
            self._batches.pop()
        self._appends = deque((token, min(end, end_offset)) for token, end in self._appends)
        self._asked = deque(_cut(effect, end_offset) for effect in self._asked)
        self._answer(now)

    def _refused(self, trouble: str) -> None:
        self.trouble = trouble
        self.on_trouble()

    def _wait(self, now: Now) -> None:
        """Pause log operations for RETRY_NS."""
        self._retry_at = now.mono + RETRY_NS
        self.out.alarms.set(self.retry, MonoNs(self._retry_at))

    def _run(self, effect: TruncateLog | ResetLog | SaveSnapshot | DeleteBefore, now: Now) -> None:
        """Run an operation that needs the log to itself. A failed snapshot or truncation is retried after a pause."""
        self._is_busy = True

        def done(failed: StorageError | None, now: Now) -> None:
            self._is_busy = False
            if self.log.is_offline or (failed is not None and self.log.is_damaged):
                self._die(now)
            elif failed is not None and isinstance(effect, SaveSnapshot | TruncateLog):
                undone = "snapshot not written" if isinstance(effect, SaveSnapshot) else "log not cut"
                self.out.note("warning", undone, reason=str(failed))
                self._asked.appendleft(effect)
                self._wait(now)
            elif not isinstance(effect, DeleteBefore):
                self.on_log(effect.token, now)
            self._start_queued(now)

        run_inline(_guarded(self._script(effect, now)), self.out, done, now)

    def _script(self, effect: TruncateLog | ResetLog | SaveSnapshot | DeleteBefore, now: Now) -> Script[None]:
        if isinstance(effect, TruncateLog):
            refused = yield from self.log.truncate_to(effect.end_offset)
            if refused is not None:  # the position could not be read, and the log is unchanged
                raise StorageError("truncate", self.log.directory, 0, refused.name)
        elif isinstance(effect, ResetLog):
            yield from self.log.restart_at(effect.start_offset)
        elif isinstance(effect, SaveSnapshot):
            yield from self._write_snapshot(effect.snapshot.id, effect.snapshot.data)
        else:
            yield from self.log.delete_before(effect.start_offset, now)
            yield from self._drop_snapshots(effect.start_offset)

    def _write_snapshot(self, snapshot: SnapshotId, data: bytes) -> Script[None]:
        name = (snapshot.end_offset, snapshot.epoch)
        if name not in self.snapshots:
            yield from replace(snapshot_file(self.log.directory, snapshot), data, self.log.attempt())
            self.snapshots[name] = None

    def _drop_snapshots(self, start_offset: int) -> Script[None]:
        """Remove superseded snapshots, except the bootstrap snapshot with the first voters."""
        for end_offset, epoch in list(self.snapshots):
            if 0 < end_offset < start_offset:
                file = snapshot_file(self.log.directory, SnapshotId(end_offset, epoch))
                ensure((yield Unlink(file)))
                del self.snapshots[end_offset, epoch]
        ensure((yield SyncDir(self.log.directory)))

    def _die(self, now: Now) -> None:
        if not self.is_dead:
            self.is_dead = True
            self.on_dead(self.log.failed or ErrorCode.KAFKA_STORAGE_ERROR, now)


def _cut(effect: RaftLogEffect, end_offset: int) -> RaftLogEffect:
    """Shorten a rolled-back append to end_offset. If no batch remains, its token is still acknowledged."""
    if not isinstance(effect, AppendLog) or effect.batches[-1].end_offset <= end_offset:
        return effect
    left = tuple(batch for batch in effect.batches if batch.end_offset <= end_offset)
    return AppendLog(left, effect.token) if left else TruncateLog(end_offset, effect.token)


def _guarded(script: Script[None]) -> Script[StorageError | None]:
    """Run a script and return its error instead of raising it."""
    try:
        yield from script
    except StorageError as error:
        return error
    except CorruptRecord as error:
        return StorageError("read", File(""), 0, str(error))
    return None
