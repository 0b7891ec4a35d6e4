"""The transaction coordinator of a whole broker, as its clients see it."""

from copy import copy
from random import Random

import pytest

from rafka.core.api.add_partitions_to_txn_request import AddPartitionsToTxnRequest
from rafka.core.api.delete_topics_request import DeleteTopicsRequest
from rafka.core.api.end_txn_request import EndTxnRequest
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.list_transactions_request import ListTransactionsRequest
from rafka.core.coordinator.transaction.metadata import LAST_EPOCH
from rafka.core.errors import ErrorCode
from rafka.core.shape import evolve
from tests.core.coordinator.transaction.conftest import TransactionWorld
from tests.core.coordinator.transaction.producer import RawProducer, partition_codes, read_committed
from tests.core.node.world import World


def visible(world):
    return [read_committed(world.ask, "t", index) for index in (0, 1)]


def write(producer, value):
    assert (producer.send(0, value), producer.send(1, value)) == (0, 0)


def test_only_committed_transactions_are_read(world, producer):
    write(producer, b"aborted")
    assert producer.end(False) == 0
    write(producer, b"committed")
    assert visible(world) == [[], []]
    assert producer.end(True) == 0
    assert visible(world) == [[b"committed"]] * 2


def test_an_open_transaction_holds_back_later_records(world, producer):
    other = world.producer("other")
    assert [producer.send(0, b"a"), other.send(0, b"b"), producer.send(0, b"c"), other.end(True)] == [0] * 4
    assert visible(world) == [[], []]
    assert producer.end(True) == 0
    assert visible(world) == [[b"a", b"b", b"c"], []]


def test_a_commit_is_acknowledged_once_its_decision_is_durable(world, producer):
    write(producer, b"a")
    world.stalled = "__transaction_state"
    client = world.begin(EndTxnRequest(**producer.identity, committed=True))
    assert visible(world) == [[], []]
    world.resume()
    assert client.answers()[1].error_code == 0


def test_a_commit_is_finished_after_a_crash_between_its_markers(world, producer):
    write(producer, b"a")
    world.stalled = "t-1"
    assert producer.end(True) == 0
    assert visible(world) == [[b"a"], []]
    world.restart(Random(1))
    assert visible(world) == [[b"a"]] * 2


def test_an_open_transaction_survives_a_restart(world, producer):
    write(producer, b"a")
    world.restart(Random(1))
    write(producer, b"b")
    assert producer.end(True) == 0
    assert visible(world) == [[b"a", b"b"]] * 2


@pytest.mark.parametrize("pause_ms", [0, 200])
def test_a_repeated_commit_gets_the_same_answer(world, producer, pause_ms):
    write(producer, b"a")
    retry = copy(producer)
    assert producer.end(True) == 0
    world.wait(pause_ms)
    world.restart(Random(1))
    assert (retry.end(False), retry.end(True)) == (ErrorCode.INVALID_TXN_STATE, 0)
    assert retry.identity == producer.identity


@pytest.mark.parametrize("level", [0, 1, 2])
def test_a_new_instance_aborts_and_fences_the_old_one(world, level):
    world.node.image.features["transaction.version"] = level
    old = world.producer(protocol=level or 1)
    write(old, b"old")
    new = world.producer(protocol=level or 1)
    write(new, b"new")
    assert old.produce(0, b"late") == old.end(True, 1) == ErrorCode.INVALID_PRODUCER_EPOCH
    assert old.end(True) == old.end(False) == old.init() == ErrorCode.PRODUCER_FENCED
    assert new.end(True) == 0
    assert visible(world) == [[b"new"]] * 2


def test_a_late_commit_ends_the_next_transaction_only_in_protocol_1(world, producer):
    write(producer, b"first")
    late = copy(producer)
    assert (producer.end(True), producer.send(0, b"half")) == (0, 0)
    late.end(True)
    assert (b"half" in visible(world)[0]) == (producer.protocol == 1)


def test_a_transaction_is_aborted_after_its_timeout(world, producer):
    write(producer, b"slow")
    world.wait(59_000)
    assert producer.describe().transaction_state == "Ongoing"
    world.restart()
    world.wait(11_000)
    assert (
        producer.end(True) == (ErrorCode.PRODUCER_FENCED, ErrorCode.INVALID_TXN_STATE)[producer.protocol - 1]
    )
    assert world.runtime.coordinator.counts.timed_out == 1
    world.restart()
    assert producer.init() == 0
    write(producer, b"next")
    assert producer.end(True) == 0
    assert visible(world) == [[b"next"]] * 2


def test_an_idle_id_expires_and_one_with_a_transaction_does_not():
    world = TransactionWorld(
        transactional_id_expiration_ms="5000",
        transaction_remove_expired_transaction_cleanup_interval_ms="1000",
    )
    idle, busy = world.producer("idle"), world.producer("busy")
    write(busy, b"a")
    world.wait(7_000)
    world.restart()
    assert idle.describe().error_code == ErrorCode.TRANSACTIONAL_ID_NOT_FOUND
    assert (idle.send(0, b"b"), busy.end(True)) == (ErrorCode.INVALID_PRODUCER_ID_MAPPING, 0)


