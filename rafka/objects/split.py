"""Joins a cluster's live store and the separate store of its backup, so that a broker sees a single store."""

from collections.abc import Iterator, Sequence

from rafka.core.backup.names import ROOT
from rafka.core.events import Entry
from rafka.objects.store import ObjectStore


class SplitStore:
    """An `ObjectStore` that keeps the folder of backups in one store, and all other objects in another.

    Names are the same as in a single store, so the backup's store can be read without the live one.
    """

    def __init__(self, live: ObjectStore, backup: ObjectStore) -> None:
        self.live = live
        self.backup = backup

    def put(self, name: str, chunks: Iterator[bytes], size: int, *, is_exclusive: bool) -> None:
        """Store an object."""
        self._store_of(name).put(name, chunks, size, is_exclusive=is_exclusive)

    def get(self, name: str, position: int, length: int) -> bytes:
        """Read a range."""
        return self._store_of(name).get(name, position, length)

    def delete(self, names: Sequence[str]) -> Sequence[str]:
        """Delete objects; return the names that may still be there."""
        undeleted: list[str] = []
        for store in (self.live, self.backup):
            if names_in_store := [name for name in names if self._store_of(name) is store]:
                undeleted += store.delete(names_in_store)
        return undeleted

    def entries(self, folder: str, after: str, count: int) -> list[Entry]:
        """List the objects below a folder. The folder "" stands for the whole live store."""
        return self._store_of(folder).entries(folder, after, count)

    def _store_of(self, name: str) -> ObjectStore:
        return self.backup if name.partition("/")[0] == ROOT else self.live
