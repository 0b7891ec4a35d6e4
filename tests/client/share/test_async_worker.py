"""A worker with an `async def` handler, on asyncio and on trio."""

import asyncio
import contextvars
import signal
import threading
from functools import partial

import anyio
import pytest

from rafka.client import ClientError, Worker

REQUEST = contextvars.ContextVar("request")


@pytest.fixture(params=["asyncio", "trio"])
def run(request):
    return partial(anyio.run, backend=request.param)


@pytest.fixture
def worker_of(live, own):
    return partial(Worker, live.bootstrap, own, group_id=own, fetch_max_wait_ms=20)


@pytest.fixture
def all_done(live, own):
    return partial(anyio.to_thread.run_sync, partial(live.wait_for_jobs, own, own, skip_pauses=True))


def test_jobs_share_the_applications_loop_up_to_the_limit_in_each_lifespan(
    live, own, run, worker_of, all_done
):
    running, counts, places, all_busy = set(), [], set(), None

    async def handler(job):
        running.add(job.offset)
        counts.append(len(running))
        places.add((threading.get_ident(), REQUEST.get()))
        if len(running) == 3:
            all_busy.set()
        await all_busy.wait()
        await anyio.sleep(0.005)
        running.remove(job.offset)

    worker = worker_of(handler=handler, concurrency=3, prefetch=5)

    async def lifespan():
        nonlocal all_busy
        all_busy = anyio.Event()
        REQUEST.set("of the application")
        live.produce(own, *"abcdefghij", partition=0)
        async with worker:
            await all_done()

    run(lifespan)
    run(lifespan)
    assert (len(counts), max(counts), places) == (20, 3, {(threading.get_ident(), "of the application")})


def test_no_exception_of_a_job_ends_the_others(live, own, run, worker_of, all_done):
    live.produce(own, "a", "b", "c", partition=0)

    async def handler(job):
        if job.value == b"a":
            raise ValueError("malformed")
        if job.delivery_count == 1:
            raise SystemExit if job.value == b"b" else asyncio.CancelledError

    async def application():
        async with worker_of(handler=handler, reject_on=ValueError):
            await all_done()

    run(application)
    assert live.records(f"dlq.{own}") == [(None, b"a")]


def test_an_exception_in_the_block_lets_the_running_job_finish(live, live_admin, own, run, worker_of):
    live.produce(own, "a", partition=0)

    async def application():
        started = anyio.Event()

        async def handler(_):
            started.set()
            await anyio.sleep(0.2)

        async with worker_of(handler=handler):
            await started.wait()
            raise KeyError

    with pytest.raises(KeyError):
        run(application)
    assert live_admin.group_offsets(own)[own, 0] == 1


def test_a_cancellation_ends_the_jobs_and_gives_them_back(live, own, run, worker_of):
    live.produce(own, "a", partition=0)
    events = []

    async def application():
        async def handler(_):
            scope.cancel()
            try:
                await anyio.sleep_forever()
            finally:
                events.append("cleaned up")

        with anyio.CancelScope() as scope:
            await worker_of(handler=handler).run_async()
        events.append("returned")

    run(application)
    with worker_of(handler=lambda job: events.append(job.delivery_count)):
        live.wait_for_jobs(own, own, skip_pauses=True)
    assert events == ["cleaned up", "returned", 2]


def test_a_cancelled_worker_does_not_start_again_beside_its_abandoned_thread(live, own, run, worker_of):
    live.produce(own, "a", partition=0)
    started, may_end = threading.Event(), threading.Event()
    worker = worker_of(handler=lambda _: (started.set(), may_end.wait(60)))

    async def application():
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(worker.run_async)
            await anyio.to_thread.run_sync(started.wait)
            tasks.cancel_scope.cancel()

    run(application)
    with pytest.raises(ClientError, match="still running"), worker:
        may_end.set()
    may_end.set()


def test_a_blocking_handler_runs_beside_the_loop(live, own, run, worker_of, all_done):
    live.produce(own, "a", partition=0)
    threads = []

    async def application():
        async with worker_of(handler=lambda _: threads.append(threading.current_thread())):
            await all_done()

    run(application)
    assert len(threads) == 1
    assert threads[0] is not threading.current_thread()


def test_run_makes_a_loop_and_stops_at_a_signal(live, live_admin, own, worker_of):
    live.produce(own, "a", "b", partition=0)

    async def handler(_):
        signal.raise_signal(signal.SIGTERM)
        await asyncio.sleep(0.1)

    worker_of(handler=handler).run()
    assert live_admin.group_offsets(own)[own, 0] == 1


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_one_signal_stops_all_workers_of_a_loop_and_the_application(live, own, run, worker_of, number):
    live.produce(own, "a", partition=0)
    seen = []

    def on_signal(number, _frame):
        seen.append(number)

    async def handler(_):
        signal.raise_signal(number)

    async def application():
        with anyio.fail_after(60):
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(worker_of(handler=handler).run_async)
                tasks.start_soon(worker_of(handler=handler).run_async)

    # Like uvicorn, the application has one handler for both signals.
    previous = {each: signal.signal(each, on_signal) for each in (signal.SIGINT, signal.SIGTERM)}
    try:
        run(application)
    finally:
        left = [signal.signal(each, handler) for each, handler in previous.items()]
    assert (seen, left) == ([number], [on_signal, on_signal])
