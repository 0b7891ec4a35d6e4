"""Slows the producers down while a cluster recovers from its faults, so that followers can catch up.

Producers read `shared.rest_ms`, and pause that much longer between their writes.
"""

from rafka.core.time_units import MS
from rafka.sim.clients.shared_state import SharedState
from rafka.sim.world.world import World

REST_MS = 300
LONG_REST_MS = 5 * REST_MS
"""The pause if producers may otherwise write faster than a follower replicates."""
CATCH_UP_MS = 15_000
"""Producers take the long pause if a follower is still behind after this time."""
TINY_BYTES = 1000
"""A fetch or a segment below this size holds about one batch."""
SLOW_DISK_NS = 5 * MS


class RecoveryPacing:
    """The control of the producers' extra pause during one recovery, which begins with its construction."""

    def __init__(self, world: World, shared: SharedState) -> None:
        self._world = world
        self._shared = shared
        self._usual_rest_ms = shared.rest_ms
        self._catch_up_deadline_ns = world.time_ns + CATCH_UP_MS * MS
        shared.rest_ms = LONG_REST_MS if self._replicates_slowly() else REST_MS

    def on_follower_behind(self) -> None:
        """Lengthen the pause if the follower has had enough time to catch up."""
        if self._world.time_ns > self._catch_up_deadline_ns:
            self._shared.rest_ms = LONG_REST_MS

    def end(self) -> None:
        """Let the producers write at their usual pace again."""
        self._shared.rest_ms = self._usual_rest_ms

    def _replicates_slowly(self) -> bool:
        """Return whether followers' fetches are tiny, or a slow disk must create many tiny segments."""
        knobs = self._shared.knobs
        has_slow_disk = any(host.latencies.disk_ns >= SLOW_DISK_NS for host in self._world.hosts)
        return knobs.copy_bytes < TINY_BYTES or (knobs.segment_bytes < TINY_BYTES and has_slow_disk)
