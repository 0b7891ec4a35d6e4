"""Rafka's own hot code gives the same results on the compiled and on the pure build."""

import pytest

from tests.speedups.trees import result_of
from tools.source_tree import ROOT


def common_outcomes(*words) -> set[str]:
    compiled, pure = (result_of(ROOT, "workloads.py", *words, is_compiled=flag) for flag in (True, False))
    for seed, outcomes in enumerate(pure):
        assert compiled[seed] == outcomes, f"seed {seed}"
    return {str(outcome) for outcomes in pure for outcome in outcomes}


def test_valid_and_damaged_batches_are_scanned_alike():
    results = set(map(int, common_outcomes("scans", 1000)))
    assert min(results) < 0 < max(results)


def test_valid_and_damaged_batches_are_read_and_encoded_alike():
    outcomes = "\n".join(common_outcomes("records", 100))
    assert "CorruptRecord(" in outcomes
    assert "['RecordTails'" in outcomes


@pytest.mark.parametrize(
    ("workload", "kinds"),
    [("codecs", ["['ProduceRequest'", "['FetchRequest'", "Error("]), ("sessions", ["['Send'", "['Close'"])],
)
def test_valid_and_damaged_requests_are_treated_alike(workload, kinds):
    outcomes = "\n".join(common_outcomes(workload, 400))
    assert [kind for kind in kinds if kind not in outcomes] == []


@pytest.mark.sampled("profile", "seeds")
@pytest.mark.parametrize(
    ("profile", "nodes", "seeds"),
    [
        ("default", 1, 8),
        ("default", 3, 3),
        ("protocol", 1, 1),
        ("transactions", 1, 2),
        ("share", 1, 2),
        ("native", 1, 2),
    ],
)
def test_a_seed_has_the_same_trace_hash_on_both_builds(profile, nodes, seeds):
    assert len(common_outcomes("simulations", seeds, profile, nodes)) == seeds


def test_the_library_clients_behave_alike_on_both_builds():
    outcomes = common_outcomes("library_clients", 4)
    assert {"library: added to an open batch", "library: read without a whole poll"} <= outcomes
