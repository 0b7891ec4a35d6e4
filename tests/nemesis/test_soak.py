"""The bank for SOAK_MINUTES (30), on processes that are never restarted: memory, descriptors and latency stay flat.

Samples are taken in calm periods. Between those a node is frozen or cut off, so that leaders change and connections come
and go. The first quarter of the samples is left to warm up, and the last is compared with the second.
"""

import itertools
import os
import time
from collections import defaultdict
from pathlib import Path
from statistics import median

import pytest

from tests.jvm.conftest import java  # noqa: F401 – a fixture
from tests.nemesis.bank import open_bank
from tests.nemesis.faults import WITHOUT_RESTARTS, Nemesis
from tests.nemesis.hosts import hosts

SOAK_S = 60 * float(os.environ.get("SOAK_MINUTES", "30"))
CALM_S = min(60, SOAK_S / 4)
GROWTH_MAX = {"memory": 1.1, "descriptors": 1.2, "latency": 2.0}
"""Descriptors follow the leaders, and latency follows what else the disk does."""


def growth(samples):
    """Return the median of the last quarter, divided by that of the second."""
    quarter = len(samples) // 4
    assert quarter, "the run is too short"
    return median(samples[-quarter:]) / median(samples[quarter : 2 * quarter])


def grown(series):
    """Return the series that have grown too much. A name begins with a key of GROWTH_MAX."""
    return [name for name, samples in series.items() if growth(samples) > GROWTH_MAX[name.split()[0]]]


def scheduled_ns(pids):
    """Return how long these processes have run, and how long they have waited for a core."""
    rows = [Path(f"/proc/{pid}/schedstat").read_text().split() for pid in pids]
    return sum(int(row[0]) for row in rows), sum(int(row[1]) for row in rows)


def sample(bank, series):
    """Add the samples of a few transactions. Latency leaves out the share of time that nodes waited for a core."""
    pids = bank.cluster.pids()
    counts = {one: len(one.latencies_s) for one in bank.clerks}
    before = scheduled_ns(pids.values())
    bank.progress()
    ran, waited = (late - early for early, late in zip(before, scheduled_ns(pids.values()), strict=True))
    share = ran / (ran + waited)
    for one, count in counts.items():
        latencies_ms = [1000 * latency_s * share for latency_s in one.latencies_s[count:]]
        series[f"latency of {one.client.name} in ms"] += latencies_ms
    for node, pid in pids.items():
        pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
        series[f"memory of node {node} in MiB"].append(pages * os.sysconf("SC_PAGESIZE") / 2**20)
    descriptors = sum(len(list(Path(f"/proc/{pid}/fd").iterdir())) for pid in pids.values())
    series["descriptors of all nodes"].append(descriptors)


@pytest.mark.long
@pytest.mark.jvm
@pytest.mark.usefixtures("java")
@pytest.mark.timeout(SOAK_S + 900)
def test_memory_descriptors_and_latency_stay_flat(tmp_path):
    series = defaultdict(list)
    with hosts(tmp_path) as cluster, open_bank(cluster, seed=1) as bank:
        nemesis, end_s = Nemesis(cluster, 1, bank.progress, bank.note), time.monotonic() + SOAK_S
        for kind in itertools.cycle(WITHOUT_RESTARTS):
            calm_until_s = time.monotonic() + CALM_S
            while time.monotonic() < calm_until_s:
                sample(bank, series)
            if time.monotonic() >= end_s:
                break
            nemesis.run([kind])
    for name, samples in series.items():
        print(f"{name}: median {median(samples):.1f}, growth {growth(samples):.3f}")
    assert grown(series) == []


def test_a_leak_is_growth_and_warming_up_or_a_spike_is_not():
    series = {
        "memory that leaks": [60 + n / 5 for n in range(100)],
        "memory that warms up": [min(30 + 2 * n, 70) for n in range(100)],
        "descriptors that leak": [100 + n for n in range(100)],
        "latency with spikes": [900 if n > 90 else 10 for n in range(100)],
        "latency that climbs": [1 + n * n for n in range(100)],
    }
    assert grown(series) == ["memory that leaks", "descriptors that leak", "latency that climbs"]
