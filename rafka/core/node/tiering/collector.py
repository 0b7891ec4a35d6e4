"""Deletes the objects that no list names, on the broker that leads `__remote_extents`.

The shard reports each object whose extent it removes. Those that are forgotten in a crash, and those of uploads that
were never committed, are found by listing the cluster's folder: when the shard has loaded, and then at intervals.
"""

from typing import Final

from rafka.core.coordinator.extents.shard import ExtentShard
from rafka.core.effects import OBJECTS_MAX, DeleteObjects, ListObjects
from rafka.core.events import Failed, Listed
from rafka.core.machine import Outbox
from rafka.core.metadata.topics.names import REMOTE_EXTENTS
from rafka.core.node.coordinators.table import Coordinators
from rafka.core.script import Script, run
from rafka.core.shape import field, mutable
from rafka.core.store.bundles import BundleId, bundle_id_of
from rafka.core.store.extents import ObjectId, folder_of, object_id_of
from rafka.core.store.failures import backoff_ns
from rafka.core.types import MonoNs, Now

GARBAGE_MAX: Final = 50_000
"""More names than these are left to a listing."""
FAILURES_REPORTED: Final = 4


@mutable(repr=False)
class Collector:
    """One request to the store at a time. interval_ns: between two listings."""

    out: Outbox
    coordinators: Coordinators
    interval_ns: int
    garbage: dict[str, None] = field(factory=dict)
    _listed: ExtentShard | None = None
    """The shard of the last listing."""
    _after: str | None = None
    """Where the listing goes on; None: it has ended."""
    _list_at: int = 0
    _failures: int = 0
    _last_failure: str = ""
    _is_busy: bool = False

    @property
    def problem(self) -> str:
        """Why its requests keep failing; "" if they do not."""
        is_failing = self._failures >= FAILURES_REPORTED
        return f"unused objects cannot be listed or deleted: {self._last_failure}" if is_failing else ""

    @property
    def shard(self) -> ExtentShard | None:
        """The lists, if this broker has them."""
        runtime = self.coordinators.find(REMOTE_EXTENTS)
        found: ExtentShard | None = None if runtime is None else runtime.shards.get(0)
        return found

    def add(self, found: ObjectId | BundleId) -> None:
        """Delete an object soon."""
        if len(self.garbage) < GARBAGE_MAX:
            self.garbage[found.name] = None
        else:
            self._list_at = 0
        if not self._failures:
            self.out.alarms.set(self._work, MonoNs(0))

    def check(self, now: Now) -> None:
        """Begin a listing if one is due."""
        if not self._failures:
            self._work(now)

    def stop(self) -> None:
        """Begin no more requests."""
        self._is_busy = True

    def _work(self, now: Now) -> None:
        if self._is_busy:
            return
        shard = self.shard
        if shard is not self._listed or (self._after is None and now.mono >= self._list_at):
            self._listed, self._after, self._list_at = shard, "", now.mono + self.interval_ns
        if self.garbage:
            script = self._delete()
        elif shard is not None and self._after is not None:
            script = self._list(shard, self._after)
        else:
            self._failures = 0
            return
        self._is_busy = True
        run(script, self.out, self._worked)

    def _worked(self, has_advanced: bool, now: Now) -> None:
        self._is_busy = False
        self._failures = 0 if has_advanced else self._failures + 1
        self.out.alarms.set(self._work, MonoNs(now.mono + backoff_ns(self._failures)))

    def _delete(self) -> Script[bool]:
        names = [self.garbage.popitem()[0] for _ in range(min(len(self.garbage), OBJECTS_MAX))]
        answer = yield DeleteObjects(names)
        self._last_failure = answer.text if isinstance(answer, Failed) else "the store keeps them"
        left = [one.name for one in answer.entries] if isinstance(answer, Listed) else names
        self.garbage = dict.fromkeys(left) | self.garbage  # they come last, so that they block no others
        return len(left) < len(names)

    def _list(self, shard: ExtentShard, after: str) -> Script[bool]:
        answer = yield ListObjects(folder_of(shard.home), after)
        if not isinstance(answer, Listed):
            assert isinstance(answer, Failed)
            self._last_failure = answer.text
            return False
        for entry in answer.entries:
            found, bundle = object_id_of(entry.name), bundle_id_of(entry.name)
            if (found is not None and shard.is_garbage(found)) or (bundle and shard.is_spent(bundle)):
                self.garbage[entry.name] = None
        self._after = answer.entries[-1].name if len(answer.entries) == OBJECTS_MAX else None
        return True
