"""The profile `mirrors` checks each of its promises."""

from rafka.sim.profile import PROFILES
from tests.sim.seed_search import run_until_checked


def test_every_promise_is_checked_and_kept():
    assert run_until_checked(PROFILES["mirrors"], ("MR1", "MR3", "MR5", "MR6", "MR7", "MR8"), 2000)
