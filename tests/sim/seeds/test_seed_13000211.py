"""A reassignment ended just after the last restart, and the checker took the replica being removed for a stray."""

from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run


def test_a_moved_replica_is_removed_in_the_end():
    assert run(13000211, with_nodes(profile_of("default"), 3), time_ms=1500).violation == ""
