"""The time, read once a turn."""

from rafka.clocks import monotonic_ns, wall_ns
from rafka.core.types import MonoNs, Now, WallMs


def now() -> Now:
    """Read both clocks."""
    return Now(MonoNs(monotonic_ns()), WallMs(wall_ns() // 1_000_000))
