"""The wall clock of a node in a cluster: the host's clock, corrected if a majority of the nodes disagree with it.

Each heartbeat carries the broker's wall time, and the response says how far that is ahead of the majority
(`metadata/nodes/clock_majority.py`). From then on the node tracks the majority's time with its monotonic clock, and
clamps the wall time of every turn to within APART_MS of it. A clock that is hours off, from the start or after a
jump, therefore neither rejects nor deletes records, and no leader has to move. The correction lasts until the clock
is right, even if no more responses arrive.

A controller without the broker role sends no heartbeats. While it is active, it compares its clock itself, and
timestamps metadata with the corrected time.

After a host resumes from suspend, its wall clock has jumped forward and its monotonic clock has not. After a forward
jump the node therefore trusts the host's clock until the next heartbeat, which it sends at once.

Without a majority the clock is not corrected, and the node logs an error. Apache Kafka's controllers do not compare
clocks, but the timestamps of their records reveal skew at start-up. Standby controllers use the same check.
"""

from typing import Final

from rafka.core.machine import Outbox
from rafka.core.metadata.nodes.clock_majority import APART_MS, reading_of
from rafka.core.shape import mutable
from rafka.core.types import MonoNs, Now, WallMs
from rafka.speedups import hot

WRONG: Final = "clock is wrong"
APART: Final = "clocks are apart"
RIGHT: Final = "clock is right again"
REASONS: Final = {
    WRONG: "most nodes agree on another time: set this machine's clock; until then this node goes by theirs",
    APART: "it differs from the controller's, and nobody says which is right: set the one that is wrong; "
    "by it records are refused, and deleted when they are old",
}
GRACE_NS: Final = 60_000_000_000
"""How long a majority may be missing before skew is logged: nodes start one after another."""


@hot
@mutable(repr=False)
class ClusterClock:
    """The wall clock of one node, corrected by the majority of the cluster."""

    out: Outbox
    has_leapt: bool = False
    """Whether the host's clock has jumped forward, so that a heartbeat is due at once."""
    _own: Now = Now(MonoNs(0), WallMs(0))
    """The host's clocks in this turn."""
    _taken: Now = Now(MonoNs(0), WallMs(0))
    """The corrected time of this turn."""
    _reading: int = 0
    """The wall clock's reading in this turn: its offset from the monotonic clock, in ms (`reading_of`).

    A reading stays the same as time passes, so readings from different moments can be compared.
    """
    _told: int | None = None
    """The reading sent in the last heartbeat; None if there was none, or a jump has invalidated it."""
    _others: int | None = None
    """The reading on which most clocks agree; None: not known."""
    _undecided_since: MonoNs | None = None
    """Since when this clock has differed from the controller's without a majority that says which is right."""
    _said: str | None = None
    """The last logged problem, until it is resolved."""

    @hot
    def take(self, host_time: Now) -> Now:
        """Return the corrected time for the host's time. It is constant within a turn."""
        if host_time is self._own:
            return self._taken
        previous_reading, self._reading = self._reading, reading_of(host_time.wall, host_time)
        self._own = self._taken = host_time
        if self._others is None:
            return host_time
        if self._reading - previous_reading > APART_MS:
            self._others = self._told = None
            self.has_leapt = True
            return host_time
        clamped = min(max(self._reading, self._others - APART_MS), self._others + APART_MS)
        if clamped != self._reading:
            self._taken = Now(host_time.mono, WallMs(host_time.wall + clamped - self._reading))
        return self._taken

    @property
    def correction_ms(self) -> int:
        """How far the corrected time is ahead of the host's clock."""
        return self._taken.wall - self._own.wall

    def tell(self) -> int:
        """Return the uncorrected wall time for a heartbeat, in ms."""
        self.has_leapt = False
        self._told = self._reading
        return self._own.wall

    def compared(self, ahead_ms: int, *, agree: bool) -> None:
        """Apply a heartbeat response, which says that this clock is `ahead_ms` ahead.

        `agree` is true if the difference is to a majority of the nodes, and false if it is only to the controller.
        """
        if self._told is None:
            return
        is_apart = abs(ahead_ms) > APART_MS
        if agree:
            self._others = self._told - ahead_ms
            self._undecided_since = None
            if is_apart:
                self._log_once(WRONG, ahead_ms)
            elif self._said is not None and abs(ahead_ms) <= APART_MS // 2:
                self.out.note("info", RIGHT)
                self._said = None
        elif is_apart:
            if self._undecided_since is None:
                self._undecided_since = self._own.mono
            if self._own.mono - self._undecided_since >= GRACE_NS:
                self._log_once(APART, ahead_ms)

    def dated(self, by_controller_ms: int) -> None:
        """Check the clock against the timestamp of a new metadata record, unless heartbeats have compared it."""
        ahead_ms = self._own.wall - by_controller_ms
        if self._others is None and self._undecided_since is None and abs(ahead_ms) > APART_MS:
            self._log_once(APART, ahead_ms)

    def _log_once(self, name: str, ahead_ms: int) -> None:
        """Log a problem once. A missing majority is not logged for a clock that is known to be wrong."""
        if self._said not in (name, WRONG):
            self.out.note("error", name, reason=REASONS[name], ahead_s=(ahead_ms + 500) // 1000)
            self._said = name