@pytest.mark.parametrize("ending", ["commit", "bump", "timeout"])
def test_an_exhausted_producer_id_is_replaced(world, ending):
    producer = world.producer()
    (states,) = [shard.states for shard in world.runtime.shards.values() if shard.states]
    states["tx"], producer.epoch = evolve(states["tx"], epoch=LAST_EPOCH), LAST_EPOCH
    write(producer, b"last")
    world.wait(80_000 * (ending == "timeout"))
    first_id, retry = producer.id, copy(producer)
    for one in (producer, retry):
        assert (one.end(True) if ending == "commit" else one.init()) == 0
        assert (one.id, one.epoch) == (first_id + 1, 0)
    write(producer, b"next")
    assert producer.end(True) == 0
    assert visible(world) == [[b"last"] * (ending == "commit") + [b"next"]] * 2


@pytest.mark.parametrize(("wait_ms", "code"), [(400, 0), (600, ErrorCode.CONCURRENT_TRANSACTIONS)])
def test_the_next_transaction_waits_for_the_markers(world, producer, wait_ms, code):
    write(producer, b"a")
    world.stalled = "t-1"
    assert producer.end(True) == 0
    client = world.begin(AddPartitionsToTxnRequest(transactions=[producer.addition(0)]))
    world.wait(wait_ms)
    world.resume()
    assert partition_codes(client.answers()[1].results_by_transaction[0].topic_results) == [code]


def test_no_request_waits_for_markers_that_have_stalled(world, producer):
    write(producer, b"a")
    world.stalled = "t-1"
    assert producer.end(True) == 0
    world.wait(500)
    assert producer.add(0) == [ErrorCode.CONCURRENT_TRANSACTIONS]
    world.resume()
    assert producer.add(0) == [0]


def test_a_deleted_topic_needs_no_marker(world, producer):
    write(producer, b"a")
    world.ask(DeleteTopicsRequest(topic_names=["t"]), 5)
    assert (producer.end(True), producer.describe().transaction_state) == (0, "CompleteCommit")


def test_a_broker_asks_for_several_transactions_at_once(world):
    a, b, c = (world.producer(name) for name in "abc")
    request = AddPartitionsToTxnRequest(
        transactions=[a.addition(0), b.addition(0, 7), c.addition(0, verify_only=True)]
    )
    assert {
        one.transactional_id: partition_codes(one.topic_results)
        for one in world.ask(request).results_by_transaction
    } == {
        "a": [0],
        "b": [ErrorCode.OPERATION_NOT_ATTEMPTED, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION],
        "c": [ErrorCode.TRANSACTION_ABORTABLE],
    }


def test_invalid_requests_change_nothing(world, producer):
    before = producer.describe()
    assert producer.init(900_001) == producer.init(0) == ErrorCode.INVALID_TRANSACTION_TIMEOUT
    assert producer.end(True) == ErrorCode.INVALID_TXN_STATE
    assert RawProducer(world.ask, "").end(True) == ErrorCode.INVALID_REQUEST
    producer.topic = "__transaction_state"
    assert producer.add(0) == [ErrorCode.TOPIC_AUTHORIZATION_FAILED]
    assert producer.describe() == before


def test_transactions_are_listed_by_filters(world):
    old, young = world.producer("old"), world.producer("young")
    write(old, b"a")
    world.wait(2_000)
    write(young, b"b")
    young.end(True)

    def listed(**filters):
        response = world.ask(ListTransactionsRequest(**filters))
        return response.error_code or sorted(one.transactional_id for one in response.transaction_states)

    assert listed() == ["old", "young"]
    assert listed(state_filters=["Ongoing"]) == listed(duration_filter=1_000) == ["old"]
    assert listed(producer_id_filters=[young.id]) == listed(transactional_id_pattern="y.*|ol") == ["young"]
    assert listed(transactional_id_pattern="(") == ErrorCode.INVALID_REGULAR_EXPRESSION
    assert world.ask(ListTransactionsRequest(state_filters=["x", "x", "Dead"])).unknown_state_filters == ["x"]
    assert RawProducer(world.ask, "a" * 900).init() == 0
    assert listed(transactional_id_pattern=".*a") == ["a" * 900]
    assert listed(transactional_id_pattern=".*a.{800}") == ErrorCode.INVALID_REGULAR_EXPRESSION


def test_nothing_is_written_before_the_feature_is_on():
    world = World()
    del world.node.image.features["transaction.version"]
    ask = world.connect().ask
    (found,) = ask(FindCoordinatorRequest(key_type=1, coordinator_keys=["tx"])).coordinators
    assert found.error_code == RawProducer(ask).init() == ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    assert not world.node.image.topics
    assert world.node.coordinators.find("__transaction_state") is None
