"""Nodes go back to a backup under faults, while their producers keep running."""

import pytest

from rafka.sim.profile import PROFILES, with_nodes
from tests.sim.seed_search import run_until_checked


@pytest.mark.parametrize("nodes", [1, 3])
def test_only_what_came_between_backup_and_restore_is_lost(nodes):
    assert run_until_checked(
        with_nodes(PROFILES["restore"], nodes), ("RS1", "RS2", "RS3", "TX2", "TX4"), 1500
    )
