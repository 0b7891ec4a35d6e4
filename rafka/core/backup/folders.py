"""Finds out whose the folders of a store are, from their marks (`store/owners.py`)."""

from rafka.core.backup.catalogue import read_sources
from rafka.core.backup.names import backup_folder, source_of
from rafka.core.backup.reads import ensure_stored, page_of
from rafka.core.effects import GetObject
from rafka.core.events import Loaded
from rafka.core.script import Script
from rafka.core.store.owners import MARK_BYTES_MAX, FolderOwner, marks_of, owner_in


def read_owner(folder: str) -> Script[FolderOwner | None]:
    """Return the cluster that has marked a folder, or None if no mark names one. Raises BackupError."""
    for entry in (yield from page_of(marks_of(folder), "")):
        answer = yield GetObject(entry.name, 0, MARK_BYTES_MAX)
        ensure_stored(answer)
        assert isinstance(answer, Loaded)
        if (owner := owner_in(answer.data)) is not None:
            return owner
    return None


def read_namesakes(cluster_id: str, own_source: str) -> Script[list[str]]:
    """Return the other backups in the store that a cluster with the same id has made. Raises BackupError."""
    unmarked_source = source_of(cluster_id, 0)  # a folder without a backup id may lack a mark too
    namesakes = []
    for source in (yield from read_sources()):
        if source != own_source:
            owner = yield from read_owner(backup_folder(source))
            if source == unmarked_source or (owner is not None and owner.cluster_id == cluster_id):
                namesakes.append(source)
    return namesakes
