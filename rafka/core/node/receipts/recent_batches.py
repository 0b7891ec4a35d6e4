"""Keeps the batches that were hashed last, so that the receipt for a new record needs no read of the log."""

from bisect import bisect_right

from rafka.core.log.log import ON_LOOP_BYTES
from rafka.core.record.batch import Batch
from rafka.core.shape import field, mutable


@mutable(repr=False)
class RecentBatches:
    """The newest batches of one replica's hash tree, in the order of their offsets."""

    batches: list[Batch] = field(factory=list)

    def find(self, offset: int) -> Batch | None:
        """Return the batch that has an offset, if it is here."""
        index = bisect_right(self.batches, offset, key=lambda batch: batch[1].base_offset) - 1
        if index < 0:
            return None
        _, header = self.batches[index]
        return self.batches[index] if offset <= header.last_offset else None

    def drop_oldest(self) -> None:
        """Keep only about ON_LOOP_BYTES."""
        size_bytes = 0
        for index in reversed(range(len(self.batches))):
            data, _ = self.batches[index]
            size_bytes += len(data)
            if size_bytes > ON_LOOP_BYTES:
                del self.batches[:index]
                return

    def clear(self) -> None:
        """Forget all batches."""
        self.batches = []
