"""The start offset of each leader epoch, by which a replica finds where its log diverges from the leader's.

Source: KIP-101; Kafka's `LeaderEpochFileCache`.
"""

from bisect import bisect_left, bisect_right

from rafka.speedups import hot


@hot
class Epochs:
    """The leader epoch cache of one log: a list of (epoch, first offset), in which both increase strictly."""

    __slots__ = ("before", "entries")

    def __init__(self) -> None:
        self.entries: list[tuple[int, int]] = []
        self.before = -1
        """The epoch of the last deleted record below all entries; -1: unknown."""

    @property
    @hot
    def latest(self) -> int:
        """The newest epoch; -1 when there is none."""
        return self.entries[-1][0] if self.entries else -1

    def begin(self, epoch: int, offset: int) -> None:
        """Record that `epoch` has a batch at `offset`. Only an epoch above the latest adds an entry."""
        if epoch > self.latest:
            self.truncate(offset)
            self.entries.append((epoch, offset))

    def truncate(self, offset: int) -> None:
        """Forget epochs that began at `offset` or after."""
        while self.entries and self.entries[-1][1] >= offset:
            self.entries.pop()
        if offset == 0:
            self.before = -1

    def advance(self, offset: int) -> None:
        """Drop the entries below `offset`, the new log start offset."""
        epoch = self.at(offset)
        if self.entries and self.entries[0][1] < offset:
            self.before = self.at(offset - 1)
        self.entries = [entry for entry in self.entries if entry[1] > offset]
        if epoch >= 0:
            self.entries.insert(0, (epoch, offset))

    @hot
    def at(self, offset: int) -> int:
        """Return the epoch that the batch at `offset` has, or the next one would have; -1: unknown."""
        if self.entries and offset >= self.entries[-1][1]:
            return self.latest
        index = bisect_right(self.entries, offset, key=_start) - 1
        return self.entries[index][0] if index >= 0 else -1

    def start_of(self, epoch: int, log_end_offset: int) -> int:
        """Return the offset from which no batch has an epoch below `epoch`."""
        index = bisect_left(self.entries, (epoch, -1))
        return self.entries[index][1] if index < len(self.entries) else log_end_offset

    def knows(self, epoch: int) -> bool:
        """Return whether `epoch` has an entry or is the epoch of the last deleted record."""
        return epoch == self.before or any(entry_epoch == epoch for entry_epoch, _ in self.entries)

    @hot
    def end(self, epoch: int, log_end_offset: int) -> tuple[int, int]:
        """Answer OffsetForLeaderEpoch: return the largest epoch <= `epoch` and its end offset; (-1, -1) if unknown."""
        if epoch > self.latest or epoch < 0:
            return -1, -1
        end_offset = log_end_offset
        for entry_epoch, start_offset in reversed(self.entries):
            if entry_epoch <= epoch:
                return entry_epoch, end_offset
            end_offset = start_offset
        return epoch, end_offset  # older than all entries, so it ended at the first entry or earlier


def _start(entry: tuple[int, int]) -> int:
    return entry[1]
