"""The worker helper on a real broker."""

import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from rafka.client import GROUP, Worker
from rafka.client.dead_letters.letters import QUEUE_ENABLED, QUEUE_SETTING, origin_of
from tests.client.interfaces import until


@pytest.fixture
def jobs(live_admin, own):
    settings = {"share.auto.offset.reset": "earliest", "share.delivery.count.limit": "3"}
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
    assert (caplog.text.count("without a pause"), caplog.text.count("discards")) == (1, 0)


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
        Worker(live.bootstrap, jobs, handler=handler, group_id=jobs)
    live.produce(jobs, "a", partition=0)
    coroutine = handler(None)
    coroutine.close()
    with pytest.raises(TypeError, match="plain function"):
        Worker(live.bootstrap, jobs, handler=lambda _: coroutine, group_id=jobs).run()
    assert live_admin.group_offsets(jobs)[jobs, 0] == 0
