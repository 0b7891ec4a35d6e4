"""`rafka cluster` with real processes."""

import json
import os
import socket
import subprocess
import sys
import tomllib

import pytest

from rafka.cli.cluster.commands import _new
from rafka.cli.cluster.resize import _prepared
from rafka.cli.settings.files import flatten, read_config
from rafka.core.config.settings import Settings
from rafka.core.raft.storage.records import read_snapshot
from rafka.io.storage import datadir
from tests.cli.command import cluster_command, in_process
from tests.cli.process import ENVIRONMENT, until


class Local:
    """A directory, and the commands upon it."""

    def __init__(self, path):
        self.path = path

    def __call__(self, *words):
        return cluster_command(words[0], "--data-dir", self.path, *words[1:])

    def up(self, *words):
        return self("up", "--port", "0", *words)

    def states(self):
        answer = json.loads(self("status", "--json").stdout)
        return {node["node"]: node["state"] for node in answer["nodes"]}

    def pids(self):
        return {node["id"]: node["pid"] for node in self.saved()["nodes"]}

    def saved(self):
        return json.loads((self.path / "cluster.json").read_text("utf-8"))


@pytest.fixture
def local(tmp_path):
    made = Local(tmp_path / "c")
    yield made
    if (made.path / "cluster.json").exists():
        made("down")


def refused(run, *words):
    assert run.returncode == 1, run.stderr
    assert run.stderr.startswith("Error: ")
    assert run.stderr.count("\n") == 1
    for word in words:
        assert word in run.stderr


def test_a_cluster_is_started_looked_at_hurt_and_stopped(local) -> None:
    run = local.up("--nodes", "2")
    assert run.returncode == 0, run.stderr
    name, _, addresses = run.stdout.strip().partition("=")
    assert name == "bootstrap.servers"
    assert len(addresses.split(",")) == 2
    for number, address in enumerate(addresses.split(",")):
        assert in_process("topic", "create", f"t{number}", "--bootstrap", address).returncode == 0
    assert local.states() == {1: "running", 2: "running"}

    before = local.pids()
    assert json.loads(local("kill", "1", "--json").stdout) == {"node": 1, "state": "stopped"}
    assert json.loads(local("pause", "2", "--json").stdout) == {"node": 2, "state": "paused"}
    assert local.states() == {1: "stopped", 2: "paused"}
    refused(local("kill", "1"), "node 1 is stopped", "rafka cluster restart 1")
    refused(local("resume", "1"), "node 1 is stopped, not paused")
    assert json.loads(local("resume", "2", "--json").stdout) == {"node": 2, "state": "running"}
    assert json.loads(local("restart", "1", "--json").stdout) == {"node": 1, "state": "running"}
    assert local.states() == {1: "running", 2: "running"}
    after = local.pids()
    assert after[1] != before[1]
    assert after[2] == before[2]
    for address in addresses.split(","):
        topics = json.loads(in_process("topic", "list", "--json", "--bootstrap", address).stdout)
        assert sorted(topic["name"] for topic in topics) == ["t0", "t1"]

    table = local("status").stdout.splitlines()
    assert table[0].split() == ["node", "pid", "roles", "address", "state", "leader"]
    assert [line.split()[0] for line in table[1:]] == ["1", "2"]

    assert local("kill", "1").stdout == "killed node 1\n"
    assert local("restart", "1").stdout == "started node 1\n"
    assert local("restart", "1").stdout == "restarted node 1\n"
    assert local("pause", "2").stdout == "paused node 2\n"
    assert local("resume", "2").stdout == "resumed node 2\n"
    assert local("pause", "2").returncode == 0
    down = local("down")
    assert down.returncode == 0, "also one that stands still"
    assert down.stdout == f"stopped 2 node(s); the data stays in {local.path}\n"
    assert local.states() == {1: "stopped", 2: "stopped"}
    assert local.up().returncode == 0, "as many as there were, at the same ports"
    assert local.states() == {1: "running", 2: "running"}
    refused(local.up("--nodes", "3"), "holds a cluster of 2 nodes")
    refused(local.up("--set", "num.partitions=2"), "its settings are in node-1.toml")


def test_nodes_that_a_killed_command_has_started_are_waited_for(local) -> None:
    words = [
        sys.executable,
        "-m",
        "rafka",
        "cluster",
        "up",
        "--nodes",
        "1",
        "--port",
        "0",
        "--data-dir",
        local.path,
    ]
    with subprocess.Popen(words, env=ENVIRONMENT) as command:
        until((local.path / "node-1.log").exists, "a node is started")
        until(lambda: local.pids()[1], "its process is known")
        command.kill()
    assert local.up().returncode == 0
    assert local.states() == {1: "running"}


