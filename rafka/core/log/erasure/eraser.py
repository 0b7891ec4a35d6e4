"""One pass of erasure over a replica: it takes the erased records out of every file in the log's directory.

An erasure orders the removal of a key's records. It covers the batches of the leader epochs before it. A hit is a
covered batch that does have an erased record. A pass has three phases:

    scan     reads the covered batches, and notes the hits
    rewrite  has the cleaner replace each segment with hits; the active segment is rolled first
    finish   deletes the files that wait for deletion, rewrites the copies of truncated records
             (`cut_files.py`), and saves the progress

The pass runs in steps, so that logs take turns. A step that is interrupted is repeated, and only a truncation ends
the pass early. Readers do not wait for the pass: they get filtered batches until its progress is saved
(`batch_filter.py`).
"""

from bisect import bisect_left
from collections.abc import Sequence
from functools import partial
from typing import Final

from rafka.core.effects import Read, Rename, Sync, Unlink, Write
from rafka.core.errors import CorruptRecord, RafkaError, StorageError
from rafka.core.log import file_deletion, roll, writer
from rafka.core.log.compaction.cleaner import erasable_offset, thin_out
from rafka.core.log.compaction.removals import Rewriter
from rafka.core.log.compaction.swap import CLEANED, DELETED, SWAP, CleaningAborted
from rafka.core.log.cut_files import CUT
from rafka.core.log.directory import data_of, ensure, entries_of
from rafka.core.log.erasure.batch_filter import erased_keys, is_covered, remainder
from rafka.core.log.formats.checkpoint import TEMPORARY, ErasureProgress
from rafka.core.log.log import Log
from rafka.core.log.read import segment_reader
from rafka.core.log.read.segment_reader import Moved
from rafka.core.log.recovery import recovery_point
from rafka.core.log.segment import Segment, base_offset_of
from rafka.core.record.batch import ENCRYPTED, HEADER_BYTES, Batch, Header, check, size_at
from rafka.core.record.encryption import DecryptionError, MissingKey
from rafka.core.record.stream import CpuBudget, CpuSteps
from rafka.core.script import Script
from rafka.core.shape import field, mutable
from rafka.core.types import NO_ANSWER, Buffer, File, Now

STEP_BYTES: Final = 128 << 10
"""How many bytes the scan reads at a time."""
HITS_MAX: Final = 100_000
"""The most hits that are remembered. With this many, the scan waits until their segments are rewritten."""
SCRATCH: Final = "erasure" + TEMPORARY
"""The temporary file into which a copy of truncated records is rewritten."""
OBJECT_SCRATCH: Final = "erasure-object-"
"""The prefix of the temporary file in which a leader builds an object for the store. The leader epoch follows."""
CIPHER_NS: Final = 15_000
"""The estimated CPU time of decrypting or encrypting a batch, besides a nanosecond for each byte."""


class ErasureFailure(RafkaError):
    """A copy cannot be rewritten. The message tells the operator what to do."""


