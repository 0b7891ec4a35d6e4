"""How long the workload of consumer groups waits for its group to settle."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from rafka.core.config.settings import Settings
from rafka.core.time_units import MS
from rafka.sim.consumer_groups import workload
from rafka.sim.oracles.ledger import Violation

FETCH_TIMEOUT_MS = Settings.from_pairs({}).replica_socket_timeout_ms


@pytest.mark.parametrize(("delay_ms", "is_violation"), [(FETCH_TIMEOUT_MS + 5_000, False), (120_000, True)])
def test_a_group_may_settle_only_after_a_lost_replica_fetch_has_timed_out(
    monkeypatch, delay_ms, is_violation
):
    # Until the follower fetches again, the coordinator's ISR is too small to commit an assignment.
    def grow(_route, _topic, _size):
        yield from ()
        return True

    topics = workload.ORDERS[:2]
    monkeypatch.setattr(workload, "_grow", grow)
    monkeypatch.setattr(workload, "_GROWTH", [(topics[0], workload.FIRST_PARTITIONS)])
    clock, member = SimpleNamespace(time_ns=0), SimpleNamespace(owned=[], epoch=1)
    clients = SimpleNamespace(
        _shared=SimpleNamespace(clock=clock), _scripts={"member": SimpleNamespace(member=member)}
    )
    with pytest.raises(Violation, match="does not settle") if is_violation else nullcontext():
        for pause in workload.ConsumerGroupClients._audit(clients, "auditor", None, None):
            clock.time_ns += pause.ms * MS
            if clock.time_ns >= delay_ms * MS:
                member.owned = [
                    (name, index) for name in topics for index in range(workload.FIRST_PARTITIONS)
                ]
