"""The objects by which a store says whose each of its folders is.

A cluster has up to two folders in a store. It stores a small object, called a *mark*, for each of them:

    folder              mark
    segments/<home>     owners/<home>/<nonce>
    backups/<source>    backups/<source>/owners/<nonce>

The nonce is a random number, which the cluster's metadata records (`metadata/configs/store_marks.py`). A store that
has the object with that nonce is the cluster's store, whatever its URL. Only the existence of a mark is checked. Its
content, a JSON object, is for operators. A folder may have further marks, from brokers whose nonce was not chosen.
"""

import json
from typing import Final, NamedTuple

OWNERS: Final = "owners"
MARK_BYTES_MAX: Final = 4096


class FolderOwner(NamedTuple):
    """The content of a mark."""

    cluster_id: str
    marked_ms: int
    """When the cluster marked the folder. This tells two clusters with the same id apart."""

    def encode(self) -> bytes:
        """Return the bytes of the mark."""
        return json.dumps(self._asdict()).encode()


def owner_in(data: bytes) -> FolderOwner | None:
    """Decode a mark. Returns None for other content, such as that of a mark which an operator has created."""
    try:
        fields = json.loads(data)
        return FolderOwner(str(fields["cluster_id"]), int(fields["marked_ms"]))
    except (ValueError, KeyError, TypeError):
        return None


def marks_of(folder: str) -> str:
    """Return the folder that has the marks of a cluster's folder.

    A backup's marks are inside the backup, because it may have a store of its own.
    """
    root, _, folder_id = folder.partition("/")
    return f"{OWNERS}/{folder_id}" if root == "segments" else f"{folder}/{OWNERS}"
