"""A scripted client accepts a corrupt batch only from a partition that a disk fault has damaged."""

import pytest

from rafka.core.record.builder import Record, build_batch
from rafka.sim.clients.shared_state import SharedState
from rafka.sim.knobs import Knobs
from rafka.sim.oracles.ledger import Ledger, Violation
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.disk import SimDisk


def test_a_corrupt_batch_needs_a_fault_in_its_own_partition():
    ledger = Ledger(SimDisk(), {"r0-0/00000000000000000000.log": 1})
    shared = SharedState(None, ledger, Knobs(), RandomStream(1, "run"))
    batch = bytearray(build_batch([Record(None, b"a")], timestamp=1))
    assert [record.value for record in shared.records_in("r0-0", batch)] == [b"a"]
    batch[-1] ^= 1
    assert shared.records_in("r0-0", batch) == []
    with pytest.raises(Violation, match="LO3: t0-0: corrupt bytes served without a disk fault"):
        shared.records_in("t0-0", batch)
