"""A view of received bytes keeps the driver's whole buffer, 256 KiB, in memory. A node at rest must hold none."""

import pytest

from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run
from rafka.sim.world.network import Network


def has_views(buffer):
    try:
        buffer.append(0)
    except BufferError:
        return True
    return False


@pytest.mark.parametrize("name", ["calm", "transactions", "receipts"])
def test_a_cluster_at_rest_keeps_no_view_of_what_it_received(name, monkeypatch):
    buffers, runs, received = [], [], Network.received

    def keep(network, wire, data):
        buffers.append(data)
        received(network, wire, data)

    monkeypatch.setattr(Network, "received", keep)
    outcome = run(3, with_nodes(profile_of(name), 3), only=(), time_ms=200, prepare=runs.append)
    monkeypatch.undo()
    runs[0].world.pass_time(1000)
    assert not outcome.violation
    assert buffers
    assert sum(map(has_views, buffers)) == 0