@mutable(repr=False)
class Eraser:
    """One pass of erasure over one log. The caller runs `next_step` for as long as the pass `is_current`."""

    log: Log
    goal: ErasureProgress
    """The progress that is saved at the end of this pass. Its `offset` is the end of the covered batches."""
    truncations: int
    """How often the log had been truncated when the pass began. Another truncation ends the pass."""
    _scanned: int = 0
    """The offset below which all batches have been scanned."""
    _hits: list[int] = field(factory=list)
    """The base offsets of the batches that are yet to be rewritten, in order."""
    _unreadable: int = -1
    """The base offset of the first batch whose records cannot be read; -1 if there is none."""
    _budget: CpuBudget = field(factory=CpuBudget)

    @property
    def is_current(self) -> bool:
        """Whether the pass can go on."""
        log = self.log
        return log.erasure.truncations == self.truncations and log.erasure.progress != self.goal

    def next_step(self, high_watermark: int, now: Now) -> Script[RafkaError | None] | str:
        """Return the script to run next, or a text that says what the pass is waiting for."""
        log, hits = self.log, self._hits
        if log.is_truncating or log.replays or log.erasure.is_rewriting:
            return "the log is being truncated, compacted or loaded"
        # Retention may have deleted segments since the last step, and their hits with them.
        first_offset = log.segments[0].base_offset if log.segments else self.goal.offset
        self._scanned = max(self._scanned, first_offset)
        del hits[: bisect_left(hits, first_offset)]
        if self._scanned < self.goal.offset and len(hits) < HITS_MAX:
            return self._guarded(self._scan())
        if not hits:
            return self._guarded(self._finish())
        return self._prepare(high_watermark, now) or self._guarded(self._rewrite(log.segment_of(hits[0])))

    def _guarded(self, step: Script[None]) -> Script[RafkaError | None]:
        """Run a step while the cleaner leaves the log alone, and return its failure."""
        try:
            with self.log.erasure.rewritten_by(Rewriter.ERASER):
                yield from step
        except (Moved, CleaningAborted):
            return None
        except (CorruptRecord, DecryptionError, ErasureFailure, StorageError) as error:
            return error
        return None

    # ---- scan ----------------------------------------------------------------------------------------

    def _scan(self) -> Script[None]:
        """Read the rest of one segment, as far as it is covered."""
        log, position = self.log, 0
        segment, generation = log.segment_of(self._scanned), log.generation
        end, size_bytes = (
            min(log.end_of(segment), self.goal.offset),
            segment_reader.written_end(log, segment),
        )
        while position < size_bytes and self._scanned < end:
            batches: list[Batch] = []
            if log.generation != generation:
                return  # segments were truncated or replaced, so the position is stale
            yield from segment_reader.some_batches(
                log, segment, position, size_bytes, STEP_BYTES, batches.append
            )
            position += sum(header.size_bytes for _, header in batches)
            yield from self._budget.run(self._search(batches), log.pause)
        self._scanned = max(self._scanned, end)

    def _search(self, batches: Sequence[Batch]) -> CpuSteps[None]:
        """Note the hits among some batches, and advance the scan past them."""
        for batch in batches:
            header = batch[1]
            if header.last_offset < self._scanned or header.base_offset >= self.goal.offset:
                continue
            if is_covered(self.log, header):
                yield CIPHER_NS + header.size_bytes if header.codec == ENCRYPTED else 0
                try:
                    if (yield from erased_keys(self.log, self.log.keyring.decrypt(batch))):
                        self._hits.append(header.base_offset)
                except CorruptRecord:
                    self._unreadable = header.base_offset if self._unreadable < 0 else self._unreadable
            self._scanned = header.last_offset + 1

    # ---- rewrite -------------------------------------------------------------------------------------

    def _prepare(self, high_watermark: int, now: Now) -> str | None:
        """Prepare the segment of the first hit for its replacement. Return what is still awaited, or None if it is
        ready.
        """
        log = self.log
        segment, last = log.segment_of(self._hits[0]), log.segment_of(self._hits[-1])
        if last is log.segments[-1]:
            if log.refuses(now) is not None:
                return "the disk is full or fails"
            roll.roll_now(log)
        end = log.end_of(segment)
        log.erasure.want_hashes(log.end_of(last))
        if segment.file.endswith(SWAP):
            return f"a failed compaction has left {segment.file}: restart the broker"
        # `is_kept` becomes true once a rolled segment is synced and its indexes are saved.
        if not segment.is_kept:
            writer.sync_segment(log, now)
            recovery_point.save_end(log, segment, now)
        journal = log.journal
        # The journal, the write-ahead log that the broker's logs share, must no longer hold appends to this segment.
        # A replay would otherwise write the old bytes into the new segment.
        if journal is not None and journal.held.get(log.directory, end) < end and not log.leave_journal():
            return "the journal's checkpoint is in progress"
        if not segment.is_kept:
            return "the segment is being closed"
        if high_watermark < end:
            return "its segment has records that are not committed yet"
        return "the hashes for receipts are being saved" if erasable_offset(log) < end else None

    def _rewrite(self, segment: Segment) -> Script[None]:
        """Replace a segment by a copy without its erased records."""
        log = self.log
        count = bisect_left(self._hits, log.end_of(segment))
        yield from thin_out(log, segment, partial(self._thinned, frozenset(self._hits[:count])))
        del self._hits[:count]
        yield from file_deletion.delete_pending(log)  # at most one segment's space is taken twice

    def _thinned(self, hits: frozenset[int], batch: memoryview, header: Header) -> CpuSteps[Buffer]:
        """Return a batch without its erased records if it is a hit, and otherwise unchanged."""
        if header.base_offset not in hits:
            return batch
        return (yield from stored_remainder(self.log, (batch, header)))

    # ---- finish --------------------------------------------------------------------------------------

    def _finish(self) -> Script[None]:
        """Clear the directory's other files and save the progress. Raises ErasureFailure if a batch was unreadable."""
        log = self.log
        log.erasure.want_hashes(0)
        if log.has_directory:
            yield from file_deletion.delete_pending(log)
        for entry in (yield from entries_of(log.directory)) or []:
            if not self.is_current or log.is_truncating:
                return
            yield from self._clear(entry.name)
        # An unreadable batch may have erased records, so the pass cannot finish while the log still has that batch.
        if self._unreadable >= (log.segments[0].base_offset if log.segments else self.goal.offset):
            reason = f"the records of the batch at offset {self._unreadable} cannot be read"
            raise ErasureFailure(f"{reason}: trim the partition past its segment")
        yield from self._save()

    def _clear(self, name: str) -> Script[None]:
        """Take the erased records out of a file that is no segment of the log."""
        log, file = self.log, File(f"{self.log.directory}/{name}")
        base = base_offset_of(name.removesuffix(SWAP))
        if name.startswith(CUT):
            yield from self._rewrite_copy(file)
        elif name.endswith((CLEANED, DELETED)) or name == SCRATCH or self._is_old_object(name):
            ensure((yield Unlink(file)))
        elif base is not None and not any(segment.file == file for segment in log.segments):
            if base >= (log.segments[0].base_offset if log.segments else log.log_start_offset):
                raise ErasureFailure(f"a failed compaction has left {file}: restart the broker")
            ensure((yield Unlink(file)))

    def _is_old_object(self, name: str) -> bool:
        """Return whether a file is an unfinished object from a leader epoch that an erasure covers."""
        erasures, epoch = self.log.config.erasures, name.removeprefix(OBJECT_SCRATCH).removesuffix(TEMPORARY)
        is_object = name.startswith(OBJECT_SCRATCH) and epoch.isdecimal()
        _, partition_index = self.log.identity
        return is_object and erasures is not None and int(epoch) < erasures.epoch_of(partition_index)

    def _rewrite_copy(self, file: File) -> Script[None]:
        """Rewrite a copy of truncated batches. A crash may have cut off its last batch, which is dropped then."""
        log, scratch = self.log, File(f"{self.log.directory}/{SCRATCH}")
        position = written = 0
        is_changed = False
        ensure((yield Unlink(scratch)))
        ensure((yield Write(scratch, 0, [b""])))
        while head := data_of((yield Read(file, position, HEADER_BYTES))):
            size_bytes = size_at(head, 0)[1] if len(head) == HEADER_BYTES else HEADER_BYTES
            data = memoryview(data_of((yield Read(file, position, min(max(size_bytes, 1), 1 << 30)))))
            if len(data) < size_bytes:
                is_changed = True
                break
            try:
                filtered = yield from self._budget.run(stored_remainder(log, (data, check(data))), log.pause)
            except CorruptRecord as error:
                yield Unlink(scratch)
                raise ErasureFailure(f"{file} cannot be read ({error.reason}): remove it") from None
            ensure((yield Write(scratch, written, [filtered])))
            position, written = position + size_bytes, written + len(filtered)
            is_changed = is_changed or filtered is not data
        if is_changed:
            ensure((yield Sync(scratch, NO_ANSWER)))
        replaces_file = is_changed and self.is_current and not log.is_truncating
        ensure((yield Rename(scratch, file) if replaces_file else Unlink(scratch)))

    def _save(self) -> Script[None]:
        """Save the progress. `is_swapping` holds truncations back meanwhile, because they may have to lower it."""
        log = self.log
        if not self.is_current or log.is_truncating:
            return
        log.compaction.is_swapping = True
        try:
            yield from log.erasure.save(log.directory if log.has_directory else None, self.goal, log.attempt)
        finally:
            log.compaction.is_swapping = False


