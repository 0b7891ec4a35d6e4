"""The knob of the workload, which also makes the main topic of the workloads `transactions` and `share` diskless."""

from typing import Final

from rafka.core.config.remote.tiering import DISKLESS
from rafka.sim.knobs import Knob, Knobs

DISKLESS_WRITERS: Final = Knob(
    "diskless_writers", "The producers of diskless topics, with readers and an operator."
)


def diskless_overrides(knobs: Knobs) -> dict[str, str]:
    """Return the settings that another workload adds to a topic. Its oracle may read the local files."""
    return {DISKLESS: "true", "local.retention.ms": "-1"} if knobs[DISKLESS_WRITERS] else {}
