"""Kafka's own tool for the quorum lets a controller vote, and vote no longer, while the cluster works."""

import json
from pathlib import Path

import pytest

from tests.cli.members import Members
from tests.cli.process import rafka, until
from tests.jvm.support import MARKS, tool

pytestmark = MARKS


def replicas_of(bootstrap: str) -> list[dict]:
    return json.loads(rafka("quorum", "describe", "--json", "--bootstrap", bootstrap).stdout)["replicas"]


@pytest.mark.long
def test_kafka_metadata_quorum_adds_and_removes_a_controller(tmp_path: Path) -> None:
    with Members(tmp_path) as members:
        first = members.add(1, "broker,controller", "--standalone")
        second = members.add(2, "controller", "--no-initial-controllers")
        members.serve()
        words = {**second.settings, "log.dirs": str(second.data), "process.roles": "controller"}
        words["listeners"] = ",".join(second.settings["listeners"])
        properties = tmp_path / "controller.properties"
        properties.write_text("".join(f"{name}={text}\n" for name, text in words.items()), "utf-8")
        at = ["--bootstrap-server", first.client, "--command-config", str(properties)]
        until(lambda: len(replicas_of(first.client)) == 2, "the second controller follows the first")
        added = tool("MetadataQuorumCommand", *at, "add-controller")
        assert "Added controller 2 with directory id" in added
        found = replicas_of(first.client)
        assert [(row["node"], row["part"]) for row in found] == [(1, "leader"), (2, "voter")]
        directory = found[1]["directory_id"]
        which = ["--controller-id", "2", "--controller-directory-id", directory]
        at = ["--bootstrap-controller", first.controller]
        removed = tool("MetadataQuorumCommand", *at, "remove-controller", *which)
        assert f"KRaft controller 2 with directory id {directory}" in removed
        left = replicas_of(first.client)
        assert [(row["node"], row["part"]) for row in left] == [(1, "leader"), (2, "observer")]
