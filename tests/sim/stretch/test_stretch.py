"""A cluster over two sites and a witness loses a site, under faults."""

from rafka.sim.profile import PROFILES
from rafka.sim.run import run
from rafka.sim.runs.campaign import Job
from tests.sim.seed_search import run_until_checked


def test_the_other_site_has_every_acknowledged_record_and_goes_on():
    assert run_until_checked(PROFILES["stretch"], ("SI1", "SI2", "SI3"), 1500)


def test_a_site_that_has_missed_the_last_elections_is_judged_once_it_knows_them():
    assert run(4300288, Job("stretch", nodes=3).found(), time_ms=2500).violation == ""


def test_a_site_that_must_compare_its_logs_is_judged_after_the_election():
    assert run(6251889, Job("stretch", nodes=3).found(), time_ms=2500).violation == ""
