"""How far failures shrink: plant each bug of the zoo, find it, shrink it, and count the faults that are left.

    python bench/simulator/shrink.py                  all bugs of the broker simulation
    python bench/simulator/shrink.py L21 T04          some
    python bench/simulator/shrink.py --every 5        one in five
    python bench/simulator/shrink.py --seconds 300    as many as fit, in the order of the zoo

Prints a line a bug, and at the end the share that is left with 15 faults or fewer: the goal is 90 %, in 200 runs.
"""

import argparse
import time

from rafka.sim.shrink import shrink
from rafka.sim.zoo.all import BUGS
from rafka.sim.zoo.hunt import failed_run, planted_in_cases
from rafka.sim.zoo.registry import PACKETS

FEW = 15
SHRUNK = [name for name, bug in BUGS.items() if bug.profile != PACKETS]
"""The other bugs are found by the Raft simulation, whose short runs are not shrunk."""


def shrink_one(bug):
    """Return the shrunk failure and the seconds taken; None if the bug causes no failure."""
    found = failed_run(bug)
    if found is None:
        return None
    began_s = time.process_time()
    with planted_in_cases(bug):
        return shrink(*found), time.process_time() - began_s


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("bugs", nargs="*")
    parser.add_argument("--every", type=int, default=1)
    parser.add_argument("--seconds", type=float, default=float("inf"))
    options = parser.parse_args()
    for name in options.bugs:
        if name not in SHRUNK:
            parser.error(f"{name} is not hunted among brokers")
    until_s = time.monotonic() + options.seconds
    few = found = 0
    for name in options.bugs or SHRUNK[:: options.every]:
        if time.monotonic() > until_s:
            break
        done = shrink_one(BUGS[name])
        if done is None:
            print(f"{name:6} breaks no run", flush=True)
            continue
        shrunk, took_s = done
        left = len(shrunk.case.only)
        found += 1
        few += left <= FEW
        print(
            f"{name:6} {shrunk.faults_before:4} -> {left:3} faults  {shrunk.runs:4} runs {took_s:6.1f} s  "
            f"{len(shrunk.case.knobs):2} knobs  {'minimal' if shrunk.is_minimal else 'spent':8}"
            f"{shrunk.outcome.violation[:70]}",
            flush=True,
        )
    if found:
        print(f"{few} of {found} with at most {FEW} faults ({few / found:.0%})")


if __name__ == "__main__":
    main()
