import json

import pytest
from click.testing import CliRunner

from rafka.cli.main import rafka
from rafka.cli.network import retry
from rafka.cli.records.producer import BATCH_BYTES
from rafka.client.partitioner import partition_of
from rafka.core.api.fetch_response import FetchableTopicResponse, FetchResponse, PartitionData
from rafka.core.api.init_producer_id_response import InitProducerIdResponse
from rafka.core.api.list_offsets_response import (
    ListOffsetsPartitionResponse,
    ListOffsetsResponse,
    ListOffsetsTopicResponse,
)
from rafka.core.api.metadata_response import (
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from rafka.core.api.produce_request import ProduceRequest
from rafka.core.api.produce_response import PartitionProduceResponse, ProduceResponse, TopicProduceResponse
from rafka.core.errors import ErrorCode
from rafka.core.record.batch import check
from rafka.core.record.builder import Record, build_batch, records_of
from rafka.net.compression import Compression

TOPIC_ID = bytes(range(16))
KEYS = [b"k%d" % n for n in range(20)]


@pytest.fixture
def orders(scripted):
    """A broker that leads the three partitions of orders; refusal: what it says to every produce and fetch."""
    host, _, port = scripted.bootstrap.partition(":")
    partitions = [MetadataResponsePartition(partition_index=p, leader_id=1) for p in range(3)]
    topic = MetadataResponseTopic(name="orders", topic_id=TOPIC_ID, partitions=partitions)
    brokers = [MetadataResponseBroker(node_id=1, host=host, port=int(port))]
    scripted.answers["MetadataRequest"] = MetadataResponse(brokers=brokers, topics=[topic])
    scripted.answers["InitProducerIdRequest"] = InitProducerIdResponse(producer_id=7, producer_epoch=0)
    scripted.answers["ProduceRequest"] = lambda request: accept(scripted, request)
    scripted.answers["ListOffsetsRequest"] = lambda request: offsets(request.topics[0].partitions)
    scripted.answers["FetchRequest"] = lambda request: fetched(scripted, request.topics[0].partitions)
    scripted.refusal = 0
    scripted.produced = []
    return scripted


def accept(broker, request):
    assert request.acks == -1
    assert request.topic_data[0].topic_id == TOPIC_ID
    results = []
    for data in request.topic_data[0].partition_data:
        records = records_of(bytes(data.records), Compression())
        assert len(data.records) <= BATCH_BYTES or len(records) == 1
        broker.produced += [(data.index, r.key, r.value, r.headers) for r in records]
        results.append(PartitionProduceResponse(index=data.index, error_code=broker.refusal))
    return ProduceResponse(responses=[TopicProduceResponse(topic_id=TOPIC_ID, partition_responses=results)])


def offsets(asked):
    """Each partition p holds the offsets 10p and 10p + 1."""
    found = [
        ListOffsetsPartitionResponse(
            partition_index=one.partition_index,
            offset=10 * one.partition_index + {-2: 0, -1: 2}[one.timestamp],
        )
        for one in asked
    ]
    return ListOffsetsResponse(topics=[ListOffsetsTopicResponse(name="orders", partitions=found)])


def fetched(broker, asked):
    data = [partition_data(broker, one) for one in asked]
    return FetchResponse(responses=[FetchableTopicResponse(topic_id=TOPIC_ID, partitions=data)])


def partition_data(broker, asked):
    base = 10 * asked.partition
    records = [
        Record(key=None, value=b"p%d-a" % asked.partition, timestamp=5),
        Record(key=b"\xff", value=None, headers=(("h", b"1"),), timestamp=6),
    ]
    some = (
        bytes(build_batch(records, timestamp=5, base_offset=base)) if asked.fetch_offset < base + 2 else None
    )
    return PartitionData(partition_index=asked.partition, error_code=broker.refusal, records=some)


def ask(broker, command, *arguments, stdin=None):
    line = [command, "orders", *arguments, "--bootstrap", broker.bootstrap]
    return CliRunner().invoke(rafka, line, input=stdin)


def test_values_on_the_line_are_records_without_keys(orders):
    answer = ask(orders, "produce", "a", "b", "--header", "h=1")
    assert (answer.exit_code, answer.stdout) == (0, "sent 2 record(s) to orders\n")
    (first, *record), (second, *other) = orders.produced
    assert (record, other) == ([None, b"a", (("h", b"1"),)], [None, b"b", (("h", b"1"),)])
    assert first == second, "one batch goes to one partition, whichever that is"


@pytest.mark.parametrize("codec", ["none", "gzip", "snappy", "lz4", "zstd"])
def test_keys_decide_the_partition_as_in_java(orders, codec):
    lines = b"".join(key + b":v:1\n" for key in KEYS)
    answer = ask(orders, "produce", "--key-separator", ":", "--compression", codec, "--json", stdin=lines)
    assert json.loads(answer.stdout) == {"topic": "orders", "records": 20}
    assert sorted(orders.produced) == sorted((partition_of(key, 3), key, b"v:1", ()) for key in KEYS)


def test_a_broker_that_gets_no_producer_ids_has_no_coordinator_to_blame(orders, monkeypatch):
    monkeypatch.setattr(retry, "OUTAGE_S", 0)
    orders.answers["InitProducerIdRequest"] = InitProducerIdResponse(error_code=14)
    answer = ask(orders, "produce", "a")
    assert answer.exit_code == 1
    assert "is a majority of the controllers running?" in answer.stderr


def test_records_without_keys_use_all_partitions_even_if_each_comes_by_a_command_of_its_own(orders):
    for _ in range(60):  # three partitions: a wrong alarm once in ten thousand million runs
        ask(orders, "produce", "x")
    assert {partition for partition, *_ in orders.produced} == {0, 1, 2}


def test_a_chosen_partition_takes_all_and_must_exist(orders):
    ask(orders, "produce", "--partition", "2", "--key-separator", ":", "a:1", "b:2")
    assert [where for where, *_ in orders.produced] == [2, 2]
    answer = ask(orders, "produce", "--partition", "3", "x")
    assert (answer.exit_code, answer.stderr) == (1, "Error: orders has no partition 3: it has 3\n")


def test_a_file_is_read_by_lines(orders, tmp_path):
    (tmp_path / "lines").write_bytes(b"one\r\n\xff\n\nlast")
    ask(orders, "produce", "--file", str(tmp_path / "lines"), "--encoding", "latin-1")
    assert [value for _, _, value, _ in orders.produced] == [b"one", "ÿ".encode(), b"last"]


def test_a_header_has_text_for_a_name_and_any_bytes_for_a_value(orders):
    assert ask(orders, "produce", "a", "--header", "h=\udcff").exit_code == 0
    assert orders.produced[0][3] == (("h", b"\xff"),)
    answer = ask(orders, "produce", "a", "--header", "h\udcff=1")
    assert (answer.exit_code, "is not UTF-8" in answer.stderr) == (2, True)


def test_a_file_is_not_left_out_because_of_values(orders, tmp_path):
    (tmp_path / "lines").write_text("one\n")
    answer = ask(orders, "produce", "two", "--file", str(tmp_path / "lines"))
    assert (answer.exit_code, orders.produced) == (2, [])
    assert "--file goes with no VALUE" in answer.stderr


def test_an_empty_separator_does_not_mean_records_without_keys(orders):
    answer = ask(orders, "produce", "--key-separator", "", stdin=b"a:1\n")
    assert (answer.exit_code, orders.produced) == (2, [])


def test_what_was_sent_before_an_error_is_told(orders, tmp_path):
    lines = b"a:1\n" * 70_000 + b"b\n"
    (tmp_path / "lines").write_bytes(lines)
    answer = ask(orders, "produce", "--key-separator", ":", "--file", str(tmp_path / "lines"))
    assert (answer.exit_code, len(orders.produced)) == (2, 70_000)
    assert answer.stderr.endswith("lines, line 70001: no key separator ':' in 'b'\n")
    assert answer.stderr.startswith(f"sent {len(orders.produced)} record(s) to orders before this:\n")


@pytest.mark.parametrize(
    ("code", "is_in_doubt"), [(ErrorCode.REQUEST_TIMED_OUT, True), (ErrorCode.NOT_ENOUGH_REPLICAS, False)]
)
def test_records_that_may_be_stored_without_an_acknowledgement_are_told(
    orders, monkeypatch, code, is_in_doubt
):
    monkeypatch.setattr(retry, "OUTAGE_S", 0)
    orders.refusal = code
    answer = ask(orders, "produce", "a", "b")
    assert answer.exit_code == 1
    assert ("2 record(s) were not acknowledged, but may be stored" in answer.stderr) == is_in_doubt


def test_an_error_under_json_keeps_the_count_and_the_notices(orders, monkeypatch):
    monkeypatch.setattr(retry, "OUTAGE_S", 0)
    orders.refusal = ErrorCode.REQUEST_TIMED_OUT
    answer = ask(orders, "produce", "--json", "a", "b")
    assert (answer.exit_code, list(json.loads(answer.stderr))) == (1, ["error"])
    notices = ["2 record(s) were not acknowledged, but may be stored"]
    assert json.loads(answer.stdout) == {"topic": "orders", "records": 0, "notices": notices}


def test_one_key_can_be_that_of_all_records(orders):
    ask(orders, "produce", "--key", "k", "a", "b")
    assert orders.produced == [(partition_of(b"k", 3), b"k", value, ()) for value in (b"a", b"b")]
    assert ask(orders, "produce", "--key", "k", "--key-separator", ":", "a:b").exit_code == 2


def test_a_line_without_its_key_is_a_usage_error(orders):
    assert ask(orders, "produce", "--key-separator", ":", "no key").exit_code == 2
    assert orders.produced == []


def test_a_refused_batch_fails_the_command(orders):
    orders.refusal = 10
    answer = ask(orders, "produce", "--partition", "0", "x")
    assert (answer.exit_code, answer.stdout) == (1, "")
    assert answer.stderr.startswith("Error: orders-0: the batch is larger than the topic allows")


@pytest.mark.parametrize("code", [ErrorCode.UNKNOWN_TOPIC_ID, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION])
def test_a_leader_that_has_not_heard_of_a_new_topic_is_asked_again(orders, code):
    refusals = iter([code, ErrorCode.NONE])

    def behind_at_first(request):
        orders.refusal = next(refusals)
        return accept(orders, request)

    orders.answers["ProduceRequest"] = behind_at_first
    answer = ask(orders, "produce", "x")
    assert (answer.exit_code, answer.stdout) == (0, "sent 1 record(s) to orders\n")


def test_a_lagging_broker_that_reports_a_new_topic_as_missing_does_not_end_the_command(orders):
    current = orders.answers["MetadataRequest"]
    missing = MetadataResponseTopic(name="orders", error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    stale_answers = []
    refusals = iter([ErrorCode.UNKNOWN_TOPIC_ID, ErrorCode.NONE])

    def behind_at_first(request):
        orders.refusal = next(refusals)
        if orders.refusal:
            stale_answers.append(MetadataResponse(brokers=current.brokers, topics=[missing]))
        return accept(orders, request)

    orders.answers["MetadataRequest"] = lambda _: stale_answers.pop() if stale_answers else current
    orders.answers["ProduceRequest"] = behind_at_first
    answer = ask(orders, "produce", "x")
    assert (answer.exit_code, answer.stdout, stale_answers) == (0, "sent 1 record(s) to orders\n", [])


@pytest.mark.parametrize(
    ("change", "sentence"),
    [
        ({"error_code": ErrorCode.UNKNOWN_TOPIC_OR_PARTITION}, "there is no topic orders"),
        ({"topic_id": TOPIC_ID[::-1]}, "orders: there is no such topic any more"),
    ],
)
def test_a_topic_that_is_deleted_or_replaced_meanwhile_fails_the_command(orders, change, sentence):
    def gone(request):
        orders.answers["MetadataRequest"].topics = [MetadataResponseTopic(name="orders", **change)]
        return accept(orders, request)

    orders.refusal, orders.answers["ProduceRequest"] = ErrorCode.UNKNOWN_TOPIC_ID, gone
    answer = ask(orders, "produce", "x")
    requests = [request for request in orders.asked if isinstance(request, ProduceRequest)]
    assert (answer.exit_code, {bytes(request.topic_data[0].topic_id) for request in requests}) == (
        1,
        {TOPIC_ID},
    )
    assert answer.stderr.startswith(f"Error: {sentence}")


def test_a_batch_without_an_answer_is_sent_again_with_its_numbers(orders, monkeypatch):
    monkeypatch.setattr(retry, "NOTICE_AFTER_S", 0)
    is_lost = iter([True, False])
    orders.answers["ProduceRequest"] = lambda request: None if next(is_lost) else accept(orders, request)
    answer = ask(orders, "produce", "--partition", "1", "a", "b")
    assert (answer.exit_code, answer.stdout) == (0, "sent 2 record(s) to orders\n")
    assert (
        answer.stderr
        == f"asking again for up to 120 s: node 1: {orders.bootstrap}: the broker closed the connection\n"
    )
    sent = [r.topic_data[0].partition_data[0].records for r in orders.asked if isinstance(r, ProduceRequest)]
    assert sent[0] == sent[1]
    header = check(memoryview(sent[0]))
    assert (header.producer_id, header.producer_epoch, header.base_sequence) == (7, 0, 0)


@pytest.mark.parametrize(
    "sizes",
    [[], [1] * (BATCH_BYTES // 8), [BATCH_BYTES + 9, 1, BATCH_BYTES, 1, 1]],
    ids=["none", "small", "large"],
)
@pytest.mark.parametrize("options", [[], ["--key", "k"]])
def test_batches_are_bounded_and_lose_nothing(orders, sizes, options):
    answer = ask(orders, "produce", *options, stdin=b"".join(b"x" * size + b"\n" for size in sizes))
    assert answer.exit_code == 0
    assert [len(value) for _, _, value, _ in orders.produced] == sizes


def test_every_partition_is_read_from_its_beginning(orders):
    answer = ask(orders, "consume", "--from-beginning", "--max", "6", "--json")
    records = [json.loads(line) for line in answer.stdout.splitlines()]
    assert [(r["partition"], r["offset"]) for r in records] == [
        (0, 0),
        (0, 1),
        (1, 10),
        (1, 11),
        (2, 20),
        (2, 21),
    ]
    assert records[3] == {
        "topic": "orders",
        "partition": 1,
        "offset": 11,
        "timestamp": 6,
        "key": "\\xff",
        "value": None,
        "headers": [["h", "1"]],
        "key_base64": "/w==",
    }


def test_values_are_printed_a_line_each(orders):
    assert ask(orders, "consume", "--from-beginning", "--max", "3").stdout == "p0-a\n\np1-a\n"


def test_without_from_beginning_only_what_comes_later_is_shown(orders):
    answer = ask(orders, "consume", "--timeout", "0")
    assert (answer.exit_code, answer.stdout) == (0, "")


def test_an_offset_is_where_one_partition_starts(orders):
    answer = ask(orders, "consume", "--partition", "1", "--offset", "11", "--max", "1", "--json")
    assert json.loads(answer.stdout)["offset"] == 11


@pytest.mark.parametrize("extra", [[], ["--partition", "1", "--from-beginning"]])
def test_an_offset_without_its_partition_is_a_usage_error(orders, extra):
    assert ask(orders, "consume", "--offset", "1", *extra).exit_code == 2


def test_a_refused_fetch_names_the_place(orders):
    orders.refusal = 1
    answer = ask(orders, "consume", "--partition", "0", "--offset", "1")
    assert answer.exit_code == 1
    assert answer.stderr.startswith("Error: orders-0 at offset 1: there is no such offset")


def test_a_name_that_no_topic_can_have_is_told_so(orders):
    orders.answers["MetadataRequest"].topics[0].error_code = 17
    answer = ask(orders, "produce", "x")
    assert answer.stderr.startswith("Error: orders: the topic name is invalid: use up to 249 letters")


def test_a_partition_without_a_leader_is_named(orders, monkeypatch):
    monkeypatch.setattr(retry, "OUTAGE_S", 0)
    orders.answers["MetadataRequest"].brokers.clear()
    answer = ask(orders, "produce", "--partition", "0", "x")
    assert (answer.exit_code, answer.stderr) == (1, "Error: orders-0 has no leader now\n")
