"""The profile `mixed` draws several workloads into one run."""

from itertools import combinations

import attrs
import pytest

from rafka.sim.mixed.workload import KEEPS_BACKUP, MIXABLE
from rafka.sim.profile import knobs_of, profile_of
from rafka.sim.random_streams import RandomStream
from rafka.sim.run import run
from rafka.sim.workloads.table import switched_on


def drawn(profile, seed):
    knobs = knobs_of(profile, RandomStream(seed))
    names = {workload.profile.name for workload in switched_on(knobs)} - {"mixed"}
    return names | {"backup"} if knobs[KEEPS_BACKUP] else names


def test_seeds_bring_together_every_pair_of_features_that_can_share_a_run():
    draws = [drawn(profile_of("mixed"), seed) for seed in range(200)]
    assert min(map(len, draws)) >= 3
    pairs = map(set, combinations((*MIXABLE, "backup"), 2))
    assert [pair for pair in pairs if not any(pair <= names for names in draws)] == [
        {"diskless", "encryption"}
    ]


def test_a_profiles_own_knobs_win_over_the_drawn_ones():
    mixed = profile_of("mixed")
    profile = attrs.evolve(mixed, knobs={**mixed.knobs, "keeps_backup": True, "erasers": 0})
    assert all(drawn(profile, seed) & {"backup", "erasure"} == {"backup"} for seed in range(20))


@pytest.mark.parametrize("seed", [4, 22])
def test_a_run_with_a_backup_checks_the_promises_of_its_workloads(seed):
    mixed = profile_of("mixed")
    outcome = run(seed, attrs.evolve(mixed, knobs={**mixed.knobs, "keeps_backup": True}), time_ms=500)
    assert outcome.violation == ""
    assert outcome.checked["MX1"] == 1
