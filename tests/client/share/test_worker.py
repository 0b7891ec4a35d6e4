"""The worker helper on a real broker."""

import asyncio
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from rafka import testing
from rafka.client import GROUP, Admin, ClientError, Closed, ShareConsumer, Worker
from rafka.client.dead_letters.letters import QUEUE_ENABLED, QUEUE_SETTING, origin_of
from rafka.core.errors import ConfigError
from tests.client.interfaces import QUICK_GROUPS, until

AT_THE_END = {"share.auto.offset.reset": "latest", QUEUE_SETTING: ""}


@pytest.fixture
def jobs(live_admin, own):
    settings = {
        "share.auto.offset.reset": "earliest",
        "share.delivery.count.limit": "3",
        "share.retry.backoff.ms": "0",
    }
    live_admin.alter_configs(own, settings, kind=GROUP)
    return own


@contextmanager
def working(live, jobs, handler, **options):
    worker = Worker(live.bootstrap, jobs, handler=handler, group_id=jobs, fetch_max_wait_ms=20, **options)
    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(worker.run)
        try:
            yield
        finally:
            worker.stop()
            running.result()


def test_failed_jobs_are_retried_and_become_dead_letters(live, live_admin, jobs, caplog):
    queue, deliveries = f"dlq.{jobs}", []
    live_admin.create_topic(queue, partitions=1, configs={QUEUE_ENABLED: "true"})
    live_admin.alter_configs(jobs, {QUEUE_SETTING: queue}, kind=GROUP)
    live.produce(jobs, "1", "not a number", "2", "9", partition=0)

    def handler(record):
        deliveries.append(record.offset)
        if record.delivery_count < int(record.value):
            raise ConnectionError("the bank is down")

    with working(live, jobs, handler, reject_on=ValueError):
        until(lambda: len(deliveries) == 7 and len(live.records(queue)) == 2)
    assert sorted(deliveries) == [0, 1, 2, 2, 3, 3, 3]
    assert [origin_of(letter.headers).offset for letter in live.records(queue, details=True)] == [1, 3]
    assert "the bank is down" in caplog.text


def test_jobs_run_side_by_side_and_keep_their_locks_during_a_stop(live, live_admin, jobs):
    live_admin.alter_configs(jobs, {"share.record.lock.duration.ms": "4000"}, kind=GROUP)
    live.produce(jobs, *"abcde", partition=0)
    started = threading.Barrier(4, timeout=60)
    with working(live, jobs, lambda _: (started.wait(), time.sleep(5)), concurrency=3):
        started.wait()
    rest = []
    with working(live, jobs, rest.append):
        until(lambda: len(rest) >= 2)
    assert [(record.value, record.delivery_count) for record in rest] == [(b"d", 1), (b"e", 1)]


@pytest.mark.parametrize("name", ["SIGTERM", "SIGINT"])
def test_a_signal_lets_the_running_job_finish(live, live_admin, jobs, name):
    live.produce(jobs, "a", partition=0)
    program = f"""if True:
        import os, signal, time
        from rafka.client import Worker
        def handler(record):
            os.kill(os.getpid(), signal.{name})
            time.sleep(0.3)
        Worker({live.bootstrap!r}, {jobs!r}, handler=handler, group_id={jobs!r}).run()
    """
    subprocess.run([sys.executable, "-c", program], check=True, timeout=60)
    assert live_admin.group_offsets(jobs)[jobs, 0] == 1


def test_a_job_is_not_accepted_for_a_coroutine_that_never_ran(live, live_admin, jobs):
    async def handler(record):
        pass

    with pytest.raises(TypeError, match="plain function"):
        Worker(live.bootstrap, jobs, handler=lambda _: (yield), group_id=jobs)
    live.produce(jobs, "a", partition=0)
    coroutine = handler(None)
    coroutine.close()
    with pytest.raises(TypeError, match="plain function"):
        Worker(live.bootstrap, jobs, handler=lambda _: coroutine, group_id=jobs).run()
    assert live_admin.group_offsets(jobs)[jobs, 0] == 0


def worker_of(live, topic, handler, **options):
    return Worker(
        live.bootstrap, topic, handler=handler, **{"group_id": topic, "fetch_max_wait_ms": 20} | options
    )


