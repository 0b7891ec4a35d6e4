"""`rafka health` against a broker that answers as it is told, and against real nodes of which one dies."""

import json

import pytest
from click.testing import CliRunner

from rafka import testing
from rafka.cli.main import rafka
from rafka.client.reports.problems import DOWN_REMEDY
from rafka.core.api.api_versions_response import SupportedFeatureKey
from rafka.core.api.describe_producers_response import DescribeProducersResponse
from rafka.core.api.describe_quorum_response import DescribeQuorumResponse
from rafka.core.api.list_partition_reassignments_response import (
    ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment,
    OngoingTopicReassignment,
)
from rafka.core.errors import ErrorCode
from rafka.core.metadata.features import RELEASE, RELEASE_FEATURE
from tests.cli import process
from tests.cli.command import CommandLine, in_process
from tests.cli.scripted_cluster import NEW, ScriptedCluster, described, state
from tests.clients.support import until


@pytest.fixture
def cluster(scripted):
    return ScriptedCluster(scripted)


def test_one_line_and_few_requests_if_all_is_well(cluster):
    assert cluster.ask(code=0) == "healthy: 3 brokers, 3 voters, 1 topic, 2 partitions\n"
    for_lineage = 1 + len(cluster.addresses)
    assert len(cluster.scripted.asked) == (few := 4 + 3 * len(cluster.addresses) + 2 * 2 + for_lineage)
    cluster.partitions += [(f"t{n}", index, 1 + index, [1, 2, 3]) for n in range(500) for index in (0, 1)]
    cluster.ask(code=0)
    assert len(cluster.scripted.asked) == 2 * few
    told = json.loads(cluster.ask("--json", code=0))
    assert told["healthy"] is True
    assert told["problems"] == []
    assert told["quorum"] == {"leader": 1, "voters": [1, 2, 3], "silent": [], "late": []}


def test_an_empty_disk_may_be_started_where_elections_compare_logs(cluster):
    cluster.scripted.features = [SupportedFeatureKey(name=RELEASE_FEATURE, max_version=RELEASE)]
    del cluster.addresses[3]
    cluster.partitions = [("c", 0, -1, [])]
    cluster.eligible = {("c", 0): [3]}
    assert "start broker 3 on the old disk; if that is lost, on a new one" in cluster.ask(code=1)


def test_a_broker_that_is_down_and_what_comes_of_it(cluster):
    del cluster.addresses[3]
    cluster.partitions = [("a", n, 1, [1, 2]) for n in range(5)]
    cluster.partitions += [("b", 0, 1, [1]), ("c", 0, -1, []), ("d", 0, 1, [1, 2, 3])]
    cluster.eligible = {("b", 0): [2], ("c", 0): [3]}
    assert cluster.ask(code=1).splitlines() == [
        f"broker 3 is down, or still starting: {DOWN_REMEDY}",
        (
            "1 partition has no leader, so produce and fetch requests fail (c-0): start broker 3 on the old disk; "
            "if that is lost, start no empty one before unclean.leader.election.enable=true has elected another "
            "replica, which may lose records"
        ),
        "1 partition has fewer replicas in sync than min.insync.replicas, so acks=all is refused (b-0): start broker 3",
        "5 partitions have replicas that are not in sync (a-0, a-1, a-2 and 2 more): start broker 3",
    ]
    told = json.loads(cluster.ask("--json", code=1))
    assert len(told["problems"]) == 4
    assert told["brokers"] == {"up": [1, 2], "down": [3], "not_answering": []}
    assert [(one["topic"], one["eligible"]) for one in told["leaderless"]] == [("c", [3])]
    assert [(one["topic"], one["min_in_sync"]) for one in told["below_min_in_sync"]] == [("b", 2)]
    assert [one["partition"] for one in told["under_replicated"]] == [0, 1, 2, 3, 4]


