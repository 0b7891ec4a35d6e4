"""Share groups on one broker, as a client sees them."""

from random import Random

import pytest

from rafka.core.api.create_partitions_request import CreatePartitionsRequest, CreatePartitionsTopic
from rafka.core.api.delete_groups_request import DeleteGroupsRequest
from rafka.core.api.delete_records_request import (
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsTopic,
)
from rafka.core.api.delete_share_group_state_request import PartitionData
from rafka.core.api.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from rafka.core.api.initialize_share_group_state_request import PartitionData as InitializeData
from rafka.core.api.read_share_group_state_request import PartitionData as ReadData
from rafka.core.coordinator.share.messages import DELETE_STATE, INITIALIZE_STATE, READ_STATE
from rafka.core.errors import ErrorCode
from rafka.core.metadata.topics.names import SHARE_GROUP_STATE
from rafka.core.recording.frozen import freeze, thaw
from rafka.core.share.acknowledgements import ACCEPT, REJECT, RELEASE, RENEW, RETURN
from tests.core.node.share.share_queue import Queue
from tests.core.node.share.sharing import Worker, deliveries


def test_an_acquired_record_has_one_holder_until_its_lock_expires():
    queue = Queue(3)
    a, b = queue.join("a"), queue.join("b")
    assert a.fetch(max_records=2, share_acquire_mode=1) == {0: 1, 1: 1}
    assert b.fetch() == {2: 1}
    queue.wait(20_000)
    assert a.acknowledge((1, 1, RENEW), is_renew_ack=True) == 0
    assert b.fetch((2, 2, ACCEPT)) == {}
    queue.wait(10_000)
    assert b.fetch() == {0: 2}
    assert a.acknowledge((0, 0, ACCEPT)) == ErrorCode.INVALID_RECORD_STATE
    assert a.acknowledge((1, 1, ACCEPT)) == 0


def test_a_partitions_acknowledgements_apply_all_or_none():
    a = Queue(3).join()
    a.fetch()
    assert a.acknowledge((2, 2, ACCEPT)) == 0
    assert a.acknowledge((0, 0, RELEASE), (2, 2, ACCEPT)) == ErrorCode.INVALID_RECORD_STATE
    assert a.acknowledge((0, 2**63 - 1, RELEASE)) == ErrorCode.INVALID_REQUEST
    assert a.fetch() == {}


def test_confirmed_acknowledgements_survive_a_power_loss():
    queue = Queue(5)
    a = queue.join()
    a.fetch()
    assert a.acknowledge((1, 3, ACCEPT, RELEASE, REJECT)) == 0
    queue.restart(Random(1))
    assert queue.admin.offsets() == [(0, 3)]
    assert queue.join().fetch() == {0: 1, 2: 2, 4: 1}


@pytest.mark.parametrize(
    ("reset", "first"), [("latest", 4), ("by_duration:PT30S", 2), ("by_duration:PT0S", 4)]
)
def test_the_first_fetch_fixes_the_start_offset(reset, first):
    queue = Queue(2, reset=reset)
    queue.wait(60_000)
    queue.add(2)
    queue.join().fetch()
    queue.add(1)
    queue.restart(Random(1))
    assert list(queue.join().fetch()) == list(range(first, 5))


@pytest.mark.pure
@pytest.mark.parametrize("end", [Worker.close, lambda worker: worker.client.close()])
def test_the_end_of_a_session_gives_its_records_to_a_waiting_fetch(end):
    queue = Queue(1)
    a, b = queue.join("a"), queue.join("b")
    a.fetch()
    sent = b.client.send(b.fetch_request(max_wait_ms=5000))
    queue.wait(100)
    thawed = thaw(freeze(queue.node, queue.chance), queue.chance)
    assert thawed.context.services["shares"].manager.sessions.count == 2
    end(a)
    queue.wait(1)
    assert deliveries(b.client.answers()[sent]) == {0: 2}


def test_a_fetch_waits_for_min_bytes():
    queue = Queue(1)
    a = queue.join()
    sent = a.client.send(a.fetch_request(max_wait_ms=5000, min_bytes=500))
    queue.wait(100)
    assert not a.client.answers()
    queue.add(1, value=bytes(500))
    queue.wait(1)
    assert deliveries(a.client.answers()[sent]) == {0: 1, 1: 1}


def test_partitions_take_turns():
    queue = Queue(3, partitions=2)
    queue.add(3, index=1)
    a = queue.join()
    firsts = [a.fetch(indexes=(0, 1), max_records=1, share_acquire_mode=1) for _ in range(4)]
    assert sorted(offset for one in firsts for offset in one) == [0, 0, 1, 1]


