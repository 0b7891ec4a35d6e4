"""Switches on a node's protection against leaps of the wall clock, logs the leaps, and remembers them across restarts.

`core/expiry_clock.py` has the rules. The file CLOCK_FILE in the data directory holds the wall time at which the node
last ran, and the state of its last leap. The file is only a hint: if it is missing or damaged, the node trusts its
clock, and if it is stale, for example because Apache Kafka has run in between, deletions are delayed once. It is
therefore overwritten in place, and never synced.
"""

from struct import Struct
from typing import Final
from zlib import crc32

from rafka.core.effects import Write
from rafka.core.machine import Outbox
from rafka.core.script import Script, run
from rafka.core.shape import mutable
from rafka.core.types import File, MonoNs, Now

CLOCK_FILE: Final = File(".clock")
SAVE_INTERVAL_NS: Final = 300_000_000_000
"""Well below `LEAP_MS`, so that a quick restart after a crash is not taken for a leap."""
_STATE: Final = Struct(">qqq")
"""The wall time of the write, `ExpiryClock.leap_ms` and `ExpiryClock.leapt_at_ms`. A CRC-32 follows."""
LEAPT: Final = "clock leapt ahead"
CAUGHT_UP: Final = "expiry follows the clock again"
_ADVICE: Final = (
    "the clock was set ahead, or the node was down or suspended; "
    "deletions by age are delayed, so correct the clock now if it is wrong"
)


@mutable(repr=False)
class ClockGuard:
    """Connects the node's `ExpiryClock` to its setting, its file and the log output."""

    out: Outbox
    grace_ms: int
    saved: bytes
    """The content of the file at the start."""
    _is_saving: bool = False
    _has_ended: bool = False

    def __attrs_post_init__(self) -> None:
        self.out.alarms.set(self._begin, MonoNs(0))

    def _begin(self, now: Now) -> None:
        """Restore the clock. This runs in the node's first turn, before any log is open."""
        clock = self.out.expiry_clock
        clock.grace_ms = self.grace_ms
        clock.on_change = self._gap_changed
        state = self.saved[: _STATE.size]
        if self.grace_ms and len(state) == _STATE.size and self.saved == _with_checksum(state):
            stopped_at_ms, clock.leap_ms, clock.leapt_at_ms = _STATE.unpack(state)
            clock.resume(stopped_at_ms, now)
        self._save(now)

    def end(self) -> None:
        """Write no more, because the node is stopping."""
        self._has_ended = True

    def _gap_changed(self, now: Now) -> None:
        clock = self.out.expiry_clock
        if clock.leap_ms:
            grace_left_ms = max(0, clock.leapt_at_ms + clock.grace_ms - now.wall)
            ahead_s = clock.behind_ms // 1000
            self.out.note("warning", LEAPT, ahead_s=ahead_s, grace_s=grace_left_ms // 1000, reason=_ADVICE)
        else:
            self.out.note("info", CAUGHT_UP)
        self.out.alarms.set(self._save, now.mono)

    def _save(self, now: Now) -> None:
        if self._has_ended:
            return
        clock = self.out.expiry_clock
        clock.time(now)  # a leap must be noticed before the new wall time is stored
        self.out.alarms.set(self._save, MonoNs(now.mono + SAVE_INTERVAL_NS))
        if not self._is_saving:
            run(self._write(_STATE.pack(now.wall, clock.leap_ms, clock.leapt_at_ms)), self.out)

    def _write(self, state: bytes) -> Script[None]:
        """Write the file. A failure is left to the next attempt: the logs report the errors of the disk."""
        self._is_saving = True
        yield Write(CLOCK_FILE, 0, [_with_checksum(state)])
        self._is_saving = False


def _with_checksum(state: bytes) -> bytes:
    return state + crc32(state).to_bytes(4)
