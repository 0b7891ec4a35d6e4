"""How far compaction has removed tombstones and markers, and which followers can do without them.

A log's *removal offset* is the offset below which tombstones or transaction markers may be gone. A follower that
has a record, but not the tombstone or marker that ends it, would keep a deleted key or show an aborted transaction.
So a follower whose log ends below its leader's removal offset must copy the log anew. It may continue only if the
leader has seen it start from an empty log, or from the removal offset, and has removed no tombstone or marker ahead
of it since. The cleaner keeps tombstones and markers for a follower that is making progress, so that its copy can
finish. Nothing is kept for a replica that is away.

The offset is raised by the log's own cleaner, and by gaps in the batches that come from a leader, since a gap may
have held anything. Only committed records are compacted, so an in-sync replica is never below the offset.
`removal-offset-checkpoint` is written before a compacted segment replaces its sources and before a recovery point;
recovery finds later gaps in the batches that it reads.

`LogErasure` tracks the removal of *erased* records, those of keys that a user has asked to delete from the disk.
The package `erasure` removes them.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from enum import Enum, auto
from typing import TYPE_CHECKING, Any, Final

from rafka.core.effects import SyncDir, Unlink
from rafka.core.log.directory import ensure
from rafka.core.log.formats.checkpoint import (
    ERASED_UP_TO,
    REMOVED_UP_TO,
    ErasureProgress,
    log_start_text,
    progress_text,
    replace,
)
from rafka.core.record.batch import Header
from rafka.core.record.compression import Codecs
from rafka.core.script import Script, wait_until
from rafka.core.shape import mutable, value
from rafka.core.types import File
from rafka.speedups import hot

if TYPE_CHECKING:
    from rafka.core.config.security.erasures import Erasure, Erasures

NOTHING_HELD: Final = 1 << 63
_NO_FOLLOWERS: Final[Mapping[int, Any]] = {}
"""Shared by the logs of which no follower is behind, to save memory."""


@value
class FollowerFetch:
    """A fetch of a follower that is behind."""

    node_id: int
    broker_epoch: int
    leader_epoch: int
    offset: int
    is_empty: bool
    """Whether the follower's log has no record."""

    def continues(self, earlier: "FollowerFetch") -> bool:
        """Return whether the same process sent both fetches, in ascending order, with no other leader in between."""
        is_same = self.broker_epoch == earlier.broker_epoch and self.leader_epoch - earlier.leader_epoch <= 1
        return is_same and self.offset >= earlier.offset


@hot
@mutable
class Removals:
    """The removal offset of one log: every tombstone and marker from `offset` on is there, or was superseded."""

    offset: int = 0
    _saved_offset: int = 0
    _is_saving: bool = False
    _followers: Mapping[int, FollowerFetch] = _NO_FOLLOWERS
    """The last fetch of each follower that has missed nothing."""
    _held_until: Mapping[int, int] = _NO_FOLLOWERS
    """By node id: until when the cleaner keeps what the follower has yet to fetch."""

    @property
    def held_offset(self) -> int:
        """The offset from which the cleaner keeps tombstones and markers."""
        return min([self._followers[node_id].offset for node_id in self._held_until], default=NOTHING_HELD)

    def admits(self, fetch: FollowerFetch, held_until_ns: int) -> bool:
        """Record a fetch, and return whether the follower may continue its log instead of copying it anew.

        If the follower has made progress, the cleaner keeps what it has yet to fetch until `held_until_ns`.
        """
        earlier = self._followers.get(fetch.node_id)
        has_missed_nothing = earlier is not None and fetch.continues(earlier)
        if not (has_missed_nothing or fetch.is_empty or fetch.offset >= self.offset):
            return False
        if fetch != earlier:
            self._followers = {**self._followers, fetch.node_id: fetch}
            self._held_until = {**self._held_until, fetch.node_id: held_until_ns}
        return True

    def expire_holds(self, now_ns: int) -> None:
        """Keep nothing more for the followers that have stopped."""
        self._held_until = {node_id: until for node_id, until in self._held_until.items() if now_ns < until}

    def removed(self, end_offset: int) -> None:
        """Record that tombstones or markers before an offset are gone."""
        self.offset = max(self.offset, end_offset)
        if self._followers:
            kept = self._followers = {
                node_id: fetch for node_id, fetch in self._followers.items() if fetch.offset >= end_offset
            }
            self._held_until = {
                node_id: until for node_id, until in self._held_until.items() if node_id in kept
            }

    @hot
    def appended(self, header: Header, log_end_offset: int) -> None:
        """Raise the offset if the next batch, from a leader or a file, lacks records or follows a gap."""
        if header.count <= header.last_offset_delta:
            self.removed(header.last_offset + 1)
        elif header.base_offset > log_end_offset:
            self.removed(header.base_offset)

    def load(self, saved_offset: int | None, first_dirty_offset: int) -> None:
        """Start from the checkpoint. Without one, assume that a cleaner has removed anything that it has visited."""
        self._saved_offset = saved_offset or 0
        self.removed(first_dirty_offset if saved_offset is None else saved_offset)

    def is_saved(self, offset: int) -> bool:
        """Return whether a restart would find at least this offset."""
        return offset <= self._saved_offset

    def save(self, directory: File, offset: int, attempt: Callable[[], int]) -> Script[None]:
        """Raise the checkpoint to an offset, durably. Raises StorageError."""
        # Two renames in flight have no order, so wait for the other save.
        yield from wait_until(lambda: not self._is_saving)
        if not self.is_saved(offset):
            yield from self._write(directory, offset, attempt)

    def truncate(self, directory: File, end_offset: int, attempt: Callable[[], int]) -> Script[None]:
        """Lower the offset to the end of a log that loses committed records. Raises StorageError."""
        self.offset = min(self.offset, end_offset)
        yield from wait_until(lambda: not self._is_saving)
        if self._saved_offset > end_offset:
            yield from self._write(directory, end_offset, attempt)

    def _write(self, directory: File, offset: int, attempt: Callable[[], int]) -> Script[None]:
        self._is_saving = True
        try:
            yield from replace(
                File(f"{directory}/{REMOVED_UP_TO}"), log_start_text(directory, offset), attempt()
            )
        finally:
            self._is_saving = False
        self._saved_offset = offset


