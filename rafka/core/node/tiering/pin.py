"""The pin: an empty object that keeps a backup from deleting segments while this cluster's lists borrow any.

The broker that leads `__remote_extents` stores it, and deletes it once all are copied. No list borrows again after
that. A request that has failed may take effect later, so the last one is repeated at intervals.
"""

from rafka.core.backup.names import pin_of
from rafka.core.coordinator.extents.shard import ExtentShard
from rafka.core.effects import DeleteObjects, PutObject
from rafka.core.events import Done, Listed
from rafka.core.machine import Outbox
from rafka.core.script import Script, run
from rafka.core.shape import mutable
from rafka.core.types import Now


@mutable(repr=False)
class Pin:
    """source: of the backup. interval_ns: between two equal requests."""

    out: Outbox
    source: str
    interval_ns: int
    _is_set: bool | None = None
    _repeat_at: int = 0
    _is_busy: bool = False
    _has_reported: bool = False

    def check(self, shard: ExtentShard, now: Now) -> None:
        """Store or delete it, if that is due."""
        is_needed = any(one.extents.borrowed for one in shard.lists.values())
        if not self._is_busy and (is_needed != self._is_set or now.mono >= self._repeat_at):
            self._is_busy, self._repeat_at = True, now.mono + self.interval_ns
            run(self._make(pin_of(self.source, shard.home), is_needed=is_needed), self.out)

    def _make(self, name: str, *, is_needed: bool) -> Script[None]:
        answer = yield PutObject(name, [b""]) if is_needed else DeleteObjects([name])
        is_done = isinstance(answer, Done) or (isinstance(answer, Listed) and not answer.entries)
        if is_done and not is_needed and not self._has_reported:  # the copies may precede the pin
            self._has_reported = True
            self.out.note("info", "restored records copied", source=self.source)
        self._is_set, self._is_busy = is_needed if is_done else None, False
