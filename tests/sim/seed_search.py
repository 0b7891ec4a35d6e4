"""Searches for a seed that shows something, beginning with the seed that showed it last time.

`found_seeds.json` only saves time: if a change has moved the seed, the search goes on. `pytest --rewrite` updates it,
unless the tests run in workers (`-n`).
"""

import json
import os
import sys
from pathlib import Path

import pytest

from rafka.sim.run import run

FOUND = Path(__file__).with_name("found_seeds.json")


def search(seeds, attempt):
    """Return a true result of `attempt` for one of the seeds, or fail the test."""
    test = os.environ["PYTEST_CURRENT_TEST"].rpartition(" ")[0]
    found = json.loads(FOUND.read_text("utf-8"))
    for seed in sorted(seeds, key=lambda seed: seed != found.get(test)):
        if result := attempt(seed):
            if "--rewrite" in sys.argv:
                found = json.loads(FOUND.read_text("utf-8")) | {test: seed}
                FOUND.write_text(json.dumps(found, indent=1, sort_keys=True) + "\n", "utf-8")
            return result
    pytest.fail(f"no seed in {seeds} shows it")


def run_until_checked(profile, names, time_ms, seeds=range(1, 13)):
    """Run seeds, which must all pass, until each of the named checks was made. Return their outcomes.

    More seeds are not needed here: `make test-sim` gives every workload new ones in each round.
    """
    outcomes, unchecked = [], set(names)

    def completes(seed):
        outcome = run(seed, profile, time_ms=time_ms)
        assert outcome.violation == "", seed
        outcomes.append(outcome)
        unchecked.difference_update(name for name, count in outcome.checked.items() if count)
        print(f"after seed {seed} these are unchecked: {sorted(unchecked)}")
        return not unchecked

    search(seeds, completes)
    return outcomes
