"""Derives the CPU cost of each kind of work from measured loads, and keeps the measurements in a file."""

import json
from dataclasses import asdict, dataclass
from pathlib import Path

from bench.sizing.formula import Load, SizingError, work_of

MEASUREMENTS = Path(__file__).with_name("measurements.json")
FIT_ROUNDS = 2000
LOWEST_COSTS_US = {"produce request": 11.0, "consumer's fetch": 43.0, "consumed MB": 240.0}
"""A request or a fetch costs so little beside a wake-up, and sending bytes beside writing them, that the fit alone may
price them at nothing. These are their costs under the peak loads of bench/side_by_side."""


def _load(records: int, record_bytes: int, partitions: int, **options: int) -> Load:
    return Load(records, record_bytes, partitions, **{"replicas": 1, "groups": 0, **options})


LARGE_BATCH = 500_000
CALIBRATION_LOADS = (
    # Many requests, many batches, many records and many bytes, first without consumers and then with them.
    _load(1000, 200, 4, producers=16, linger_ms=1),
    _load(3000, 200, 4, producers=32, linger_ms=2),
    _load(5000, 200, 200, linger_ms=50),
    _load(100_000, 50, 4, linger_ms=50, batch_bytes=LARGE_BATCH),
    _load(10_000, 10_000, 4, linger_ms=20, batch_bytes=LARGE_BATCH),
    _load(400, 200, 8, producers=8, linger_ms=1, groups=1),
    _load(2000, 500, 8, linger_ms=20, groups=3),
    _load(10_000, 500, 16, linger_ms=10, groups=1),
    _load(4000, 200, 200, linger_ms=50, groups=2),
    _load(4000, 10_000, 4, linger_ms=40, batch_bytes=LARGE_BATCH, groups=3),
    # The same with followers.
    _load(100, 200, 6, replicas=3, linger_ms=1),
    _load(1000, 200, 6, replicas=3, producers=2, linger_ms=30),
    _load(2000, 200, 150, replicas=3, producers=2, linger_ms=100),
    _load(3000, 10_000, 6, replicas=3, producers=1, linger_ms=50, batch_bytes=LARGE_BATCH),
    _load(3000, 500, 30, replicas=3, producers=2, linger_ms=50, groups=1),
)
"""The loads from which the costs are derived. None saturates a broker."""
CHECK_LOADS = (
    Load(20_000, 300, 48, replicas=1, producers=6, linger_ms=25, batch_bytes=65_536, groups=2, members=3),
    Load(5000, 2000, 24, replicas=3, producers=3, linger_ms=40, batch_bytes=131_072, groups=1, members=3),
)
"""The loads with which the formula is compared. They have no part in the costs."""


@dataclass(frozen=True)
class Measurement:
    """What a load has cost in one second, on as many brokers as it has replicas."""

    load: Load
    cores: float
    batches: float
    disk_bytes: float
    network_bytes: float
    memory_bytes: float
    """The resident memory of the largest broker, at the end."""
    other_cores: float
    """The CPU time of everything but the brokers and the load generator, which shows a disturbed measurement."""


def read_measurements(path: Path, section: str) -> list[Measurement]:
    """Return the measurements of a section, "calibration" or "check"."""
    try:
        rows = json.loads(path.read_text())[section]
        return [Measurement(**{**row, "load": Load(**row["load"])}) for row in rows]
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise SizingError(
            f"{path} has no {section} measurements ({error!r}): run `measure {section}`"
        ) from None


def write_measurements(path: Path, section: str, measurements: list[Measurement]) -> None:
    """Replace one section of a file, and keep the other."""
    sections = json.loads(path.read_text()) if path.exists() else {}
    sections[section] = [asdict(measurement) for measurement in measurements]
    path.write_text(json.dumps(sections, indent=1) + "\n")


def fitted_costs(measurements: list[Measurement]) -> dict[str, float]:
    """Return the cost of each kind of work in µs, such that the squares of the relative errors are least.

    No cost may be negative, or below its entry in LOWEST_COSTS_US.
    The fit improves one cost at a time, which converges because the problem is convex.
    """
    rows = list(map(_work_per_us, measurements))
    columns = {kind: [row[kind] for row in rows] for kind in rows[0]}
    lowest = {kind: LOWEST_COSTS_US.get(kind, 0.0) for kind in columns}
    costs = dict(lowest)
    residuals = [1 - _dot(list(row.values()), list(costs.values())) for row in rows]
    for _ in range(FIT_ROUNDS):
        for kind, column in columns.items():
            step = max(_dot(column, residuals) / _dot(column, column), lowest[kind] - costs[kind])
            costs[kind] += step
            residuals = [residual - step * amount for residual, amount in zip(residuals, column, strict=True)]
    return costs


def _work_per_us(measured: Measurement) -> dict[str, float]:
    """Return the work for each µs of measured CPU time. With the right costs, that work would cost exactly 1."""
    work = work_of(measured.load, brokers=measured.load.replicas)
    return {kind: amount / (1e6 * measured.cores) for kind, amount in work.items()}


def _dot(left: list[float], right: list[float]) -> float:
    return sum(a * b for a, b in zip(left, right, strict=True))
