"""`rafka format`: what it leaves in a directory, and what it refuses, with nothing touched."""

from pathlib import Path

import pytest
from click.testing import CliRunner

from rafka.cli.main import rafka
from rafka.core.metadata import records
from rafka.core.metadata.records import METADATA_VERSION
from rafka.core.raft.storage.records import read_snapshot
from rafka.core.raft.voters import ReplicaKey, Voter, VoterEndpoint
from rafka.core.record.builder import records_of
from rafka.io.storage.datadir import META, open_data_dir, properties, uuid_text

FIRST_VOTERS = "__cluster_metadata-0/00000000000000000000-0000000000.checkpoint"
BOTH = """
node.id = 1
process.roles = "broker,controller"
listeners = "PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093"
controller.listener.names = "CONTROLLER"
controller.quorum.bootstrap.servers = "127.0.0.1:9093"
"""
IDS = ["AAAAAAAAAAAAAAAAAAAAAQ", "AAAAAAAAAAAAAAAAAAAAAg", "AAAAAAAAAAAAAAAAAAAAAw"]
THREE = ",".join(f"{n}@10.0.0.{n}:9093:{IDS[n - 1]}" for n in (1, 2, 3))
BROKER = ["--set", "process.roles=broker", "--set", "listeners=PLAINTEXT://127.0.0.1:9092"]


@pytest.fixture
def node(tmp_path):
    (tmp_path / "node.toml").write_text(BOTH)
    return Node(tmp_path)


class Node:
    """A configuration, and a directory beside it."""

    def __init__(self, path: Path):
        self.config = str(path / "node.toml")
        self.data = path / "data"

    def format(self, *args):
        common = ["format", "--config", self.config, "--data-dir", str(self.data)]
        return CliRunner().invoke(rafka, common + list(args))

    def names(self):
        return sorted(
            str(p.relative_to(self.data)) for p in self.data.rglob("*") if p.is_file() and p.name != ".lock"
        )

    def voters(self):
        return read_snapshot((self.data / FIRST_VOTERS).read_bytes()).voters


def refused(result, *words):
    assert result.exit_code != 0
    for word in words:
        assert word in result.output
    return result.output


def test_standalone_makes_the_node_the_only_voter(node) -> None:
    assert node.format("--standalone", "--cluster-id", "a-cluster").exit_code == 0
    assert node.names() == [FIRST_VOTERS, "bootstrap.checkpoint", META]
    found = properties((node.data / META).read_text())
    assert (found["version"], found["cluster.id"], found["node.id"]) == ("1", "a-cluster", "1")
    (voter,) = node.voters().voters.values()
    assert voter.key.id == 1
    assert uuid_text(voter.key.directory_id) == found["directory.id"]
    assert voter.endpoints == (VoterEndpoint("CONTROLLER", "127.0.0.1", 9093),)


@pytest.mark.parametrize("words", [["--no-initial-controllers"], BROKER])
def test_a_joining_node_needs_the_cluster_id(node, words) -> None:
    refused(node.format(*words), "--cluster-id", "meta.properties")
    assert not node.data.exists()


def test_the_first_records_are_the_levels_of_features(node) -> None:
    node.format("--standalone")
    read = read_snapshot((node.data / "bootstrap.checkpoint").read_bytes())
    found = [records.decode(one.value) for view, _ in read.batches for one in records_of(view)]
    assert [(one.name, one.feature_level) for one in found] == [
        ("metadata.version", METADATA_VERSION),
        ("eligible.leader.replicas.version", 1),
        ("transaction.version", 2),
        ("group.version", 1),
        ("share.version", 2),
        ("streams.version", 1),
    ]
    assert len(read.voters) == 0


def test_initial_controllers_are_the_voters_and_give_the_directory_its_id(node) -> None:
    assert (
        node.format("--initial-controllers", THREE, "--cluster-id", "c", "--set", "node.id=2").exit_code == 0
    )
    assert properties((node.data / META).read_text())["directory.id"] == IDS[1]
    voters = node.voters().voters
    assert list(voters) == [1, 2, 3]
    assert voters[3] == Voter(
        ReplicaKey(3, bytes(15) + b"\3"), (VoterEndpoint("CONTROLLER", "10.0.0.3", 9093),), 0, 1
    )


def test_without_initial_controllers_there_are_no_voters_yet(node) -> None:
    assert node.format("--no-initial-controllers", "--cluster-id", "c").exit_code == 0
    assert node.names() == ["bootstrap.checkpoint", META]


def test_a_broker_needs_no_word_on_voters(node) -> None:
    assert node.format(*BROKER, "--cluster-id", "c").exit_code == 0
    assert node.names() == ["bootstrap.checkpoint", META]


