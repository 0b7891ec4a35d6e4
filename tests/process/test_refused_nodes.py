"""Nodes that cannot belong to a cluster say why in one sentence and end; the cluster does not notice."""

import json

import pytest

from tests.cli.command import in_process
from tests.cli.members import Member, Members
from tests.cli.process import PATIENCE_S, until


@pytest.fixture(scope="module")
def members(tmp_path_factory):
    with Members(tmp_path_factory.mktemp("cluster")) as members:
        members.add(1, "broker,controller", "--standalone")
        members.add(2, "broker")
        members.serve()
        yield members
        assert all(node.process.poll() is None for node in members.nodes.values())


class Stranger(Member):
    """A node that is started and is not to stay."""

    def __init__(self, members, path, node_id, roles, **settings):
        super().__init__(path, node_id, roles, {})
        self.write(controller_quorum_bootstrap_servers=members.nodes[1].controller, **settings)

    def sentence(self):
        """Start it; what it says in the end."""
        self.start()
        try:
            assert self.process.wait(PATIENCE_S) == 1
        finally:
            self.kill()
        *_, last = self.said.splitlines()
        assert self.said.count("Error: ") == 1
        assert "Traceback" not in self.said
        return last.removeprefix("Error: ")


def state(members):
    told = in_process("quorum", "describe", "--json", "--bootstrap", members.nodes[2].client)
    found = json.loads(told.stdout)
    return found["leader"], found["epoch"]


@pytest.mark.parametrize("roles", ["broker", "controller"])
def test_one_with_a_directory_of_another_cluster(members, tmp_path, roles):
    before = state(members)
    node = Stranger(members, tmp_path, 7, roles)
    words = ["--no-initial-controllers"] if roles == "controller" else []
    node.format("--cluster-id", "another", *words)
    sentence = node.sentence()
    assert sentence.startswith(
        "the data directory is of cluster another, and the controllers are of another:"
    )
    assert state(members) == before


def test_one_with_the_number_of_another(members, tmp_path):
    node = Stranger(members, tmp_path, 2, "broker", initial_broker_registration_timeout_ms=1000)
    node.format("--cluster-id", members.cluster_id)
    assert node.sentence().startswith("another process is node 2 of this cluster: stop that one, or")
    at = ["--bootstrap", members.nodes[2].client]
    assert in_process("topic", "create", "still-there", "--replication-factor", 2, *at).returncode == 0


def test_one_whose_directory_is_not_prepared_or_is_anothers(members, tmp_path):
    node = Stranger(members, tmp_path, 8, "broker")
    node.sentence()
    assert "is not prepared for a cluster: run `rafka format`" in node.said
    node.format("--cluster-id", members.cluster_id)
    node.write(node_id=9)
    node.log_output.unlink()
    assert "belongs to node 8, not to node 9" in node.sentence()


def test_voters_that_were_formatted_apart_say_of_each_other_what_is_wrong(tmp_path):
    with Members(tmp_path) as members:
        nodes = [Member(tmp_path, number, "controller", {}) for number in (1, 2)]
        for node in nodes:
            node.write(controller_quorum_bootstrap_servers=",".join(one.controller for one in nodes))
            voters = [f"{one.id}@{one.controller}:{drawn()}" for one in nodes]
            node.format("--cluster-id", "same", "--initial-controllers", ",".join(voters))
            members.nodes[node.id] = node
            node.start()
        for node in nodes:
            until(
                lambda node=node: "`rafka format` get the same --initial-controllers" in node.said,
                "it complains",
            )


def drawn():
    return in_process("random-uuid").stdout.strip()


@pytest.mark.parametrize(
    ("roles", "settings", "words"),
    [
        ("broker", {"listeners": "PLAINTEXT://0.0.0.0:9092"}, "is no address that other nodes can dial"),
        (
            "controller",
            {"listeners": "CONTROLLER://0.0.0.0:9093"},
            "give one for CONTROLLER in advertised.listeners",
        ),
        (
            "broker",
            {"listeners": "PLAINTEXT://a:1,CONTROLLER://a:2"},
            "CONTROLLER is a controller listener, and this node",
        ),
        ("controller", {"controller_listener_names": "CONTROLLER,OTHER"}, "listeners has no OTHER"),
        ("broker", {"broker_heartbeat_interval_ms": 10_000}, "must be less than broker.session.timeout.ms"),
    ],
)
def test_one_whose_settings_cannot_be(members, tmp_path, roles, settings, words):
    node = Stranger(members, tmp_path, 9, roles, **settings)
    assert words in node.sentence()
    assert not node.data.exists()
