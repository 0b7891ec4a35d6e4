"""Nodes go back to a backup under faults, while their producers keep running."""

import pytest

from rafka.sim.profile import PROFILES, with_nodes
from rafka.sim.run import run


@pytest.mark.parametrize(("nodes", "seeds"), [(1, range(1, 5)), (3, range(1, 3))])
def test_only_what_came_between_backup_and_restore_is_lost(nodes, seeds):
    profile = with_nodes(PROFILES["restore"], nodes)
    checked = set()
    for seed in seeds:
        outcome = run(seed, profile, time_ms=1500)
        assert outcome.violation == "", seed
        checked |= {name for name, count in outcome.checked.items() if count}
    assert checked >= {"RS1", "RS2", "RS3", "TX2", "TX4"}
