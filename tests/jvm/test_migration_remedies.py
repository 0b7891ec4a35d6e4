"""The remedies of `rafka migrate check` lead from Apache Kafka to a Rafka node that serves Kafka's records.

test_migration_check.py follows those that add a line to the file, and tests/io/test_kafka_directory.py those for damage.
"""

import re
import shutil
from contextlib import closing

import pytest
from confluent_kafka.admin import NewTopic

from rafka.common.hosting.ports import steady_port
from rafka.core.api.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequest,
    ReassignablePartition,
    ReassignableTopic,
)
from tests.cli.members import Member
from tests.cli.process import rafka
from tests.clients.support import admin_of, create, offsets, only, producer_of, read, send, until, visible
from tests.common.tls.support import AUTHORITY, SERVER, certificate_text, key_text
from tests.io.kafka_files import contents_of, old_messages
from tests.jvm.apache import CLUSTER, PROPERTIES, format_storage
from tests.jvm.differential.harness import Wire
from tests.jvm.migrated_node import MigratedNode
from tests.jvm.support import MARKS, tool

pytestmark = [*MARKS, pytest.mark.long, pytest.mark.usefixtures("java")]


@pytest.fixture
def node(tmp_path):
    return MigratedNode(tmp_path)


def format_as(node, *arguments):
    """Format a node otherwise than as the only voter of a dynamic quorum."""
    text = PROPERTIES.format(port=node.ports[0], controller=node.ports[1], data=node.data)
    node.file.write_text(text + "".join(f"{name}={text}\n" for name, text in node.settings.items()))
    format_storage(node.file, arguments)


def write_in_kafka(bootstrap):
    assert offsets(send(producer_of(bootstrap), create(bootstrap, "t"), [b"Kafka"])) == [0]


def assert_serves(bootstrap):
    assert offsets(send(producer_of(bootstrap), "t", [b"Rafka"])) == [1]
    assert [record.value() for record in read(bootstrap, "t", 2)] == [b"Kafka", b"Rafka"]


def test_a_static_quorum_is_refused_until_it_is_upgraded(node):
    node.settings |= {"controller.quorum.voters": f"1@{node.controller}"}
    format_as(node, "--feature=transaction.version=0")
    with node.as_kafka():
        write_in_kafka(node.bootstrap)
        static, transactions = node.failures()
        assert "upgrade to kraft.version=1" in static
        assert "raise it with kafka-features.sh" in transactions
    node.edit("controller.quorum.voters", None)
    before = contents_of(node.data)
    assert "belongs to a static quorum" in rafka("run", "--config", node.file).stderr
    assert contents_of(node.data) == before

    node.edit("controller.quorum.voters", f"1@{node.controller}")
    with node.as_kafka():
        for feature in ("kraft.version=1", "transaction.version=2"):
            tool("FeatureCommand", "--bootstrap-server", node.bootstrap, "upgrade", "--feature", feature)
        node.edit("controller.quorum.voters", None)
        until(lambda: not node.failures(), "Kafka shows the new levels")
    with node.as_rafka():
        assert_serves(node.bootstrap)


def test_a_voter_keeps_its_vote_and_its_partitions_when_its_metadata_log_moves(tmp_path):
    """With two voters, nothing is served unless both vote."""
    nodes = {}
    for node_id in (1, 2):
        (tmp_path / str(node_id)).mkdir()
        nodes[node_id] = MigratedNode(tmp_path / str(node_id))
    voters = ",".join(f"{node_id}@{node.controller}:{'A' * 20}{node_id}A" for node_id, node in nodes.items())
    moved, other = nodes.values()
    moved.settings["metadata.log.dir"] = tmp_path / "metadata"
    for node_id, node in nodes.items():
        servers = f"{moved.controller},{other.controller}"
        node.settings |= {"node.id": node_id, "controller.quorum.bootstrap.servers": servers}
        # If Kafka unfences the broker before it learns of the new directory id, only this check elects a leader.
        node.settings["leader.imbalance.check.interval.seconds"] = 1
        format_as(node, "--initial-controllers", voters)
    with other.beside():
        with moved.as_kafka():
            admin = admin_of(moved.bootstrap)
            until(lambda: len(admin.list_topics(timeout=60).brokers) == 2, "both brokers are registered")
            only(admin.create_topics([NewTopic("t", 1, replica_assignment=[[1]])]))
            visible(moved.bootstrap, "t", 1)
            assert offsets(send(producer_of(moved.bootstrap), "t", [b"Kafka"])) == [0]
            (failure,) = moved.failures()
        assert "on a controller also meta.properties, remove the setting, and start Kafka once" in failure
        for name in ("__cluster_metadata-0", "meta.properties"):
            shutil.move(tmp_path / "metadata" / name, moved.data / name)
        moved.edit("metadata.log.dir", None)
        with moved.as_kafka():
            visible(moved.bootstrap, "t", 1)
            assert moved.failures() == []
        with moved.as_rafka():
            assert_serves(moved.bootstrap)