class Rewriter(Enum):
    """Who is rewriting a log's segments. The cleaner and the eraser take turns."""

    NOBODY = auto()
    CLEANER = auto()
    ERASER = auto()


@mutable
class LogErasure:
    """How far a log's files are free of erased records, and the state that the eraser shares with other work.

    Apart from `codecs`, the fields change only through the methods.
    """

    codecs: Codecs | None = None
    progress: ErasureProgress | None = None
    """What the checkpoint says; None if there is none, or it is void."""
    has_file: bool = False
    """Whether the checkpoint may exist."""
    truncations: int = 0
    """How often the log was truncated. A pass of the eraser ends when this changes."""
    rewriter: Rewriter = Rewriter.NOBODY
    wanted_offset: int = 0
    """The batches below it are about to be rewritten. A topic with receipts must store their hashes first."""
    matched: "set[Erasure] | None" = None
    """The erasures of which a record was met since the log was opened."""

    @property
    def is_rewriting(self) -> bool:
        """Whether the cleaner or the eraser is at work."""
        return self.rewriter is not Rewriter.NOBODY

    @contextmanager
    def rewritten_by(self, rewriter: Rewriter) -> Iterator[None]:
        """Keep the other rewriter away from the log for as long as the context lasts."""
        self.rewriter = rewriter
        try:
            yield
        finally:
            self.rewriter = Rewriter.NOBODY

    def want_hashes(self, offset: int) -> None:
        """Ask a topic with receipts to save the hashes of the batches below an offset. 0 withdraws that."""
        self.wanted_offset = offset

    def note_matches(self, erasures: "Iterable[Erasure]") -> None:
        """Record that records of these erasures were met."""
        self.matched = self.matched or set()
        self.matched.update(erasures)

    def load(self, progress: ErasureProgress | None) -> None:
        """Start from the content of an existing checkpoint."""
        self.progress, self.has_file = progress, True

    def save(
        self, directory: File | None, progress: ErasureProgress, attempt: Callable[[], int]
    ) -> Script[None]:
        """Record the progress, durably unless the log has no directory yet. Raises StorageError."""
        if directory is not None:
            ensure((yield SyncDir(directory)))
            self.has_file = True
            yield from replace(File(f"{directory}/{ERASED_UP_TO}"), progress_text(progress), attempt())
        self.progress = progress

    def checked(self, erasures: "Erasures | None") -> ErasureProgress | None:
        """Return the recorded progress if it belongs to this list of erasures, and None otherwise."""
        progress = self.progress
        # The progress has the number of erasures that were applied, and their checksum (`mark`).
        if progress is None or erasures is None or erasures.mark(progress.erasures) != progress.mark:
            return None
        return progress

    def is_behind(self, erasures: "Erasures", covered_offset: int) -> bool:
        """Return whether the files may still have erased records. The erasures apply below `covered_offset`."""
        progress = self.checked(erasures)
        if progress is None or progress.erasures < len(erasures.entries):
            return True
        # Progress is final if the batch at its offset is newer than the erasures, so that none applies after it.
        return not progress.is_final and progress.offset < covered_offset

    def truncate(self, directory: File, end_offset: int) -> Script[None]:
        """Forget the progress, durably, if the log is truncated below it. Raises StorageError.

        The batches that replace the truncated ones may have erased records again.
        """
        self.truncations += 1
        progress = self.progress
        # Final progress also depends on the batch at its offset, so `is_final` adds 1.
        if progress is None or end_offset < progress.offset + progress.is_final:
            self.progress = None
            if self.has_file:
                ensure((yield Unlink(File(f"{directory}/{ERASED_UP_TO}"))))
                ensure((yield SyncDir(directory)))
                self.has_file = False
