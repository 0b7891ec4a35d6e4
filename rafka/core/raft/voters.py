"""Replica keys, voter sets, and the history of voter sets that the log holds (KIP-853).

A voter is an id and the id of the directory it votes from: a node that comes back with a new disk has a new
directory id, is no voter any more, and so cannot vote a second time in an epoch whose vote it has lost.

A voter set is a control record in the log. The newest one takes effect when it is appended, before it is
committed (Raft dissertation §4.1), so the history follows the log: it grows with it and is truncated too. Two
sets that follow one another differ in one voter, so their majorities overlap. Source: KIP-853; Kafka's
`ReplicaKey`, `VoterSet`, `VoterSetHistory`.
"""

from collections.abc import Iterable
from typing import NamedTuple

from rafka.core.shape import field, mutable, value

NO_OFFSET = -1
"""The offset of the bootstrap voter set, which precedes the log."""


class ReplicaKey(NamedTuple):
    """A replica: its node id, and the id of its log directory (16 bytes)."""

    id: int
    directory_id: bytes


@value
class VoterEndpoint:
    """A voter's listener: name, host and port."""

    name: str
    host: str
    port: int


@value
class Voter:
    """A voter with its endpoints and its inclusive range of kraft.version levels."""

    key: ReplicaKey
    endpoints: tuple[VoterEndpoint, ...] = ()
    kraft_version_min: int = 0
    kraft_version_max: int = 1


class VoterSet:
    """Voters by id, in the order of their ids; never changed, only replaced by another set."""

    __slots__ = ("keys", "majority", "voters")

    def __init__(self, voters: Iterable[Voter]) -> None:
        self.voters = {voter.key.id: voter for voter in sorted(voters, key=_key)}
        self.keys = [voter.key for voter in self.voters.values()]
        self.majority = len(self.voters) // 2 + 1
        """The size of the smallest majority."""

    def __len__(self) -> int:
        return len(self.voters)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, VoterSet) and self.voters == other.voters

    __hash__ = None  # type: ignore[assignment]  # compared by content

    def __repr__(self) -> str:
        return f"VoterSet({', '.join(str(voter_id) for voter_id in self.voters)})"

    def has(self, key: ReplicaKey) -> bool:
        """Whether this replica, with this directory, is one of the voters."""
        voter = self.voters.get(key.id)
        return voter is not None and voter.key == key

    def key_of(self, voter_id: int) -> ReplicaKey | None:
        """Return the key of the voter with this id."""
        voter = self.voters.get(voter_id)
        return None if voter is None else voter.key

    def adding(self, voter: Voter) -> "VoterSet":
        """Return the set with one more voter, whose id no other has."""
        assert voter.key.id not in self.voters, "an id votes once"
        return VoterSet([*self.voters.values(), voter])

    def removing(self, key: ReplicaKey) -> "VoterSet":
        """Return the set without one of its voters."""
        assert self.has(key)
        return VoterSet(voter for voter in self.voters.values() if voter.key != key)

    def updating(self, voter: Voter) -> "VoterSet":
        """Return the set with one voter's entry replaced."""
        assert self.has(voter.key)
        return VoterSet(voter if existing.key == voter.key else existing for existing in self.voters.values())

    def overlaps(self, other: "VoterSet") -> bool:
        """Whether every majority of this set shares a voter with every majority of the other."""
        both = sum(other.has(key) for key in self.keys)
        # The most disjoint majorities first take the voters that only one set has.
        here = self.majority - (len(self) - both)
        there = other.majority - (len(other) - both)
        return max(here, 0) + max(there, 0) > both


def _key(voter: Voter) -> ReplicaKey:
    return voter.key


def majority_offset(offsets: list[int]) -> int:
    """Return the largest offset that a majority has reached. `offsets` must not be empty."""
    return sorted(offsets, reverse=True)[len(offsets) // 2]


NO_VOTERS = VoterSet(())


@mutable
class VoterHistory:
    """The voter sets of the log, each at the offset of its record; the first may come from before the log."""

    entries: list[tuple[int, VoterSet]] = field(factory=lambda: [(NO_OFFSET, NO_VOTERS)])

    @property
    def latest(self) -> VoterSet:
        """Return the voter set in effect."""
        return self.entries[-1][1]

    @property
    def latest_offset(self) -> int:
        """Return the offset of the latest voter record; NO_OFFSET if there is none."""
        return self.entries[-1][0]

    def at(self, end_offset: int) -> VoterSet:
        """Return the voter set in effect for a log that ends at `end_offset`."""
        return next(voters for offset, voters in reversed(self.entries) if offset < end_offset)

    def add(self, offset: int, voters: VoterSet) -> None:
        """Append the voter set of the record at `offset`."""
        assert offset > self.latest_offset
        self.entries.append((offset, voters))

    def cut(self, end_offset: int) -> None:
        """Drop the sets from `end_offset` on; the initial set stays."""
        while len(self.entries) > 1 and self.entries[-1][0] >= end_offset:
            self.entries.pop()

    def begin(self, start_offset: int) -> None:
        """Drop the sets that were superseded before `start_offset`."""
        while len(self.entries) > 1 and self.entries[1][0] < start_offset:
            del self.entries[0]

    def restart(self, voters: VoterSet) -> None:
        """Reset the history to a snapshot's voter set."""
        self.entries[:] = [(NO_OFFSET, voters)]
