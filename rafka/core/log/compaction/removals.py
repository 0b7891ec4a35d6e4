"""How far compaction has removed tombstones and markers, and which followers can do without them.

A follower that has a record, but not the tombstone or marker that ends it, would keep a deleted key or show an aborted
transaction. So a follower whose log ends below its leader's *removal offset* must copy the log anew. It may continue
only if the leader has seen it start from an empty log, or from the removal offset, and has removed no tombstone or
marker ahead of it since. The cleaner keeps those for a follower that is making progress, so that its copy ends.
Nothing is kept for a replica that is away.

The offset is raised by the log's own cleaner, and by gaps in the batches of a leader, which may have had anything.
Only committed records are compacted, so an in-sync replica is never below it. `removal-offset-checkpoint` is written
before a swap or a recovery point, and recovery finds the gaps in the batches that it reads.

`LogErasure` says the same of erased records; the package `erasure` removes them.
"""

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final

from rafka.core.effects import SyncDir, Unlink
from rafka.core.log.directory import ensure
from rafka.core.log.formats.checkpoint import (
    ERASED_UP_TO,
    REMOVED_UP_TO,
    ErasureProgress,
    log_start_text,
    replace,
)
from rafka.core.record.batch import Header
from rafka.core.record.compression import Codecs
from rafka.core.script import Script
from rafka.core.shape import mutable, value
from rafka.core.types import File

if TYPE_CHECKING:
    from rafka.core.config.security.erasures import Erasure, Erasures

NOTHING_HELD: Final = 1 << 63
_NO_FOLLOWERS: Final[Mapping[int, Any]] = {}
"""Shared by the logs of which no follower is behind, to save memory."""


@value
class FollowerFetch:
    """A fetch of a follower that is behind. is_empty: its log has no record."""

    node_id: int
    broker_epoch: int
    leader_epoch: int
    offset: int
    is_empty: bool

    def continues(self, earlier: "FollowerFetch") -> bool:
        """Whether the same process has fetched both, with no other leader in between."""
        is_same = self.broker_epoch == earlier.broker_epoch and self.leader_epoch - earlier.leader_epoch <= 1
        return is_same and self.offset >= earlier.offset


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
        """Record a fetch, and return whether the follower may continue its log."""
        earlier = self._followers.get(fetch.node_id)
        is_known = earlier is not None and fetch.continues(earlier)
        if not (is_known or fetch.is_empty or fetch.offset >= self.offset):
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
                key: one for key, one in self._followers.items() if one.offset >= end_offset
            }
            self._held_until = {key: until for key, until in self._held_until.items() if key in kept}

    def appended(self, header: Header, log_end_offset: int) -> None:
        """Take the next batch of a leader or of a file, which compaction may have thinned or moved up to."""
        if header.count <= header.last_offset_delta:
            self.removed(header.last_offset + 1)
        elif header.base_offset > log_end_offset:
            self.removed(header.base_offset)

    def load(self, saved_offset: int | None, first_dirty_offset: int) -> None:
        """Take the checkpoint. Without one, a cleaner may have removed anything that it has visited."""
        self._saved_offset = saved_offset or 0
        self.removed(first_dirty_offset if saved_offset is None else saved_offset)

    def is_saved(self, offset: int) -> bool:
        """Return whether a restart would find at least this offset."""
        return offset <= self._saved_offset

    def save(self, directory: File, offset: int, attempt: Callable[[], int]) -> Script[None]:
        """Raise the checkpoint to an offset, durably. Raises StorageError."""
        while self._is_saving:  # two renames have no order
            yield SyncDir(directory)
        if not self.is_saved(offset):
            yield from self._write(directory, offset, attempt)

    def truncate(self, directory: File, end_offset: int, attempt: Callable[[], int]) -> Script[None]:
        """Lower the offset to the end of a log that loses committed records. Raises StorageError."""
        self.offset = min(self.offset, end_offset)
        while self._is_saving:
            yield SyncDir(directory)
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


@mutable
class LogErasure:
    """How far a log's files are free of erased records, and what the work on that needs of others."""

    codecs: Codecs | None = None
    progress: ErasureProgress | None = None
    has_file: bool = False
    """Whether the checkpoint may exist."""
    truncations: int = 0
    is_rewriting: bool = False
    """Whether the cleaner or the eraser is at work. They take turns."""
    wanted_offset: int = 0
    """The batches below it are about to be rewritten, for which receipts must keep their hashes first."""
    matched: "set[Erasure] | None" = None
    """The erasures of which a record was met since the log was opened."""

    def checked(self, erasures: "Erasures | None") -> ErasureProgress | None:
        """Return the progress if it is about this list."""
        progress = self.progress
        if progress is None or erasures is None or erasures.mark(progress.erasures) != progress.mark:
            return None
        return progress

    def is_behind(self, erasures: "Erasures", covered_offset: int) -> bool:
        """Return whether the files may have records that a list covers."""
        progress = self.checked(erasures)
        if progress is None or progress.erasures < len(erasures.entries):
            return True
        return not progress.is_final and progress.offset < covered_offset

    def truncate(self, directory: File, end_offset: int) -> Script[None]:
        """Take the progress back, durably, if other covered batches may follow an offset. Raises StorageError."""
        self.truncations += 1
        progress = self.progress
        if progress is None or end_offset < progress.offset + progress.is_final:
            self.progress = None
            if self.has_file:
                ensure((yield Unlink(File(f"{directory}/{ERASED_UP_TO}"))))
                ensure((yield SyncDir(directory)))
                self.has_file = False