def test_a_waiting_worker_gets_every_job_of_a_later_topic_and_a_plain_consumer_does_not(
    live, live_admin, own
):
    later, done = f"{own}-later", []
    for group in (later, own):
        live_admin.alter_configs(group, AT_THE_END, kind=GROUP)
    with (
        worker_of(live, later, done.append, declare=False),
        ShareConsumer(live.bootstrap, later, group_id=own, fetch_max_wait_ms=20) as consumer,
    ):
        until(lambda: all(has_members(live_admin, group) for group in (later, own)))
        live.produce(later, "a", "b", "c")
        live.wait_for_jobs(later, later)
        until(lambda: consumer.poll(0.02) or live_admin.group_offsets(own))
        assert live_admin.group_offsets(own) == {(later, 0): 3}
    assert [job.value for job in done] == [b"a", b"b", b"c"]


def has_members(admin, group):
    return any(listed.group_id == group and listed.state == "Stable" for listed in admin.list_groups())


def test_a_group_that_starts_at_the_end_misses_no_later_job(live, live_admin, own):
    live_admin.alter_configs(own, AT_THE_END, kind=GROUP)
    live.produce(own, "old", "old", "old", partition=1)
    done = []
    # The worker cannot fetch before the new job is stored.
    live.slow("ShareGroupHeartbeat", ms=500, times=1)
    with worker_of(live, own, done.append):
        live.produce(own, "new", partition=1)
        live.wait_for_jobs(own, own)
    assert [job.value for job in done] == [b"new"]
    with pytest.raises(ConfigError, match=r"share\.auto\.offset\.reset"):
        worker_of(live, own, print, auto_offset_reset="earliest").run()


def test_a_job_that_exits_fails_like_any_other(live, jobs, caplog):
    live.produce(jobs, "exit", "b", partition=0)
    done = []
    with worker_of(live, jobs, lambda job: sys.exit() if job.value == b"exit" else done.append(job.value)):
        live.wait_for_jobs(jobs, jobs)
    assert (done, caplog.text.count("has failed in delivery")) == ([b"b"], 3)


def run_program(live, jobs, text):
    head = f"""if True:
        import os, signal, sys, threading, time
        from functools import partial
        from rafka.client import Worker
        Worker = partial(Worker, {live.bootstrap!r}, {jobs!r}, group_id={jobs!r}, fetch_max_wait_ms=20)
    """
    return subprocess.run(
        [sys.executable, "-c", head + text], capture_output=True, text=True, timeout=120, check=False
    )


def test_a_worker_outlives_the_main_thread(live, live_admin, jobs):
    live.produce(jobs, "a", "b", partition=0)
    ended = run_program(
        live,
        jobs,
        """
        both = threading.Barrier(2)
        worker = Worker(handler=lambda _: (both.wait(), worker.stop()), concurrency=2)
        threading.Thread(target=lambda: (threading.main_thread().join(), worker.run())).start()
    """,
    )
    assert (ended.stderr, live_admin.group_offsets(jobs)[jobs, 0]) == ("", 2)


def test_a_second_ctrl_c_interrupts_the_worker_and_not_its_process(live, live_admin, jobs):
    live.produce(jobs, "a", partition=0)
    ended = run_program(
        live,
        jobs,
        """
        import logging
        interrupt = partial(os.kill, os.getpid(), signal.SIGINT)
        signal.signal(signal.SIGINT, signal.default_int_handler)
        logging.getLogger("rafka.client").addFilter(lambda line: "finishing" not in line.getMessage() or interrupt())
        try:
            Worker(handler=lambda _: (interrupt(), time.sleep(600))).run()
        except KeyboardInterrupt:
            print("the notebook lives")
    """,
    )
    assert (ended.stdout, live_admin.group_offsets(jobs)[jobs, 0]) == ("the notebook lives\n", 0)


@pytest.mark.parametrize("prefetch", [0, 20])
def test_a_crash_loses_no_job_and_repeats_only_those_that_the_worker_held(live, live_admin, own, prefetch):
    jobs = f"{own}-single"
    live.create_topic(jobs, 1)
    live_admin.alter_configs(jobs, {"share.auto.offset.reset": "earliest"}, kind=GROUP)
    live.produce(jobs, *map(str, range(300)), partition=0)
    crashed = run_program(
        live,
        jobs,
        f"""
        def handler(job):
            os.write(1, job.value + b" ")
            if job.offset == 150:
                os.kill(os.getpid(), signal.SIGKILL)
        Worker(handler=handler, concurrency=3, prefetch={prefetch}).run()
    """,
    )
    assert crashed.returncode == -signal.SIGKILL
    rest = []
    with worker_of(live, jobs, rest.append, prefetch=100):
        live.wait_for_jobs(jobs, jobs)
    assert {*map(int, crashed.stdout.split()), *(job.offset for job in rest)} == set(range(300))
    assert 1 <= sum(job.delivery_count > 1 for job in rest) <= 3 + prefetch


