import json
import socket
import threading

import pytest
from click.testing import CliRunner

from rafka.cli.main import rafka
from rafka.cli.network import connection, retry
from rafka.client.drivers.direct import DirectConnection
from rafka.core.api.create_partitions_request import CreatePartitionsRequest, CreatePartitionsTopic
from rafka.core.api.create_partitions_response import CreatePartitionsResponse, CreatePartitionsTopicResult
from rafka.core.api.create_topics_request import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from rafka.core.api.create_topics_response import CreatableTopicResult, CreateTopicsResponse
from rafka.core.api.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from rafka.core.api.delete_topics_response import DeletableTopicResult, DeleteTopicsResponse
from rafka.core.api.describe_configs_response import (
    DescribeConfigsResourceResult,
    DescribeConfigsResponse,
    DescribeConfigsResult,
)
from rafka.core.api.describe_topic_partitions_response import (
    DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
)
from rafka.core.api.list_partition_reassignments_response import (
    ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment,
    OngoingTopicReassignment,
)
from rafka.core.api.metadata_response import (
    MetadataResponse,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from tests.cli.process import PATIENCE_S, until

TOPIC_ID = bytes(range(16))
USAGE = ["start", "end", "records", "bytes"]


@pytest.fixture
def ask(scripted):
    return lambda *arguments: CliRunner().invoke(
        rafka, ["topic", *arguments, "--bootstrap", scripted.bootstrap]
    )


def topic(name, partitions, *, is_internal=False, in_sync=(1, 2)):
    return MetadataResponseTopic(
        name=name,
        topic_id=TOPIC_ID,
        is_internal=is_internal,
        partitions=[
            MetadataResponsePartition(
                partition_index=p, leader_id=1, leader_epoch=4, replica_nodes=[1, 2], isr_nodes=list(in_sync)
            )
            for p in reversed(range(partitions))
        ],
    )


def test_create_asks_for_what_was_said_and_tells_what_was_made(scripted, ask):
    made = CreatableTopicResult(name="orders", topic_id=TOPIC_ID, num_partitions=3, replication_factor=1)
    scripted.answers["CreateTopicsRequest"] = CreateTopicsResponse(topics=[made])
    arguments = ["create", "orders", "--partitions", "3", "--config", "retention.ms=1000"]
    assert ask(*arguments).stdout == "created orders with 3 partition(s)\n"
    assert json.loads(ask(*arguments, "--json").stdout) == {
        "name": "orders",
        "topic_id": "AAECAwQFBgcICQoLDA0ODw",
        "partitions": 3,
    }
    wanted = CreatableTopic(
        name="orders",
        num_partitions=3,
        replication_factor=-1,
        configs=[CreatableTopicConfig(name="retention.ms", value="1000")],
    )
    assert scripted.asked == [CreateTopicsRequest(topics=[wanted], timeout_ms=30_000)] * 2


def test_alter_gives_more_partitions(scripted, ask):
    more = CreatePartitionsTopicResult(name="orders")
    scripted.answers["MetadataRequest"] = MetadataResponse()
    scripted.answers["CreatePartitionsRequest"] = CreatePartitionsResponse(results=[more])
    answer = ask("alter", "orders", "--partitions", "6")
    assert answer.stdout == "orders has 6 partition(s) now\n"
    answer = ask("alter", "orders", "--partitions", "6", "--json")
    assert (json.loads(answer.stdout), answer.stderr) == ({"name": "orders", "partitions": 6}, "")
    wanted = CreatePartitionsTopic(name="orders", count=6, assignments=None)
    # The other requests look up the programs that read the topic.
    changes = [request for request in scripted.asked if isinstance(request, CreatePartitionsRequest)]
    assert changes == [CreatePartitionsRequest(topics=[wanted], timeout_ms=30_000)] * 2


@pytest.mark.parametrize(
    ("code", "message", "sentence"),
    [
        (37, "Topic already has 6 partition(s).", "Topic already has 6 partition(s)."),
        (3, "This server does not host this topic-partition.", "there is no such topic or partition"),
    ],
)
def test_alter_says_why_there_are_not_more(scripted, ask, code, message, sentence):
    refused = CreatePartitionsTopicResult(name="orders", error_code=code, error_message=message)
    scripted.answers["MetadataRequest"] = MetadataResponse()
    scripted.answers["CreatePartitionsRequest"] = CreatePartitionsResponse(results=[refused])
    answer = ask("alter", "orders", "--partitions", "6")
    assert (answer.exit_code, answer.stdout, answer.stderr) == (1, "", f"Error: orders: {sentence}\n")


@pytest.mark.parametrize("name", ["__consumer_offsets", "__transaction_state"])
def test_the_topics_of_coordinators_keep_their_partitions(scripted, ask, name):
    answer = ask("alter", name, "--partitions", "60")
    assert answer.exit_code == 1
    assert "coordinators rely on its partition count" in answer.stderr
    assert scripted.asked == []


@pytest.mark.parametrize(
    ("code", "message", "sentence"),
    [
        (36, "Topic 'orders' already exists.", "orders: Topic 'orders' already exists."),
        (36, None, "orders: TOPIC_ALREADY_EXISTS"),
        (31999, None, "orders: error 31999"),
    ],
)
def test_a_refusal_is_one_sentence_in_the_brokers_words(scripted, ask, code, message, sentence):
    refused = CreatableTopicResult(name="orders", error_code=code, error_message=message)
    scripted.answers["CreateTopicsRequest"] = CreateTopicsResponse(topics=[refused])
    answer = ask("create", "orders")
    assert (answer.exit_code, answer.stdout, answer.stderr) == (1, "", f"Error: {sentence}\n")


def test_list_sorts_and_hides_what_is_internal(scripted, ask):
    topics = [topic("b", 2), topic("__consumer_offsets", 50, is_internal=True), topic("a", 1)]
    scripted.answers["MetadataRequest"] = MetadataResponse(topics=topics)
    rest = {"replicas": 2, "records": None, "bytes": None}
    a, b = {"name": "a", "partitions": 1} | rest, {"name": "b", "partitions": 2} | rest
    assert json.loads(ask("list", "--json").stdout) == [a, b]
    internal = {"name": "__consumer_offsets", "partitions": 50} | rest
    assert json.loads(ask("list", "--json", "--internal").stdout) == [internal, a, b]
    assert ask("list").stdout.splitlines() == [
        "topic  partitions  replicas  records  bytes",
        "a      1           2         -        -",
        "b      2           2         -        -",
    ]
    assert ask("list", "--names").stdout == "a\nb\n"
    assert all(request.topics is None and not request.allow_auto_topic_creation for request in scripted.asked)


def settings(**values):
    """A DescribeConfigs response. Sources: 1 the topic, 4 the broker's file, 5 the default."""
    configs = [
        DescribeConfigsResourceResult(name=name.replace("_", "."), value=value, config_source=source)
        for name, (value, source) in values.items()
    ]
    result = DescribeConfigsResult(resource_type=2, resource_name="orders", configs=configs)
    return DescribeConfigsResponse(results=[result])


NEVER = ("9223372036854775807", 5)


@pytest.mark.parametrize(
    ("values", "durability"),
    [
        ({"flush": ("fsync", 5), "flush_messages": NEVER, "flush_ms": NEVER}, "fsync"),
        ({"flush": ("os", 1), "flush_messages": NEVER, "flush_ms": NEVER}, "os"),
        ({"flush": ("os", 4), "flush_messages": ("1", 1), "flush_ms": NEVER}, "fsync"),
        ({"flush": ("os", 1), "flush_messages": ("1", 4), "flush_ms": NEVER}, "os"),
        ({"flush": ("os", 4), "flush_messages": NEVER, "flush_ms": ("1000", 1)}, "fsync"),
        ({"flush_messages": NEVER, "flush_ms": NEVER}, "os"),  # Kafka's default
        ({"flush_messages": ("1", 1), "flush_ms": NEVER}, "fsync"),
    ],
)
def test_describe_says_what_an_acknowledgement_is_worth(scripted, ask, values, durability):
    scripted.answers["MetadataRequest"] = MetadataResponse(topics=[topic("orders", 1)])
    scripted.answers["DescribeConfigsRequest"] = settings(**values)
    assert json.loads(ask("describe", "orders", "--json").stdout)["durability"] == durability
    assert (
        ask("describe", "orders")
        .stdout.splitlines()[-1]
        .startswith(f"flush: {durability}, acknowledged once ")
    )


def test_describe_promises_no_fsync_for_a_diskless_topic(scripted, ask):
    scripted.answers["MetadataRequest"] = MetadataResponse(topics=[topic("orders", 1)])
    scripted.answers["DescribeConfigsRequest"] = settings(flush=("fsync", 5), diskless_enable=("true", 1))
    assert json.loads(ask("describe", "orders", "--json").stdout)["durability"] == "store"
    assert "acknowledged once in the object store" in ask("describe", "orders").stdout


def test_describe_shows_every_partition_in_order(scripted, ask):
    scripted.answers["MetadataRequest"] = MetadataResponse(topics=[topic("orders", 2)])
    scripted.answers["DescribeConfigsRequest"] = settings(
        flush=("fsync", 5), flush_messages=NEVER, flush_ms=NEVER
    )
    described = json.loads(ask("describe", "orders", "--json").stdout)
    assert described["name"] == "orders"
    assert described["partitions"] == [
        {
            "partition": p,
            "leader": 1,
            "leader_epoch": 4,
            "replicas": [1, 2],
            "in_sync": [1, 2],
            "eligible": [],
            "trouble": None,
            **dict.fromkeys(USAGE),
        }
        for p in (0, 1)
    ]
    lines = ask("describe", "orders").stdout.splitlines()
    assert lines[0].split() == ["partition", "leader", "leader_epoch", "replicas", "in_sync", *USAGE]
    assert [line.split() for line in lines if "[1, 2]" in line] == [
        ["0", "1", "4", "[1,", "2]", "[1,", "2]", *"----"],
        ["1", "1", "4", "[1,", "2]", "[1,", "2]", *"----"],
    ]


def test_describe_names_missing_replicas_and_eligible_leaders(scripted, ask):
    found = topic("orders", 3, in_sync=[1])
    found.partitions[2].leader_id = -1
    scripted.answers["MetadataRequest"] = MetadataResponse(topics=[found])
    scripted.answers["DescribeConfigsRequest"] = settings(min_insync_replicas=("2", 1))
    scripted.answers["DescribeTopicPartitionsRequest"] = DescribeTopicPartitionsResponse(
        topics=[
            DescribeTopicPartitionsResponseTopic(
                name="orders",
                partitions=[
                    DescribeTopicPartitionsResponsePartition(partition_index=1, eligible_leader_replicas=[2])
                ],
            )
        ]
    )
    moving = OngoingPartitionReassignment(partition_index=2, replicas=[1, 2], adding_replicas=[2])
    scripted.answers["ListPartitionReassignmentsRequest"] = ListPartitionReassignmentsResponse(
        topics=[OngoingTopicReassignment(name="orders", partitions=[moving])]
    )
    described = json.loads(ask("describe", "orders", "--json").stdout)["partitions"]
    assert [(row["eligible"], row["trouble"]) for row in described] == [
        ([], "no leader"),
        ([2], "below min.insync.replicas"),
        ([], None),  # a replica that is being added does not count as missing
    ]
    lines = ask("describe", "orders").stdout.splitlines()
    assert lines[0].split()[5:] == ["eligible", "trouble", *USAGE]
    assert "[1]      [2]       below min.insync.replicas" in lines[2]


def test_describe_of_an_unknown_topic_fails_and_does_not_create_it(scripted, ask):
    unknown = MetadataResponseTopic(name="nope", error_code=3)
    scripted.answers["MetadataRequest"] = MetadataResponse(topics=[unknown])
    answer = ask("describe", "nope")
    assert (answer.exit_code, answer.stderr) == (1, "Error: nope: there is no such topic or partition\n")
    assert scripted.asked[0].allow_auto_topic_creation is False


def test_delete_deletes_what_it_can_and_fails_for_the_rest(scripted, ask):
    results = [
        DeletableTopicResult(name="a"),
        DeletableTopicResult(name="b", error_code=3),
        DeletableTopicResult(name="c"),
    ]
    scripted.answers["DeleteTopicsRequest"] = DeleteTopicsResponse(responses=results)
    # The broker does not answer the look-up of dependents.
    assert ask("delete", "a", "b", "c").exit_code == 1
    assert not any(isinstance(request, DeleteTopicsRequest) for request in scripted.asked)
    scripted.answers["MetadataRequest"] = MetadataResponse()
    answer = ask("delete", "a", "b", "c")
    assert answer.exit_code == 1
    assert (answer.stdout, answer.stderr) == (
        "deleted a, c\n",
        "Error: b: there is no such topic or partition\n",
    )
    assert json.loads(ask("delete", "a", "b", "c", "--json").stdout) == {"deleted": ["a", "c"]}
    deletions = [request.topics for request in scripted.asked if isinstance(request, DeleteTopicsRequest)]
    assert deletions == 2 * [[DeleteTopicState(name=name) for name in "abc"]]


def test_a_broker_that_hangs_up_is_named(scripted, ask):
    answer = ask("list")
    assert answer.exit_code == 1
    assert answer.stderr == f"Error: {scripted.bootstrap} closed the connection: is a broker running there?\n"


@pytest.fixture
def _patient_handshake(scripted, monkeypatch):
    """Exempt the handshake with the scripted broker from a timeout that the test shortens."""

    def connect(place, client_id, timeout_s, security):
        is_scripted = place == scripted.socket.getsockname()
        return DirectConnection(place, client_id, PATIENCE_S if is_scripted else timeout_s, security)

    monkeypatch.setattr(connection, "DirectConnection", connect)


@pytest.mark.usefixtures("_patient_handshake")
def test_a_broker_gets_no_more_time_than_was_asked_for(scripted, ask, monkeypatch):
    monkeypatch.setattr(retry, "OUTAGE_S", retry.OUTAGE_S)  # the option sets it
    monkeypatch.setattr(retry, "ANSWER_MIN_S", 0.2)
    has_ended = threading.Event()

    def hang_up_late(_):
        has_ended.wait(PATIENCE_S)

    scripted.answers["CreateTopicsRequest"] = hang_up_late
    answer = ask("create", "t", "--retry-for", "0")
    has_ended.set()
    assert answer.exit_code == 1
    assert (
        answer.stderr
        == f"Error: {scripted.bootstrap} does not answer: is a majority of the controllers running?\n"
    )
    until(lambda: scripted.asked, "the broker has read the request")
    ask("create", "t", "--retry-for", "3")
    assert [one.timeout_ms for one in scripted.asked if isinstance(one, CreateTopicsRequest)] == [200, 3_000]


def test_a_closed_port_is_reported_in_one_sentence(closed_address):
    answer = CliRunner().invoke(rafka, ["topic", "list", "--bootstrap", closed_address])
    assert answer.exit_code == 1
    assert answer.stderr == f"Error: cannot connect to {closed_address}: is a broker running there?\n"


@pytest.mark.usefixtures("_patient_handshake")
def test_a_broker_that_stands_still_is_passed_over(scripted, monkeypatch):
    monkeypatch.setattr(connection, "HANDSHAKE_S", 0.05)
    scripted.answers["MetadataRequest"] = MetadataResponse()
    with socket.create_server(("127.0.0.1", 0)) as silent:
        bootstrap = f"127.0.0.1:{silent.getsockname()[1]},{scripted.bootstrap}"
        assert CliRunner().invoke(rafka, ["topic", "list", "--bootstrap", bootstrap]).exit_code == 0


def test_the_next_address_is_tried_when_the_first_does_not_answer(scripted, closed_address):
    scripted.answers["MetadataRequest"] = MetadataResponse(topics=[])
    both = f"{closed_address}, {scripted.bootstrap}"
    answer = CliRunner().invoke(rafka, ["topic", "list", "--json", "--bootstrap", both])
    assert (answer.exit_code, answer.stdout) == (0, "[]\n")


def test_a_bootstrap_that_is_no_address_is_a_usage_error():
    assert CliRunner().invoke(rafka, ["topic", "list", "--bootstrap", "127.0.0.1:port"]).exit_code == 2


def test_if_not_exists_leaves_an_existing_topic_unchanged(cli):
    made = cli.json("topic create once -p 2 --if-not-exists")
    assert made["created"] is True
    assert cli.json("topic create once -p 5 --if-not-exists") == made | {"created": False}
    assert cli("topic create once --if-not-exists").stdout == "once already exists with 2 partition(s)\n"
    assert "eplication factor" in cli("topic create other -r 3 --if-not-exists", 1).stderr


def test_if_exists_skips_missing_topics(cli):
    cli("topic create present")
    assert cli("topic delete absent present present --if-exists").stdout == "deleted present\n"


@pytest.mark.parametrize("name", ["__consumer_offsets", "__transaction_state", "__share_group_state"])
def test_deleting_an_internal_topic_needs_force(scripted, ask, name):
    refused = ask("delete", "orders", name)
    assert (refused.exit_code, scripted.asked) == (1, [])
    assert "add --force" in refused.stderr
    scripted.answers["DeleteTopicsRequest"] = DeleteTopicsResponse(
        responses=[DeletableTopicResult(name=name)]
    )
    assert ask("delete", name, "--force").stdout == f"deleted {name}\n"
