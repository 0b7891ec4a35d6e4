"""`rafka cluster add` and `remove`: a local cluster grows and shrinks under load, whichever node is down."""

import json
import subprocess
import sys
import tomllib

import pytest

from rafka.cli.network.connection import BrokerConnection
from rafka.core.api.describe_cluster_request import DescribeClusterRequest
from rafka.core.api.describe_cluster_response import DescribeClusterResponse
from tests.cli.command import cluster_command, in_process
from tests.cli.process import ENVIRONMENT
from tests.clients.support import PATIENCE, until
from tests.process.cluster import replica_counts


@pytest.fixture
def cluster(tmp_path):
    def ask(*words, code=0):
        ended = cluster_command(words[0], "--data-dir", tmp_path / "c", *words[1:])
        assert ended.returncode == code, ended.stderr
        return ended.stdout if code == 0 else ended.stderr

    yield ask
    ask("down")


def test_a_local_cluster_grows(cluster):
    first = cluster("up", "--nodes", 1, "--port", 0).strip()
    both = cluster("add").strip()
    assert both.startswith(first + ",")
    bootstrap = both.partition("=")[2]
    found = json.loads(in_process("quorum", "describe", "--json", "--bootstrap", bootstrap).stdout)
    parts = {row["node"]: row["part"] for row in found["replicas"]}
    assert parts in ({1: "leader", 2: "voter"}, {1: "voter", 2: "leader"})  # a pause causes an election
    cluster("down")
    assert "`rafka cluster up` starts them" in cluster("add", code=1)
    assert cluster("up").strip() == both
    assert (
        in_process("topic", "create", "t", "--replication-factor", 2, "--bootstrap", bootstrap).returncode
        == 0
    )


INTERRUPTED = """
from rafka.cli import main, quorum
add_voter = quorum.add_voter
def interrupted(wire, node):
    add_voter(wire, node)
    raise KeyboardInterrupt
quorum.add_voter = interrupted
main.main()
"""


def test_a_node_that_may_have_its_vote_is_not_stopped(cluster, tmp_path):
    """Two voters of which one is stopped decide nothing any more."""
    bootstrap = cluster("up", "--nodes", 1, "--port", 0).strip().partition("=")[2]
    words = [sys.executable, "-c", INTERRUPTED, "cluster", "add", "--data-dir", tmp_path / "c"]
    assert subprocess.run(words, env=ENVIRONMENT, capture_output=True, check=False).returncode == 130
    created = in_process("topic", "create", "t", "--retry-for", 30, "--bootstrap", bootstrap)
    assert created.returncode == 0, created.stderr


@pytest.mark.long
def test_a_node_that_is_gone_is_replaced_by_another(cluster, tmp_path):
    cluster("up", "--nodes", 3, "--port", 0)
    cluster("kill", 1)
    addresses = cluster("add").strip().partition("=")[2]
    bootstrap = addresses.partition(",")[2]
    at = ["--bootstrap", bootstrap]
    assert (
        in_process("topic", "create", "t", "--partitions", 4, "--replication-factor", 4, *at).returncode == 0
    )
    until(lambda: replica_counts(bootstrap, 1) == {4}, "all nodes know the topic")
    assert "broker 1 has 4 replicas, such as t-0: run `rafka balance --drain 1` first" in cluster(
        "remove", 1, code=1
    )
    assert in_process("topic", "delete", "t", "--force", *at).returncode == 0
    until(lambda: replica_counts(bootstrap, 1) == {0}, "all nodes know that it is deleted")
    assert cluster("remove", 1).strip() == f"bootstrap.servers={bootstrap}"
    assert not list((tmp_path / "c").glob("node-1*"))
    found = json.loads(in_process("quorum", "describe", "--json", *at).stdout)
    assert {row["node"] for row in found["replicas"] if row["part"] != "observer"} == {2, 3, 4}
    assert [
        one["node"] for one in json.loads(in_process("upgrade", "check", "--json", *at).stdout)["nodes"]
    ] == [2, 3, 4]
    too_many = in_process("topic", "create", "t", "--replication-factor", 4, *at)
    assert "3" in too_many.stderr, "the cluster has forgotten the fourth"
    cluster("down")
    assert cluster("up").strip() == f"bootstrap.servers={bootstrap}"


