"""The profile `share` keeps the promises of `rafka/sim/share/oracle.py`, and exercises them."""

from collections import Counter

import pytest

from rafka.sim.profile import PROFILES, with_nodes
from rafka.sim.run import run


@pytest.mark.parametrize(("nodes", "seeds"), [(1, range(1, 5)), (3, (1, 4))])
def test_share_groups_keep_their_promises_under_faults(nodes, seeds):
    checked = Counter()
    for seed in seeds:
        outcome = run(seed, with_nodes(PROFILES["share"], nodes), time_ms=4000)
        assert (seed, outcome.violation) == (seed, "")
        checked.update(outcome.checked)
    assert all(checked[name] for name in ("share redeliveries", "share acknowledgements", "dead letters"))
