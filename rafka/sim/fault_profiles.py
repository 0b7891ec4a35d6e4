"""The type of a profile, the sets of faults that profiles are made of, and the profiles that no workload owns."""

from collections.abc import Mapping

import attrs

from rafka.core.shape import value
from rafka.sim.faults import EVERYWHERE, HEAVY, KINDS, NAMED

FAILING = ("disk.full", "disk.eio-write", "disk.eio-sync", "disk.eio-read")
DAMAGING = ("disk.latent", "disk.rot", "disk.misdirect-write", "disk.misdirect-read", "disk.lost-write")
LYING = ("disk.lies",)
REPLACING = ("node.blank",)
SWARM = 3
"""The level of a kind for which each seed draws off, light or heavy."""


@value
class Profile:
    """A profile. faults: the level of each kind; knobs: fixed values; flush_os: the share of runs with flush=os."""

    name: str
    faults: Mapping[str, int]
    time_ms: int = 10_000
    flush_os: float = 0.15
    knobs: Mapping[str, object] = attrs.field(factory=dict)
    is_plain: bool = False
    """Whether knobs are at their defaults instead of drawn."""


def swarm(*groups: str, without: tuple[str, ...] = ()) -> dict[str, int]:
    """Return the levels of a profile in which each seed draws the kinds of some groups."""
    unknown = {*groups, *without} - {*KINDS, *(kind.group for kind in KINDS.values())}
    assert not unknown, f"there are no faults {sorted(unknown)}"
    kinds = (name for name, kind in KINDS.items() if kind.group in groups)
    return {name: SWARM for name in kinds if name not in (*without, *NAMED)}


ALL = ("net", "proc", "client", "loss", "disk", "clock", "part", "node")
SURVIVABLE: Mapping[str, int] = swarm(*ALL, without=DAMAGING + LYING + REPLACING)
"""The faults of the default profile."""
FAULT_PROFILES: Mapping[str, Profile] = {
    "calm": Profile("calm", {}, flush_os=0.0, is_plain=True),
    "default": Profile("default", SURVIVABLE),
    "network": Profile("network", swarm("net", "client", "part"), flush_os=0.0),
    "sound-disks": Profile("sound-disks", swarm(*ALL, without=FAILING + DAMAGING + LYING + REPLACING)),
    "storage": Profile("storage", swarm("proc", "loss", "disk", "node", without=LYING)),
    "beyond-budget": Profile("beyond-budget", swarm(*ALL), knobs={"is_beyond": True}),
    "operator": Profile(
        "operator",
        swarm(*ALL, "operator", without=FAILING + DAMAGING + LYING) | {"operator.renumber": HEAVY},
        flush_os=0.0,
    ),
    "outage": Profile(
        "outage",
        swarm(*ALL, "outage", without=DAMAGING + LYING + REPLACING) | {"outage.blackout": HEAVY},
    ),
    "exhaustive": Profile("exhaustive", {EVERYWHERE: HEAVY}, time_ms=300, flush_os=0.0),
}
OF_CLUSTERS = ("operator", "outage")
"""The profiles whose own faults need several nodes."""
