"""Small text files that are replaced whole: the log start offset, and the leader epochs.

Both are Kafka's checkpoint format, lines that end in LF: a version (0), the number of entries, then one entry
a line, its fields separated by a space:

    log-start-offset-checkpoint    topic, partition, offset
    cleaner-offset-checkpoint      topic, partition, offset
    removal-offset-checkpoint      topic, partition, offset
    leader-epoch-checkpoint        leader epoch, the first offset of that epoch
    erasure-checkpoint             two entries with the fields of `ErasureProgress`

The log start offset is Kafka's file for a whole data directory with the one entry of this log, kept in the
log's own directory: so a log depends on no other. Replacing is crash-safe: the new text is written beside the
old and synced before it takes its name. Source: Kafka's `CheckpointFile`, `LeaderEpochCheckpointFile`.
"""

from itertools import pairwise
from typing import NamedTuple

from rafka.core.effects import Rename, Sync, SyncDir, Unlink, Write
from rafka.core.errors import StorageError
from rafka.core.log.directory import ensure, entries_of
from rafka.core.log.formats.chain import CHAIN
from rafka.core.script import Script
from rafka.core.types import NO_ANSWER, File

LOG_START = "log-start-offset-checkpoint"
CLEANED_UP_TO = "cleaner-offset-checkpoint"
REMOVED_UP_TO = "removal-offset-checkpoint"
ERASED_UP_TO = "erasure-checkpoint"
EPOCHS = "leader-epoch-checkpoint"
TEMPORARY = ".tmp"
"""The suffix of files that are being written. Recovery deletes them."""

CheckpointEntries = list[tuple[int, int]]


class ErasureProgress(NamedTuple):
    """No file of a log has records below `offset` that the topic's first `erasures` cover. mark: of that list.

    is_final: the batch at the offset is of a later epoch, so no more covered ones can follow.
    """

    erasures: int
    mark: int
    offset: int
    is_final: bool


def progress_text(progress: ErasureProgress) -> bytes:
    """Write the progress of erasure."""
    return epochs_text([(progress.erasures, progress.mark), (progress.offset, int(progress.is_final))])


def progress_in(text: bytes) -> ErasureProgress | None:
    """Parse the progress of erasure; None if the text is malformed."""
    found = _lines(text, fields=2)
    if found is None or len(found) != 2:
        return None
    return ErasureProgress(*found[0], found[1][0], is_final=found[1][1] == 1)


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
    found = _lines(text, fields=2)
    if found is None:
        return None
    grows = all(a[0] < b[0] and a[1] < b[1] for a, b in pairwise(found))
    return found if grows and all(min(entry) >= 0 for entry in found) else None


def prepare(file: File, text: bytes, attempt: int) -> Script[File]:
    """Write and sync the next content of `file` under a temporary name. A Rename and a SyncDir then install it.

    attempt: unique among concurrent calls. Raises StorageError.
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


def forget(directory: File) -> Script[None]:
    """Remove the chains and offset checkpoints of a log that Kafka may have changed. Raises StorageError.

    Recovery then reads all its batches.
    """
    entries = (yield from entries_of(directory)) or []
    suffixes = (CHAIN, LOG_START, CLEANED_UP_TO, REMOVED_UP_TO, ERASED_UP_TO)
    stale = [one.name for one in entries if one.name.endswith(suffixes)]
    for name in stale:
        ensure((yield Unlink(File(f"{directory}/{name}"))))
    if stale:
        ensure((yield SyncDir(directory)))


def _lines(text: bytes, fields: int) -> CheckpointEntries | None:
    """Read the last two fields of every entry."""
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
