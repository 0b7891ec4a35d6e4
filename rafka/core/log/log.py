"""The interface of one partition's log: every operation, with the module that implements it.

`state.py` has the fields and the plain queries. A function over that state is bound here as a method, so the
interface costs no call. An operation that returns a `Script` does its work when the caller runs the script.

Source: Kafka's `UnifiedLog` and `LocalLog`.
"""

from operator import lt

from rafka.core.log import appender, file_deletion, log_start, retention, shutdown, truncation, writer
from rafka.core.log.compaction import swap
from rafka.core.log.read import offsets, timestamps, verification
from rafka.core.log.recovery import loader
from rafka.core.log.state import LogState


class Log(LogState):
    """One partition's log. Open it with `recover`."""

    __slots__ = ()

    recover = loader.recover

    # Any number of appends in a turn, then one flush.
    lead = appender.lead
    append = appender.append
    append_plain = appender.append_plain
    append_as_follower = appender.append_as_follower
    flush = writer.flush

    # Events. `disk_errors.py` handles a full or failing disk.
    completed = writer.completed
    tick = file_deletion.tick

    # Reads by offset: `find` in memory, else `lookup` on disk, then `slices`.
    find = offsets.find
    lookup = offsets.lookup
    is_current = offsets.is_current
    slices = offsets.slices
    reaches = offsets.reaches
    aborted_in = offsets.aborted_in
    verify = verification.verify

    # Reads by time.
    offset_for_timestamp = timestamps.offset_for_timestamp
    max_timestamp = timestamps.max_timestamp
    batch_header = timestamps.batch_header
    batch_timestamp = timestamps.batch_timestamp

    # Removal at the start and at the end.
    retain = retention.retain
    delete_before = log_start.delete_before
    truncate_to = truncation.truncate_to
    restart_at = truncation.restart_at

    # Compaction, which `compaction/cleaner.py` drives.
    closed_segments = swap.closed_segments
    wait_for_swap = swap.wait_for_swap

    # One of these ends the use of the log.
    close = shutdown.close
    release = shutdown.release
    destroy = shutdown.destroy

    def check(self) -> None:
        """Assert every invariant; the simulator calls it after each event."""
        assert self.log_start_offset <= self.durable_offset <= self.written_offset <= self.log_end_offset
        assert self.synced_offset <= self.syncing_offset
        bases = [segment.base_offset for segment in self.segments]
        assert all(map(lt, bases, bases[1:])), "segments are in order"
        assert self.active is None or self.active is self.segments[-1]
        if self.log_start_offset < self.log_end_offset:
            assert bases[0] <= self.log_start_offset, "the segments cover the log start offset"
