"""Profiles: which kinds of faults a run may have, how its knobs are drawn, and how long it lasts.

    calm           no faults, default knobs: for benchmarks and first runs
    default        all faults that one broker must survive without losing anything it acknowledged
    network        only connections and clients misbehave
    sound-disks    default, but disks can only be slow
    storage        default's disk and power, and disks that damage bytes: loss is excused there, false data never is
    consumer-groups  default, with a group of both protocols: see consumer_groups/oracle.py
    authentication default, with SASL between nodes and clients that log in: see authentication/client.py
    streams        default, with a streams group in place of most other clients: see streams/oracle.py
    tenants        default, with two tenants that are deleted and created again: see tenants/oracle.py
    native         default, with clients of the native protocol on the same topics: see native/oracle.py
    acls           default, with users whose rights change while they work: see acls/oracle.py
    transactions   default, with transactional producers in place of most other clients: see transactions/oracle.py
    beyond-budget  everything, and disks that lie about syncs
    protocol       default, and every API in every version at every listener: see protocol/prober.py
    pipeline       default, with rafka.client's transactions and new groups: see pipeline/oracle.py
    share          default, with the consumers of a share group: see share/oracle.py
    encryption     default, with encrypted topics and disks that damage bytes: see encryption/oracle.py
    receipts       default, with hash trees and disks that damage bytes: see receipts/oracle.py
    outage         default, with blackouts and hosts that return with less data: see chaos/outages.py
    space          default, and then disks that fill up until files are deleted: see space/workload.py
    restore        default, and all nodes go back to a backup: see restore/oracle.py
    exhaustive     every crash of a small run, with every resulting disk state: see runs/crash_enumeration.py

A TOML file may start from one of these:

    base = "default"
    time_ms = 20000
    [faults]                # "off", "light", "heavy", or "swarm": drawn for each seed
    "net.reset" = "heavy"
    "disk.*" = "off"
    [knobs]                 # fixed, instead of drawn
    segment_bytes = 500
"""

import tomllib
from collections.abc import Mapping
from pathlib import Path

import attrs

from rafka.core.errors import RafkaError
from rafka.core.shape import value
from rafka.sim.faults import CLUSTER, EVERYWHERE, HEAVY, KINDS, LEVELS, LIGHT, NAMED, OFF, hint
from rafka.sim.knob_ranges import knob_error
from rafka.sim.knobs import Knobs
from rafka.sim.knobs import drawn as drawn_knobs
from rafka.sim.random_streams import RandomStream

FAILING = ("disk.full", "disk.eio-write", "disk.eio-sync", "disk.eio-read")
DAMAGING = ("disk.latent", "disk.rot", "disk.misdirect-write", "disk.misdirect-read", "disk.lost-write")
LYING = ("disk.lies",)
REPLACING = ("node.blank",)
SWARM = 3
"""The level of a kind for which each seed draws off, light or heavy."""
_LEVEL_NAMES = (*LEVELS, "swarm")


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


def _swarm(*groups: str, without: tuple[str, ...] = ()) -> dict[str, int]:
    kinds = (name for name, kind in KINDS.items() if kind.group in groups)
    return {name: SWARM for name in kinds if name not in (*without, *NAMED)}


