"""What `rafka health` learns from leaders and coordinators: of scripted brokers, and of real ones in trouble."""

import errno
import itertools
import json
from contextlib import suppress

import pytest

from rafka import testing
from rafka.client import Closed, Producer
from rafka.client.reports.probes import service
from rafka.core.api.describe_cluster_response import DescribeClusterBroker, DescribeClusterResponse
from rafka.core.api.describe_configs_response import DescribeConfigsResponse, DescribeConfigsResult
from rafka.core.api.describe_log_dirs_response import (
    DescribeLogDirsPartition,
    DescribeLogDirsResponse,
    DescribeLogDirsResult,
    DescribeLogDirsTopic,
)
from rafka.core.api.describe_transactions_response import DescribeTransactionsResponse, TopicData
from rafka.core.api.describe_transactions_response import TransactionState as Described
from rafka.core.api.list_transactions_response import ListTransactionsResponse, TransactionState
from rafka.core.errors import ErrorCode
from tests.cli.command import CommandLine
from tests.cli.conftest import scripted, settings_folder  # noqa: F401 – fixtures
from tests.cli.scripted_cluster import ScriptedCluster
from tests.clients.support import until
from tests.io.brokers import Broker


@pytest.fixture
def cluster(scripted, monkeypatch):  # noqa: F811
    monkeypatch.setattr(service, "PAUSES_MS", (1, 1))
    return ScriptedCluster(scripted)


def prepare(cluster, epochs, name="billing"):
    """Let every coordinator have a prepared transaction, of the next of these epochs each time."""

    def described(_):
        one = Described(
            transactional_id=name,
            transaction_state="PrepareAbort",
            producer_epoch=next(epochs),
            topics=[TopicData(topic="orders", partitions=[0, 1])],
        )
        return DescribeTransactionsResponse(transaction_states=[one])

    listed = ListTransactionsResponse(transaction_states=[TransactionState(transactional_id=name)])
    cluster.scripted.answers |= {"ListTransactionsRequest": listed, "DescribeTransactionsRequest": described}


@pytest.mark.parametrize(
    ("total", "usable", "code"),
    [(1 << 40, 1 << 20, 1), (1 << 40, 1 << 22, 0), (1 << 22, 1 << 20, 0), (1 << 22, 0, 1)],
)
def test_a_disk_is_full_if_a_large_batch_may_not_fit(cluster, total, usable, code):
    cluster.directory.total_bytes, cluster.directory.usable_bytes = total, usable
    told = json.loads(cluster.ask("--json", code=code))
    disk = {"directory": "/data", "usable_bytes": usable, "total_bytes": total}
    assert told["full_disks"] == [disk | {"broker": node} for node in (1, 2, 3)] * code
    assert all("is full" in line and "rafka topic trim" in line for line in told["problems"])


@pytest.mark.parametrize(
    ("total", "usable", "is_named"),
    [(1 << 40, 1 << 30, True), (1 << 40, 5 << 30, False), (1 << 26, 1 << 24, False)],
)
def test_a_nearly_full_disk_is_named_and_leaves_the_cluster_healthy(cluster, total, usable, is_named):
    cluster.directory.total_bytes, cluster.directory.usable_bytes = total, usable
    assert ("the disk of broker 2 is nearly full (1024 of" in cluster.ask(code=0)) == is_named
    assert ("nearly_full_disks" in json.loads(cluster.ask("--json", code=0))) == is_named


def test_a_leader_that_keeps_refusing_is_named(cluster):
    cluster.refused = {("orders", 1): ErrorCode.NOT_LEADER_OR_FOLLOWER}
    told = json.loads(cluster.ask("--json", code=1))
    assert told["unserved"] == [
        {"topic": "orders", "partition": 1, "leader": 2, "reason": "NOT_LEADER_OR_FOLLOWER"}
    ]
    assert told["problems"][0].startswith(
        "broker 2 refuses reads and writes with NOT_LEADER_OR_FOLLOWER in 1 "
    )


def test_a_leader_that_refuses_for_a_moment_is_healthy(cluster):
    cluster.refused = {("orders", 1): ErrorCode.OFFSET_NOT_AVAILABLE}

    def once(request):
        answer = cluster.ends(request)
        if any(one.error_code for one in answer.topics[0].partitions):
            cluster.refused = {}
        return answer

    cluster.scripted.answers["ListOffsetsRequest"] = once
    cluster.ask(code=0)


