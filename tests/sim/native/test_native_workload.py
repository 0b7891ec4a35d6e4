"""The native profile passes, checks each of its promises, and repeats. The zoo has its planted bugs."""

import attrs
import pytest

from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run
from tests.sim.seed_search import run_until_checked

MET = ("logins renewed", "aborted records passed", "compacted records passed")


@pytest.mark.sampled("nodes")
@pytest.mark.parametrize("nodes", [1, 3])
def test_native_clients_keep_their_promises_under_faults(nodes):
    checks = [*(f"NP{rule}" for rule in range(1, 8)), "races lost", "native: maps compared"]
    assert run_until_checked(with_nodes(profile_of("native"), nodes), checks, 2000)


@pytest.mark.long
def test_the_clients_meet_renewals_transactions_and_compaction():
    calm = attrs.evolve(profile_of("native"), faults={})
    outcome = run(1, calm, time_ms=2000)
    assert outcome.violation == ""
    assert outcome.checked["NP8"]
    assert all(outcome.checked[f"native: {what}"] for what in MET)


@pytest.mark.long
def test_a_seed_repeats():
    first, second = (run(1, profile_of("native"), time_ms=1000) for _ in range(2))
    assert first.trace_hash == second.trace_hash
