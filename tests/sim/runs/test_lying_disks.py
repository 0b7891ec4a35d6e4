"""When syncs have no effect in a cluster, exactly the resulting losses are excused."""

from rafka.sim.profile import Profile, profile_of, with_nodes
from rafka.sim.run import run
from rafka.sim.runs import cluster
from rafka.sim.shrink import case_of
from tests.sim.seed_search import search

FAULTS = {"disk.lies": 2, "node.all": 2, "proc.power": 2, "loss.suffix": 1, "loss.files": 1}
LYING = with_nodes(Profile("lying", FAULTS, 1000, is_plain=True), 3)


def test_only_records_on_a_lying_disk_are_lost() -> None:
    def excused(seed):
        outcome = run(seed, LYING)
        assert outcome.violation == ""
        return outcome.excused

    assert search(range(20, 60), excused)


def test_a_run_beyond_the_budget_is_replayed() -> None:
    outcome = run(3, with_nodes(profile_of("beyond-budget"), 3), time_ms=500)
    again = case_of(outcome, 500).run()
    assert outcome.decisions
    assert (again.trace_hash, again.violation) == (outcome.trace_hash, "")


def test_a_loss_without_a_lie_is_found(monkeypatch) -> None:
    monkeypatch.setattr(cluster, "mark_lost_syncs", lambda *_: [])
    assert search(range(1, 40), lambda seed: run(seed, LYING).violation.startswith("IS"))
