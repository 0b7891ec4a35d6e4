"""A log's delete horizon: the time at which its clean part has a tombstone or a marker to remove.

Each cleaning finds the next horizon, so that a log without further writes is cleaned again at that time.
`delete-horizon-checkpoint` carries it over a restart, together with the end of the clean part that it describes.
The file is not synced. If it is missing, damaged or about another clean part, the horizon counts as past, and one
more cleaning finds it again.
"""

from rafka.core.effects import Read, Unlink, Write
from rafka.core.events import Failed
from rafka.core.log.directory import data_of
from rafka.core.log.formats.checkpoint import DELETE_HORIZON_AT, epochs_in, epochs_text
from rafka.core.log.state import NEVER, LogState
from rafka.core.script import Script
from rafka.core.types import File

_FILE_BYTES_MAX = 64


def save_horizon(log: LogState, first_dirty_offset: int, horizon_ms: int) -> Script[None]:
    """Record the horizon of the batches below `first_dirty_offset`. A disk error is ignored."""
    log.compaction.delete_horizon_ms = horizon_ms
    yield Unlink(_file(log))
    yield Write(_file(log), 0, [epochs_text([(first_dirty_offset, horizon_ms)])])


def needs_horizon(log: LogState) -> bool:
    """Return whether a log has a clean part from before this start, whose horizon has not been read."""
    return (
        log.compaction.delete_horizon_ms is None and log.compaction.first_dirty_offset > log.log_start_offset
    )


def load_horizon(log: LogState) -> Script[None]:
    """Return a script that reads the horizon from its file. Until it ends, the log counts as having none."""
    log.compaction.delete_horizon_ms = NEVER
    return _read(log, log.compaction.first_dirty_offset)


def _read(log: LogState, first_dirty_offset: int) -> Script[None]:
    loaded = yield Read(_file(log), 0, _FILE_BYTES_MAX)
    entries = None if isinstance(loaded, Failed) else epochs_in(bytes(data_of(loaded)))
    # If a cleaning has moved this offset during the read, it has also found a newer horizon.
    if log.compaction.first_dirty_offset == first_dirty_offset:
        log.compaction.delete_horizon_ms = dict(entries or ()).get(first_dirty_offset, 0)


def _file(log: LogState) -> File:
    return File(f"{log.directory}/{DELETE_HORIZON_AT}")
