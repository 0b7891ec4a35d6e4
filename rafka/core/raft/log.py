"""The metadata log as a replica holds it: batches, epochs, voter sets, and how much of it is durable.

Only this file tracks durability. `flush` submits the appends once per turn, with a token that the storage
acknowledges later. `durable_offset` never exceeds `end_offset`, and grows only by `synced`. If an append is
truncated during its sync, it counts only up to the truncation point: otherwise its acknowledgement would declare
the new batches at the same offsets durable before they are.

The log begins at `start_offset`, where a snapshot ends, or at 0. Batches are kept in memory: metadata is small, and
snapshots replace old batches.
Source: Kafka's `RaftLog`, `KafkaRaftLog`; KIP-101 (epochs), KIP-630 (snapshots).
"""

from bisect import bisect_left, bisect_right
from collections import deque

from rafka.core.raft.batch import DATA, VOTERS, RaftBatch
from rafka.core.raft.effects import AppendLog, DeleteBefore, RaftEffect, ResetLog, Snapshot, TruncateLog
from rafka.core.raft.voters import VoterHistory, VoterSet
from rafka.core.shape import evolve, field, mutable


@mutable
class RaftLog:
    """A replica's log in memory, with its latest snapshot."""

    out: list[RaftEffect]
    """The replica's list of effects, to which the log adds its disk operations."""
    batches: list[RaftBatch] = field(factory=list)
    bases: list[int] = field(factory=list)
    """The base offset of each batch, for binary search."""
    epochs: list[tuple[int, int]] = field(factory=list)
    """Each epoch in the log with its start offset, in order."""
    voters: VoterHistory = field(factory=VoterHistory)
    snapshot: Snapshot | None = None
    """The latest durable snapshot."""
    start_offset: int = 0
    end_offset: int = 0
    last_epoch: int = 0
    """The epoch of the last batch, or else of the snapshot; 0 with neither."""
    durable_offset: int = 0
    handed_offset: int = 0
    """The end offset of the batches submitted to the disk."""
    token: int = 0
    """The last token issued for a disk operation. Tokens start at 1."""
    pending: deque[list[int]] = field(factory=deque)
    """Each unacknowledged token, with the end offset that it makes durable."""
    forgotten_offset: int = 0
    """The end of the batches whose bytes `forget_bytes` has dropped."""

    # ---- appends ---------------------------------------------------------------------------------

    def append(self, batch: RaftBatch) -> None:
        """Append a batch in memory; `flush` writes it."""
        assert batch.base_offset == self.end_offset
        assert batch.epoch >= self.last_epoch, "epochs never go back in a log"
        self.batches.append(batch)
        self.bases.append(batch.base_offset)
        if not self.epochs or self.epochs[-1][0] != batch.epoch:
            self.epochs.append((batch.epoch, batch.base_offset))
        if batch.kind == VOTERS:
            self.voters.add(batch.base_offset, batch.content)
        self.end_offset = batch.end_offset
        self.last_epoch = batch.epoch

    def flush(self) -> None:
        """Submit all batches since the last flush as one write."""
        if self.handed_offset == self.end_offset:
            return
        first = self._index(self.handed_offset)
        self.handed_offset = self.end_offset
        self.out.append(AppendLog(tuple(self.batches[first:]), self.next_token(self.end_offset)))

    def next_token(self, end_offset: int) -> int:
        """Issue a token whose acknowledgement makes the log durable below end_offset."""
        self.token += 1
        self.pending.append([self.token, end_offset])
        return self.token

    def synced(self, token: int) -> None:
        """Acknowledge all tokens up to this one."""
        pending = self.pending
        while pending and pending[0][0] <= token:
            end_offset = pending.popleft()[1]
            self.durable_offset = max(self.durable_offset, end_offset)
        assert self.durable_offset <= self.handed_offset <= self.end_offset

    # ---- truncation ------------------------------------------------------------------------------

    def truncate(self, end_offset: int) -> None:
        """Remove every batch from end_offset on, including a batch that spans it."""
        assert end_offset >= self.start_offset
        kept = bisect_right(self.bases, end_offset)
        if kept and self.batches[kept - 1].end_offset > end_offset:
            kept -= 1
        del self.batches[kept:], self.bases[kept:]
        self._end_at(self.batches[-1].end_offset if self.batches else self.start_offset)

    def _end_at(self, end_offset: int) -> None:
        """Update all state that depends on the log end offset."""
        self.end_offset = end_offset
        while self.epochs and self.epochs[-1][1] >= end_offset:
            self.epochs.pop()
        self.last_epoch = self.epochs[-1][0] if self.epochs else self._epoch_before()
        self.voters.cut(end_offset)
        self.durable_offset = min(self.durable_offset, end_offset)
        for entry in self.pending:
            entry[1] = min(entry[1], end_offset)
        if self.handed_offset > end_offset:
            self.handed_offset = end_offset
            self.out.append(TruncateLog(end_offset, self.next_token(end_offset)))

    def _epoch_before(self) -> int:
        return self.snapshot.id.epoch if self.snapshot is not None and self.start_offset > 0 else 0

    def reset_to(self, snapshot: Snapshot) -> None:
        """Empty the log and restart it after a durable snapshot."""
        self.snapshot = snapshot
        end_offset = snapshot.id.end_offset
        self.batches.clear()
        self.bases.clear()
        self.epochs.clear()
        self.pending.clear()
        self.voters.restart(snapshot.voters)
        self.start_offset = self.end_offset = self.handed_offset = end_offset
        self.last_epoch = snapshot.id.epoch
        self.durable_offset = end_offset
        self.out.append(ResetLog(end_offset, self.next_token(end_offset)))

    def begin_after(self, snapshot: Snapshot) -> None:
        """Drop the log prefix that a durable snapshot covers."""
        start_offset = snapshot.id.end_offset
        assert self.start_offset <= start_offset <= self.end_offset
        self.snapshot = snapshot
        gone = bisect_right(self.bases, start_offset - 1)
        del self.batches[:gone], self.bases[:gone]
        covering = bisect_right(self.epochs, start_offset, key=_start)
        if covering:
            epoch, start = self.epochs[covering - 1]
            self.epochs[:covering] = [(epoch, max(start, start_offset))]
        if self.epochs and not self.batches:
            self.epochs.clear()
        self.start_offset = start_offset
        self.voters.begin(start_offset)
        self.out.append(DeleteBefore(start_offset))

    def forget_bytes(self, applied_offset: int) -> None:
        """Drop the bytes of the snapshot, and of the data batches that are applied and durable.

        Only a replica from which no other can fetch may do that. For a broker, these bytes would be as large as its
        whole metadata image.
        """
        if self.snapshot is not None and self.snapshot.data:
            self.snapshot = evolve(self.snapshot, data=b"")
        end_offset = min(applied_offset, self.durable_offset)
        if end_offset > self.forgotten_offset:
            for index in range(
                bisect_left(self.bases, self.forgotten_offset), bisect_left(self.bases, end_offset)
            ):
                if self.batches[index].kind == DATA:
                    self.batches[index] = evolve(self.batches[index])  # a copy lacks the bytes
            self.forgotten_offset = end_offset

    # ---- reading ---------------------------------------------------------------------------------

    def read(self, offset: int, batches_max: int, end_offset: int | None = None) -> tuple[RaftBatch, ...]:
        """Return at most `batches_max` batches from `offset`, none ending after end_offset."""
        first = self._index(offset)
        batches = self.batches[first : first + batches_max]
        if end_offset is not None:
            batches = [batch for batch in batches if batch.end_offset <= end_offset]
        return tuple(batches)

    def _index(self, offset: int) -> int:
        """Return the index of the batch that starts at `offset`; the number of batches at the log end."""
        index = bisect_right(self.bases, offset - 1)
        assert index == len(self.bases) or self.bases[index] == offset
        return index

    def is_batch_end(self, offset: int) -> bool:
        """Whether an offset is a batch boundary or the log start offset."""
        if offset in (self.end_offset, self.start_offset):
            return True
        index = bisect_right(self.bases, offset - 1)
        return index < len(self.bases) and self.bases[index] == offset

    def epoch_at(self, offset: int) -> int:
        """Return the epoch of the record before `offset`, which the log, or its snapshot, must hold."""
        index = bisect_right(self.bases, offset - 1)
        return self.batches[index - 1].epoch if index else self._epoch_before()

    def end_of_epoch(self, epoch: int) -> tuple[int, int]:
        """Return the largest epoch of the log that is at most `epoch`, and where it ends (KIP-595, KIP-101)."""
        index = bisect_right(self.epochs, epoch, key=_epoch)
        end = self.epochs[index][1] if index < len(self.epochs) else self.end_offset
        if index == 0:
            return self._epoch_before(), self.start_offset
        return self.epochs[index - 1][0], end

    def voters_at(self, end_offset: int) -> VoterSet:
        """Return the voter set in effect at `end_offset`."""
        return self.voters.at(end_offset)

    def check(self) -> None:
        """Assert every invariant."""
        assert 0 <= self.start_offset <= self.durable_offset <= self.handed_offset <= self.end_offset
        assert self.bases == [batch.base_offset for batch in self.batches]
        assert self.start_offset == 0 or self.snapshot is not None
        offset = self.start_offset
        for batch in self.batches:
            assert batch.base_offset == offset
            offset = batch.end_offset
        assert offset == self.end_offset
        assert self.epochs == sorted(set(self.epochs))
        assert self.voters.latest_offset < self.end_offset or self.voters.latest_offset == -1


def _epoch(entry: tuple[int, int]) -> int:
    return entry[0]


def _start(entry: tuple[int, int]) -> int:
    return entry[1]
