"""The check that a share group has lost no record."""

import pytest

from rafka.core.share.acknowledgements import ACCEPT
from rafka.sim.oracles.ledger import Ledger, Violation
from rafka.sim.share.oracle import ShareOracle
from rafka.sim.world.disk import SimDisk


def test_a_produce_that_arrives_after_the_queue_is_drained_is_not_a_loss():
    oracle = ShareOracle(Ledger(SimDisk(), {}), delivery_count_limit=3, starts_earliest=True)
    oracle.saw((0, 0), b"accepted")
    oracle.acknowledging((0, 0), ACCEPT)
    written_before_the_lag_was_zero = oracle.written()
    oracle.saw((0, 1), b"delayed")
    oracle.drained(written_before_the_lag_was_zero)
    with pytest.raises(Violation, match=r"SH4: \(0, 1\) is neither accepted nor a dead letter"):
        oracle.drained(oracle.written())
