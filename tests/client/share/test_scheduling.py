"""Which worker runs a job, when, and how often."""

import pytest

from rafka.client.share.worker import AHEAD_MS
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


@pytest.mark.parametrize("brokers", [1, 3])
def test_no_job_waits_while_a_worker_is_idle(brokers):
    queue = QueueWithWorkers(brokers, topics=("jobs", "others"), num_partitions=3)
    queue.add_workers(3)
    queue.world.pass_time(11_000)  # for the final assignment
    queue.send("export 600000")
    queue.send("report 600000", topic="others", partition=1)
    for topic in queue.topics:
        for partition in range(3):
            queue.send(f"{topic}-{partition} 0", topic=topic, partition=partition)
            queue.world.pass_time(100)  # much shorter than a fetch waits
            assert queue.done[-1:] == [f"{topic}-{partition}"]


def test_a_worker_returns_the_jobs_that_other_brokers_send_it_while_it_is_busy():
    queue = QueueWithWorkers(3)
    queue.add_workers()
    queue.send("export 600000")
    queue.send("second 0", partition=1)
    queue.send("third 0", partition=2)
    queue.add_workers()
    assert (queue.deliveries("second"), queue.deliveries("third")) == ([1], [1])


def held_jobs(worker):
    return len(worker.machine._given)


@pytest.mark.parametrize("brokers", [1, 3])
def test_jobs_that_were_fetched_after_short_ones_go_back_behind_a_long_one(brokers):
    queue = QueueWithWorkers(brokers, looks_ahead=True)
    (worker,) = queue.add_workers(concurrency=4)
    queue.send(*["short 0"] * 40, *["export 600000"] * 4, *["behind 0"] * 20)
    most_held = 0
    while len(queue.starts) < 44:
        queue.world.pass_time(1)
        most_held = max(most_held, held_jobs(worker))
    assert (most_held > 4, held_jobs(worker) > 4) == (True, True)
    queue.world.pass_time(AHEAD_MS + 1)
    assert held_jobs(worker) == 4
    queue.add_workers()
    assert queue.deliveries("behind") == [1] * 20


def test_nothing_is_fetched_ahead_after_longer_jobs():
    queue = QueueWithWorkers(looks_ahead=True)
    (worker,) = queue.add_workers(concurrency=2)
    queue.send(*["job 40"] * 10)
    while len(queue.done) < 10:
        queue.world.pass_time(1)
        assert held_jobs(worker) <= 2


def test_a_job_that_kills_its_worker_spares_those_that_were_fetched_with_it():
    queue = QueueWithWorkers(looks_ahead=True)
    queue.add_workers(concurrency=4)
    names = [f"job-{number}" for number in range(60)]
    queue.send(*(f"{name} 0" for name in (*names[:30], "poison", *names[30:])))
    queue.drain()
    assert (queue.dead_letters(), set(queue.done)) == (["poison"], set(names))


def test_a_stop_uses_up_no_delivery_of_the_jobs_that_were_fetched_ahead():
    queue = QueueWithWorkers()
    (worker,) = queue.add_workers(prefetch=2)
    queue.send("export 600000", "ahead 0")
    queue.run_until(lambda: queue.starts)
    worker.machine.stop(worker.now)
    queue.add_workers()
    queue.run_until(lambda: queue.done)
    assert queue.deliveries("ahead") == [1]


@pytest.mark.parametrize(
    ("brokers", "concurrency", "prefetch", "delivery_limit", "backoff_ms"),
    [(1, 4, 0, 5, 100), (1, 4, 0, 2, 0), (1, 1, 8, 3, 0), (3, 4, 0, 3, 100)],
)
def test_a_job_that_kills_its_worker_is_the_only_dead_letter(
    brokers, concurrency, prefetch, delivery_limit, backoff_ms
):
    queue = QueueWithWorkers(brokers, group_share_delivery_count_limit=delivery_limit)
    queue.add_workers(concurrency=concurrency, prefetch=prefetch)
    queue.configure({"share.retry.backoff.ms": str(backoff_ms)})
    queue.send("poison-1 500", "first 2000", "poison-2 300")
    queue.send("second 2000", partition=brokers - 1)
    queue.drain()
    assert (queue.dead_letters(), sorted(set(queue.done))) == (["poison-1", "poison-2"], ["first", "second"])


def test_a_crash_beside_the_last_delivery_of_a_job_does_not_count():
    queue = QueueWithWorkers(group_share_delivery_count_limit=2)
    queue.add_workers(concurrency=2)
    queue.send("failing 1000")
    queue.run_until(lambda: queue.deliveries("failing") == [1, 2])
    queue.send("poison 0")
    queue.drain()
    assert queue.deliveries("failing") == [1, 2, 2]


def test_jobs_run_side_by_side_after_one_crash_and_after_ordinary_failures():
    queue = QueueWithWorkers()
    (worker,) = queue.add_workers(concurrency=2)
    queue.send("failing-1 1000", "failing-2 1000")
    queue.run_until(lambda: len(queue.starts) == 2)
    worker.hang_up()
    worker.kill()
    queue.add_workers(concurrency=2)
    queue.drain()
    last_starts = [start.at_ms for start in queue.starts if start.delivery_count == 5]
    assert max(last_starts) - min(last_starts) < 1000


def make_suspect(queue, job):
    """Let a job lose two deliveries to workers that are killed."""
    queue.send(job)
    for delivery in (1, 2):
        (victim,) = queue.add_workers()
        queue.run_until(lambda: len(queue.deliveries(job.split()[0])) == delivery)  # noqa: B023 – it is called at once
        victim.hang_up()
        victim.kill()


def test_a_busy_worker_empties_itself_for_a_suspect():
    queue = QueueWithWorkers()
    queue.configure({"share.retry.backoff.ms": "2000"})
    make_suspect(queue, "suspect 1500")
    queue.send(*(f"job-{n} {700 + n % 3 * 300}" for n in range(200)))
    queue.add_workers(concurrency=3)
    queue.run_until(lambda: len(queue.deliveries("suspect")) == 3, 15_000)
    finished_before = len(queue.done)
    queue.run_until(lambda: "suspect" in queue.done)
    assert finished_before > 0
    assert queue.done.index("suspect") == finished_before
    queue.run_until(lambda: len(queue.done) > finished_before + 3, 3000)


def test_a_suspect_beside_a_hung_job_holds_up_nothing_and_goes_to_another_worker():
    queue = QueueWithWorkers()
    queue.configure({"share.retry.backoff.ms": "2000"})
    make_suspect(queue, "suspect 1500")
    queue.send("hung 9000000")
    queue.add_workers(concurrency=2)
    queue.world.pass_time(15_000)
    queue.send("healthy 0")
    queue.run_until(lambda: queue.done, 1000)
    queue.add_workers()
    queue.run_until(lambda: "suspect" in queue.done, 15_000)
    assert queue.deliveries("suspect") == [1, 2, 3]