ALL = ("net", "proc", "client", "loss", "disk", "clock", "part", "node")
SURVIVABLE: Mapping[str, int] = _swarm(*ALL, without=DAMAGING + LYING + REPLACING)
"""The faults of the default profile."""
PROFILES: Mapping[str, Profile] = {
    "calm": Profile("calm", {}, flush_os=0.0, is_plain=True),
    "default": Profile("default", SURVIVABLE),
    "network": Profile("network", _swarm("net", "client", "part"), flush_os=0.0),
    "sound-disks": Profile("sound-disks", _swarm(*ALL, without=FAILING + DAMAGING + LYING + REPLACING)),
    "storage": Profile("storage", _swarm("proc", "loss", "disk", "node", without=LYING)),
    "consumer-groups": Profile(
        "consumer-groups",
        SURVIVABLE,
        flush_os=0.0,
        knobs={
            "group_consumers": 4,
            "producers": 0,
            "readers": 0,
            "groups": 0,
            "topics": 1,
            "has_admin": False,
            "compacts": False,
        },
    ),
    "authentication": Profile(
        "authentication",
        SURVIVABLE,
        flush_os=0.0,
        knobs={"logins": 3, "producers": 1, "readers": 0, "groups": 0, "topics": 1, "has_admin": False},
    ),
    "streams": Profile(
        "streams",
        SURVIVABLE,
        flush_os=0.0,
        knobs={
            "stream_threads": 4,
            "producers": 1,
            "readers": 0,
            "groups": 0,
            "topics": 1,
            "has_admin": False,
        },
    ),
    "tenants": Profile(
        "tenants",
        SURVIVABLE,
        flush_os=0.0,
        knobs={"tenant_clients": 2, "producers": 1, "readers": 0, "groups": 0, "has_admin": False},
    ),
    "native": Profile(
        "native",
        SURVIVABLE,
        flush_os=0.0,
        knobs={
            "native_clients": 2,
            "cleaner_backoff_ms": 200,
            "producers": 1,
            "readers": 1,
            "groups": 0,
            "topics": 1,
            "compacts": False,
            "retention_ms": -1,
            "retention_bytes": -1,
            "offsets_retention_minutes": 1_000_000,
        },
    ),
    "acls": Profile(
        "acls",
        SURVIVABLE,
        flush_os=0.0,
        knobs={
            "acl_users": 2,
            "producers": 1,
            "readers": 0,
            "groups": 0,
            "topics": 1,
            "compacts": False,
            "retention_ms": -1,
            "retention_bytes": -1,
        },
    ),
    "transactions": Profile(
        "transactions",
        SURVIVABLE,
        flush_os=0.0,
        knobs={
            "transactors": 3,
            "respite_ms": 700,
            "producers": 1,
            "readers": 0,
            "groups": 0,
            "topics": 1,
            "has_admin": False,
            "compacts": False,
            "offsets_retention_minutes": 1_000_000,
        },
    ),
    "beyond-budget": Profile("beyond-budget", _swarm(*ALL), knobs={"is_beyond": True}),
    "protocol": Profile("protocol", SURVIVABLE, time_ms=3000, knobs={"probes": True}),
    "pipeline": Profile(
        "pipeline",
        SURVIVABLE,
        flush_os=0.0,
        knobs={
            "copiers": 2,
            "producers": 0,
            "readers": 0,
            "groups": 0,
            "has_admin": False,
            "compacts": False,
            "offsets_retention_minutes": 1_000_000,
        },
    ),
    "share": Profile(
        "share",
        SURVIVABLE,
        flush_os=0.0,
        knobs={"share_consumers": 3, "producers": 0, "readers": 0, "groups": 0, "compacts": False},
    ),
    "quotas": Profile("quotas", SURVIVABLE, knobs={"has_quotas": True}),
    "audit": Profile(
        "audit",
        SURVIVABLE,
        flush_os=0.0,
        knobs={"has_audit_log": True, "producers": 1, "readers": 0, "groups": 0, "compacts": False},
    ),
    "encryption": Profile("encryption", _swarm(*ALL, without=LYING + REPLACING), knobs={"encrypts": True}),
    "receipts": Profile(
        "receipts",
        _swarm(*ALL, without=LYING + REPLACING),
        knobs={
            "provers": 2,
            "producers": 1,
            "readers": 0,
            "groups": 0,
            "topics": 1,
            "has_admin": False,
            "compacts": False,
        },
    ),
    "operator": Profile(
        "operator",
        _swarm(*ALL, "operator", without=FAILING + DAMAGING + LYING) | {"operator.renumber": HEAVY},
        flush_os=0.0,
    ),
    "outage": Profile(
        "outage",
        _swarm(*ALL, "outage", without=DAMAGING + LYING + REPLACING) | {"outage.blackout": HEAVY},
    ),
    "space": Profile(
        "space",
        SURVIVABLE,
        time_ms=3000,
        flush_os=0.0,
        knobs={
            "fills_disks": True,
            "producers": 1,
            "readers": 0,
            "groups": 0,
            "topics": 1,
            "has_admin": False,
        },
    ),
    "restore": Profile("restore", SURVIVABLE, flush_os=0.0, knobs={"restores": True}),
    "exhaustive": Profile("exhaustive", {EVERYWHERE: HEAVY}, time_ms=300, flush_os=0.0),
}


class ProfileError(RafkaError):
    """A profile is unreadable or invalid."""


