"""What a seed selects depends on its profile, and not on the size of its number."""

from itertools import combinations

import pytest

from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.runs.cluster import ReplicatedRun
from rafka.sim.runs.single_node import Run


def set_up(seed, profile, kind=Run):
    """Return a run that has drawn its knobs and the levels of its faults, and has not begun."""
    return kind(seed, profile, None, None, None, False, False, None)


@pytest.mark.parametrize("first_seed", [1, 5_000_000])
def test_low_and_high_seeds_mostly_draw_a_journal(first_seed):
    runs = [set_up(seed, profile_of("default")) for seed in range(first_seed, first_seed + 30)]
    assert 20 <= sum(run.knobs.journal_bytes > 0 for run in runs) < 30


@pytest.mark.parametrize("seed", range(1, 6))
def test_similar_profiles_make_different_runs_of_a_seed(seed):
    runs = [set_up(seed, profile_of(name)) for name in ("default", "sound-disks", "storage")]
    for first, second in combinations(runs, 2):
        assert first.knobs.changed({"flush_os": False}) != second.knobs.changed({"flush_os": False})


def test_the_name_of_a_profile_file_does_not_change_its_runs(tmp_path):
    runs = []
    for name in ("first.toml", "second.toml"):
        (tmp_path / name).write_text('base = "storage"\n')
        runs.append(set_up(7, profile_of(str(tmp_path / name))))
    assert (runs[0].knobs, runs[0].levels) == (runs[1].knobs, runs[1].levels)


def test_some_cluster_runs_end_with_a_restart():
    profile = with_nodes(profile_of("default"), 3)
    restarts = [set_up(seed, profile, ReplicatedRun).knobs.restarts_at_end for seed in range(1, 21)]
    assert 2 <= sum(restarts) <= 10
