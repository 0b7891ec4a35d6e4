"""Searches for a seed that shows something, beginning with the seed that showed it last time.

`found_seeds.json` only saves time: if a change has moved the seed, the search goes on. `pytest --rewrite` updates it.
"""

import json
import os
import sys
from pathlib import Path

import pytest

FOUND = Path(__file__).with_name("found_seeds.json")


def search(seeds, attempt):
    """Return a true result of `attempt` for one of the seeds, or fail the test."""
    test = os.environ["PYTEST_CURRENT_TEST"].rpartition(" ")[0]
    found = json.loads(FOUND.read_text("utf-8"))
    for seed in sorted(seeds, key=lambda seed: seed != found.get(test)):
        if result := attempt(seed):
            if "--rewrite" in sys.argv:
                FOUND.write_text(json.dumps(found | {test: seed}, indent=1, sort_keys=True) + "\n", "utf-8")
            return result
    pytest.fail(f"no seed in {seeds} shows it")
