"""Keeps a backup from deleting objects that this cluster, which was restored from it, still reads.

A restored cluster borrows the backup's segments until it has copied them. The pin is an empty object in the
backup's folder, and the backup deletes no segment while a pin exists. The broker that leads `__remote_extents`
stores the pin, and deletes it once all segments are copied. No partition borrows again after that.

A request that has failed may still take effect later, so the last request is repeated at intervals.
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
    """Stores this cluster's pin while it is needed, and deletes it afterwards."""

    out: Outbox
    source: str
    """The name of the backup's folder."""
    interval_ns: int
    """The time after which the same request is repeated."""
    _is_set: bool | None = None
    """Whether the pin exists; None if that is unknown."""
    _repeat_at: int = 0
    _is_busy: bool = False
    _has_reported: bool = False

    def check(self, shard: ExtentShard, now: Now) -> None:
        """Store or delete the pin, if that is due."""
        is_needed = any(extent_list.extents.borrowed for extent_list in shard.lists.values())
        if not self._is_busy and (is_needed != self._is_set or now.mono >= self._repeat_at):
            self._is_busy = True
            self._repeat_at = now.mono + self.interval_ns
            run(self._make(pin_of(self.source, shard.home), is_needed=is_needed), self.out)

    def _make(self, name: str, *, is_needed: bool) -> Script[None]:
        answer = yield PutObject(name, [b""]) if is_needed else DeleteObjects([name])
        is_done = isinstance(answer, Done) or (isinstance(answer, Listed) and not answer.entries)
        if is_done and not is_needed and not self._has_reported:  # the copies may precede the pin
            self._has_reported = True
            self.out.note("info", "restored records copied", source=self.source)
        self._is_set = is_needed if is_done else None
        self._is_busy = False
