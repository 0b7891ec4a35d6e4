"""The valid range of each knob, which is a parameter of a simulated run.

Outside its range a run is meaningless, or reports violations that are not bugs.
"""

from collections.abc import Mapping
from typing import Any

from rafka.core.config.setting import nearest
from rafka.core.record.compression import ZSTD
from rafka.sim.knobs import SEQUENCES, Knob, Knobs, as_dict
from rafka.sim.layout import BROKERS_MAX, VOTERS_MAX
from rafka.sim.workloads.table import workloads

INT_MAX = (1 << 31) - 1
RANGES: Mapping[str, tuple[int, int]] = {
    "nodes": (1, BROKERS_MAX),
    "controllers": (0, VOTERS_MAX),
    "racks": (0, BROKERS_MAX),
    "segment_bytes": (1, INT_MAX),
    "topics": (1, 50),
    "partitions": (1, 100),
    "offsets_partitions": (1, 50),
    "producers": (0, 64),
    "readers": (0, 64),
    "groups": (0, 20),
    "members": (1, 20),
    "in_flight": (1, 5),
    "batch_records": (1, 1000),
    "value_bytes": (1, 1 << 20),
    "codec": (0, ZSTD),
    "first_sequence": (0, SEQUENCES - 1),
    "think_ms": (1, 5000),
    "fetch_bytes": (1, INT_MAX),
    "partition_fetch_bytes": (1, INT_MAX),
    "fetch_wait_ms": (0, 2000),
    "client_timeout_ms": (50, 60_000),
    "session_ms": (100, 60_000),
    "rebalance_delay_ms": (0, 60_000),
    "retention_ms": (-1, INT_MAX),
    "retention_bytes": (-1, INT_MAX),
    "cleaner_backoff_ms": (1, INT_MAX),
    "offsets_retention_minutes": (1, INT_MAX),
    "offsets_check_ms": (1, INT_MAX),
    "roll_ms": (1, INT_MAX),
    "requests_max": (1, INT_MAX),
    "journal_bytes": (0, 256 << 20),
    "replacement_ms": (-1, INT_MAX),
}
"""Inclusive ranges. Other knobs range from 0 to 1 if they are shares, and from 0 upwards otherwise."""


def workload_knobs() -> dict[str, Knob]:
    """Return the knobs of all workloads, by name."""
    return {knob.name: knob for workload in workloads() for knob in workload.knobs}


def knob_defaults() -> dict[str, Any]:
    """Return the default of every knob, by name."""
    return as_dict(Knobs()) | {name: knob.default for name, knob in workload_knobs().items()}


def bounds(name: str, default: object) -> tuple[int, int]:
    """Return the lowest and the highest value of a numeric knob."""
    if knob := workload_knobs().get(name):
        return 0, knob.highest
    return RANGES.get(name, (0, 1) if isinstance(default, float) else (0, INT_MAX))


def knob_error(name: str, given: object) -> str:
    """Return the error message for an invalid knob value; "" if it is valid."""
    default = knob_defaults().get(name)
    if default is None:
        near = nearest(name, knob_defaults())
        return f"there is no knob {name}: {near or '`rafka sim faults` lists them'}"
    if type(given) is not type(default):
        return f"{name} = {given!r} is not {_KINDS[type(default)]}"
    if isinstance(given, bool):
        return ""
    assert isinstance(given, int | float)
    lowest, highest = bounds(name, given)
    return "" if lowest <= given <= highest else f"{name} = {given} is not between {lowest} and {highest}"


_KINDS = {bool: "true or false", int: "a whole number", float: "a share such as 0.5"}