def test_deleted_records_are_skipped():
    queue = Queue(5)
    a = queue.join()
    a.fetch()
    a.client.ask(
        DeleteRecordsRequest(
            topics=[DeleteRecordsTopic(name="jobs", partitions=[DeleteRecordsPartition(offset=3)])]
        )
    )
    assert a.fetch((0, 4, RELEASE)) == {3: 2, 4: 2}
    assert a.offsets() == [(3, 2)]


def test_compacted_batches_are_skipped():
    queue = Queue(
        1, topic={"cleanup_policy": "compact", "segment_ms": "1000", "min_cleanable_dirty_ratio": "0"}
    )
    a = queue.join()
    assert a.fetch() == {0: 1}
    for _ in range(3):
        queue.wait(2000)
        queue.add(1)
    queue.wait(60_000)
    acquired = a.fetch() | a.fetch()  # a scan ends with its segment
    assert list(acquired) in ([2, 3], [3])
    assert a.acknowledge((min(acquired), 3, ACCEPT)) == 0
    assert a.offsets() == [(4, 0)]


def test_rejected_and_exhausted_records_become_dead_letters():
    queue = Queue(2, errors_deadletterqueue_auto_create_topics_enable="true")
    a = queue.join()
    a.configure(
        errors_deadletterqueue_topic_name="dlq.jobs",
        errors_deadletterqueue_copy_record_enable="true",
        share_delivery_count_limit="2",
    )
    a.fetch()
    assert a.fetch((0, 1, REJECT, RELEASE)) == {1: 2}
    queue.wait(31_000)
    letters = [(one.key, one.value, *dict(one.headers).values()) for one in queue.dead_letters()]
    assert letters == [
        (b"key", b"job", b"jobs", b"0", b"0", b"jobs", b"1", b"Offset rejected by client."),
        (
            b"key",
            b"job",
            b"jobs",
            b"0",
            b"1",
            b"jobs",
            b"2",
            b"Offset delivery count exceeded the threshold.",
        ),
    ]
    assert a.offsets() == [(2, 0)]


def test_a_dead_letter_too_large_for_its_topic_keeps_its_headers():
    queue = Queue(9)
    queue.create("dlq.jobs", errors_deadletterqueue_group_enable="true", max_message_bytes="1000")
    queue.add(1, value=bytes(2000))
    a = queue.join()
    a.configure(
        errors_deadletterqueue_topic_name="dlq.jobs", errors_deadletterqueue_copy_record_enable="true"
    )
    a.fetch()
    a.acknowledge((0, 9, REJECT))
    assert [one.value for one in queue.dead_letters()] == [b"job"] * 9 + [None]


@pytest.mark.parametrize(
    "settings",
    [None, {}, {"errors_deadletterqueue_group_enable": "true", "cleanup_policy": "compact"}],
    ids=["missing", "not opted in", "refuses letters without keys"],
)
@pytest.mark.parametrize(("next_topic", "letters"), [("dlq.jobs", 1), ("", 0)])
def test_letters_are_held_until_the_group_has_a_usable_topic_or_none(settings, next_topic, letters):
    queue = Queue(1)
    a = queue.join()
    a.configure(errors_deadletterqueue_topic_name="dlq.unusable")
    queue.create("dlq.jobs", errors_deadletterqueue_group_enable="true")
    if settings is not None:
        queue.create("dlq.unusable", **settings)
    a.fetch()
    a.acknowledge((0, 0, REJECT))
    queue.wait(40_000)
    assert a.offsets() == [(0, 1)]
    assert ("warning", "dead letters not written") in queue.notes
    a.configure(errors_deadletterqueue_topic_name=next_topic)
    queue.wait(5000)
    assert (len(queue.dead_letters()), a.offsets()) == (letters, [(1, 0)])


def test_a_reset_takes_effect_although_an_expired_member_keeps_its_session():
    queue = Queue(3)
    a = queue.join()
    a.fetch()
    a.acknowledge((0, 2, ACCEPT))
    assert a.reset(1) == ErrorCode.NON_EMPTY_GROUP
    queue.wait(46_000)
    assert a.reset(1) == 0
    assert queue.join("b").fetch() == {1: 1, 2: 1}


def test_a_new_group_inherits_nothing_through_a_session_of_its_deleted_namesake():
    queue = Queue(1)
    a = queue.join()
    a.fetch()
    a.acknowledge((0, 0, ACCEPT))
    a.heartbeat(member_epoch=-1)
    a.client.ask(DeleteGroupsRequest(groups_names=["jobs"]))
    assert queue.join("b").fetch() == {0: 1}