def test_settings_and_records_that_cannot_come_along_are_removed(node):
    key = "listener.name.certs.ssl.keystore.key"
    listeners = (
        f"PLAINTEXT://{node.bootstrap},CONTROLLER://{node.controller},CERTS://127.0.0.1:{steady_port()}"
    )
    node.settings |= {
        "listeners": listeners,
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,CERTS:SSL",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.key": key_text(SERVER).replace("\n", "\\n"),
        "ssl.keystore.certificate.chain": certificate_text(SERVER, AUTHORITY).replace("\n", "\\n"),
        "offsets.topic.compression.codec": 1,
    }
    with node.as_kafka():
        write_in_kafka(node.bootstrap)
        create(node.bootstrap, "old", retention_ms=-1)
        node.alter({key: key_text(SERVER), "max.connections.per.ip.overrides": "127.0.0.1:999"})
        secret, limit, codec = node.failures()
        assert secret.endswith(
            "(copy it into the node's file, restart Kafka, and delete it with kafka-configs.sh)"
        )
        assert limit.endswith("delete it with kafka-configs.sh)")
        node.follow([codec])
        node.edit(key, node.settings["ssl.keystore.key"])
    (node.data / f"old-0/{0:020}.log").write_bytes(old_messages(range(9)))
    with node.as_kafka():
        node.alter({key: None, "max.connections.per.ip.overrides": None})
        (old_format,) = node.failures()
        assert "delete the topic or its old segments" in old_format
        admin = admin_of(node.bootstrap)
        only(admin.delete_topics(["old"]))
        until(lambda: not node.failures(), "the topic is gone")
    with node.as_rafka():
        assert_serves(node.bootstrap)


def test_the_partitions_of_several_directories_move_to_a_new_broker(node, tmp_path):
    node.settings["log.dirs"] = f"{node.data},{tmp_path / 'second'}"
    with node.as_kafka():
        write_in_kafka(node.bootstrap)
        (failure,) = node.failures()
        assert "reassign their partitions to a new broker" in failure
        new = Member(tmp_path, 2, "broker", {"controller.quorum.bootstrap.servers": node.controller})
        new.write()
        new.format("--cluster-id", CLUSTER)
        new.start()
        try:
            new.serve()
            topic = ReassignableTopic(
                name="t", partitions=[ReassignablePartition(partition_index=0, replicas=[2])]
            )
            with closing(Wire(node.bootstrap)) as wire:
                wire.ask(AlterPartitionReassignmentsRequest(topics=[topic]), 0)
            admin = admin_of(new.address)
            until(
                lambda: admin.list_topics(timeout=60).topics["t"].partitions[0].replicas == [2],
                "it has moved",
            )
            assert_serves(new.address)
        finally:
            new.kill()


def test_the_feature_levels_of_kafka_3_are_raised(node):
    """An upgrade of Kafka's binaries leaves the levels as they were."""
    format_as(node, "--standalone", "--release-version=3.9")
    with node.as_kafka():
        write_in_kafka(node.bootstrap)
        metadata, _transactions = node.failures()
        (words,) = re.findall("`kafka-features.sh (.*)`", metadata)
        tool("FeatureCommand", "--bootstrap-server", node.bootstrap, *words.split())
        until(lambda: not node.failures(), "Kafka shows the new levels")
    with node.as_rafka():
        assert_serves(node.bootstrap)
