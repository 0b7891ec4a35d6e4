"""A log's checkpoints: small text files that are always replaced whole.

All have Kafka's checkpoint format. Its lines end in LF: a version (0), the number of entries, and then one line for
each entry, with the fields separated by a space:

    log-start-offset-checkpoint    topic, partition, offset
    cleaner-offset-checkpoint      topic, partition, offset
    removal-offset-checkpoint      topic, partition, offset
    delete-horizon-checkpoint      the first dirty offset, a time in ms (`compaction/horizon.py`)
    leader-epoch-checkpoint        leader epoch, the first offset of that epoch
    erasure-checkpoint             two entries with the fields of `ErasureProgress`

Kafka keeps the offsets of all logs in one file for each data directory. Here each log has its own file with one
entry, so that no log depends on another. A replacement is crash-safe: the new text is written beside the old file
and synced before it takes its name.

Source: Kafka's `CheckpointFile`, `LeaderEpochCheckpointFile`.
"""

from itertools import pairwise
from typing import NamedTuple

from rafka.core.effects import Rename, Sync, SyncDir, Unlink, Write
from rafka.core.errors import StorageError
from rafka.core.log.directory import ensure
from rafka.core.script import Script
from rafka.core.types import NO_ANSWER, File

LOG_START = "log-start-offset-checkpoint"
CLEANED_UP_TO = "cleaner-offset-checkpoint"
REMOVED_UP_TO = "removal-offset-checkpoint"
DELETE_HORIZON_AT = "delete-horizon-checkpoint"
ERASED_UP_TO = "erasure-checkpoint"
EPOCHS = "leader-epoch-checkpoint"
TEMPORARY = ".tmp"
"""The suffix of files that are being written. Recovery deletes them."""

CheckpointEntries = list[tuple[int, int]]


class ErasureProgress(NamedTuple):
    """How far a log has applied its topic's erasures: no file has an erased record below `offset`."""

    erasures: int
    """The number of erasures that were applied, counted from the start of the topic's list."""
    mark: int
    """Identifies that part of the list, so that the progress is not taken for that of other erasures."""
    offset: int
    is_final: bool
    """Whether the batch at `offset` is of a later leader epoch, so that no batch with erased records can follow."""


def progress_text(progress: ErasureProgress) -> bytes:
    """Write the progress of erasure."""
    return epochs_text([(progress.erasures, progress.mark), (progress.offset, int(progress.is_final))])


def progress_in(text: bytes) -> ErasureProgress | None:
    """Parse the progress of erasure; None if the text is malformed."""
    entries = _lines(text, fields=2)
    if entries is None or len(entries) != 2:
        return None
    return ErasureProgress(*entries[0], entries[1][0], is_final=entries[1][1] == 1)


def log_start_text(directory: File, offset: int) -> bytes:
    """Write a log start offset."""
    topic, _, partition = directory.rpartition("-")
    return f"0\n1\n{topic} {partition} {offset}\n".encode()


def log_start_in(text: bytes) -> int | None:
    """Parse a log start offset; None if the text is malformed."""
    numbers = _lines(text, fields=3)
    return numbers[0][1] if numbers is not None and len(numbers) == 1 and numbers[0][1] >= 0 else None


def epochs_text(entries: CheckpointEntries) -> bytes:
    """Write leader epochs."""
    lines = (f"{epoch} {offset}\n" for epoch, offset in entries)
    return f"0\n{len(entries)}\n{''.join(lines)}".encode()


def epochs_in(text: bytes) -> CheckpointEntries | None:
    """Parse leader epochs; None if the text is malformed."""
    entries = _lines(text, fields=2)
    if entries is None:
        return None
    is_increasing = all(
        earlier[0] < later[0] and earlier[1] < later[1] for earlier, later in pairwise(entries)
    )
    return entries if is_increasing and all(min(entry) >= 0 for entry in entries) else None


def prepare(file: File, text: bytes, attempt: int) -> Script[File]:
    """Write and sync the next content of `file` under a temporary name, and return that name.

    A Rename and a SyncDir then install it. `attempt` must be unique among concurrent calls. Raises StorageError.
    """
    temporary = File(f"{file}.{attempt}{TEMPORARY}")
    try:
        ensure((yield Write(temporary, 0, [text])))
        ensure((yield Sync(temporary, NO_ANSWER)))
    except StorageError:
        yield Unlink(temporary)  # a full disk has no room for the remains of attempts
        raise
    return temporary


def replace(file: File, text: bytes, attempt: int) -> Script[None]:
    """Replace a file's content atomically and durably. Raises StorageError."""
    temporary = yield from prepare(file, text, attempt)
    ensure((yield Rename(temporary, file)))
    ensure((yield SyncDir(File(file.rpartition("/")[0]))))


def _lines(text: bytes, fields: int) -> CheckpointEntries | None:
    """Return the last two fields of every entry as numbers; None if the text is malformed."""
    try:
        version, count, *lines = text.decode("ascii").split("\n")
        entries = [line.split(" ") for line in lines[:-1]]
        if version != "0" or int(count) != len(entries) or lines[-1:] != [""]:
            return None
        if any(len(entry) != fields for entry in entries):
            return None
        return [(int(entry[-2]), int(entry[-1])) for entry in entries]
    except ValueError:
        return None
