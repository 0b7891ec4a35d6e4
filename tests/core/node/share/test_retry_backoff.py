"""The pause between the deliveries of a record, on one broker with a simulated clock."""

from random import Random

import pytest

from rafka.core.share.acknowledgements import ACCEPT, REJECT, RELEASE
from tests.core.node.share.share_queue import Queue


def delaying(records, backoff_ms=10_000, **settings):
    queue = Queue(records)
    queue.admin.configure(share_retry_backoff_ms=str(backoff_ms), **settings)
    worker = queue.join()
    assert len(worker.fetch()) == records
    return queue, worker


def test_the_pause_doubles_up_to_its_maximum():
    queue, worker = delaying(1, 1000, share_retry_backoff_max_ms="3000")
    for count, pause_ms in enumerate([1000, 2000, 3000, 3000], 2):
        assert worker.fetch((0, 0, RELEASE)) == {}
        queue.wait(pause_ms - 100)
        assert worker.fetch() == {}
        queue.wait(150)
        assert worker.fetch() == {0: count}
    worker.fetch((0, 0, RELEASE))
    assert queue.admin.offsets() == [(1, 0)]


def test_an_expired_lock_is_followed_by_a_pause_too():
    queue, worker = delaying(1)
    queue.wait(30_100)
    assert worker.fetch() == {}
    queue.wait(10_100)
    assert worker.fetch() == {0: 2}


def test_restarts_neither_lose_a_waiting_record_nor_use_up_its_deliveries():
    queue, worker = delaying(2)
    assert worker.acknowledge((0, 1, RELEASE, ACCEPT)) == 0
    for seed in range(6):
        queue.restart(Random(seed))
        worker = queue.join()
        assert worker.fetch() == {}
    queue.wait(10_100)
    assert worker.fetch() == {0: 2}


def test_the_pause_runs_while_the_group_has_no_consumer():
    queue, worker = delaying(1)
    results = []
    for _ in range(3):
        worker.close()
        queue.wait(4000)
        results.append(worker.fetch())
    assert results == [{}, {}, {0: 2}]


@pytest.mark.parametrize("backoff_ms", ["10000", "0"])
def test_any_number_of_records_pass_a_waiting_one_and_its_state_stays_small(backoff_ms):
    queue, worker = delaying(1, share_partition_max_record_locks="100")
    worker.fetch((0, 0, RELEASE))
    for first in range(1, 501, 50):
        queue.add(50)
        assert list(worker.fetch()) == list(range(first, first + 50))
        assert worker.acknowledge((first, first + 49, *[ACCEPT, REJECT] * 25)) == 0
    assert [len(state.ranges) for state in queue.stored.values()] == [2]
    assert queue.admin.offsets() == [(0, 1)]
    queue.admin.configure(share_retry_backoff_ms=backoff_ms)
    queue.wait(int(backoff_ms) + 100)
    assert worker.fetch() == {0: 2}
    queue.add(1)
    assert worker.fetch((0, 0, ACCEPT)) == {501: 1}


def test_waiting_records_hold_no_lock():
    queue, worker = delaying(100, share_partition_max_record_locks="100")
    queue.add(150)
    assert list(worker.fetch((0, 98, RELEASE), share_acquire_mode=1)) == list(range(100, 199))
    assert worker.fetch(share_acquire_mode=1) == {}


def test_a_partition_pauses_once_too_many_records_wait():
    queue, worker = delaying(500, 600_000)
    for _ in range(20):
        queue.add(1000)
    failed = list(range(500))
    while failed:
        last_failed = failed[-1]
        failed = list(worker.fetch((failed[0], last_failed, RELEASE), share_acquire_mode=1))
    assert last_failed == 19_999
