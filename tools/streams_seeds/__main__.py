"""Simulates the stream engine: `python -m tools.streams_seeds 1..5000 --jobs 2`. Seeds take the topologies in turn."""

import argparse
import sys
import time
from collections import Counter
from contextlib import suppress
from functools import partial

from rafka.sim.runs.process_pool import spread
from tools.streams_seeds.runner import run_seed


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seeds", help="FIRST..LAST, or one seed")
    parser.add_argument("--jobs", type=int, default=1)
    parser.add_argument(
        "--brokers", type=int, choices=(1, 3, 5), help="by default 3 for a tenth of the seeds, else 1"
    )
    parser.add_argument(
        "--every-effect", action="store_true", help="instead, one run with a crash after each effect"
    )
    given = parser.parse_args()
    first, _, last = given.seeds.partition("..")
    work = partial(run_seed, brokers=given.brokers, every_effect=given.every_effect)
    totals, began = Counter(), time.monotonic()
    with suppress(KeyboardInterrupt):
        for counts, failure in spread(work, range(int(first), int(last or first) + 1), given.jobs):
            totals.update(counts, seeds=1, failed=bool(failure))
            if failure:
                print(failure, end="\n\n", flush=True)
            if totals["seeds"] % 50 == 0:
                print(f"{totals['seeds']} seeds, {totals['failed']} failed", file=sys.stderr)
    print(
        ", ".join(f"{name} {count:.0f}" for name, count in totals.items()),
        f"in {time.monotonic() - began:.0f} s",
    )
    return 1 if totals["failed"] else 0


if __name__ == "__main__":
    sys.exit(main())
