import json
import shutil
import socket

import pytest

from rafka.core.api.describe_cluster_response import DescribeClusterBroker, DescribeClusterResponse
from rafka.core.api.describe_log_dirs_response import DescribeLogDirsResponse, DescribeLogDirsResult
from rafka.core.api.metadata_response import (
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from rafka.core.errors import ErrorCode
from tests.cli.command import CommandLine, in_process


def test_list_includes_brokers_that_are_down(scripted):
    partition = MetadataResponsePartition(leader_id=2, replica_nodes=[2, 3])
    host, port = scripted.bootstrap.split(":")
    scripted.answers["MetadataRequest"] = MetadataResponse(
        brokers=[MetadataResponseBroker(node_id=2, host=host, port=int(port), rack="east")],
        topics=[MetadataResponseTopic(name="t", partitions=[partition])],
    )
    fenced = DescribeClusterBroker(broker_id=1, host="a", port=1, is_fenced=True)
    scripted.answers["DescribeClusterRequest"] = DescribeClusterResponse(brokers=[fenced])
    assert CommandLine(scripted.bootstrap).rows("broker list") == [
        ["broker", "address", "rack", "state", "replicas", "leaders", "version"],
        ["1", "a:1", "-", "down", "0", "0", "-"],
        ["2", scripted.bootstrap, "east", "up", "1", "1", "-"],
        ["3", "-", "-", "down", "1", "0", "-"],
    ]


def test_list_shows_the_version_that_the_command_prints(cli):
    (only,) = cli.json("broker list")
    assert in_process("--version").stdout.split() == ["rafka", only["version"]]


def test_an_override_of_one_broker_takes_precedence_over_that_of_all(cli):
    def retention():
        (found,) = [one for one in cli.json("broker config")["settings"] if one["name"] == "log.retention.ms"]
        return found["value"], found["source"]

    assert (
        cli("broker config --set log.retention.ms=7000000").stdout
        == "changed log.retention.ms of all brokers\n"
    )
    changed = cli.json("broker config 1 --set log.retention.ms=8000000")
    assert changed == {"broker": 1, "changed": {"log.retention.ms": "8000000"}}
    assert retention() == ("8000000", "this broker, while running")
    assert cli.rows("broker config 1")[1][:2] == ["log.retention.ms", "8000000"]
    cli("broker config 1 --delete log.retention.ms")
    assert retention() == ("7000000", "all brokers, while running")
    cli("broker config --delete log.retention.ms")
    assert retention() == (None, "default")


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("config 7", "broker 7 is not running"),
        ("disks 0", "broker 0 is not running"),
        ("config --delete log.retenton.ms", "did you mean log.retention.ms"),
        ("config 1 --set node.id=4", "node.id"),
    ],
)
def test_a_refusal_names_its_cause(cli, line, message):
    assert message in cli(f"broker {line}", 1).stderr


def test_a_misspelt_name_that_a_broker_accepts_gets_a_warning(cli, monkeypatch):
    monkeypatch.setattr("rafka.cli.broker.configs.alter", lambda *_: None)  # as Apache Kafka does
    assert "did you mean log.retention.ms" in cli("broker config --set log.retenton.ms=1").stderr
    assert cli("broker config --set listener.name.a.max.connections=9").stderr == ""


def test_disks_shows_the_file_system_and_the_largest_topics_first(cli, shared_data):
    for name, size in {"small": 10, "very-large": 5000}.items():
        cli(f"topic create {name} -p 2")
        cli(f"produce {name} {'x' * size}")
    topics = cli.json("broker disks --topics")
    assert [(one["topic"], one["replicas"]) for one in topics[:2]] == [("very-large", 2), ("small", 2)]
    (disk,) = cli.json("broker disks")
    assert disk["bytes"] == sum(one["bytes"] for one in topics) > 5010
    assert 0 < disk["free_bytes"] <= disk["total_bytes"] == shutil.disk_usage(shared_data).total


def test_disks_shows_the_other_brokers_when_one_does_not_answer(scripted):
    failed = DescribeLogDirsResult(log_dir="/a", error_code=ErrorCode.KAFKA_STORAGE_ERROR)
    scripted.answers["DescribeLogDirsRequest"] = DescribeLogDirsResponse(results=[failed])
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        brokers = [
            MetadataResponseBroker(node_id=node, host="127.0.0.1", port=one.getsockname()[1])
            for node, one in enumerate([closed, scripted.socket])
        ]
        scripted.answers["MetadataRequest"] = MetadataResponse(brokers=brokers)
        result = CommandLine(scripted.bootstrap)("broker disks --json", 1)
    assert [(one["broker"], one["state"], one["bytes"]) for one in json.loads(result.stdout)] == [
        (1, "offline", None)
    ]
    assert "broker 0: cannot connect" in result.stderr