def test_lost_state_is_replaced_after_a_restart():
    queue = Queue(1)
    queue.join().client.ask(DELETE_STATE.request("jobs", [(queue.topic_id, PartitionData())]))
    assert not queue.stored
    queue.restart(Random(1))
    assert queue.join().fetch() == {0: 1}


def test_the_coordinator_fences_old_leaders_and_ignores_a_repeated_initialization():
    queue = Queue(3)
    a = queue.join()
    a.fetch()
    a.acknowledge((0, 0, ACCEPT))
    (state,) = queue.stored.values()
    again = InitializeData(state_epoch=state.state_epoch, start_offset=-1)
    a.client.ask(INITIALIZE_STATE.request("jobs", [(queue.topic_id, again)]))
    a.client.ask(READ_STATE.request("jobs", [(queue.topic_id, ReadData(leader_epoch=9))]))
    assert a.acknowledge((1, 1, ACCEPT)) == ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert a.offsets() == [(1, 2)]


def test_an_added_partition_is_read_from_its_beginning():
    queue = Queue(reset="latest")
    queue.join().client.ask(
        CreatePartitionsRequest(topics=[CreatePartitionsTopic(name="jobs", count=2, assignments=None)])
    )
    queue.add(1, index=1)
    assert queue.join().fetch(indexes=[1]) == {0: 1}


@pytest.mark.parametrize(
    "delete",
    [
        Worker.delete_offsets,
        lambda worker: worker.client.ask(DeleteGroupsRequest(groups_names=["other", "jobs", "third"])),
        lambda worker: worker.client.ask(DeleteTopicsRequest(topics=[DeleteTopicState(name="jobs")])),
    ],
)
def test_a_deletion_leaves_no_state(delete):
    queue = Queue(1, partitions=2)
    a = queue.join()
    a.fetch()
    a.close()
    a.heartbeat(member_epoch=-1)
    assert len(queue.stored) == 2
    delete(a)
    queue.wait(1)
    assert (queue.stored, queue.node.context.services["shares"].manager.leaders(), a.offsets()) == (
        {},
        [],
        [],
    )


def test_the_state_topic_shrinks_to_one_snapshot_for_each_share_partition():
    queue = Queue(20, partitions=2, share_coordinator_snapshot_update_records_per_snapshot="4")
    a = queue.join()
    a.fetch()
    for offset in range(1, 19):
        a.acknowledge((offset, offset, ACCEPT))
    queue.wait(1_500_000)
    log = queue.node.partitions.find(SHARE_GROUP_STATE, 0).log
    assert log.log_end_offset - log.log_start_offset == 2
    queue.restart(Random(1))
    assert queue.join().fetch() == {0: 2, 19: 2}


def test_members_and_sessions_are_limited():
    queue = Queue(group_share_max_size="1", group_share_max_share_sessions="1")
    a = queue.join()
    a.fetch()
    assert queue.admin.heartbeat().error_code == ErrorCode.GROUP_MAX_SIZE_REACHED
    assert queue.admin.fetch() == ErrorCode.SHARE_SESSION_LIMIT_REACHED
    assert a.fetch(share_session_epoch=7) == ErrorCode.INVALID_SHARE_SESSION_EPOCH
    a.close()
    assert a.fetch(share_session_epoch=1) == ErrorCode.SHARE_SESSION_NOT_FOUND
    assert a.fetch(group_id="unknown") == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


def test_only_a_worker_is_assigned_the_partitions_of_the_other_members():
    queue = Queue(partitions=2)
    consumer, worker = queue.join("consumer"), queue.join("worker")
    for _ in range(2):
        queue.wait(5000)
        consumer.heartbeat()
        worker.heartbeat(is_waiting=True)
    assert (len(consumer.assigned), worker.assigned) == (1, [0, 1])


def test_only_a_worker_may_return_a_record():
    queue = Queue(2)
    consumer, worker = queue.join("consumer"), queue.join("worker")
    assert consumer.fetch(max_records=1, share_acquire_mode=1) == {0: 1}
    assert consumer.acknowledge((0, 0, RETURN)) == ErrorCode.INVALID_REQUEST
    assert worker.fetch(is_worker=True) == {1: 1}
    assert worker.acknowledge((0, 0, RETURN)) == ErrorCode.INVALID_RECORD_STATE
    assert worker.acknowledge((1, 1, RETURN)) == 0
    assert consumer.fetch() == {1: 1}
