"""A crash left a new replica's directory without its topic id. The replica moved away, and the directory stayed."""

from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run


def test_a_half_created_replica_is_removed():
    assert run(22001067, with_nodes(profile_of("default"), 3), time_ms=1500).violation == ""
