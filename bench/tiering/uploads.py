"""Measures the latency of produces to a plain topic, to a tiered one, and to a tiered one whose store is away.

    python bench/tiering/uploads.py [--rate 10000] [--seconds 8] [--rounds 3]

The three take turns, each on a new broker with fsync. Records have 1 kB, and a segment of 16 MiB is uploaded as soon as
it is full. The store is a directory in `--store`; choose another device than the broker's, as a real store has.
"""

import argparse
import statistics
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from bench.diskless.latency import producer_of, rafka, write
from bench.peers import Rafka

MIB = 1 << 20
CASES = ("plain", "uploads", "outage")


def measure(case: str, options: argparse.Namespace) -> tuple[float, float]:
    """Return the 99th percentile in ms, and the MiB in the store."""
    with ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        volume = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=options.store)))
        (store := volume / "store").mkdir()
        settings = f"remote.storage.url={store}", "remote.log.manager.task.interval.ms=1000"
        broker = Rafka(scratch, "fsync", "auto", settings)
        stack.callback(broker.stop)
        configs = f"segment.bytes={16 * MIB}", f"remote.storage.enable={case != 'plain'}".lower()
        rafka("topic", "create", "t", "-b", broker.bootstrap, *(f"--config={one}" for one in configs))
        producer = producer_of(broker.bootstrap)
        write(producer, 1, options.rate, options.rate)
        if case == "outage":
            store.rename(volume / "away")
        took = write(producer, 1, options.rate * options.seconds, options.rate)
        stored = sum(one.stat().st_size for one in volume.rglob("[!.]*"))
        return statistics.quantiles(took, n=100)[98] * 1000, stored / MIB


def main() -> None:
    """Print a line for each case."""
    parser = argparse.ArgumentParser(description=__doc__)
    for name, default in {"rate": 10_000, "seconds": 8, "rounds": 3}.items():
        parser.add_argument(f"--{name}", type=int, default=default)
    parser.add_argument("--store", help="the directory in which the store is made")
    options = parser.parse_args()
    rounds = [[measure(case, options) for case in CASES] for _ in range(options.rounds)]
    for case, figures in zip(CASES, zip(*rounds, strict=True), strict=True):
        times, stored = zip(*figures, strict=True)
        spread = f"{min(times):.1f} to {max(times):.1f}"
        print(f"{case}: p99 {statistics.median(times):.1f} ms ({spread}), {min(stored):.0f} MiB uploaded")


if __name__ == "__main__":
    main()
