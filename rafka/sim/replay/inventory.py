"""Lists a node's files from a snapshot of its in-memory state, for a recording whose start has been deleted.

A log only appends to its files, and the node knows their lengths. The data directory, or a copy of it, therefore
still holds those bytes, even if the files have grown. Files that are replaced whole are small and are regenerated
from the node's state. Newer versions of the rest (the directory's identity, election state, snapshots) are
harmless; snapshots of later offsets are omitted.
"""

from collections.abc import Iterator
from pathlib import Path

from rafka.core.log.directory import IDENTITY
from rafka.core.log.formats.chain import CHAIN, LINK_BYTES
from rafka.core.log.formats.checkpoint import CLEANED_UP_TO, EPOCHS, LOG_START, epochs_text, log_start_text
from rafka.core.log.formats.index import INDEX, OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES, TIME_INDEX
from rafka.core.log.formats.producer_snapshot import SNAPSHOT
from rafka.core.log.log import Log
from rafka.core.log.segment import SUFFIX, Segment, base_offset_of
from rafka.core.node.node import Node
from rafka.core.raft.storage.files import CHECKPOINT, snapshot_named
from rafka.core.raft.storage.quorum_state import NAME as ELECTION

FileContent = int | bytes
"""A file's whole content, or the length of the prefix to read from the data directory."""


def files_of(node: Node, data_dir: str) -> Iterator[tuple[str, FileContent]]:
    """Yield each file of each log of a node. Those of the journal are empty: the segments have the same bytes."""
    if node.partitions.journal is not None:
        yield from ((file.path, b"") for file in node.partitions.journal.files)
    for log in (node.control.partition.log, *(partition.log for partition in node.partitions)):
        for segment in log.segments:
            yield from _segment(segment)
        yield from _small(log)
        yield from _others(log, Path(data_dir) / log.directory)


def _segment(segment: Segment) -> Iterator[tuple[str, FileContent]]:
    """Yield a segment's file and, if they were saved, its two indexes and its file of checksums (the chain)."""
    yield segment.file, segment.size_bytes
    link = segment.saved
    if link is not None:
        stem = segment.file.removesuffix(SUFFIX)
        yield stem + INDEX, link.index_entries * OFFSET_ENTRY_BYTES
        yield stem + TIME_INDEX, link.time_entries * TIME_ENTRY_BYTES
        yield stem + CHAIN, segment.links_saved * LINK_BYTES


def _small(log: Log) -> Iterator[tuple[str, FileContent]]:
    """Yield the checkpoint files of a log, regenerated from its state."""
    if log.log_start_offset > 0:
        yield f"{log.directory}/{LOG_START}", log_start_text(log.directory, log.log_start_offset)
    if log.compaction.first_dirty_offset >= 0:
        yield (
            f"{log.directory}/{CLEANED_UP_TO}",
            log_start_text(log.directory, log.compaction.first_dirty_offset),
        )
    if log.epochs.entries:
        yield f"{log.directory}/{EPOCHS}", epochs_text(log.epochs.entries)


def _others(log: Log, path: Path) -> Iterator[tuple[str, FileContent]]:
    """Yield the files that are taken from the data directory as they are now."""
    if not path.is_dir():
        return
    for file in sorted(path.iterdir()):
        name = file.name
        offset = base_offset_of(name, SNAPSHOT)
        if name.endswith(CHECKPOINT):
            snapshot = snapshot_named(name)
            offset = None if snapshot is None else snapshot.end_offset
        if name in (IDENTITY, ELECTION) or (offset is not None and offset <= log.log_end_offset):
            yield f"{log.directory}/{name}", file.stat().st_size