@pytest.mark.parametrize(
    ("reason", "words"),
    [("no space", "lack of space"), ("no key", "encryption key"), ("no store", "object store")],
)
def test_a_refusal_of_appends_counts_on_the_leader(cluster, reason, words):
    replica = DescribeLogDirsPartition(partition_index=0, refusal=reason)
    cluster.directory.topics = [DescribeLogDirsTopic(name="orders", partitions=[replica])]
    (line,) = cluster.ask(code=1).splitlines()
    assert line.startswith("broker 1 refuses ")
    assert words in line


def test_lost_records_are_a_problem_until_their_replica_is_in_sync_and_then_a_notice(cluster):
    replica = DescribeLogDirsPartition(partition_index=0, missing_start=4, missing_end=9)
    cluster.directory.topics = [DescribeLogDirsTopic(name="orders", partitions=[replica])]
    healthy, notice = cluster.ask("--no-strict", code=0).splitlines()
    assert cluster.ask(code=1).splitlines() == [notice]
    assert healthy.startswith("healthy, but records were lost: ")
    assert json.loads(cluster.ask("--json", code=1))["caveats"] == ["records were lost"]
    assert notice.startswith("committed records are lost (offsets 4 to 8 of orders-0 on broker 1, ")
    cluster.partitions[0] = ("orders", 0, 1, [1, 2])
    cluster.eligible = {("orders", 0): []}
    told = json.loads(cluster.ask("--json", code=1))
    assert told["problems"][0].startswith(
        "a replica has lost committed records (offsets 4 to 8 of orders-0 on broker 3)"
    )
    assert [one["is_final"] for one in told["shortened_logs"]] == [True, True, False]


@pytest.mark.parametrize(
    ("topic", "fields", "code", "words"),
    [
        ("orders", {"damage": "corrupt"}, 1, "a log is damaged (orders-0 on broker 1, "),
        ("orders", {"damage": "cut behind damage"}, 0, "a start has cut off sound records"),
        ("orders", {"damage": "cut behind damage"}, 0, "healthy, but records may have been lost: "),
        ("__consumer_offsets", {"is_unloaded": True}, 1, "groups are not loaded (__consumer_offsets-0 on"),
        ("__transaction_state", {"is_unloaded": True}, 1, "transactions are not loaded"),
        ("__share_group_state", {"is_unloaded": True}, 1, "share groups are not loaded"),
        ("__cluster_metadata", {"missing_end": 9}, 1, "the metadata log of node 1 has lost offsets 0 to 8"),
    ],
)
def test_damage_and_unloaded_coordinators_are_named(cluster, topic, fields, code, words):
    replica = DescribeLogDirsPartition(partition_index=0, **fields)
    cluster.directory.topics = [DescribeLogDirsTopic(name=topic, partitions=[replica])]
    assert words in cluster.ask(code=code)


def test_a_transaction_that_stays_prepared_is_named_with_its_partition(cluster):
    prepare(cluster, itertools.repeat(7), "bill\ning")
    cluster.refused = {("orders", 1): ErrorCode.KAFKA_STORAGE_ERROR}
    assert cluster.ask(code=1).splitlines()[-1] == (
        r"1 transaction cannot end ('bill\ning' in PrepareAbort), so read_committed consumers wait: "
        "restore orders-1, and the markers follow"
    )


def test_an_id_that_is_prepared_at_every_look_with_a_new_transaction_is_healthy(cluster):
    prepare(cluster, itertools.count())
    cluster.ask(code=0)


