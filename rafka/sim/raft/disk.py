"""One replica's disk in the Raft simulation: an election file, and a log with its snapshot.

Each of the two has a queue of operations, which take effect together when a sync completes. An operation's token is
the number by which the replica learns of its completion. A crash keeps any prefix of the pending operations, and a
prefix of the batches of a write; the torn rest would fail its checksum at the next start.
"""

from collections import deque
from collections.abc import Callable

from rafka.core.raft.batch import RaftBatch
from rafka.core.raft.effects import (
    AppendLog,
    DeleteBefore,
    ElectionState,
    ResetLog,
    SaveElection,
    SaveSnapshot,
    Snapshot,
    TruncateLog,
)
from rafka.core.raft.raft import PersistentState
from rafka.core.raft.voters import VoterSet

RaftDiskEffect = AppendLog | TruncateLog | ResetLog | SaveSnapshot | DeleteBefore


class RaftDisk:
    """A replica's durable state, and the operations that wait for a sync."""

    __slots__ = (
        "batches",
        "election",
        "election_flight",
        "elections",
        "end_offset",
        "log_flight",
        "logs",
        "snapshot",
        "voters",
    )

    def __init__(self, voters: VoterSet) -> None:
        self.voters = voters
        """The bootstrap voters."""
        self.election = ElectionState()
        self.batches: list[RaftBatch] = []
        self.snapshot: Snapshot | None = None
        self.end_offset = 0
        """The durable log end offset."""
        self.elections: deque[SaveElection] = deque()
        """The writes of the election file that are not durable yet."""
        self.logs: deque[RaftDiskEffect] = deque()
        """The operations on the log and the snapshot that are not durable yet."""
        self.election_flight = 0
        """The number of `elections` that the running sync covers; 0: no sync is running."""
        self.log_flight = 0
        """The number of `logs` that the running sync covers, or 0 if none is running."""

    def stored(self) -> PersistentState:
        """Return the state that a restart recovers."""
        return PersistentState(self.election, self.snapshot, tuple(self.batches), self.voters)

    def election_done(self) -> int:
        """Complete the running sync of the election file and return its last token."""
        done = self.elections[0]
        for _ in range(self.election_flight):
            done = self.elections.popleft()
        self.election_flight = 0
        self.election = done.election
        return done.token

    def log_done(self) -> int:
        """Complete the running sync of the log and return its last token; 0 if it has none."""
        token = 0
        for _ in range(self.log_flight):
            effect = self.logs.popleft()
            self.perform(effect)
            if not isinstance(effect, DeleteBefore):
                token = effect.token
        self.log_flight = 0
        return token

    def perform(self, effect: RaftDiskEffect) -> None:
        """Make one operation durable."""
        batches = self.batches
        if type(effect) is AppendLog:
            batches += effect.batches
            self.end_offset = batches[-1].end_offset
        elif type(effect) is TruncateLog:
            while batches and batches[-1].end_offset > effect.end_offset:
                batches.pop()
            self.end_offset = effect.end_offset
        elif type(effect) is SaveSnapshot:
            self.snapshot = effect.snapshot
            # The snapshot covers all lower offsets.
            self.end_offset = max(self.end_offset, effect.snapshot.id.end_offset)
        elif type(effect) is ResetLog:
            batches.clear()
            self.end_offset = effect.start_offset
        elif type(effect) is DeleteBefore:
            deleted = 0
            while deleted < len(batches) and batches[deleted].end_offset <= effect.start_offset:
                deleted += 1
            del batches[:deleted]

    def crash(self, draw: Callable[[], float], torn: float) -> None:
        """Drop a random suffix of the pending operations. `torn` is the probability of a partial write."""
        kept = int(draw() * (len(self.elections) + 1))
        for _ in range(kept):
            self.election = self.elections.popleft().election
        kept = int(draw() * (len(self.logs) + 1))
        for _ in range(kept):
            self.perform(self.logs.popleft())
        if self.logs and draw() < torn:
            first = self.logs[0]
            if isinstance(first, AppendLog):
                part = first.batches[: int(draw() * len(first.batches))]
                if part:
                    self.perform(AppendLog(part, 0))
        self.elections.clear()
        self.logs.clear()
        self.election_flight = self.log_flight = 0
        snapshot = self.snapshot
        if snapshot is not None:
            self.end_offset = max(self.end_offset, snapshot.id.end_offset)
