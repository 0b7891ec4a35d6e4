"""Reads the SCRAM credentials that `--add-scram` has put into bootstrap.checkpoint (KIP-900)."""

from rafka.core.effects import Read
from rafka.core.errors import CorruptRecord
from rafka.core.events import Entry, Loaded
from rafka.core.message import Message
from rafka.core.node.quorum.bootstrap import formatted
from rafka.core.node.quorum.image_snapshot import snapshot_records
from rafka.core.raft.storage.records import read_snapshot
from rafka.core.raft.voters import NO_VOTERS
from rafka.core.script import Script
from rafka.core.stored.user_scram_credential_record import UserScramCredentialRecord
from rafka.core.types import File


def read_bootstrap_users(entry: Entry) -> Script[list[Message] | str]:
    """Return the credentials, or why the file is unreadable. A file with only feature levels is not read."""
    if entry.size <= len(formatted(NO_VOTERS, 0)[entry.name]):
        return []
    loaded = yield Read(File(entry.name), 0, entry.size)
    if not isinstance(loaded, Loaded):
        return f"{entry.name} cannot be read"
    try:
        records = snapshot_records(read_snapshot(loaded.data))
    except CorruptRecord as error:
        return f"{entry.name} is damaged ({error}): remove it if the cluster has run before, or format again"
    return [record for record in records if isinstance(record, UserScramCredentialRecord)]
