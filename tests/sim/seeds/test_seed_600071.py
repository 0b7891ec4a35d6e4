"""A new active controller took one block of producer ids twice, and gave two producers the same id."""

from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run


def test_no_producer_id_is_given_twice():
    assert run(600071, with_nodes(profile_of("transactions"), 3), time_ms=1000).violation == ""
