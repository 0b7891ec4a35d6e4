"""Converts between the metadata image and a Raft snapshot (KIP-630)."""

from rafka.core.message import Message
from rafka.core.metadata.image import Image
from rafka.core.metadata.records import decode, encode
from rafka.core.metadata.snapshot import records_of_image, restore
from rafka.core.raft.messages import SnapshotId
from rafka.core.raft.storage.records import ParsedSnapshot, read_snapshot, snapshot_bytes
from rafka.core.raft.voters import VoterSet
from rafka.core.record.builder import records_of


def encode_image(image: Image, epoch: int, voters: VoterSet, *, contained_ms: int, wall_ms: int) -> bytes:
    """Encode the image as a snapshot. `contained_ms` is the timestamp of the last record that it covers."""
    records = (encode(record) for record in records_of_image(image))
    return snapshot_bytes(records, epoch, voters, contained_ms=contained_ms, wall_ms=wall_ms)


def restore_image(image: Image, snapshot: SnapshotId, data: bytes) -> int:
    """Restore the image from a snapshot, and return its last covered timestamp. Raises: CorruptRecord."""
    parsed = read_snapshot(data)
    restore(image, snapshot_records(parsed), snapshot.end_offset - 1)
    return parsed.contained_ms


def snapshot_records(read: ParsedSnapshot) -> list[Message]:
    """Return the known records of a snapshot. Raises: CorruptRecord."""
    values = [
        record.value for view, _ in read.batches for record in records_of(view) if record.value is not None
    ]
    return [message for value in values if (message := decode(value)) is not None]
