"""What a simulated test asks for: its seeds, its cluster and its faults."""

import os
from collections.abc import Iterable, Mapping
from typing import TypedDict, Unpack

from rafka.core.config.setting import nearest
from rafka.core.config.settings import Settings
from rafka.core.errors import ConfigError
from rafka.core.shape import evolve, value
from rafka.sim.fault_profiles import SWARM
from rafka.sim.faults import KINDS, Kind, kinds_of
from rafka.sim.profile import levels_named
from rafka.testing.arguments import need_count, partition_counts, setting_text
from rafka.testing.like_kafka.settings import KAFKA_SETTINGS
from rafka.testing.switches import LIKE_KAFKA, is_on

SEEDS, REPLAY = "RAFKA_SIMULATE_SEEDS", "RAFKA_SIMULATE_REPLAY"
"""The environment variables that override a test's seeds."""
OF_APPLICATIONS = {
    # Decided at each acknowledgement.
    **kinds_of("ack", [("lost", 0.03, 0.15, "a request is carried out, and its acknowledgement is lost")]),
    **kinds_of(
        "app",
        [
            ("kill-at-ack", 0.01, 0.05, "the application is killed just as a request of it has succeeded"),
            # Decided every NEMESIS_MS.
            ("kill", 0.003, 0.01, "the application is killed, and starts again"),
            ("stop", 0.008, 0.02, "the application is shut down, and starts again"),
            ("pause", 0.002, 0.006, "the application is paused for up to 15 seconds"),
        ],
    ),
}
"""The faults that hit applications. Each has a name, its rates at the levels light and heavy, and a description."""
USUAL = (
    *(f"net.{name}" for name in ("delay", "lopsided", "tail", "stall", "reset")),
    *(f"proc.{name}" for name in ("kill", "power", "slow-reboot", "pause", "shutdown")),
    *(f"part.{name}" for name in ("isolate", "one-way", "pair")),
    "node.rolling",
)
"""The faults of the cluster that a test gets by default."""
ON_REQUEST = (
    *(f"net.{name}" for name in ("refused", "blackhole", "half-open", "partial", "slow")),
    "node.silent",
    "node.all",
)
"""The faults of the cluster that a test gets only if it names them."""
RARER = 4
"""How many times rarer faults are than in the broker's own simulations, since here the application is under test."""


def _rarer(kind: Kind) -> Kind:
    light, heavy = kind.rates
    return evolve(kind, rates=(light / RARER, heavy / RARER))


FAULTS: Mapping[str, Kind] = OF_APPLICATIONS | {name: _rarer(KINDS[name]) for name in (*USUAL, *ON_REQUEST)}
CLUSTER_SETTINGS = {
    "group.initial.rebalance.delay.ms": "0",
    "group.min.session.timeout.ms": "100",
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "share.coordinator.state.topic.num.partitions": "1",
    "log.cleaner.delete.retention.ms": "86400000",
    # Most of a test is waiting, and an idle cluster costs its heartbeats.
    "broker.heartbeat.interval.ms": "1000",
    "broker.session.timeout.ms": "3000",
    "replica.fetch.wait.max.ms": "1000",
    "replica.lag.time.max.ms": "4000",
    "controller.quorum.fetch.timeout.ms": "2000",
    "controller.quorum.request.timeout.ms": "2000",
}


class SimulationOptions(TypedDict, total=False):
    """The options of `simulate` and of the marker."""

    seeds: int | Iterable[int]
    nodes: int
    topics: Mapping[str, int]
    settings: Mapping[str, object]
    faults: Mapping[str, str]
    faults_s: float
    limit_s: float
    like_kafka: bool
    isolate_files: bool
    strict_files: bool


@value
class SimulationPlan:
    """The options of a simulated test, checked and with their defaults."""

    seeds: list[int]
    nodes: int
    topics: dict[str, int]
    settings: dict[str, str]
    faults: dict[str, int]
    """The level of each kind of fault, by the kind's name."""
    faults_s: float
    """The virtual time after which the faults end."""
    limit_s: float
    """The virtual time after which a test that has not ended fails."""
    only: list[str] | None
    """In a replay, the keys of the only faults that happen. None if any fault may happen."""
    is_like_kafka: bool
    isolates_files: bool
    """Whether a seed that reads the files of earlier seeds is repeated without them."""
    is_isolation_requested: bool
    """Whether the test has asked for that repetition, which then decides alone whether the seed passes."""
    has_strict_files: bool
    """Whether the test fails if a seed reads a file of an earlier seed that cannot be reset."""


