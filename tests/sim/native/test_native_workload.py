"""The native profile passes, checks each of its promises, and repeats. The zoo has its planted bugs."""

import pytest

from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run

MET = ("maps compared", "logins", "logins renewed", "aborted records passed", "compacted records passed")


@pytest.mark.parametrize(("nodes", "seeds"), [(1, 3), (3, 1)])
def test_native_clients_keep_their_promises_under_faults(nodes, seeds):
    profile = with_nodes(profile_of("native"), nodes)
    outcomes = [run(seed, profile, time_ms=2000) for seed in range(1, seeds + 1)]
    assert [one.violation for one in outcomes] == [""] * seeds
    checked = {name for one in outcomes for name, count in one.checked.items() if count}
    assert checked >= {f"NP{rule}" for rule in range(1, 9)} | {"races lost"}
    assert checked >= {f"native: {what}" for what in MET}


def test_a_seed_repeats():
    first, second = (run(1, profile_of("native"), time_ms=1000) for _ in range(2))
    assert first.trace_hash == second.trace_hash
