"""A single broker may forget added partitions if the power fails after an ignored sync of its metadata log."""

import pytest

from rafka.sim.profile import profile_of
from rafka.sim.runs.single_node import Run
from rafka.sim.world.broker import METADATA


@pytest.mark.parametrize(
    ("directory", "power", "is_excused"),
    [(METADATA, True, True), (METADATA, False, False), ("t0-0", True, False)],
)
def test_only_a_power_loss_after_an_ignored_metadata_sync_excuses_lost_partitions(
    directory, power, is_excused
):
    simulation = Run(1, profile_of("calm"), None, 0, None, False, False, None)
    (host,) = simulation.world.hosts
    simulation.world.run(lambda: host.is_up)
    simulation.ledger.grown["t0"] = 4
    host.disk_faults.lied[f"{directory}/{0:020d}.log"] = None
    host.crash(power=power)
    assert simulation.ledger.may_lose_metadata() is is_excused
