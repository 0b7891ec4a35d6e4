"""Seeds in which a log start moves while a mirror's history changes."""

import pytest

from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run

SEEDS = [
    pytest.param(4400056, id="a retention pass outlasts a reversal"),
    pytest.param(4400124, id="a chain follows a source that has replaced and deleted its last records"),
    pytest.param(4500384, id="a truncation to the log start leaves no lost transaction open"),
    pytest.param(4500716, id="a retention pass deletes the offset to which a reversal is truncating"),
    pytest.param(4510297, id="the offsets that are looked up by name are those of a new topic"),
    pytest.param(4650904, id="the source is cut and copied anew while a check of the history waits"),
    pytest.param(4720860, id="an emptied mirror reports the other history that ends where it does"),
]


@pytest.mark.parametrize("seed", SEEDS)
def test_the_mirrors_end_like_their_source(seed):
    assert run(seed, with_nodes(profile_of("mirrors"), 3), time_ms=2500).violation == ""
