"""Which worker runs a job, when, and how often."""

import pytest

from rafka.core.time_units import MS
from tests.client.share.simulated_queue import QueueWithWorkers


def restart_broker(queue, _worker):
    queue.world.stop()
    queue.world.start()


def cut_connections(_queue, worker):
    worker.hang_up()


def hold_the_interpreter(_queue, worker):
    worker.sleep(4000 * MS)


LOCK_LOSSES = pytest.mark.parametrize("lose_locks", [restart_broker, cut_connections, hold_the_interpreter])


@LOCK_LOSSES
@pytest.mark.parametrize("concurrency", [1, 4])
def test_a_job_whose_lock_is_lost_runs_once_in_its_worker(lose_locks, concurrency):
    queue = QueueWithWorkers()
    (worker,) = queue.add_workers(concurrency=concurrency, prefetch=1 if concurrency == 1 else 0)
    queue.send("long 15000", "short 2000", "long-too 15000")
    queue.run_until(lambda: queue.starts)
    lose_locks(queue, worker)
    queue.drain()
    assert sorted(start.name for start in queue.starts) == ["long", "long-too", "short"]


def test_a_job_that_fails_without_its_lock_runs_again():
    queue = QueueWithWorkers()
    (worker,) = queue.add_workers(concurrency=2)
    queue.send("failing 3000")
    queue.run_until(lambda: queue.starts)
    worker.hang_up()
    queue.drain()
    assert (queue.deliveries("failing"), queue.dead_letters()) == ([1, 3, 4, 5], ["failing"])


@pytest.mark.parametrize("is_finished", [False, True])
def test_another_job_at_the_same_offset_is_not_taken_for_the_one_without_a_lock(is_finished):
    queue = QueueWithWorkers()
    queue.add_workers(concurrency=2)
    queue.send(f"old {1000 if is_finished else 50_000}")
    queue.run_until(lambda: queue.starts)
    queue.site.admin("delete_topic", "jobs")
    queue.world.pass_time(2000)
    queue.site.admin("create_topic", "jobs")
    queue.send("new 0")
    queue.run_until(lambda: "new" in queue.done, 40_000)


def test_jobs_that_wait_for_a_retry_hold_up_no_other():
    queue = QueueWithWorkers(group_share_partition_max_record_locks=100)
    queue.add_workers(concurrency=50)
    queue.send(*["failing 0"] * 150, "healthy 0")
    queue.run_until(lambda: queue.done)
    assert queue.deliveries("failing") == [1] * 150