def test_a_cluster_id_is_made_and_told(node) -> None:
    output = node.format("--standalone").output
    found = properties((node.data / META).read_text())
    assert f"cluster.id={found['cluster.id']}" in output
    assert len(found["cluster.id"]) == 22


@pytest.mark.parametrize(
    ("args", "words"),
    [
        ([], ["--standalone", "--initial-controllers"]),
        (["--standalone", "--no-initial-controllers"], ["give one of"]),
        (["--standalone", *BROKER], ["cannot be a voter"]),
        (["--initial-controllers", THREE, "--set", "node.id=4"], ["does not name this node, 4"]),
        (["--initial-controllers", THREE, *BROKER], ["which is no controller"]),
        (["--initial-controllers", "1@a:9093"], ["id@host:port:directory-id"]),
        (["--initial-controllers", f"1@a:0:{IDS[0]}"], ["id@host:port:directory-id"]),
        (["--initial-controllers", " , "], ["names no controller"]),
        (["--initial-controllers", f"1@a:1:{IDS[0]},1@b:1:{IDS[1]}"], ["the same id"]),
        (["--initial-controllers", f"1@a:1:{IDS[0]},2@b:1:{IDS[0]}"], ["the same directory id"]),
        (["--initial-controllers", f"1@a:1:{IDS[0]},2@a:1:{IDS[1]}"], ["the same address"]),
        (["--standalone", "--set", "listeners=PLAINTEXT://0.0.0.0:1,CONTROLLER://:2"], ["advertised.listeners"]),
        (["--standalone", "--node-id", "7", "--set", "node.id=8"], ["contradicts"]),
    ],
)  # fmt: skip
def test_what_contradicts_itself_is_refused_with_nothing_touched(node, args, words) -> None:
    refused(node.format(*args), *words)
    assert not node.data.exists()


def test_a_node_on_its_own_is_told_that_it_needs_none(node) -> None:
    result = CliRunner().invoke(rafka, ["format", "--data-dir", str(node.data), "--standalone"])
    refused(result, "rafka run")
    assert not node.data.exists()


def test_a_directory_is_formatted_once(node) -> None:
    node.format("--standalone", "--cluster-id", "c")
    before = {name: (node.data / name).read_bytes() for name in node.names()}
    refused(node.format("--standalone", "--cluster-id", "c"), "formatted already")
    refused(node.format("--standalone", "--cluster-id", "other"), "node 1 of cluster c")
    refused(node.format("--standalone", "--cluster-id", "c", "--set", "node.id=2"), "node 1 of this cluster")
    assert {name: (node.data / name).read_bytes() for name in node.names()} == before


def test_what_a_crash_left_half_done_is_done_again(node) -> None:
    node.format("--standalone", "--cluster-id", "c")
    (node.data / META).unlink()
    (node.data / (FIRST_VOTERS + ".tmp")).write_bytes(b"torn")
    assert node.format("--standalone", "--cluster-id", "c").exit_code == 0
    assert len(node.voters()) == 1


def test_what_is_something_else_is_left_alone(node) -> None:
    (node.data / "__cluster_metadata-0").mkdir(parents=True)
    (node.data / "__cluster_metadata-0" / "00000000000000000000.log").write_bytes(b"records")
    refused(node.format("--standalone"), "choose an empty or a new one")
    assert node.names() == ["__cluster_metadata-0/00000000000000000000.log"]


def test_a_directory_in_use_is_left_alone(node) -> None:
    held = open_data_dir(str(node.data), None)
    try:
        (node.data / META).unlink()
        refused(node.format("--standalone"), "in use")
    finally:
        held.close()


def test_run_says_how_a_directory_is_prepared_and_touches_nothing(node) -> None:
    broker = [
        "--config",
        node.config,
        "--set",
        "process.roles=broker",
        "--set",
        "listeners=PLAINTEXT://127.0.0.1:0",
    ]
    result = CliRunner().invoke(rafka, ["run", *broker, "--data-dir", str(node.data)])
    refused(result, f"rafka format {' '.join(broker)} --set log.dirs={node.data} --cluster-id")
    assert not node.data.exists()


def test_random_ids_differ_and_can_be_used() -> None:
    drawn = [CliRunner().invoke(rafka, ["random-uuid"]).output.strip() for _ in range(20)]
    assert len(set(drawn)) == 20
    assert all(len(one) == 22 and not one.startswith("-") for one in drawn)


@pytest.mark.parametrize("cluster_id", ["", "a b", "a\nnode.id=7"])
def test_an_id_that_is_none_prepares_nothing(node, cluster_id):
    """An unset variable expands to this: the node would be alone in its cluster."""
    refused(node.format("--no-initial-controllers", "--cluster-id", cluster_id), "is no id")
    assert not node.data.exists()
