"""A cluster over two sites and a witness loses a site, under faults."""

import pytest

from rafka.sim.profile import PROFILES
from rafka.sim.runs.cluster import ReplicatedRun
from rafka.sim.stretch.run import StretchRun
from tests.sim.oracles.scenario import KEY, state
from tests.sim.seed_search import run_until_checked


@pytest.mark.long
def test_the_other_site_has_every_acknowledged_record_and_goes_on():
    assert run_until_checked(PROFILES["stretch"], ("SI1", "SI2", "SI3"), 1500)


@pytest.mark.parametrize(
    ("leader", "is_waited_for"),
    [
        pytest.param(3, True, id="the lost site still leads"),
        pytest.param(-1, True, id="the election is not over"),
        pytest.param(1, False, id="the kept site leads"),
    ],
)
def test_the_kept_site_is_judged_only_once_it_leads(leader, is_waited_for, monkeypatch):
    run = StretchRun(
        1, PROFILES["stretch"], only=(), time_ms=0, clients=None, keep_trace=False, history=False, wrap=None
    )
    run._plan.kept_site, run._plan.lost_site = "east", "west"
    run._phase, run._oracle._acknowledged_ends = "core", {KEY: 1}
    run._oracle.on_site_lost()
    run.monitor.replication.partition(KEY).state = state(leader=leader)
    # The kept site's own metadata may be outdated, and then shows nothing wrong.
    monkeypatch.setattr(ReplicatedRun, "_unmet", lambda *_: [])
    expected = [f"LV1: {KEY} has no leader in the east"] if is_waited_for else []
    assert run._unmet(run.sites["east"]) == expected
