"""The previous release and this one replace each other under faults."""

import pytest

from rafka.core.metadata.features import PREVIOUS_RELEASE
from rafka.sim.profile import PROFILES, ProfileError, with_nodes
from rafka.sim.run import run
from rafka.sim.runs.campaign import Job
from rafka.sim.upgrade import release
from tests.releases import PREVIOUS, needs_commits
from tests.sim.seed_search import run_until_checked

BOTH = ("starts of the new release", "starts of the previous release", "acknowledged", "UP1")
needs_history = needs_commits(PREVIOUS)


@needs_history
@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize("end", ["rolled back", "finalized"])
def test_nothing_is_lost_on_the_way_forwards_or_back(nodes, end):
    checks = (*BOTH, f"upgrades {end}")
    assert run_until_checked(with_nodes(PROFILES["upgrade"], nodes), checks, 2500, range(1, 46))


@needs_history
def test_a_run_is_the_same_again():
    first, second = (run(4, PROFILES["upgrade"], time_ms=1500) for _ in range(2))
    assert (first.violation, first.trace_hash) == ("", second.trace_hash)


@needs_history
def test_the_released_broker_runs_none_of_today_s_logic():
    node = release._released("core.node.node")
    assert node.Controller.__module__ == "rafka_previous.core.metadata.controller"
    features = release._released("core.metadata.features")
    assert features.RELEASE == PREVIOUS_RELEASE


def test_without_the_history_the_profile_is_refused_and_left_out_of_all(monkeypatch, tmp_path):
    monkeypatch.setattr(release, "_sources", release._sources.__wrapped__)
    monkeypatch.setenv("GIT_DIR", str(tmp_path))
    assert "upgrade" not in {turn.profile for turn in Job("all").turns()}
    with pytest.raises(ProfileError, match=f"a clone of Rafka that has the commit {PREVIOUS}"):
        Job("upgrade").found()
