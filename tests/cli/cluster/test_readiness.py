"""`rafka cluster` takes only a ready file for a sign that a node serves."""

import pytest

from rafka.cli.cluster import processes
from rafka.cli.cluster.processes import LocalCluster, NodeProcess
from rafka.core.errors import RafkaError


def test_a_node_that_is_paused_while_it_starts_does_not_serve(tmp_path, monkeypatch):
    monkeypatch.setattr(processes, "process_state", lambda _pid: (True, 7))
    monkeypatch.setattr(processes, "READY_S", 0)
    cluster = LocalCluster(tmp_path, "id", [NodeProcess(1, 0, 0, pid=1, began=7)])
    (tmp_path / "node-1.log").touch()
    with pytest.raises(RafkaError, match="node 1 does not serve"):
        cluster.wait_until_ready(cluster.nodes)
    (tmp_path / "node-1.ready").touch()
    cluster.wait_until_ready(cluster.nodes)