def test_a_lost_site_the_limit_and_replicas_in_one_rack(cluster):
    cluster.racks = {1: "east", 2: "east", 3: "west"}
    cluster.configs["min.insync.racks"] = "2"
    cluster.eligible = {("a", 0): [3]}
    cluster.ask(code=0)
    cluster.racks[3] = "east"
    assert cluster.ask(code=1).endswith(
        "check broker.rack, and spread the replicas over racks with `rafka balance`\n"
    )
    del cluster.addresses[3]
    cluster.partitions = [("a", 0, 1, [1, 2])]
    assert cluster.ask(code=1).splitlines()[1] == (
        "1 partition has replicas in sync in fewer racks than min.insync.racks, so acks=all is refused (a-0): "
        "start broker 3; to go on without a rack, run `rafka broker config --set min.insync.racks.limit=1`"
    )
    cluster.configs["min.insync.racks.limit"] = "1"
    told = json.loads(cluster.ask("--json", code=1))
    assert (told["below_min_racks"], len(told["under_replicated"]), told["rack_limit"]) == ([], 1, 1)
    cluster.addresses[3], cluster.partitions = cluster.addresses[1], [("a", 0, 1, [1, 2, 3])]
    assert cluster.ask(code=1).startswith(
        "min.insync.racks.limit=1 weakens 1 topic (a): once the lost rack is back"
    )


def test_a_preferred_rack_that_no_broker_has_is_named(cluster):
    cluster.racks = {1: "east", 2: "east", 3: "west"}
    cluster.configs["preferred.leader.rack"] = "east"
    assert "preferred" not in cluster.ask(code=0)
    cluster.configs["preferred.leader.rack"] = "East"
    assert "rack=East has no effect on 1 topic (orders): the brokers' racks are east, west" in cluster.ask(
        code=0
    )


def test_replicas_that_catch_up_are_waited_for(cluster):
    cluster.partitions = [("a", 0, 1, [1, 2])]
    cluster.eligible = {("a", 0): []}
    assert cluster.ask(code=1) == (
        "1 partition has replicas that are not in sync (a-0): wait, broker 3 is catching up\n"
    )


def test_no_broker_to_start_means_possible_record_loss(cluster):
    cluster.partitions = [("a", 0, -1, [])]
    cluster.eligible = {("a", 0): []}
    assert "unclean.leader.election.enable=true elects one, and may lose records" in cluster.ask(code=1)


def test_moves_are_told_and_nothing_wrong(cluster):
    cluster.partitions = [("a", 0, 1, [1, 2])]
    moving = OngoingPartitionReassignment(partition_index=0, replicas=[1, 2, 3], adding_replicas=[3])
    cluster.scripted.answers["ListPartitionReassignmentsRequest"] = ListPartitionReassignmentsResponse(
        topics=[OngoingTopicReassignment(name="a", partitions=[moving])]
    )
    assert cluster.ask(code=0) == "healthy: 3 brokers, 3 voters, 1 topic, 1 partition, 1 on the move\n"
    assert json.loads(cluster.ask("--json", code=0))["moving"] == [{"topic": "a", "partition": 0}]


@pytest.mark.parametrize(
    ("kind", "code", "words"),
    [
        ("changed", 1, "has changed on disk"),
        ("stalled", 1, "has stalled"),
        ("broken", 0, "unclean election has broken receipts"),
        ("may_be_broken", 0, "unclean election may have broken receipts"),
    ],
)
def test_incidents_of_receipts_are_named_and_only_lasting_ones_are_unhealthy(cluster, kind, code, words):
    incident = {"kind": kind, "topic": "orders", "partition": 1, "from_offset": 14, "to_offset": 16}
    cluster.report(incident)
    line = cluster.ask(code=code).splitlines()[-1]
    assert words in line
    assert "(orders-1 from offset 14 on broker 1, " in line
    assert json.loads(cluster.ask("--json", code=code))["receipts"][2] == incident | {"broker": 3}


DIFFERS = {"kind": "differs", "topic": "orders", "partition": 1, "from_offset": 14, "to_offset": 16}


def test_a_replica_that_differs_is_unhealthy_while_another_has_the_batch_of_the_leaf(cluster):
    answers = iter([[], [DIFFERS], [DIFFERS]])
    cluster.scripted.answers["DescribeProducersRequest"] = lambda _: DescribeProducersResponse(
        proof=json.dumps(next(answers)).encode()
    )
    assert "differs from its leader's (orders-1 from offset 14 on broker " in cluster.ask(code=1)


