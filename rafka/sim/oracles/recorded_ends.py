"""Checks that a single broker's recovery does not take damage in synced records for a torn write (LO9).

Damage excuses the loss of records, but not their removal by the broker. The record of durable ends says which batches
no crash can have torn, so a recovery that finds damage among them must leave the file alone.
"""

from rafka.core.log.formats.log_ends import LOG_ENDS, decode_entries
from rafka.core.log.log import Log
from rafka.sim.world.disk import SimDisk


class RecordedEnds:
    """The durable ends that a disk had on record right after a crash, and the sizes of its files at that moment."""

    def __init__(self, disk: SimDisk) -> None:
        self._disk = disk
        self._inode = disk.files.get(LOG_ENDS)
        entries = {} if self._inode is None else decode_entries(bytes(self._inode.data))
        self._synced = {identity: end.synced for identity, end in entries.values()}
        self._sizes = {name: len(inode.data) for name, inode in disk.files.items() if inode is not None}

    def synced_end_cut_from(self, log: Log) -> int | None:
        """Return a recovered log's recorded end if the recovery has truncated the log below it, and otherwise None."""
        if self._disk.files.get(LOG_ENDS) is not self._inode or not log.segments:
            return None  # a broker removes a record that it cannot read or update
        synced_end, last_segment = self._synced.get(log.identity, 0), log.segments[-1]
        is_truncated = last_segment.size_bytes < self._sizes.get(last_segment.file, 0)
        return synced_end if is_truncated and log.log_end_offset < synced_end else None