def test_a_running_or_unknown_broker_is_not_unregistered(cluster):
    at = ["--bootstrap", cluster("up", "--nodes", 1, "--port", 0).strip().partition("=")[2]]
    assert "no other node of the cluster" in cluster("remove", 1, code=1)
    assert "there is no broker 7" in in_process("unregister", 7, *at).stderr
    assert "broker 1 is running, and would register again" in in_process("unregister", 1, *at).stderr


def registered_controllers(config_file):
    """Ask a node's controller listener for the ids of the registered controllers."""
    address = tomllib.loads(config_file.read_text())["listeners"][-1].removeprefix("CONTROLLER://")
    with BrokerConnection(address, PATIENCE) as connection:
        described = connection.call(DescribeClusterRequest(endpoint_type=2), DescribeClusterResponse)
    return {node.broker_id for node in described.brokers}


@pytest.mark.long
def test_a_controller_is_unregistered_once_it_has_no_vote(cluster, tmp_path):
    at = ["--bootstrap", cluster("up", "--nodes", 3, "--port", 0).strip().partition(",")[2]]

    def registered():
        return [
            one["node"] for one in json.loads(in_process("upgrade", "check", "--json", *at).stdout)["nodes"]
        ]

    # A node is ready before its controller has registered.
    until(lambda: 1 in registered_controllers(tmp_path / "c/node-2.toml"), "controller 1 is registered")
    cluster("restart", 1)
    cluster("kill", 1)
    for code in (0, 1):  # at first it is a broker too
        done = in_process("unregister", 1, *at)
        assert (done.returncode, "`rafka quorum remove 1`" in done.stderr) == (code, True), done.stderr
    assert in_process("quorum", "remove", 1, *at).returncode == 0
    assert registered() == [1, 2, 3]
    assert in_process("unregister", 1, *at).returncode == 0
    until(lambda: registered() == [2, 3], "no registration is left")
    assert "there is no broker 1" in in_process("unregister", 1, *at).stderr


@pytest.mark.long
def test_a_broker_that_stays_offline_is_replaced_automatically(cluster, tmp_path):
    """Every partition has three replicas again, and the one that comes back keeps nothing that others have now."""
    up = ["up", "--nodes", 4, "--port", 0, "--set", "broker.replacement.delay.ms=1000"]
    addresses = cluster(*up).strip().partition("=")[2].split(",")
    at = ["--bootstrap", ",".join(addresses[:3])]
    assert (
        in_process("topic", "create", "t", "--partitions", 4, "--replication-factor", 3, *at).returncode == 0
    )
    until(lambda: replica_counts(at[1], 4) == {3}, "all nodes know the topic")
    assert in_process("produce", "t", "a", "b", "c", *at).returncode == 0

    def held():
        rows = json.loads(in_process("topic", "describe", "t", "--json", *at).stdout)["partitions"]
        return [set(row["replicas"]) for row in rows if sorted(row["replicas"]) == sorted(row["in_sync"])]

    assert until(lambda: len(held()) == 4, "all are in sync")
    assert sum(4 in replicas for replicas in held()) == 3
    cluster("kill", 4)
    until(lambda: held() == [{1, 2, 3}] * 4, "others have what it had")
    assert "broker replaced" in "".join(log.read_text() for log in (tmp_path / "c").glob("node-*.log"))
    assert sorted(in_process("consume", "t", "--from-beginning", "--max", 3, *at).stdout.split()) == [
        "a",
        "b",
        "c",
    ]
    cluster("restart", 4)
    until(lambda: not list((tmp_path / "c" / "node-4").glob("t-*")), "it deletes what it has no more")