def next_pass(log: Log, high_watermark: int) -> Eraser | None:
    """Begin a pass that applies all erasures; None while a batch that they cover is not committed."""
    erasures, end = log.config.erasures, log.covered_offset()
    assert erasures is not None
    if high_watermark < end:
        return None
    count, last_progress = len(erasures.entries), log.erasure.progress
    # Once a later batch is committed, the log can get no more covered batches, so the progress is final.
    goal = ErasureProgress(count, erasures.mark(count), end, is_final=end < high_watermark)
    scanned = 0
    if last_progress is not None and last_progress.erasures == count and last_progress.mark == goal.mark:
        # The last pass applied the same erasures (the same count and checksum), so continue where it ended.
        scanned = last_progress.offset
    return Eraser(log, goal, log.erasure.truncations, scanned)


def stored_remainder(log: Log, stored: Batch) -> CpuSteps[Buffer]:
    """Return a batch as it is stored, without its erased records. Raises CorruptRecord, DecryptionError."""
    stored_bytes, stored_header = stored
    if not is_covered(log, stored_header):
        return stored_bytes
    is_encrypted = stored_header.codec == ENCRYPTED
    # This is the estimated CPU time of decrypting and encrypting again; 0 for a plain batch.
    yield 2 * (CIPHER_NS + len(stored_bytes)) if is_encrypted else 0
    plain, header = log.keyring.decrypt(stored)
    filtered = yield from remainder(log, plain, header)
    if filtered is plain:
        return stored_bytes
    if not is_encrypted or len(filtered) == HEADER_BYTES:
        return filtered
    if not log.config.encryption_key_ids or log.lacks_key:
        raise MissingKey("the topic's current key is missing")
    return log.encrypt(filtered)[0]
