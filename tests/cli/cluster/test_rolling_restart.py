"""`rafka cluster restart --all`: all nodes anew, and no client notices."""

import json

import pytest

from tests.cli.command import cluster_command, in_process
from tests.cli.process import until
from tests.cli.traffic import Traffic


@pytest.fixture
def local(tmp_path):
    yield lambda *words: cluster_command(words[0], "--data-dir", tmp_path / "c", *words[1:])
    cluster_command("down", "--data-dir", tmp_path / "c")


@pytest.mark.timeout(300)
def test_nodes_are_restarted_one_after_the_other_and_the_leader_last(local) -> None:
    steady = "--set=controller.quorum.fetch.timeout.ms=6000"  # a leader that stalls stays the leader
    up = local("up", "--nodes", "3", "--port", "0", "--set", "offsets.topic.num.partitions=6", steady)
    assert up.returncode == 0, up.stderr
    bootstrap = up.stdout.strip().partition("=")[2]
    assert in_process("topic", "create", "t", "--partitions", "6", "--bootstrap", bootstrap).returncode == 0
    before = json.loads(local("status", "--json").stdout)["nodes"]
    with Traffic(bootstrap, "t") as traffic:
        until(lambda: traffic.read, "clients are at work")
        run = local("restart", "--all")
        assert run.returncode == 0, run.stderr
    assert traffic.trouble == []
    assert sorted(traffic.read) == sorted(traffic.sent)
    *lines, end = run.stdout.splitlines()
    order = [int(line.split()[2]) for line in lines]
    assert lines == [f"restarted node {node} ({n} of 3)" for n, node in enumerate(order, 1)]
    leaders = {one["leader"] for one in before} - {None}  # a node that answers late reports none
    assert (sorted(order), {order[-1]}) == ([1, 2, 3], leaders)
    assert end == "all partitions are in sync"
    assert "spare" not in run.stderr
    after = json.loads(local("status", "--json").stdout)["nodes"]
    assert not {one["pid"] for one in before} & {one["pid"] for one in after}

    alone = ["topic", "create", "alone", "--partitions", "1", "--replication-factor", "1"]
    assert in_process(*alone, "--bootstrap", bootstrap).returncode == 0
    assert local("kill", "2").stdout == "killed node 2\n"
    run = local("restart", "--all", "--json")
    assert run.returncode == 0, run.stderr
    order = json.loads(run.stdout)["restarted"]
    assert (sorted(order), order[0]) == ([1, 2, 3], 2), "a node that is already down comes first"
    assert "1 partition(s) can spare no replica, such as alone-0" in run.stderr


def test_it_is_one_node_or_all(local) -> None:
    assert local("restart").returncode == local("restart", "1", "--all").returncode == 2
