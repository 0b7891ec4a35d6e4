"""Reads a disk's segments as they would be after a replay of its journal.

The journal is a write-ahead log that a broker's logs share, so a batch can be durable there before it is in its
segment. This module shares only the format with the broker's replay, so that it does not repeat that code's bugs.
"""

from rafka.core.log.formats.journal import FRAME, JOURNAL, entries_in, frames_in, id_of
from rafka.core.log.log import Log
from rafka.sim.world.disk import DiskCopy, SimDisk


class JournalReader:
    """A reader of one disk. If `durable`, it sees only what survives any crash; otherwise, what a process would."""

    def __init__(self, disk: SimDisk, *, durable: bool) -> None:
        self._disk = disk
        self._durable = durable
        self._files: dict[str, tuple[int, dict[str, list[tuple[int, bytes]]]]] = {}
        """For each journal file: how far it was read, and its entries by segment."""

    def content(self, segment: str) -> bytearray | None:
        """Return a segment with the journal's entries in place; None if there is no such file."""
        data = self._data(segment)
        if data is None:
            return None
        self._read_on()
        entries = self._entries_of(segment)
        if entries:
            data = bytearray(data)
        for position, written in entries:
            data.extend(bytes(max(0, position - len(data))))
            data[position : position + len(written)] = written
        return data

    def entries(self) -> dict[str, list[tuple[int, bytes]]]:
        """Return the position and the data of every entry, by segment."""
        self._read_on()
        segments = {segment for _, by_segment in self._files.values() for segment in by_segment}
        return {segment: self._entries_of(segment) for segment in sorted(segments)}

    def _entries_of(self, segment: str) -> list[tuple[int, bytes]]:
        return [entry for _, by_segment in self._files.values() for entry in by_segment.get(segment, ())]

    def _data(self, name: str) -> bytearray | None:
        if self._durable:
            return self._disk.durable(name)
        inode = self._disk.files.get(name)
        return None if inode is None else inode.data

    def _read_on(self) -> None:
        """Read the new frames. A file whose removal has begun no longer counts, because a crash may complete that."""
        previous_files, self._files = self._files, {}
        for name in self._disk.names_in(JOURNAL):
            data, file_id = self._data(name), id_of(name)
            if data is None or file_id is None:
                continue
            end, by_segment = previous_files.get(name, (0, {}))
            start, unread = end, bytes(data[end:])
            for position, body in frames_in(unread, file_id):
                end = start + position + FRAME.size + len(body)
                for segment, segment_position, written in entries_in(body):
                    by_segment.setdefault(segment, []).append((segment_position, bytes(written)))
            self._files[name] = end, by_segment


def is_journal_file(name: str) -> bool:
    """Whether a path is in the journal's directory."""
    return name.startswith(f"{JOURNAL}/")


def replayed_copy(copy: DiskCopy) -> DiskCopy:
    """Return a disk's files with the journal's entries moved into their segments."""
    disk = SimDisk()
    disk.hold(copy)
    reader, files = JournalReader(disk, durable=False), dict(copy)
    for name in copy:
        if (content := reader.content(name)) is not None:
            files[name] = b"" if is_journal_file(name) else bytes(content)
    return files


def written_bytes(disk: SimDisk, log: Log, file: str) -> bytearray:
    """Return the content of a running log's segment: the file, and then the batches that are still in memory."""
    inode = disk.files.get(file)
    data = bytearray() if inode is None else inode.data
    buffer = log.head.buffer
    if buffer is None or buffer.segment.file != file or len(data) < buffer.start:
        return data
    return data[: buffer.start] + b"".join(buffer.batches)
