"""Transactions under faults, and the flaws of protocol version 1 that Jepsen and KIP-890 describe."""

import pytest

from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run
from rafka.sim.zoo.all import BUGS
from rafka.sim.zoo.hunt import TIME_MS, hunt_again, profile_for, recorded

FINDINGS = {
    "a delayed EndTxn lands in the next transaction": "T07",
    "a timeout tears a transaction": "T18",
    "a delayed write outlives its transaction": "T06",
}


@pytest.mark.parametrize("name", FINDINGS.values(), ids=list(FINDINGS))
def test_a_seed_that_breaks_the_old_protocol_passes(name):
    catch = hunt_again(BUGS[name], recorded()[name])
    assert catch.is_found
    assert run(catch.seed, profile_for(BUGS[name]), time_ms=TIME_MS).violation == ""


def test_transactions_keep_their_promises():
    cases = [(1, seed) for seed in range(1, 7)] + [(3, 1), (3, 2)]
    outcomes = [
        run(seed, with_nodes(profile_of("transactions"), nodes), time_ms=2000) for nodes, seed in cases
    ]
    assert [one.violation for one in outcomes] == [""] * len(cases)
    checked = {name for one in outcomes for name in one.checked}
    assert {"TX2", "TX3", "TX4", "TX5", "TX6", "transactional histories"} <= checked
