"""The checkers of transactions and of share groups pass on diskless topics."""

import attrs
import pytest

from rafka.sim.diskless.knobs import DISKLESS_WRITERS
from rafka.sim.run import run
from rafka.sim.workloads.table import workload_named


@pytest.mark.parametrize(("name", "promise"), [("transactions", "TX4"), ("share", "SH2")])
def test_another_workload_keeps_its_promises_on_diskless_topics(name, promise):
    own = workload_named(name).profile
    profile = attrs.evolve(own, knobs={**own.knobs, DISKLESS_WRITERS.name: 1})
    for seed in range(1, 21):
        outcome = run(seed, profile, time_ms=1500)
        assert outcome.violation == ""
        if outcome.checked.get(promise):
            return
    pytest.fail(f"no seed checks {promise}")