def test_a_coordinator_that_keeps_loading_is_named(cluster):
    loading = ListTransactionsResponse(error_code=ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
    cluster.scripted.answers["ListTransactionsRequest"] = loading
    assert json.loads(cluster.ask("--json", code=1))["loading_coordinators"] == [1, 2, 3]


def test_a_broker_that_falls_silent_is_not_asked_again(cluster):
    cluster.scripted.answers["DescribeLogDirsRequest"] = None
    assert json.loads(cluster.ask("--json", code=1))["brokers"]["not_answering"] == [1, 2, 3]
    assert "ListOffsetsRequest" not in {type(one).__name__ for one in cluster.scripted.asked}


def test_what_a_broker_does_not_tell_is_named_and_no_problem(cluster):
    cluster.scripted.lacking = {ListTransactionsResponse.API_KEY}
    cluster.directory.total_bytes = cluster.directory.usable_bytes = -1
    assert cluster.ask(code=0).splitlines()[1].startswith("free space not checked: ")


def test_replicas_are_judged_without_the_right_to_read_settings(cluster):
    cluster.partitions, cluster.eligible = [("a", 0, 1, [1])], {("a", 0): []}
    denied = DescribeConfigsResult(error_code=ErrorCode.TOPIC_AUTHORIZATION_FAILED, resource_name="a")
    cluster.scripted.answers["DescribeConfigsRequest"] = DescribeConfigsResponse(results=[denied])
    problem, notice = cluster.ask(code=1).splitlines()
    assert "not in sync (a-0)" in problem
    assert notice.endswith("not checked: this user lacks DescribeConfigs on a topic")


def test_an_open_transaction_is_healthy_and_a_hanging_one_is_mended_as_advised():
    with testing.broker() as broker:
        cli = CommandLine(broker.bootstrap)
        with (
            Producer(broker.bootstrap, transactional_id="gone") as producer,
            suppress(Closed),
            producer.transaction(),
        ):
            producer.send("t", b"stray")
            producer._driver.stop()
        assert len(cli("health").stdout.splitlines()) == 1
        cli("topic delete __transaction_state --force")
        told = json.loads(cli("health --json", 1).stdout)
        assert [(one["topic"], one["start_offset"]) for one in told["hanging_transactions"]] == [("t", 0)]
        cli(told["problems"][0].split("`")[1].removeprefix("rafka "))
        cli("health")


def test_a_quota_that_refuses_a_marker_is_named_with_the_transaction_until_there_is_room(tmp_path):
    with Broker(tmp_path, "auto") as broker:
        cli = CommandLine(broker.address)
        options = {"transactional_id": "gone", "transaction_timeout_ms": 600_000}
        with Producer(broker.address, **options) as producer, suppress(Closed), producer.transaction():
            producer.send("t", b"stray")
            producer._driver.stop()
        broker.break_disk(f"write {errno.EDQUOT} /t-0/")
        cli("txn abort gone --retry-for 1", 1)
        until(lambda: cli.json("txn describe gone")["state"] == "PrepareAbort", "the abort is decided")
        refused, stuck = cli("health", 1).stdout.splitlines()
        assert refused.startswith("broker 1 refuses writes for lack of space or inodes in 1 partition (t-0)")
        assert stuck.endswith("restore t-0, and the markers follow")
        broker.mend_disk()
        cli("health --wait 30")


def test_a_disk_that_hangs_is_named(cluster):
    cluster.directory.hang_ms = 25_000
    told = json.loads(cluster.ask("--json", code=1))
    assert told["hanging_disks"][0] == {"broker": 1, "directory": "/data", "waited_ms": 25_000}
    assert told["problems"][0].startswith("the disk of broker 1 hangs (no progress for 25 s in /data): ")


def test_a_broker_that_is_fenced_for_its_disk_is_not_called_down(cluster):
    host, _, port = cluster.addresses.pop(3).partition(":")
    brokers = [DescribeClusterBroker(broker_id=node, host=host, port=int(port)) for node in (1, 2, 3)]
    hanging = DescribeLogDirsResult(log_dir="/data", hang_ms=25_000)
    cluster.scripted.answers |= {
        "DescribeClusterRequest": DescribeClusterResponse(brokers=brokers),
        # Only a fenced broker is asked for no topics.
        "DescribeLogDirsRequest": lambda request: DescribeLogDirsResponse(
            results=[hanging if request.topics == [] else cluster.directory]
        ),
    }
    cluster.partitions = [("orders", 0, 1, [1, 2])]
    cluster.eligible = {("orders", 0): []}
    cause, effect = cluster.ask(code=1).splitlines()
    assert cause.startswith("the disk of broker 3 hangs")
    assert effect.endswith("not in sync (orders-0): repair the disk of broker 3")