def test_jobs_that_were_fetched_ahead_keep_their_locks(live, live_admin, jobs):
    live_admin.alter_configs(jobs, {"share.record.lock.duration.ms": "3000"}, kind=GROUP)
    live.produce(jobs, *"abc", partition=0)
    done = []
    with worker_of(live, jobs, lambda job: (time.sleep(0 if done else 3.5), done.append(job)), prefetch=2):
        live.wait_for_jobs(jobs, jobs)
    assert [(job.value, job.delivery_count) for job in done] == [(b"a", 1), (b"b", 1), (b"c", 1)]


def test_a_worker_does_all_jobs_of_three_brokers_while_their_leaders_move():
    done = set()
    with testing.cluster(3, settings=QUICK_GROUPS) as cluster, Admin(cluster.bootstrap) as admin:
        cluster.create_topic("jobs", 3)
        with worker_of(cluster, "jobs", lambda job: done.add(job.value), concurrency=3, prefetch=4):
            for partition in range(3):
                cluster.produce("jobs", *(f"{partition}-{n}" for n in range(50)), partition=partition)
                cluster.move_leader("jobs", partition)
            cluster.wait_for_jobs("jobs", "jobs", skip_pauses=True, timeout_s=120)
        assert (len(done), admin.group_lag("jobs").total) == (150, 0)


@pytest.mark.parametrize("prefix", ["", "async "])
def test_a_child_that_a_job_forks_can_be_terminated(live, jobs, prefix):
    live.produce(jobs, "a", partition=0)
    ended = run_program(
        live,
        jobs,
        f"""
        import multiprocessing

        {prefix}def handle(_):
            for delay_s in (0, 0, 0, 0.2):  # the signal may come before the child has run any Python
                child = multiprocessing.get_context("fork").Process(target=time.sleep, args=[3])
                child.start()
                time.sleep(delay_s)
                child.terminate()
                child.join()
                print(child.exitcode, flush=True)
            os.kill(os.getpid(), signal.SIGTERM)

        Worker(handler=handle).run()
    """,
    )
    assert (ended.returncode, ended.stdout.split()) == (0, [str(-signal.SIGTERM)] * 4)


def test_a_stopped_worker_refuses_another_run(live, jobs):
    worker = worker_of(live, jobs, print)
    worker.stop()
    worker.run()  # a stop may overtake the first run, as a signal at the start does
    for run in (worker.run, worker.__enter__, lambda: asyncio.run(worker.run_async())):
        with pytest.raises(Closed, match="create a new"):
            run()


def test_a_worker_has_one_run_at_a_time(live, jobs):
    with worker_of(live, jobs, print) as worker, pytest.raises(ClientError, match="still running"), worker:
        pass


def test_a_thread_that_a_job_starts_outlives_the_worker(live, jobs):
    live.produce(jobs, "a", partition=0)
    ended = run_program(
        live,
        jobs,
        """
        def follow_up():
            threading.main_thread().join()
            time.sleep(0.2)
            print("followed up")

        worker = Worker(handler=lambda _: (threading.Thread(target=follow_up).start(), worker.stop()))
        worker.run()
    """,
    )
    assert ended.stdout == "followed up\n"


def test_a_worker_in_a_daemon_thread_finishes_its_job_at_exit(live, jobs):
    live.produce(jobs, "a", "b", partition=0)
    ended = run_program(
        live,
        jobs,
        """
        started = threading.Event()

        def handle(job):
            started.set()
            threading.main_thread().join()
            time.sleep(0.5)
            print("finished", job.offset)

        threading.Thread(target=Worker(handler=handle).run, daemon=True).start()
        started.wait()
    """,
    )
    assert (ended.stdout.splitlines()[:1], ended.stderr) == (["finished 0"], "")


def test_a_worker_starts_while_one_partition_has_no_leader():
    done = []
    with testing.cluster(3, settings=QUICK_GROUPS) as cluster, Admin(cluster.bootstrap) as admin:
        admin.create_topic("jobs", 3, 1)
        with worker_of(cluster, "jobs", lambda _: None):
            for partition in range(3):
                cluster.produce("jobs", "old", partition=partition)
            cluster.wait_for_jobs("jobs", "jobs", timeout_s=120)
        for partition in range(3):
            cluster.produce("jobs", "new", partition=partition)
        cluster.leader("jobs", 0).stop()
        with worker_of(cluster, "jobs", lambda job: done.append(job.partition)):
            until(lambda: {1, 2} <= set(done))
