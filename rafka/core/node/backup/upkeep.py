"""Deletes what has expired in a backup, and keeps what an operator should know about the backup's folder.

A store may refuse deletions, as one with Object Lock does until an object is old enough. That is no failure of the
backup: the deletion is tried again at the next listing.
"""

from rafka.core.backup.catalogue import Catalogue, expire
from rafka.core.backup.folders import read_namesakes
from rafka.core.backup.names import backup_folder
from rafka.core.backup.reads import BackupError, RefusedDeletion, each_entry
from rafka.core.backup.segments import collect_segments
from rafka.core.events import Entry
from rafka.core.machine import Outbox
from rafka.core.script import Script
from rafka.core.shape import field, mutable


@mutable(repr=False)
class BackupUpkeep:
    """The work that the backup's coordinator does each time it has listed the store, and the results."""

    pinned: dict[str, int] = field(factory=dict)
    """By the name of a restored cluster's pin: the size of the expired segments that it keeps in the store."""
    _refusal: str = ""
    """The store's answer to a deletion that it has refused."""
    _namesakes: list[str] = field(factory=list)
    """The backups of other clusters with this cluster's id."""
    _logged: list[str] = field(factory=list)

    @property
    def notices(self) -> list[str]:
        """Sentences about the things that need an operator's attention, although restore points are made."""
        notices = [
            f"the store also has the backup {source} of another cluster with the same cluster.id: if this cluster "
            f"was formatted by mistake, get the old data back with `rafka restore --source {source}`"
            for source in self._namesakes
        ]
        notices += (
            f"the pin of a restored cluster keeps expired records in the store: if that cluster is gone, delete {pin}"
            for pin in self.pinned
        )
        if self._refusal:
            notices.append(f"expired objects stay until the store allows their deletion: {self._refusal}")
        return notices

    def delete_expired(self, catalogue: Catalogue, oldest_ms: int) -> Script[None]:
        """Delete what no restore to `oldest_ms` or later needs. Raises BackupError."""
        refusal = ""
        pinned: dict[str, int] = {}
        for deletion in (expire(catalogue, oldest_ms), collect_segments(catalogue.source, pinned)):
            try:
                yield from deletion
            except RefusedDeletion as error:
                refusal = refusal or str(error)
        self._refusal, self.pinned = refusal, pinned

    def find_namesakes(self, cluster_id: str, source: str) -> Script[None]:
        """Look for backups of other clusters with the same id."""
        try:
            self._namesakes = yield from read_namesakes(cluster_id, source)
        except BackupError:
            return  # the keys may be limited to this cluster's folder

    def log_news(self, out: Outbox) -> None:
        """Log the notices that the last call has not seen."""
        notices = self.notices
        for notice in notices:
            if notice not in self._logged:
                out.note("warning", "backup needs attention", reason=notice)
        self._logged = notices


def measure(source: str) -> Script[int]:
    """Return the size of all objects of a backup. Raises BackupError."""
    size_bytes = 0

    def add(entry: Entry) -> None:
        nonlocal size_bytes
        size_bytes += entry.size

    yield from each_entry(backup_folder(source), add)
    return size_bytes