def test_a_process_that_has_got_the_number_of_a_dead_node_is_left_alone(local) -> None:
    assert local.up("--nodes", "1").returncode == 0
    local("kill", "1")
    saved = local.saved()
    saved["nodes"][0]["pid"] = os.getpid()
    (local.path / "cluster.json").write_text(json.dumps(saved), "utf-8")
    assert local.states() == {1: "stopped"}
    refused(local("pause", "1"), "node 1 is stopped")
    assert local("down").returncode == 0


def test_a_node_that_cannot_start_says_why_and_nothing_is_left_running(local) -> None:
    assert local.up("--nodes", "2").returncode == 0
    local("down")
    (local.path / "node-2.toml").write_text("no.such.setting = 1\n", "utf-8")
    refused(local.up(), "node 2 has stopped", "no.such.setting")
    assert local.states() == {1: "stopped", 2: "stopped"}


@pytest.mark.parametrize("words", [["down"], ["status"], ["kill", "1"], ["resume", "1"], ["restart", "1"]])
def test_where_there_is_no_cluster_each_command_says_how_to_start_one(local, words) -> None:
    refused(local(*words), "there is no cluster in", "rafka cluster up")


def test_a_node_that_is_not_there_is_named(local) -> None:
    assert local.up("--nodes", "1").returncode == 0
    refused(local("kill", "9"), "there is no node 9", "there are 1")
    assert local("kill", "x").returncode == 2


def test_a_directory_of_something_else_is_left_alone(local) -> None:
    local.path.mkdir()
    (local.path / "letter").write_text("dear", "utf-8")
    refused(local.up(), "holds letter", "choose an empty")
    assert [one.name for one in local.path.iterdir()] == ["letter"]
    (local.path / "letter").unlink()
    (local.path / "cluster.json").write_text("{", "utf-8")
    refused(local("status"), "is damaged")
    (local.path / "cluster.json").unlink()


def test_a_port_that_is_taken_is_named(local) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = taken.getsockname()[1]
        run = local("up", "--nodes", "1", "--port", str(port))
    refused(run, f"port {port} cannot be used", "--port")
    assert not (local.path / "cluster.json").exists()


def test_a_wrong_setting_leaves_nothing_in_the_way_of_the_right_one(local) -> None:
    refused(local.up("--nodes", "1", "--set", "num.partition=6"), "did you mean num.partitions?")
    refused(local.up("--nodes", "1", "--set", "node.id=7"), "node.id is set for each node")
    assert not list(local.path.glob("*.*"))
    assert local.up("--nodes", "1", "--set", "num.partitions=6").returncode == 0
    refused(local.up("--nodes", "3"), "`rafka cluster add`")


def test_nodes_of_a_cluster_get_settings_that_hold_and_the_same_voters(tmp_path) -> None:
    made = _new(tmp_path, 3, 0, {"num.partitions": "7", "default.replication.factor": "1"})
    voters = []
    for node in made.nodes:
        tree = tomllib.loads((tmp_path / f"node-{node.id}.toml").read_text("utf-8"))
        settings = Settings.from_pairs(dict(flatten(tree, "")))
        assert settings.node_id == node.id
        assert (settings.num_partitions, settings.default_replication_factor) == (7, 1), "what was given wins"
        assert settings.membership.bootstrap == tuple(
            ("127.0.0.1", one.controller_port) for one in made.nodes
        )
        first = made.data_dir(node) / "__cluster_metadata-0" / "00000000000000000000-0000000000.checkpoint"
        voters.append(read_snapshot(first.read_bytes()).voters)
    assert list(voters[0].voters) == [1, 2, 3]
    assert voters[0] == voters[1] == voters[2]


def test_a_new_node_is_not_in_the_way_of_what_is_left_of_another(tmp_path) -> None:
    made = _new(tmp_path, 1, 0, {"broker.rack": "🏢"})
    second = _prepared(made)
    assert read_config(str(tmp_path / "node-2.toml"))["broker.rack"] == "🏢"
    assert second.id == 2, "and its directory stays, as if `remove` had been interrupted"
    assert _prepared(made).id == 3


def test_a_cluster_whose_making_was_interrupted_can_be_made_again(tmp_path, monkeypatch) -> None:
    (tmp_path / "node-9").mkdir()

    def interrupted(path, *rest):
        format_data_dir(path, *rest)
        if path.endswith("node-2"):
            raise KeyboardInterrupt

    format_data_dir = datadir.format_data_dir
    monkeypatch.setattr(datadir, "format_data_dir", interrupted)
    with pytest.raises(KeyboardInterrupt):
        _new(tmp_path, 3, 0, {})
    assert [one.name for one in tmp_path.iterdir()] == ["node-9"], "what was there before stays"
    monkeypatch.undo()
    assert len(_new(tmp_path, 3, 0, {}).nodes) == 3
