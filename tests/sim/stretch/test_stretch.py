"""A cluster over two sites and a witness loses a site, under faults."""

from rafka.sim.profile import PROFILES
from tests.sim.seed_search import run_until_checked


def test_the_other_site_has_every_acknowledged_record_and_goes_on():
    assert run_until_checked(PROFILES["stretch"], ("SI1", "SI2", "SI3"), 1500)
