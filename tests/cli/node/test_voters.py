"""`rafka quorum rewrite` on the directory of a stopped node: what it shows, asks and refuses."""

import json
import socket
from contextlib import closing

import pytest
from click.testing import CliRunner

from rafka.cli.main import rafka
from rafka.core.metadata.records import encode
from rafka.core.node.quorum.config import DIRECTORY
from rafka.core.raft.messages import SnapshotId
from rafka.core.raft.storage.files import snapshot_file
from rafka.core.raft.storage.records import snapshot_bytes
from rafka.core.raft.voters import ReplicaKey, Voter, VoterEndpoint, VoterSet
from rafka.core.stored.feature_level_record import FeatureLevelRecord
from rafka.core.stored.partition_record import PartitionRecord
from rafka.core.stored.topic_record import TopicRecord
from rafka.core.types import Uuid
from rafka.io.storage.datadir import format_data_dir, open_data_dir

TOPIC = Uuid(b"t" * 16)
ALONE = "1@127.0.0.1:1"


@pytest.fixture
def ports():
    """The sockets of voters 1, 2 and 3: bound, and not listening."""
    with socket.socket() as one, socket.socket() as two, socket.socket() as three:
        for each in (one, two, three):
            each.bind(("127.0.0.1", 0))
        yield {1: one, 2: two, 3: three}


@pytest.fixture
def data(tmp_path, ports):
    voters = VoterSet(
        Voter(ReplicaKey(node, bytes([node]) * 16), (VoterEndpoint("CONTROLLER", *one.getsockname()),))
        for node, one in ports.items()
    )
    records = [
        FeatureLevelRecord(name="metadata.version", feature_level=25),
        TopicRecord(name="orders", topic_id=TOPIC),
        PartitionRecord(partition_id=0, topic_id=TOPIC, replicas=[1, 2], isr=[1, 2], leader=2),
        PartitionRecord(partition_id=1, topic_id=TOPIC, replicas=[1, 2], isr=[2], leader=2),
    ]
    snapshot = snapshot_bytes(map(encode, records), 3, voters, contained_ms=1_700_000_000_000, wall_ms=1)
    files = {snapshot_file(DIRECTORY, SnapshotId(40, 3)): snapshot}
    format_data_dir(str(tmp_path / "data"), "cluster", 1, Uuid(bytes([1]) * 16), files)
    return tmp_path / "data"


def rewrite(data, *words):
    return CliRunner().invoke(rafka, ["quorum", "rewrite", "--data-dir", str(data), *words])


def voters_of(data):
    return {one["node"]: one["address"] for one in json.loads(rewrite(data, "--json").stdout)["voters"]}


def test_it_shows_what_may_be_lost_and_changes_nothing_unconfirmed(data):
    asked = rewrite(data, "--voters", ALONE)
    assert asked.exit_code == 1
    assert "up to epoch 3, offset 40, written at 2023-11-14T22:13:20" in asked.output
    assert "records of orders-1\n" in asked.output
    assert "add --yes" in asked.output
    assert list(voters_of(data)) == [1, 2, 3]


def test_a_second_run_changes_nothing(data):
    assert json.loads(rewrite(data, "--voters", ALONE, "--yes", "--json").stdout)["done"]
    assert voters_of(data) == {1: "127.0.0.1:1"}
    before = rewrite(data).output
    again = rewrite(data, "--voters", ALONE, "--yes")
    assert (again.exit_code, again.output) == (0, before + "nothing to change\n")
    assert rewrite(data).output == before


def test_a_move_can_be_corrected(data):
    for host in ("wrong", "right"):
        assert rewrite(data, "--voters", f"1@{host}:1, 2@{host}:2, 3@[::1]:3", "--yes").exit_code == 0
    assert voters_of(data) == {1: "right:1", 2: "right:2", 3: "[::1]:3"}


@pytest.mark.parametrize("voters", ["2@a:1", "1@a:1,2@b:1", "1@a:1,2@b:1,4@c:1"])
def test_a_line_for_other_nodes_is_refused(data, voters):
    refused = rewrite(data, "--voters", voters, "--yes")
    assert (refused.exit_code, list(voters_of(data))) == (1, [1, 2, 3])
    assert "this is node 1" in refused.output


@pytest.mark.parametrize(
    "voters", ["", "1", "x@a:1", "1@a", "1@a:0", "1@0.0.0.0:1", "1@a:1,1@b:1", "1@a:1,2@a:1"]
)
def test_malformed_voters_are_a_usage_error(data, voters):
    assert rewrite(data, "--voters", voters, "--yes").exit_code == 2


def test_a_running_node_is_refused(data):
    with closing(open_data_dir(str(data), 1)):
        assert "is in use by another process" in rewrite(data, "--voters", ALONE, "--yes").output


def test_no_quorum_is_forced_while_another_voter_listens(data, ports):
    ports[3].listen()
    assert "voter 3 still listens" in rewrite(data, "--voters", ALONE, "--yes").output
    assert list(voters_of(data)) == [1, 2, 3]


def test_a_directory_without_metadata_is_refused(tmp_path):
    assert "is not a data directory" in rewrite(tmp_path / "typo").output
    assert not (tmp_path / "typo").exists()
    format_data_dir(str(tmp_path / "new"), "cluster", 1, Uuid(bytes([1]) * 16), {})
    assert "has stored no voters" in rewrite(tmp_path / "new", "--voters", ALONE, "--yes").output
