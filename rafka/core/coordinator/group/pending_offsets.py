"""The offsets of open transactions, which become a group's committed offsets when the commit marker arrives
(KIP-447).

Of a partition's committed offsets, the last one in the log counts, in whichever order their transactions end.
Compaction keeps that same record. Source: Kafka's `OffsetMetadataManager`.
"""

from rafka.core.record.marker import TransactionMarker
from rafka.core.shape import field, mutable
from rafka.core.stored.offset_commit_value import OffsetCommitValue

OffsetKey = tuple[str, int]
"""A topic's name and a partition's index."""


@mutable
class PendingOffsets:
    """The pending offsets of one shard."""

    of: dict[str, dict[OffsetKey, dict[int, OffsetCommitValue | None]]] = field(factory=dict)
    """The offsets by group, partition and producer id, in log order. None means that a later offset is committed."""
    _by_producer: dict[int, dict[tuple[str, OffsetKey], None]] = field(factory=dict)

    def has(self, group_id: str, key: OffsetKey) -> bool:
        """Whether an open transaction has an offset for a partition."""
        return key in self.of.get(group_id, ())

    def add(self, producer_id: int, group_id: str, key: OffsetKey, offset: OffsetCommitValue) -> None:
        """Apply a transactional record."""
        offsets = self.of.setdefault(group_id, {}).setdefault(key, {})
        offsets.pop(producer_id, None)
        offsets[producer_id] = offset
        self._by_producer.setdefault(producer_id, {})[group_id, key] = None

    def supersede(self, group_id: str, key: OffsetKey) -> None:
        """Void the pending offsets of a partition, which stays unstable until their transactions end."""
        self.of[group_id][key] = dict.fromkeys(self.of[group_id][key])

    def remove(self, group_id: str, key: OffsetKey) -> None:
        """Drop the pending offsets of a partition."""
        del self.of[group_id][key]
        if not self.of[group_id]:
            del self.of[group_id]

    def end(self, marker: TransactionMarker) -> list[tuple[str, OffsetKey, OffsetCommitValue]]:
        """Apply a marker, and return the offsets that it commits."""
        producer_id = marker.producer.producer_id
        committed = []
        for group_id, key in self._by_producer.pop(producer_id, ()):
            if not self.has(group_id, key):
                continue
            offsets = self.of[group_id][key]
            if marker.is_commit and (offset := offsets.get(producer_id)) is not None:
                committed.append((group_id, key, offset))
                # Pending offsets that are earlier in the log must not replace this one when their transactions
                # commit.
                producers = list(offsets)
                offsets.update(dict.fromkeys(producers[: producers.index(producer_id)]))
            offsets.pop(producer_id, None)
            if not offsets:
                self.remove(group_id, key)
        return committed
