"""The interface of one partition's log: every operation, with the module that implements it.

`state.py` has the fields and the plain queries. The operations are functions over that state. They are bound here
as methods, so the interface costs no extra call. An operation that returns a `Script` (a generator that yields disk
operations) does its work when the caller runs the script. A *turn* is one pass of the broker's event loop.

Every read goes through `Log`; the package `read` is private. A read may run beside appends, truncation, compaction
and retention, and sees only written batches. The caller applies the high watermark.

Batches, headers and summaries belong to the caller, and the log never changes them. Locations, scans and slices
only point into the log's files. They are valid while `generation` stays the same and the log starts at or before
their offset, so a caller that keeps one beyond the turn checks both before it uses it. A response gets a slice
through `sendable`, unless `needs_load` says that `load` must turn it into bytes.

A tiered log has older records in the object store, from `earliest_offset` up to `log_start_offset`. The reads that
`tiered/reads.py` implements reach them, and Fetch asks `remote` itself. A failure there never sets `is_damaged`.

A read that cannot succeed returns an error code (`replay` raises instead):

    OFFSET_OUT_OF_RANGE   The offset is deleted, or not written yet. `scan_batches` and `read_batch_at` find nothing.
    KAFKA_STORAGE_ERROR   Not now: the disk failed, a key is missing, or the segment kept changing. A retry may work.
                          Three disk errors in a row, of all searches or of the same read, set `is_damaged`.
    CORRUPT_MESSAGE       The bytes are not those that were written, and `is_damaged` is set; or they do not decrypt.
                          A retry on this replica does not help.

Source: Kafka's `UnifiedLog` and `LocalLog`.
"""

from operator import lt

from rafka.core.log import appender, file_deletion, log_start, retention, shutdown, truncation, writer
from rafka.core.log.compaction import swap
from rafka.core.log.read import batches, offsets, replay, trust, verification
from rafka.core.log.read.batch_scan import BatchScan, ScannedBatch
from rafka.core.log.read.batches import ON_LOOP_BYTES, HashedBatch
from rafka.core.log.read.index_cache import IndexCache
from rafka.core.log.recovery import loader
from rafka.core.log.state import LogState
from rafka.core.log.tiered import reads as tiered
from rafka.speedups import hot

__all__ = [
    "ON_LOOP_BYTES",
    "BatchScan",
    "HashedBatch",
    "IndexCache",
    "Log",
    "ScannedBatch",
]


@hot
class Log(LogState):
    """One partition's log. Open it with `recover`."""

    __slots__ = ()

    recover = loader.recover

    # Any number of appends in a turn, then one flush.
    lead = appender.lead
    append = appender.append
    append_batch = appender.append_batch
    append_as_follower = appender.append_as_follower
    flush = writer.flush

    # Events. `disk_errors.py` handles a full or failing disk.
    completed = writer.completed
    tick = file_deletion.tick

    # Reads by offset: `review_trust`, then `find` in memory, else `lookup` on disk, then `slices`.
    review_trust = trust.review_trust
    find = offsets.find
    estimate_lookup = offsets.estimate_lookup
    lookup = offsets.lookup
    locate_stable_offset = offsets.locate_stable_offset
    is_current = offsets.is_current
    slices = offsets.slices
    newest_slice = offsets.newest_slice
    sendable = offsets.sendable
    reaches = offsets.reaches
    needs_load = offsets.needs_load
    may_have_fillers = offsets.may_have_fillers
    without_fillers = offsets.without_fillers
    aborted_in = offsets.aborted_in
    verify = verification.verify
    verified_lookup = verification.verified_lookup
    scrub = verification.scrub

    # Reads into memory. `load` and `recall` take slices; the others take offsets.
    load = tiered.load
    recall = batches.recall
    read_batch_at = tiered.read_batch_at
    read_batches = tiered.read_batches
    read_stored = batches.read_stored
    hash_batches = batches.hash_batches
    replay = replay.replay
    pause = batches.pause

    # Reads of headers.
    scan_batches = tiered.scan_batches
    each_header = batches.each_header
    checked_header = batches.checked_header

    # Reads by time.
    offset_for_timestamp = tiered.offset_for_timestamp
    max_timestamp = tiered.max_timestamp
    batch_header = batches.batch_header
    batch_timestamp = batches.batch_timestamp

    # Removal at the start and at the end.
    retain = retention.retain
    expired_offset = retention.expired_offset
    last_append_ms = retention.last_append_ms
    time_left_ms = tiered.time_left_ms
    bytes_left = tiered.bytes_left
    delete_before = log_start.delete_before
    forget_deleted_transactions = log_start.forget_deleted_transactions
    skip_to = log_start.skip_to
    truncate_to = truncation.truncate_to
    restart_at = truncation.restart_at

    # The object store.
    is_remote = tiered.is_remote
    excerpt = tiered.excerpt

    # Compaction, which `compaction/cleaner.py` drives.
    closed_segments = swap.closed_segments
    wait_for_swap = swap.wait_for_swap

    # Erasure, which `erasure/eraser.py` drives. Until it is done, `load` and `read_batch_at` leave erased records out.
    has_erased_records = offsets.has_erased_records
    covered_offset = offsets.covered_offset

    # One of these ends the use of the log.
    close = shutdown.close
    release = shutdown.release
    destroy = shutdown.destroy

    def check(self) -> None:
        """Assert every invariant; the simulator calls it after each event."""
        self.head.check()
        assert self.log_start_offset <= self.durable_offset
        if self.head.buffer is not None:
            assert self.journal is not None
            self.journal.behind.check()
        base_offsets = [segment.base_offset for segment in self.segments]
        assert all(map(lt, base_offsets, base_offsets[1:])), "segments are in order"
        assert self.active is None or self.active is self.segments[-1]
        if self.log_start_offset < self.log_end_offset:
            assert base_offsets[0] <= self.log_start_offset, "the segments cover the log start offset"
