"""Seeds of three nodes in which a replica is elected right after it has restarted or reopened its log."""

import pytest

from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run

SEEDS = [
    pytest.param("sound-disks", 4300235, id="a log that ended at the leader's start knows a retry"),
    pytest.param("protocol", 4300197, id="a log that failed to open is not taken for an empty one"),
    pytest.param("acls", 4400026, id="a move keeps a crashed replica while too few others are in sync"),
    pytest.param("acls", 4500051, id="a voter that has lost its leader serves its first client"),
    pytest.param("operator", 4630015, id="a voter is found at the stored address of a dead one"),
    pytest.param("storage", 4640283, id="damage that looks like a torn write is a hidden loss"),
    pytest.param("outage", 4500055, id="an older disk's journal is not replayed into newer logs"),
    pytest.param("encryption", 4500012, id="the followers of a log that does not open keep their prefixes"),
    pytest.param("storage", 4720052, id="only a consumer reads the leader's short file, on new connections"),
    pytest.param("storage", 4500029, id="a deleted topic's retention leaves its successor's files alone"),
    pytest.param(
        "storage", 4500081, id="no replica leads in place of the only complete one, which cannot be read"
    ),
]


@pytest.mark.parametrize(("profile", "seed"), SEEDS)
def test_the_new_leader_keeps_the_guarantees(profile, seed):
    assert run(seed, with_nodes(profile_of(profile), 3), time_ms=2500).violation == ""
