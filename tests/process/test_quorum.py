"""A cluster that begins with one node and grows: its voters become three, and one that has lost its disk votes again."""

import json
import shutil

import pytest

from tests.cli.members import Members
from tests.cli.process import rafka, until


def asked(node, *words, code=0):
    ended = rafka("quorum", *words, "--bootstrap", node.client)
    assert ended.returncode == code, ended.stderr
    return ended.stdout if code == 0 else ended.stderr


@pytest.mark.long
def test_voters_become_three_and_one_gets_a_new_disk(tmp_path):
    # No pause of a process shall cause an election.
    with Members(tmp_path, controller_quorum_fetch_timeout_ms=60_000) as members:
        first = members.add(1, "broker,controller", "--standalone")
        others = [members.add(number, "broker,controller", "--no-initial-controllers") for number in (2, 3)]
        members.serve()
        assert asked(first, "add", 2, 3) == "voters: 1, 2, 3\n"
        assert "node 2 is already a voter" in asked(first, "add", 2, code=1)
        found = json.loads(asked(others[0], "describe", "--json"))
        assert found["leader"] == 1
        assert [(row["node"], row["part"], row["address"]) for row in found["replicas"]] == [
            (1, "leader", first.controller),
            (2, "voter", others[0].controller),
            (3, "voter", others[1].controller),
        ]
        lost = others[1]
        lost.kill()
        shutil.rmtree(lost.data)
        lost.format("--cluster-id", members.cluster_id, "--no-initial-controllers")
        lost.start()
        lost.serve()
        until(lambda: "another directory votes" in lost.said, "its log output says why it has no vote")
        assert "`rafka quorum remove 3` first" in asked(first, "add", 3, code=1)
        assert asked(first, "remove", 3) == "voters: 1, 2\n"
        assert asked(first, "add", 3) == "voters: 1, 2, 3\n"
        until(lambda: "epoch 1; 1 of 3 voters may fail" in asked(first, "describe"), "all voters fetch")
        assert asked(lost, "remove", 1) == "voters: 2, 3\n"
        assert first.stop() == 0
        until(lambda: "none of 2 voters may fail" in asked(lost, "describe"), "both voters fetch")
