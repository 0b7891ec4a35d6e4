"""A history: the operations that clients invoked and completed, in order, stored as columns of ints.

The written form is JSON lines, one per invocation or completion, shaped as the operations of `jepsen.tests.kafka`;
docs/internals/history.md specifies it. The lines are in event order: a line number serves as the instant, and
`time` is only checked against it. A process is a client with at most one operation in progress, and `f` is the name
of an operation, such as "send" or "poll".

Everything is interned here, once: a partition is an int `key`, and a sent value an int `vid`. A checker then walks
parallel lists and hashes no strings.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from rafka.core.errors import RafkaError

__all__ = ["History", "HistoryError"]

OK: Final = 0
"""The operation took effect and was acknowledged."""
FAIL: Final = 1
"""The operation did not take effect and never will."""
INFO: Final = 2
"""The outcome is indeterminate: a timeout, a lost connection, or the end of the history."""
OUTCOMES: Final = ("ok", "fail", "info")

NEVER: Final = 1 << 62
"""The instant at which an operation without a known end ends: after every line."""
UNKNOWN: Final = -1
"""An offset, sequence, producer or operation that the history does not record."""

Scalar = int | str
Frozen = int | str | float | bool | None | tuple["Frozen", ...]
"""JSON made hashable: lists as tuples, objects as tuples of sorted pairs."""


class HistoryError(RafkaError):
    """A history that cannot be checked. `line` counts from 1, or is 0 if the error concerns the whole history."""

    def __init__(self, line: int, why: str) -> None:
        super().__init__(f"line {line}: {why}" if line else why)
        self.line = line
        self.why = why


class Assignment(NamedTuple):
    """A change, from this line on, of the keys that a process reads.

    `how` is "assign", "subscribe", "rebalance" or "seek". After an assign or subscribe, retained keys keep their
    position. After a rebalance any position is allowed. A seek affects only these keys.
    """

    line: int
    process: int
    how: str
    keys: frozenset[int]


class Commit(NamedTuple):
    """A group's offset for a key, as written or as read back."""

    op: int
    group: str
    key: int
    offset: int


class Watermarks(NamedTuple):
    """Log start offset, last stable offset and high watermark of a key, as one client observed them."""

    op: int
    key: int
    start: int
    stable: int
    high: int


class Call(NamedTuple):
    """An operation on an object, such as a register or a queue."""

    op: int
    f: str
    asked: Frozen
    """Its argument."""
    told: Frozen
    """Its result, or None if it has none."""


class History:
    """A whole history, as groups of parallel lists. The comment above a group names its index:

    - op: an invocation with its completion, numbered in order of invocation;
    - key: a partition, or a list that transactions append to;
    - vid: a value of a key, which was sent or only read (lists with the prefix `v_`);
    - segment: the records of one key that one poll returned, in order (lists with the prefix `s_`).
    """

    def __init__(self) -> None:
        self.lines = 0
        self.allow: frozenset[str] = frozenset()
        """Anomalies that the history's header allows."""
        self.dense: frozenset[int] | None = frozenset()
        """Keys whose every offset holds a record; None is all of them."""
        self.knows_rebalances = False
        """Whether every rebalance is in the history."""
        # By op.
        self.process: list[int] = []
        self.f: list[str] = []
        self.outcome: list[int] = []
        self.begin: list[int] = []
        """The line of the invocation."""
        self.end: list[int] = []
        """The line of the completion, or NEVER if the outcome is unknown."""
        self.began_ns: list[int] = []
        self.ended_ns: list[int] = []
        self.producer: list[int] = []
        self.epoch: list[int] = []
        self.sends: list[Sequence[int]] = []
        """The vids that an op sends, in its order."""
        self.segments: list[range] = []
        """The segments that an op read, in its order."""
        # By key.
        self.keys: list[str] = []
        self.key_of: dict[str, int] = {}
        self.vids: list[dict[Scalar, int]] = []
        # By vid.
        self.v_key: list[int] = []
        self.v_value: list[Scalar] = []
        self.v_op: list[int] = []
        """The op that sent the value, or UNKNOWN."""
        self.v_offset: list[int] = []
        """The offset at which its send was acknowledged, or UNKNOWN."""
        self.v_seq: list[int] = []
        self.early: list[int] = []
        """The vids that were read before they were sent, or were never sent."""
        # By segment.
        self.s_op: list[int] = []
        self.s_key: list[int] = []
        self.s_offsets: list[list[int]] = []
        self.s_vids: list[list[int]] = []
        # Rare events are stored as rows.
        self.rebalanced: dict[int, frozenset[int] | None] = {}
        """op → the keys assigned or revoked while it ran; None: any."""
        self.assignments: list[Assignment] = []
        self.commits: list[Commit] = []
        """Commits of group offsets, alone or within a transaction."""
        self.committed: list[Commit] = []
        """Group offsets as they were read back; offset UNKNOWN is none."""
        self.watermarks: list[Watermarks] = []
        self.holes: dict[int, list[tuple[int, int]]] = {}
        """key → offset ranges [first, last] that are declared to hold no record."""
        self.calls: dict[str, list[Call]] = {}
        """object → operations on it, for the linearizability checker."""
        self.lists = False
        """Whether reads are of whole lists (append, r) and not of logs (send, poll)."""
        self.internal: list[tuple[int, int]] = []
        """(op, key): a list read that contradicts its own transaction's operations."""

    def key(self, name: str) -> int:
        """Intern the name of a partition or object."""
        number = self.key_of.get(name)
        if number is None:
            number = self.key_of[name] = len(self.keys)
            self.keys.append(name)
            self.vids.append({})
        return number
