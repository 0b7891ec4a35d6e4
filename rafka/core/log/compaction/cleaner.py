"""The log cleaner: it reads a log's dirty part and copies the log without the records that this part supersedes.

    clean part | dirty part | uncleanable part
    0      first dirty    first uncleanable       log end

`survey` finds the boundaries. The first dirty offset is the end of the last cleaning, kept in Kafka's format in
`cleaner-offset-checkpoint` in the log's directory. Unstable records and the active segment are uncleanable, and so is
everything from the first segment younger than min.compaction.lag.ms. A log is due when its dirty ratio exceeds
min.cleanable.dirty.ratio or a dirty record is older than max.compaction.lag.ms. The dirtiest log goes first. A log
is also due when tombstones or markers in its clean part have expired (`horizon.py`).

The script `clean` fills an `OffsetMap` from the dirty part as far as memory allows. It then copies the segments up to
that offset, merging small ones, and each copy replaces its sources (`swap.py`) unless nothing changed. STEP_BYTES and
a `CpuBudget` bound the work per turn, so clients are served meanwhile. At least the header of each new segment's last
batch stays, so that recovery can check that a segment ends where the next begins.

In an encrypted log every copied batch gets the topic's current key, so that older keys can be retired.

An erasure, which deletes all records of given keys, uses the copying alone, for one segment and with a filter of its
own (`thin_out`).

A batch's delete horizon is the time after which its tombstones or its marker may go. It is stored in the batch's
base timestamp. `CpuSteps` are generators that yield the estimated CPU time of each step, in nanoseconds.

After every step the cleaner checks that its segments are unchanged. If retention, a truncation or a deletion has
intervened, it stops and removes its copy.

Sources: Kafka's `LogCleanerManager`, `Cleaner`; KIP-58 (min lag), KIP-354 (max lag), KIP-534 (tombstones).
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Final

from rafka.core.config.log import RECEIPTS_HOLD
from rafka.core.effects import Read, Unlink, Write
from rafka.core.errors import CorruptRecord, RafkaError, StorageError
from rafka.core.log.compaction.horizon import save_horizon
from rafka.core.log.compaction.record_filter import OffsetMap, compact, discard, is_past_horizon
from rafka.core.log.compaction.removals import Rewriter
from rafka.core.log.compaction.swap import CLEANED, CleaningAborted, has_segments, swap
from rafka.core.log.compaction.transaction_filter import TransactionFilter
from rafka.core.log.directory import data_of, ensure
from rafka.core.log.formats.chain import REWRITTEN, TIMES_VALIDATED
from rafka.core.log.formats.checkpoint import CLEANED_UP_TO, log_start_text, replace
from rafka.core.log.log import Log
from rafka.core.log.read.batches import BATCH_NS
from rafka.core.log.recovery import recovery_point
from rafka.core.log.retention import latest_ms
from rafka.core.log.segment import RELATIVE_OFFSET_MAX, Segment
from rafka.core.log.state import NEVER
from rafka.core.record.batch import DELETE_HORIZON, ENCRYPTED, HEADER_BYTES, Batch, Header, check, size_at
from rafka.core.record.compression import Codecs
from rafka.core.record.encryption import DecryptionError, MissingKey
from rafka.core.record.stream import CpuBudget, CpuSteps
from rafka.core.script import Script, T, until
from rafka.core.shape import evolve, field, mutable, value
from rafka.core.types import Buffer, File, WallMs
from rafka.core.work_costs import LARGE_STEP_NS

STEP_BYTES = 64 << 10
"""The bytes processed per read; a single batch may be larger."""
BATCH_BYTES_MAX = 1 << 30
GROWING_BYTES_MAX = 1 << 30
"""Plain batches of a larger segment stay plain: encrypted, they might outgrow the positions of an index."""
HELD_RETRY_MS = 60_000
"""The time after which the cleaner returns to expired tombstones and markers that it has kept for a follower."""
HORIZON_SLACK = 10
"""A cleaning for expired tombstones and markers waits for one part in this many of delete.retention.ms after the
previous cleaning. A busy log then needs none, because its ordinary cleanings come sooner.
"""

BatchThinner = Callable[[memoryview, Header], CpuSteps[Buffer]]
"""A function that filters one stored batch for an erasure. It returns what is left, which is at least the header."""


@value
class EarlyRemoval:
    """What a cleaning removes as soon as it is obsolete, instead of keeping it for delete.retention.ms."""

    markers: bool = False
    tombstones: bool = False


NO_EARLY_REMOVAL: Final = EarlyRemoval()


@value
class LogToClean:
    """The part of one log that a cleaning would compact: the offsets from `first_dirty_offset` to `end_offset`."""

    log: Log
    first_dirty_offset: int
    end_offset: int
    clean_bytes: int
    """The size of the closed segments that earlier cleanings have compacted."""
    dirty_bytes: int
    """The size of the segments that have records in the range."""
    is_overdue: bool
    """Whether a dirty record is older than max.compaction.lag.ms."""
    has_expired: bool = False
    """Whether the clean part has tombstones or markers to remove."""

    @property
    def dirty_ratio(self) -> float:
        """The dirty share of the bytes that a cleaning would read."""
        total = self.clean_bytes + self.dirty_bytes
        return self.dirty_bytes / total if total else 0.0

    @property
    def is_due(self) -> bool:
        """Whether the log is to be cleaned now."""
        return self.has_expired or self._is_dirty_part_due

    def due_part(self) -> "LogToClean":
        """Return the range without its dirty part, unless that is due.

        New tombstones would otherwise get a horizon in each cleaning for old ones, and so cause the next cleaning.
        """
        if self._is_dirty_part_due:
            return self
        return evolve(self, end_offset=self.first_dirty_offset, dirty_bytes=0)

    @property
    def _is_dirty_part_due(self) -> bool:
        is_dirty_enough = self.dirty_ratio > self.log.config.min_cleanable_dirty_ratio
        return self.dirty_bytes > 0 and (is_dirty_enough or self.is_overdue)


@value
class Cleaned:
    """The result of a cleaning: the new first dirty offset, and the size of the processed segments."""

    end_offset: int
    bytes_before: int
    bytes_after: int


@value
class Uncleanable:
    """A cleaning that failed on corrupt data, a missing key or a disk error."""

    error: RafkaError


def survey(log: Log, last_stable_offset: int, wall_ms: int) -> LogToClean:
    """Find the cleanable range of a log."""
    closed = log.closed_segments()
    start = log.compaction.first_dirty_offset
    if not log.log_start_offset <= start <= log.log_end_offset:
        start = log.log_start_offset
    ends = _ends(log, closed)
    dirty = [segment for segment, end in zip(closed, ends, strict=True) if end > start]
    limit = last_stable_offset
    lag_ms = log.config.min_compaction_lag_ms
    young_offsets = (
        segment.base_offset
        for segment in dirty
        if lag_ms > 0 and latest_ms(segment, wall_ms) > wall_ms - lag_ms
    )
    limit = min(limit, next(young_offsets, limit), ends[-1] if ends else start)
    # The time of the first append counts too, because a record's timestamp may be missing or in the future.
    start_times = [
        time_ms for segment in dirty for time_ms in (segment.first_timestamp, segment.begun_ms) if time_ms > 0
    ]
    clean_bytes = sum(segment.size_bytes for segment, end in zip(closed, ends, strict=True) if end <= start)
    dirty_bytes = 0
    if start < limit:
        dirty_bytes = sum(segment.size_bytes for segment in dirty if segment.base_offset < limit)
    overdue_before_ms = wall_ms - log.config.max_compaction_lag_ms
    is_clean_part_ready = bool(ends) and log.log_start_offset < start <= min(last_stable_offset, ends[-1])
    return LogToClean(
        log=log,
        first_dirty_offset=start,
        end_offset=max(start, limit),
        clean_bytes=clean_bytes,
        dirty_bytes=dirty_bytes,
        is_overdue=any(time_ms < overdue_before_ms for time_ms in start_times),
        has_expired=is_clean_part_ready and log.is_past_horizon(wall_ms),
    )


def dirtiest(surveys: Iterable[LogToClean]) -> LogToClean | None:
    """Choose the log to clean next; None if no log is due."""
    best: LogToClean | None = None
    for candidate in surveys:
        if candidate.is_due and (best is None or candidate.dirty_ratio > best.dirty_ratio):
            best = candidate
    return best


def clean(
    found: LogToClean, map_bytes: int, codecs: Codecs, wall_ms: WallMs, early: EarlyRemoval = NO_EARLY_REMOVAL
) -> Script[Cleaned | Uncleanable | None]:
    """Compact a log. Return None if the cleaning was aborted because the log changed.

    `found` is the result of `survey`. `map_bytes` limits the size of the `OffsetMap`
    (log.cleaner.dedupe.buffer.size).
    """
    try:
        with found.log.erasure.rewritten_by(Rewriter.CLEANER):
            cleaner = _Cleaner(found, OffsetMap(map_bytes), codecs, wall_ms, early=early)
            return (yield from until(lambda: found.log.is_offline, cleaner.run()))
    except CleaningAborted:
        return None
    except (CorruptRecord, DecryptionError, StorageError) as error:
        return Uncleanable(error)


def thin_out(log: Log, segment: Segment, thinned: BatchThinner) -> Script[None]:
    """Replace a closed segment by a copy in which every batch has passed through `thinned`.

    Raises CleaningAborted, CorruptRecord, DecryptionError or StorageError.
    """
    assert log.erasure.codecs is not None
    to_clean = LogToClean(
        log, segment.base_offset, log.end_of(segment), 0, segment.size_bytes, is_overdue=True
    )
    yield from _Cleaner(to_clean, OffsetMap(0), log.erasure.codecs, WallMs(0), thinned).replace(segment)


def erasable_offset(log: Log) -> int:
    """Return the offset up to which an erasure may change batches.

    Uploads to the object store wait for the erasure, so only a topic with receipts has a limit: the hashes of its
    records must be saved before any record is removed.
    """
    return log.hold(RECEIPTS_HOLD).compact_to if log.config.receipts else NEVER


@mutable
class _Cleaner:
    """One cleaning in progress: it maps the keys of the dirty part, and then rewrites the segments."""

    found: LogToClean
    offsets: OffsetMap
    codecs: Codecs
    wall_ms: WallMs
    thinned: BatchThinner | None = None
    """The filter of an erasure, which is used in place of compaction. None in an ordinary cleaning."""
    early: EarlyRemoval = NO_EARLY_REMOVAL
    _horizon_ms: int = NEVER
    """The earliest time at which another cleaning could remove more of the batches that were processed so far."""
    _generation: int = 0
    """The log's generation when the cleaning began or last swapped. Any other change of it aborts the cleaning."""
    _before: int = 0
    """The size of the segments that were processed so far, in bytes."""
    _after: int = 0
    """The size of their copies, in bytes."""
    _removal_offset: int = 0
    """The end of the last batch that has lost a tombstone or marker in this cleaning."""
    _budget: CpuBudget = field(factory=CpuBudget)
    _transactions: TransactionFilter = field(init=False)

    @property
    def log(self) -> Log:
        return self.found.log

    def run(self) -> Script[Cleaned]:
        log = self.log
        self._generation = log.generation
        self._transactions = TransactionFilter(log, self.found.end_offset)
        yield from self._index()
        end = self.offsets.end_offset
        sources = [segment for segment in log.closed_segments() if segment.base_offset < end]
        for group, group_end in groups(log, sources):
            yield from self._rewrite(group, group_end)
        slack_ms = 0 if self.early.markers else log.config.delete_retention_ms // HORIZON_SLACK
        yield from save_horizon(log, end, max(self._horizon_ms, self.wall_ms + slack_ms))
        self.check(())
        log.compaction.first_dirty_offset = end
        file, text = File(f"{log.directory}/{CLEANED_UP_TO}"), log_start_text(log.directory, end)
        yield from replace(file, text, log.attempt())
        if log.compaction.first_dirty_offset != end:  # the log was truncated meanwhile
            ensure((yield Unlink(file)))
        return Cleaned(end, self._before, self._after)

    def replace(self, segment: Segment) -> Script[None]:
        self._generation = self.log.generation
        yield from self._rewrite([segment], self.found.end_offset)

    def check(self, segments: Sequence[Segment]) -> None:
        """Raise CleaningAborted if the segments were changed or removed, or another script uses their files."""
        log = self.log
        allowed_offset = log.compactable_offset if self.thinned is None else erasable_offset(log)
        # A feature may have asked meanwhile that these records be kept.
        is_held = allowed_offset < self.found.end_offset
        is_busy = log.is_offline or log.is_truncating or log.replays > 0 or is_held
        # A segment `is_kept` if it is rolled and its indexes are saved.
        is_free = not is_busy and all(segment.is_kept for segment in segments)
        if not is_free or log.generation != self._generation or not has_segments(log, segments):
            raise CleaningAborted

    # ---- the dirty part ----------------------------------------------------------------------------

    def _index(self) -> Script[None]:
        """Map each key of the dirty part to its last offset, until the map is full."""
        start, limit = self.found.first_dirty_offset, self.found.end_offset
        self.offsets.end_offset = start
        closed = self.log.closed_segments()
        for segment, end in zip(closed, _ends(self.log, closed), strict=True):
            if end > start and segment.base_offset < limit:
                position = segment.near(max(start, segment.base_offset))
                if not (yield from self._index_one(segment, position)):
                    return

    def _index_one(self, segment: Segment, position: int) -> Script[bool]:
        """Map the keys of one segment from `position` on. Return whether the next segment is to be mapped too."""
        start, limit = self.found.first_dirty_offset, self.found.end_offset
        while position < segment.size_bytes:
            for batch, header in (yield from self._batches(segment, position)):
                if header.last_offset >= limit:
                    return False
                steps = self._mapped(batch, header)
                if self._transactions.is_aborted(header):
                    self.offsets.end_offset = max(start, header.last_offset + 1)
                elif header.last_offset >= start and not (yield from self._paced(steps, (segment,))):
                    return False
                position += header.size_bytes
        return True

    def _mapped(self, batch: memoryview, header: Header) -> CpuSteps[bool]:
        """Add the keys of a batch to the map. Return False if the map is full."""
        if header.codec == ENCRYPTED:
            yield BATCH_NS + len(batch)
            batch, header = self.log.keyring.decrypt((batch, header))
        return (yield from self.offsets.add(batch, header, self.codecs))

    # ---- copying -----------------------------------------------------------------------------------

    def _rewrite(self, group: Sequence[Segment], end: int) -> Script[None]:
        """Copy adjacent segments into one `.cleaned` file, and swap it in unless nothing has changed."""
        new = Segment(self.log.directory, group[0].base_offset, group[0].start)
        new.flags = group[0].flags | REWRITTEN
        if not all(segment.flags & TIMES_VALIDATED for segment in group):
            new.flags &= ~TIMES_VALIDATED
        new.file = File(new.file + CLEANED)
        new.modified_ms = max(segment.modified_ms for segment in group)
        ensure((yield Unlink(new.file)))
        self.check(group)
        try:
            is_changed = yield from self._copy(group, end, new)
            if is_changed:
                yield from self._save_removal_offset(group)
                yield from swap(self.log, group, new, self._permit_swap)
                self._generation = self.log.generation
                if self.log.transactions is not None:
                    # The producer snapshot has the checksums of the indexes of aborted transactions.
                    self.log.producers.is_changed = True
                end = self.log.end_of(new)
                is_newest = end == self.log.log_end_offset
                yield from recovery_point.save_now(self.log, new, end, is_end=True, is_newest=is_newest)
        except (CleaningAborted, CorruptRecord, DecryptionError, StorageError):
            if new.file.endswith(CLEANED):
                yield Unlink(new.file)  # if that fails, the next start removes it
            raise
        if not is_changed:
            ensure((yield Unlink(new.file)))
        self._before += sum(segment.size_bytes for segment in group)
        self._after += new.size_bytes

    def _save_removal_offset(self, group: Sequence[Segment]) -> Script[None]:
        """Make the removal offset durable before the swap that removes the tombstones and markers below it.

        That offset says how far the log may have lost tombstones and markers (`removals.py`).
        """
        log = self.log
        # An offset of 0 would write no checkpoint, and a restart would then take the whole clean part for incomplete.
        offset = max(self._removal_offset, log.removals.offset, 1)
        if not log.removals.is_saved(offset):
            yield from log.removals.save(log.directory, offset, log.attempt)
            self.check(group)

    def _permit_swap(self, group: Sequence[Segment]) -> None:
        """Check the sources and raise the removal offset. The last call is in the turn that replaces them."""
        self.check(group)
        if self._removal_offset > group[0].base_offset:
            self.log.removals.removed(self._removal_offset)

    def _copy(self, group: Sequence[Segment], end: int, new: Segment) -> Script[bool]:
        """Write the retained records, and return whether the copy differs from a single unchanged segment."""
        is_changed = len(group) > 1
        dropped_markers = set()
        may_grow = sum(segment.size_bytes for segment in group) <= GROWING_BYTES_MAX
        for segment in group:
            position = 0
            while position < segment.size_bytes:
                batches = yield from self._batches(segment, position, group)
                position += sum(header.size_bytes for _, header in batches)
                retained: list[Buffer] = []
                write_position = new.size_bytes
                for batch, header in batches:
                    steps = self._filtered(batch, header, end, may_grow=may_grow)
                    remainder = yield from self._paced(steps, group)
                    if not is_changed and remainder is not batch:
                        is_changed = remainder is None or remainder != batch
                    if remainder is not None:
                        retained.append(remainder)
                        self._account(new, remainder, header if remainder is batch else Header(remainder))
                    elif header.is_control:
                        dropped_markers.add(header.base_offset)
                if retained:
                    ensure((yield Write(new.file, write_position, retained)))
                    self.check(group)
        assert new.size_bytes > 0, "the last batch stays"
        if self.log.transactions is not None and is_changed:
            # Before the swap: with an entry but no marker, consumers would skip the producer's later transactions.
            self.log.transactions.aborted.remove(dropped_markers, new.base_offset, end)
        return is_changed

    def _filtered(
        self, batch: memoryview, header: Header, end: int, *, may_grow: bool
    ) -> CpuSteps[Buffer | None]:
        """Return the steps that compute what is left of a batch. `end` is the end offset of the new segment."""
        if self.thinned is not None:
            return self.thinned(batch, header)
        is_last = header.last_offset + 1 == end
        needs_encryption = header.codec == ENCRYPTED or (may_grow and self.log.config.encryption_key_ids)
        if needs_encryption and not header.is_control:
            return self._reencrypted(batch, header, is_last=is_last)
        return self._compacted(batch, header, is_last=is_last)

    def _reencrypted(self, batch: memoryview, header: Header, *, is_last: bool) -> CpuSteps[Buffer | None]:
        """Compact a batch in plain text, and encrypt what is left with the topic's current key."""
        log = self.log
        yield 2 * (BATCH_NS + len(batch))
        remainder = yield from self._compacted(*log.keyring.decrypt((batch, header)), is_last=is_last)
        if remainder is None or len(remainder) == HEADER_BYTES:
            return remainder
        if not log.config.encryption_key_ids:  # this follower has yet to learn of the key
            raise CleaningAborted
        if log.lacks_key:
            raise MissingKey(f"the key {log.config.encryption_key_ids[0]} is missing")
        return log.encrypt(remainder)[0]

    def _compacted(self, batch: memoryview, header: Header, *, is_last: bool) -> CpuSteps[Buffer | None]:
        """Return what is left of an unencrypted batch; None if the batch is dropped.

        `is_last` says that the batch is the last of the new segment, so that its header must stay.
        """
        is_needed = is_last or self.log.producers.needs(header, self.log.durable_offset)
        # After a leap of the clock `wall_ms` is behind, which must not make a new delete horizon earlier.
        retention_ms = self.log.config.delete_retention_ms + self.log.out.expiry_clock.behind_ms
        is_cleanable = header.is_transactional and header.last_offset < self.offsets.end_offset
        codecs, now = self.codecs, self.wall_ms
        is_expired = self.early.markers if header.is_control else self.early.tombstones
        is_due = is_expired or is_past_horizon(header, now)
        # From `held_offset` on, tombstones and markers stay for a follower that has yet to fetch them.
        is_held = is_due and header.last_offset >= self.log.removals.held_offset
        # An obsolete batch is aborted, or is the marker of a transaction that has no batch left.
        if is_cleanable and self._transactions.is_obsolete(header):
            remainder = discard(
                batch,
                header,
                codecs,
                now,
                retention_ms,
                is_needed=is_needed,
                is_held=is_held,
                is_expired=is_expired,
            )
        else:
            remainder = yield from compact(
                batch,
                header,
                self.offsets,
                codecs,
                now,
                retention_ms,
                is_needed=is_needed,
                is_held=is_held,
                is_expired=is_expired,
                bytes_max=self.log.config.unpack_bytes_max,
            )
        if is_due and not is_held and (remainder is None or Header(remainder).count < header.count):
            self._removal_offset = header.last_offset + 1
        self._horizon_ms = min(
            self._horizon_ms, self._next_removal_ms(header, remainder, batch, is_held=is_held)
        )
        return remainder

    def _next_removal_ms(
        self, header: Header, remainder: Buffer | None, batch: Buffer, *, is_held: bool
    ) -> int:
        """Return when a later cleaning can remove more because of this batch; NEVER if it cannot."""
        if remainder is None:
            if not header.is_transactional or header.is_control:
                return NEVER
            # The next cleaning may find that this transaction's marker has outlived its last batch.
            return self.wall_ms + (0 if self.early.markers else self.log.config.delete_retention_ms)
        kept = header if remainder is batch else Header(remainder)
        if not kept.attributes & DELETE_HORIZON:
            return NEVER
        if is_held:
            return self.wall_ms + HELD_RETRY_MS
        # Whatever has stayed in spite of a past horizon is no tombstone, or is needed for the producer state.
        return NEVER if is_past_horizon(header, self.wall_ms) else kept.base_timestamp

    def _account(self, new: Segment, batch: Buffer, header: Header) -> None:
        """Add a copied batch to the size, the indexes and the running checksum of the new segment."""
        new.add_stored(header, batch, self.log.config.index_interval_bytes)
        if new.is_link_due():
            new.link(header.last_offset + 1)

    # ---- reading -----------------------------------------------------------------------------------

    def _paced(self, steps: CpuSteps[T], segments: Sequence[Segment]) -> Script[T]:
        """Run CPU-bound steps, and let the event loop serve clients whenever the budget is used up."""

        def pause() -> Script[None]:
            self.log.out.scheduler.script_ns += LARGE_STEP_NS
            # The read only ends this turn; its result is not used.
            yield Read(segments[0].file, 0, 1)
            self.check(segments)

        return self._budget.run(steps, pause)

    def _batches(self, segment: Segment, position: int, group: Sequence[Segment] = ()) -> Script[list[Batch]]:
        """Read and check whole batches from `position` on: STEP_BYTES of them, or one."""
        length = STEP_BYTES
        while True:
            loaded = yield Read(segment.file, position, min(length, segment.size_bytes - position))
            self.check(group or (segment,))
            view = memoryview(data_of(loaded))
            batches = _whole(view, position)
            if batches:
                return batches
            if len(view) < min(length, segment.size_bytes - position) or len(view) < HEADER_BYTES:
                raise CorruptRecord(position, f"{segment.file} is shorter than it was")
            length = size_at(view, 0)[1]
            if length > segment.size_bytes - position:
                raise CorruptRecord(position, f"{segment.file} ends inside a batch")


