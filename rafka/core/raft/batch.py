"""Batches of the metadata log. The Raft machine reads only their control records."""

from typing import Any, TypeAlias

from rafka.core.shape import field, value
from rafka.core.types import Buffer

DATA, LEADER_CHANGE, VOTERS, NO_OP = range(4)
KINDS = ("data", "leader-change", "voters", "no-op")


@value
class LeaderChange:
    """The first record of an epoch: its leader and the granting voters (KIP-595, LeaderChangeMessage)."""

    leader_id: int
    voters: tuple[int, ...]
    granting: tuple[int, ...]


Content: TypeAlias = Any
"""A batch's payload by kind: a LeaderChange, a VoterSet, None for NO_OP, or the state machine's DATA."""


@value
class RaftBatch:
    """A batch of the metadata log: records that are appended together.

    Its offset and epoch identify its content in every replica's log (Raft's Log Matching property).
    """

    base_offset: int
    end_offset: int
    """`base_offset` plus the number of records, which is at least 1."""
    epoch: int
    """The epoch of the leader that appended the batch."""
    kind: int
    """DATA, LEADER_CHANGE, VOTERS or NO_OP."""
    content: Content
    data: Buffer | None = field(default=None, init=False, eq=False, repr=False)
    """The cached encoding (`records.encoded`); not part of the batch's identity."""
