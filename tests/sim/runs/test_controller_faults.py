"""Lost controller requests and responses cause delays, but lose no acknowledged record."""

import attrs
import pytest

from rafka.sim.faults import HEAVY, NAMED
from rafka.sim.profile import profile_of
from rafka.sim.run import run

KNOBS = {"nodes": 3, "factor": 2, "moves": True, "groups": 0, "has_admin": False}


@pytest.mark.long_cases("node.unanswered")
@pytest.mark.parametrize("kind", NAMED)
def test_a_cluster_stands_it(kind) -> None:
    profile = attrs.evolve(profile_of("calm"), faults={kind: HEAVY}, knobs=KNOBS)
    outcome = run(1, profile, time_ms=1500)
    assert outcome.violation == ""
    assert outcome.fired[kind] > 0