def groups(log: Log, sources: Sequence[Segment]) -> list[tuple[list[Segment], int]]:
    """Group adjacent segments that fit into one segment and its indexes; each group comes with its end offset."""
    config = log.config
    grouped: list[tuple[list[Segment], int]] = []
    group: list[Segment] = []
    size = offset_index_bytes = time_index_bytes = 0
    for segment, end in zip(sources, _ends(log, sources), strict=True):
        fits = (
            bool(group)
            and size + segment.size_bytes <= config.segment_bytes
            and offset_index_bytes + segment.offset_bytes <= config.segment_index_bytes
            and time_index_bytes + segment.time_bytes <= config.segment_index_bytes
            and end - 1 - group[0].base_offset <= RELATIVE_OFFSET_MAX
        )
        if fits:
            group.append(segment)
            grouped[-1] = (group, end)
        else:
            group = [segment]
            grouped.append((group, end))
            size = offset_index_bytes = time_index_bytes = 0
        size += segment.size_bytes
        offset_index_bytes += segment.offset_bytes
        time_index_bytes += segment.time_bytes
    return grouped


def _ends(log: Log, segments: Sequence[Segment]) -> list[int]:
    """Return the end offsets of consecutive segments."""
    if not segments:
        return []
    return [segment.base_offset for segment in segments[1:]] + [log.end_of(segments[-1])]


def _whole(view: memoryview, position: int) -> list[Batch]:
    """Check and return the whole batches in `view`. `position` is its place in the file, for error messages."""
    batches: list[Batch] = []
    start = 0
    while len(view) - start >= HEADER_BYTES:
        size = size_at(view, start)[1]
        if not HEADER_BYTES <= size <= BATCH_BYTES_MAX:
            raise CorruptRecord(position + start, f"a batch of {size} bytes")
        if start + size > len(view):
            break
        batch = view[start : start + size]
        batches.append((batch, check(batch)))
        start += size
    return batches