def plan_of(**options: Unpack[SimulationOptions]) -> SimulationPlan:
    """Check the options, and apply the defaults and the environment. Raises: ConfigError, ProfileError."""
    option_names = list(SimulationOptions.__annotations__)
    for name, option in options.items():
        if name not in option_names:
            raise ConfigError(
                name, repr(option), "no such option", nearest(name, option_names) or ", ".join(option_names)
            )
    nodes = options.get("nodes", 3)
    if type(nodes) is not int or nodes not in (1, 3, 5):
        raise ConfigError("nodes", repr(nodes), "impossible", "1, 3 or 5")
    replicas = min(nodes, 3)
    is_like_kafka = is_on(LIKE_KAFKA, options.get("like_kafka"))
    settings: dict[str, object] = {
        **CLUSTER_SETTINGS,
        **(KAFKA_SETTINGS if is_like_kafka else {}),
        "default.replication.factor": replicas,
        "offsets.topic.replication.factor": replicas,
        "min.insync.replicas": max(replicas - 1, 1),
        **options.get("settings", {}),
    }
    pairs = {name: setting_text(setting) for name, setting in settings.items()}
    Settings.from_pairs(pairs)
    faults: object = options.get("faults", {})
    if not isinstance(faults, Mapping):
        raise ConfigError("faults", repr(faults), "not a mapping", 'such as {"app.kill": "heavy"}')
    seeds, only = _replay() or (_seeds(options.get("seeds", 50)), None)
    return SimulationPlan(
        seeds=seeds,
        nodes=nodes,
        topics=partition_counts(options.get("topics", {})),
        settings=pairs,
        faults=dict.fromkeys((*OF_APPLICATIONS, *USUAL), SWARM) | levels_named(faults, FAULTS),
        faults_s=_seconds("faults_s", options.get("faults_s", 10)),
        limit_s=_seconds("limit_s", options.get("limit_s", 600)),
        only=only,
        is_like_kafka=is_like_kafka,
        isolates_files=bool(options.get("isolate_files", True)),
        is_isolation_requested=bool(options.get("isolate_files")),
        has_strict_files=bool(options.get("strict_files")),
    )


def replay_text(seed: int, only: Iterable[str]) -> str:
    """Return the value of REPLAY that repeats a run."""
    return f"{seed}:{','.join(only)}"


def _replay() -> tuple[list[int], list[str] | None] | None:
    """Return the seed and the fault keys that the variable REPLAY names, or None if it is not set."""
    text = os.environ.get(REPLAY)
    if not text:
        return None
    seed, colon, faults = text.partition(":")
    keys = faults.split(",") if faults else []
    if not seed.isdecimal() or any(key.partition("/")[0] not in FAULTS for key in keys):
        raise ConfigError(REPLAY, text, "not a run", "a seed, or what a failed test has printed")
    return [int(seed)], keys if colon else None


def _seeds(requested: int | Iterable[int]) -> list[int]:
    if text := os.environ.get(SEEDS):
        first, _, last = text.rpartition("..")
        if not (first or "1").isdecimal() or not last.isdecimal() or int(last) < int(first or 1):
            raise ConfigError(SEEDS, text, "no seeds", "a number of seeds, or a range such as 51..100")
        return list(range(int(first or 1), int(last) + 1))
    if not isinstance(requested, Iterable):
        need_count("seeds", requested, 1)
        return list(range(1, requested + 1))
    seeds = list(requested)
    need_count("len(seeds)", len(seeds), 1)
    for seed in seeds:
        need_count("seed", seed, 0)
    return seeds


def _seconds(name: str, seconds: object) -> float:
    if not isinstance(seconds, int | float) or not 0 <= seconds < 1e9:
        raise ConfigError(name, repr(seconds), "impossible", "a number of seconds")
    return seconds
