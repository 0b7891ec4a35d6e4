"""Applies the committed batches and the snapshots of the metadata log to a node's image.

Source: Kafka's `MetadataLoader`.
"""

from rafka.core.message import Message
from rafka.core.metadata.image import Image
from rafka.core.metadata.records import decode
from rafka.core.raft.batch import DATA, RaftBatch
from rafka.core.raft.messages import SnapshotId
from rafka.core.record.builder import records_of
from rafka.core.types import Now


class MetadataLoader:
    """The only writer of a running node's image. Every node applies the same records in log order."""

    def __init__(self, image: Image) -> None:
        self.image = image
        self.last_timestamp_ms = 0
        """The timestamp of the last record in the image, by the clock of the controller that wrote it."""
        self.max_timestamp_ms = 0
        """The latest timestamp of the records that were decoded, for the header of the next snapshot."""
        self._proposals: dict[int, list[Message]] = {}
        """The records of this node's own proposals by base offset, which saves decoding them."""

    def remember_proposal(self, base_offset: int, records: list[Message]) -> None:
        """Keep the records of a batch that this node has appended as the leader."""
        self._proposals[base_offset] = records

    def forget_proposals(self, from_offset: int = 0) -> None:
        """Forget the proposals whose offsets may be given to other records."""
        self._proposals = {
            offset: records for offset, records in self._proposals.items() if offset < from_offset
        }

    def apply(self, batch: RaftBatch, now: Now) -> None:
        """Apply a committed batch. Raises: CorruptRecord."""
        own_records = self._proposals.pop(batch.base_offset, None)
        if own_records is not None:
            self.last_timestamp_ms = now.wall
            for offset, message in enumerate(own_records, batch.base_offset):
                self.image.apply(message, offset)
        elif batch.kind == DATA:
            self.decode_and_apply(batch)
        self.image.offset = batch.end_offset - 1

    def decode_and_apply(self, batch: RaftBatch) -> None:
        """Apply the known records of a data batch. Raises: CorruptRecord."""
        assert batch.data is not None
        for record in records_of(batch.data):
            message = None if record.value is None else decode(record.value)
            if message is not None:
                self.image.apply(message, record.offset)
            if record.timestamp:
                self.last_timestamp_ms = record.timestamp
            self.max_timestamp_ms = max(self.max_timestamp_ms, self.last_timestamp_ms)

    def restore(self, snapshot: SnapshotId, data: bytes) -> None:
        """Replace the image with a snapshot's content. Raises: CorruptRecord."""
        from rafka.core.node.quorum.image_snapshot import restore_image

        self.max_timestamp_ms = restore_image(self.image, snapshot, data)