def test_replicas_that_all_differ_from_a_former_leader_leave_nothing_to_mend(cluster):
    cluster.report(DIFFERS, DIFFERS | {"kind": "changed"})
    assert "no replica has the batch" in cluster.ask(code=0).splitlines()[-1]
    found = json.loads(cluster.ask("--json", code=0))["receipts"]
    assert found == [DIFFERS | {"kind": "unmatched", "broker": one} for one in (1, 2, 3)]
    cluster.report(DIFFERS, DIFFERS | {"kind": "changed", "from_offset": 12, "to_offset": 14})
    assert "has changed on disk" in cluster.ask(code=1)


def test_a_broker_that_does_not_answer_the_question_for_incidents_is_unhealthy(cluster):
    cluster.scripted.answers["DescribeProducersRequest"] = None
    assert json.loads(cluster.ask("--json", code=1))["brokers"]["not_answering"] == [1, 2, 3]


def test_a_broker_that_cannot_be_asked_about_receipts_is_healthy(cluster):
    cluster.scripted.lacking = {DescribeProducersResponse.API_KEY}
    assert cluster.ask(code=0).startswith("healthy")


def test_a_disk_that_has_failed_under_a_broker_that_runs(cluster):
    cluster.offline = {("orders", 0): [2]}
    said = "broker 2 cannot use the disk of 1 replica (orders-0): see its logs\n"
    assert cluster.ask(code=1) == said


def test_an_offline_replica_without_a_leader_may_be_on_a_new_disk(cluster):
    cluster.partitions, cluster.eligible = [("a", 0, -1, [])], {("a", 0): []}
    cluster.offline = {("a", 0): [2]}
    assert "(a-0): see its logs, unless the disk is new" in cluster.ask(code=1)


def test_a_replica_on_a_full_disk_is_not_waited_for(cluster):
    cluster.partitions, cluster.eligible = [("a", 0, 1, [1, 2])], {("a", 0): []}
    cluster.directory.usable_bytes = 0
    assert "not in sync (a-0): free space on broker 3\n" in cluster.ask(code=1)


def test_a_silent_voter_that_runs_as_an_observer_is_to_be_replaced(cluster):
    voters = [state(1, fetched=10_000), state(2, fetched=1), state(3, fetched=10_000)]
    cluster.scripted.answers["DescribeQuorumRequest"] = described(voters, [state(2, NEW, fetched=10_000)])
    assert "so run `rafka quorum remove 2` and `rafka quorum add 2`" in cluster.ask(code=1)


def test_a_broker_unreachable_at_its_advertised_address(cluster, closed_address):
    cluster.addresses[2] = closed_address
    said = cluster.ask(code=1)
    assert said.startswith(f"broker 2 does not answer at {closed_address}, where clients are sent: ")


def test_voters_that_are_silent_or_late(cluster):
    voters = [state(1, fetched=10_000), state(2, fetched=1), state(3, fetched=9_900)]
    voters[2].last_caught_up_timestamp -= 60_000
    cluster.scripted.answers["DescribeQuorumRequest"] = described(voters, [])
    silent, late = cluster.ask(code=1).splitlines()
    assert silent.startswith(
        "node 2 is silent, and the quorum cannot survive the failure of another voter: start stopped voters"
    )
    assert late == "voter 3 is behind with the metadata: wait before you stop another"


def test_without_a_leader_of_the_controllers_the_rest_is_told_all_the_same(cluster, monkeypatch):
    monkeypatch.setattr("rafka.client.reports.health.CONTROLLER_MS", 300)
    timed_out = DescribeQuorumResponse(error_code=ErrorCode.REQUEST_TIMED_OUT)
    cluster.scripted.answers["DescribeQuorumRequest"] = timed_out
    del cluster.addresses[3]
    first, second = cluster.ask(code=1).splitlines()
    assert first.startswith("no controller leads: start a majority of the controllers")
    assert second.startswith("broker 3 is down")


