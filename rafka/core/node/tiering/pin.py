"""Keeps a backup from deleting objects that this cluster, which was restored from it, still reads.

A restored cluster borrows the backup's segments until it has copied them. The pin is an object in the backup's
folder that lists those segments, and the backup does not delete them while the pin exists. The broker that leads
`__remote_extents` stores the pin, and deletes it once all segments are copied. No further segment is ever borrowed,
so the pin is never replaced, which a store with locked objects might refuse.

A request that has failed may still take effect later, so the last request is repeated at intervals.
"""

from rafka.core.backup.names import pin_of
from rafka.core.backup.reads import BackupError, delete
from rafka.core.backup.segments import store_pin
from rafka.core.coordinator.extents.shard import ExtentShard
from rafka.core.effects import GetObject
from rafka.core.events import Loaded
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
            run(self._make(pin_of(self.source, shard.home), shard, is_needed=is_needed), self.out)

    def _make(self, name: str, shard: ExtentShard, *, is_needed: bool) -> Script[None]:
        is_done = True
        try:
            if not is_needed:
                yield from delete([name])
            elif not isinstance((yield GetObject(name, 0, 1)), Loaded):
                yield from store_pin(name, [extent_list.extents for extent_list in shard.lists.values()])
        except BackupError:
            is_done = False
        if not is_needed and not self._has_reported:  # the copies may precede the pin
            self._has_reported = True
            self.out.note("info", "restored records copied", source=self.source)
        self._is_set = is_needed if is_done else None
        self._is_busy = False
