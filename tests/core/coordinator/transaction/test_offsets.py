"""A group's offsets as part of a transaction."""

from random import Random

import pytest

from rafka.core.api.delete_groups_request import DeleteGroupsRequest
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.join_group_request import JoinGroupRequest, JoinGroupRequestProtocol
from rafka.core.errors import ErrorCode
from tests.core.coordinator.transaction.conftest import TransactionWorld
from tests.core.coordinator.transaction.producer import commit_plain, fetch_offset


@pytest.fixture
def world():
    world = TransactionWorld(offsets_retention_minutes="1", offsets_retention_check_interval_ms="1000")
    world.ask(FindCoordinatorRequest(coordinator_keys=["g"]))
    assert commit_plain(world.ask, "g", "t", 0, 1) == 0
    return world


def offset(world, index=0, stable=True):
    return fetch_offset(world.ask, "g", "t", index, stable=stable)


@pytest.mark.parametrize(("commit", "expected"), [(True, 5), (False, 1)])
def test_offsets_share_the_outcome_of_their_transaction(world, producer, commit, expected):
    assert producer.send_offset("g", 0, 5) == 0
    world.restart(Random(1))
    assert producer.end(commit) == 0
    assert offset(world) == expected
    world.restart(Random(2))
    assert offset(world) == expected


def test_a_pending_offset_is_unstable(world, producer):
    assert producer.send_offset("g", 0, 5) == 0
    assert [offset(world), offset(world, stable=False), offset(world, 1)] == ["UNSTABLE_OFFSET_COMMIT", 1, -1]


def test_the_offset_that_was_written_last_wins(world, producer):
    other = world.producer("other")
    assert [producer.send_offset("g", 0, 5), commit_plain(world.ask, "g", "t", 0, 3)] == [0, 0]
    assert [producer.send_offset("g", 1, 5), other.send_offset("g", 1, 4)] == [0, 0]
    assert [other.end(True), producer.end(True)] == [0, 0]
    assert [offset(world, 0), offset(world, 1)] == [3, 4]


def test_a_member_of_an_earlier_generation_cannot_commit(world, producer):
    protocols = [JoinGroupRequestProtocol(name="range")]
    join = JoinGroupRequest(
        group_id="g", session_timeout_ms=10_000, protocol_type="consumer", protocols=protocols
    )
    joined = world.ask(join, 0)
    senders = [
        (joined.member_id, joined.generation_id - 1),
        ("gone", joined.generation_id),
        (joined.member_id, joined.generation_id),
        ("", -1),
    ]
    codes = [
        producer.send_offset("g", 0, 5, member_id=name, generation_id_or_member_epoch=generation)
        for name, generation in senders
    ]
    assert codes == [ErrorCode.ILLEGAL_GENERATION, ErrorCode.UNKNOWN_MEMBER_ID, 0, 0]


def test_a_fenced_producer_cannot_commit_offsets(world, producer):
    world.producer()
    assert producer.commit_offset("g", 0, 5) == ErrorCode.INVALID_PRODUCER_EPOCH
    assert offset(world) == 1


def test_offsets_outside_a_transaction_are_refused(world):
    producer = world.producer(protocol=1)
    assert producer.commit_offset("g", 0, 5, 3) == ErrorCode.INVALID_TXN_STATE
    assert producer.commit_offset("g", 0, 5, 4) == ErrorCode.TRANSACTION_ABORTABLE
    assert offset(world) == 1


def test_offsets_are_committed_by_topic_id(world):
    producer = world.producer()
    assert producer.commit_offset("g", 0, 4, 6, b"x" * 16) == ErrorCode.UNKNOWN_TOPIC_ID
    assert [producer.commit_offset("g", 0, 5, 6, world.topic_id), producer.end(True), offset(world)] == [
        0,
        0,
        5,
    ]


def test_a_deleted_group_loses_its_pending_offsets(world, producer):
    assert producer.send_offset("g", 1, 5) == 0
    assert world.ask(DeleteGroupsRequest(groups_names=["g"])).results[0].error_code == 0
    assert (producer.end(True), offset(world, 1)) == (0, -1)


def test_an_offset_does_not_expire_under_a_pending_one(world, producer):
    world.wait(50_000)
    assert producer.send_offset("g", 0, 5) == 0
    world.wait(20_000)
    assert (producer.end(True), offset(world)) == (0, 5)


def test_the_first_group_of_a_cluster_can_be_in_a_transaction():
    world = TransactionWorld()
    producer = world.producer(protocol=1)
    assert [producer.send_offset("g", 0, 5), producer.end(True), offset(world)] == [0, 0, 5]