def test_waiting_ends_when_all_is_well_or_time_is_up(cluster):
    asked = []

    def recovering(_):
        asked.append(1)
        cluster.partitions = [("a", 0, 1, [1, 2] if len(asked) < 3 else [1, 2, 3])]
        return cluster.metadata()

    cluster.eligible = {("a", 0): []}
    cluster.scripted.answers["MetadataRequest"] = recovering
    assert cluster.ask("--wait", "30", code=0).startswith("healthy: ")
    assert len(asked) == 3 + 1  # the programs are looked up only once, at the end
    cluster.scripted.answers["MetadataRequest"] = None
    cluster.ask("--wait", "0.2", code=1)


@pytest.mark.long
def test_real_nodes_of_which_one_dies_and_comes_back(tmp_path):
    def ask(*words, code=0):
        ended = process.rafka(*words)
        assert ended.returncode == code, ended.stdout + ended.stderr
        return ended.stdout

    place = ["--data-dir", tmp_path / "c"]
    try:
        at = [
            "--bootstrap",
            ask("cluster", "up", "--nodes", 3, "--port", 0, *place).strip().partition("=")[2],
        ]
        ask("topic", "create", "orders", "--partitions", 3, "--config", "min.insync.replicas=3", *at)
        assert ask("health", "--wait", 30, *at) == "healthy: 3 brokers, 3 voters, 1 topic, 3 partitions\n"
        ask("cluster", "kill", 3, *place)
        ask("health", *at, code=1)  # at once, though others may not have noticed

        def below():
            return json.loads(ask("health", "--json", *at, code=1))["below_min_in_sync"]

        process.until(lambda: len(below()) == 3, "all partitions lack a replica")
        partitions = json.loads(ask("topic", "describe", "orders", "--json", *at))["partitions"]
        assert {(*one["eligible"], one["trouble"]) for one in partitions} == {
            (3, "below min.insync.replicas")
        }
        ask("cluster", "restart", 3, *place)
        ask("health", "--wait", 60, *at)
    finally:
        process.rafka("cluster", "down", *place)


def test_a_broker_that_has_got_replicas_while_it_stopped_is_not_unregistered(scripted):
    told = ScriptedCluster(scripted)
    partitions, told.partitions = told.partitions, []

    def metadata(_):
        answer = told.metadata()
        told.addresses.pop(3, None)
        told.partitions = partitions
        return answer

    scripted.answers["MetadataRequest"] = metadata
    ended = CliRunner().invoke(rafka, ["unregister", "3", "--bootstrap", scripted.bootstrap])
    assert "broker 3 has 2 replicas, such as orders-0" in ended.output
    assert "UnregisterBrokerRequest" not in {type(one).__name__ for one in scripted.asked}


def test_a_lost_object_fails_until_it_is_back(tmp_path):
    (store := tmp_path / "store").mkdir()
    intervals = ["remote.log.manager.task", "log.retention.check", "remote.log.scrub"]
    settings = {"remote.storage.url": str(store)} | {f"{name}.interval.ms": 100 for name in intervals}
    with testing.broker(settings=settings, data_dir=tmp_path / "data") as broker:
        cli = CommandLine(broker.bootstrap)
        tiered = "--config remote.storage.enable=true --config local.retention.ms=100"
        cli(f"topic create t --config file.delete.delay.ms=0 {tiered}")
        broker.produce("t", "the only copy")
        until(
            lambda: not (tmp_path / "data" / "t-0" / f"{0:020}.log").exists(), "the record has left the disk"
        )
        (stored,) = (
            path for path in store.rglob("*") if path.is_file() and b"only copy" in path.read_bytes()
        )
        stored.rename(tmp_path / "aside")

        def exit_code():
            return in_process("health", "-b", broker.bootstrap).returncode

        until(lambda: exit_code() == 1, "the scrub has missed the object")
        assert cli("health", 1).stdout.count(stored.name) == 1
        assert stored.name in cli("health --no-strict").stdout
        (tmp_path / "aside").rename(stored)
        until(lambda: exit_code() == 0, "the scrub has found the object")