def profile_of(name: str) -> Profile:
    """Return a profile by name, or read one from a TOML file. Raises: ProfileError."""
    if name in PROFILES:
        return PROFILES[name]
    if not name.endswith(".toml"):
        raise ProfileError(f"there is no profile {name}: it is one of {', '.join(PROFILES)}, or a .toml file")
    try:
        with Path(name).open("rb") as file:
            table = tomllib.load(file)
    except OSError as error:
        raise ProfileError(f"{name}: {error.strerror}") from error
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise ProfileError(f"{name}: {error}") from error
    try:
        return _read(name, table)
    except ProfileError as error:
        raise ProfileError(f"{name}: {error}") from error


def with_nodes(profile: Profile, nodes: int) -> Profile:
    """Return the profile for a number of nodes. Raises: ProfileError for crash enumeration with several nodes."""
    if nodes == 1:
        return profile
    if profile.faults.get(EVERYWHERE):
        raise ProfileError(f"{profile.name} enumerates crashes ({EVERYWHERE}), which needs a single node")
    return attrs.evolve(profile, knobs={**profile.knobs, "nodes": nodes})  # type: ignore[misc]  # an attrs class


def levels_of(profile: Profile, chance: RandomStream, nodes: int = 1) -> dict[str, int]:
    """Draw the level of each kind. One seed in twelve has all kinds off, and one in twelve has all on."""
    mood = chance.below(12)
    levels = {}
    for name, kind in KINDS.items():
        if nodes == 1 and kind.group in CLUSTER:
            continue
        level = profile.faults.get(name, OFF)
        dice = chance.draw()
        drawn = OFF if dice < 0.5 else LIGHT if dice < 0.85 else HEAVY
        if mood == 0:
            drawn = OFF
        elif mood == 1:
            drawn = LIGHT
        levels[name] = drawn if level == SWARM else level
    return levels


def knobs_of(profile: Profile, chance: RandomStream) -> Knobs:
    """Draw the knobs of a seed."""
    knobs = Knobs() if profile.is_plain else drawn_knobs(chance, flush_os=profile.flush_os)
    return attrs.evolve(knobs, **dict(profile.knobs))  # type: ignore[misc]  # a value is an attrs class


def _read(name: str, table: Mapping[str, object]) -> Profile:
    unknown = sorted(table.keys() - {"base", "time_ms", "faults", "knobs", "flush_os"})
    if unknown:
        raise ProfileError(f"there is no {unknown[0]} in a profile")
    base = PROFILES.get(str(table.get("base", "default")))
    if base is None:
        raise ProfileError(f"there is no profile {table['base']}: base is one of {', '.join(PROFILES)}")
    faults = dict(base.faults)
    for pattern, level in _table(table, "faults").items():
        kinds = [k for k in KINDS if k == pattern or (pattern.endswith("*") and k.startswith(pattern[:-1]))]
        if pattern == "*" and level != "off":
            kinds.remove(EVERYWHERE)  # selects a kind of run, and excludes other faults
        if not kinds:
            raise ProfileError(f"there is no kind of fault {pattern}: {hint(pattern)}")
        if level not in _LEVEL_NAMES:
            raise ProfileError(f"{pattern} is {level}: it is one of {', '.join(_LEVEL_NAMES)}")
        faults |= dict.fromkeys(kinds, _LEVEL_NAMES.index(str(level)))
    others = [kind for kind, level in faults.items() if level and kind != EVERYWHERE]
    if faults.get(EVERYWHERE) and others:
        raise ProfileError(f"crash enumeration ({EVERYWHERE}) allows no other faults, such as {others[0]}")
    knobs = _table(table, "knobs")
    for knob, given in knobs.items():
        if knob == "nodes":
            raise ProfileError("a profile cannot set the number of nodes: use --nodes")
        wrong = knob_error(knob, given)
        if wrong:
            raise ProfileError(wrong)
    time_ms, flush_os = table.get("time_ms", base.time_ms), table.get("flush_os", base.flush_os)
    if type(time_ms) is not int or time_ms < 0:
        raise ProfileError(f"time_ms = {time_ms!r} is not a whole number of ms")
    if type(flush_os) not in (int, float) or not isinstance(flush_os, int | float) or not 0 <= flush_os <= 1:
        raise ProfileError(f"flush_os = {flush_os!r} is not a share between 0 and 1")
    return Profile(
        name,
        faults,
        time_ms,
        float(flush_os),
        {**base.knobs, **knobs},
        base.is_plain,
    )


def _table(table: Mapping[str, object], name: str) -> dict[str, object]:
    found = table.get(name, {})
    if not isinstance(found, dict):
        raise ProfileError(f"{name} is not a table")
    return found
