"""Jobs from their enqueueing to their results, on a real broker."""

import asyncio
import json
import threading
import time
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path

import pytest
import trio

import rafka.testing
from rafka.client.errors import TimedOut
from rafka.jobs import JobCancelled, JobFailed, Jobs, Retry, current_job
from rafka.testing import Broker
from tests.jobs.waiting import WAIT_S, status_once


@dataclass
class Invoice:
    total: Decimal
    due: datetime


def test_a_job_gets_its_typed_arguments_and_any_process_its_result(shared: Broker, jobs: Jobs) -> None:
    @jobs.task
    def double(invoice: Invoice, factor: int = 2) -> Invoice:
        return Invoice(invoice.total * factor, invoice.due)

    due = datetime(2030, 1, 1, tzinfo=UTC)
    job = double.enqueue(Invoice(Decimal("1.10"), due))
    assert job.status().state == "queued"
    with pytest.raises(TimedOut):
        job.result(timeout_s=0.01)
    with shared.run_jobs(jobs):
        assert job.result(WAIT_S) == Invoice(Decimal("2.20"), due)
    assert not job.cancel()
    with Jobs(jobs.name, shared.bootstrap) as without_code:
        assert without_code.job(job.id).result(0) == {"total": "2.20", "due": "2030-01-01T00:00:00Z"}
        assert without_code.job("other").status().state == "unknown"


def test_a_status_has_the_arguments_only_if_the_task_keeps_them(shared: Broker, jobs: Jobs) -> None:
    kept = jobs.task(lambda number: 1 // number, name="kept", keep_args=True, retries=1, pause=0)
    plain = jobs.task(lambda number: number, name="plain")
    enqueued = [kept.enqueue(1), kept.enqueue(0), kept.using(delay="1h").enqueue(2), plain.enqueue(3)]

    def arguments() -> list[list[bytes]]:
        return [list(map(bytes, job.status().args.values())) for job in enqueued]

    assert arguments() == [[b"1"], [b"0"], [b"2"], []]
    with shared.run_jobs(jobs) as settle:
        settle()
        assert [job.status().state for job in enqueued] == ["done", "dead", "scheduled", "done"]
        assert arguments() == [[b"1"], [b"0"], [b"2"], []]
        enqueued[0].forget()
        assert not enqueued[0].status().args


def test_any_client_enqueues_and_the_limits_of_the_task_apply(shared: Broker, jobs: Jobs) -> None:
    running: list[int] = []

    @jobs.task(one_at_a_time="customer")
    def sync(customer: int) -> int:
        running.append(customer)
        time.sleep(0.02)
        most = len(running)
        running.pop()
        return most

    queue = jobs.topics.queue
    shared.create_topic(queue)
    for name in "abc":
        shared.produce(queue, json.dumps({"task": "sync", "args": {"customer": 7}, "id": name}))
    shared.produce(queue, json.dumps({"task": "sync", "args": {"customer": "7"}, "id": "wrong"}))
    shared.produce(queue, "no job")
    shared.produce(jobs.topics.queues["low"], '{"task": "newer", "id": "newer"}')
    with shared.run_jobs(jobs):
        shared.produce(jobs.topics.events, "no event")
        assert [jobs.job(name).result(WAIT_S) for name in "abc"] == [1, 1, 1]
        with pytest.raises(JobFailed, match="the argument customer of sync: Expected `int`"):
            jobs.job("wrong").result(WAIT_S)
        assert status_once(jobs.job("newer"), "scheduled").attempts == 0
        jobs.task(lambda: "known", name="newer")
        assert jobs.job("newer").result(WAIT_S) == "known"
        shared.wait_for_jobs(jobs.topics.group, queue)
    assert len(shared.records(f"dlq.{queue}")) == 2


def test_a_night_passes_by_moving_the_clock() -> None:
    jobs = Jobs("night")
    fired: list[str] = []

    @jobs.cron("0 3 * * *", zone="Europe/Oslo")
    def nightly() -> None:
        fired.append(current_job().id)

    @jobs.task(pause="1h")
    def remind() -> int:
        if current_job().number == 1:
            raise ConnectionError
        if current_job().number == 2:
            raise Retry(after=str(400 * 86_400))
        return current_job().number

    with rafka.testing.broker() as broker:
        broker.advance(ms=-broker.now_ms() % 86_400_000 + 12 * 3_600_000)  # to noon
        with broker.run_jobs(jobs) as settle:
            job = remind.using(delay="8h").enqueue()
            seen = []
            for hours in (7, 1, 1, 6, 399 * 24, 24):
                broker.advance(hours=hours)
                settle()
                seen.append((job.status().attempts, len(set(fired))))
            assert seen == [(0, 0), (1, 0), (2, 0), (2, 1), (2, 2), (3, 3)]
            assert job.result(0) == len(fired) == 3


def test_flows_pass_on_their_results_and_their_failures(shared: Broker, jobs: Jobs) -> None:
    @jobs.task(reject_on=ZeroDivisionError)
    def divide(number: int, by: int) -> int:
        return number // by

    @jobs.task
    async def total(numbers: list[int]) -> int:
        return sum(numbers)

    with shared.run_jobs(jobs):
        halves = jobs.all(divide.call(number, 2) for number in (20, 40, 60))
        assert halves.enqueue().result(WAIT_S) == [10, 20, 30]
        assert halves.then(total).then(divide, by=6).enqueue().result(WAIT_S) == 10
        assert jobs.all([]).then(total).enqueue().result(WAIT_S) == 0
        assert halves.then(divide.call(9, 3)).enqueue().result(WAIT_S) == 3
        with pytest.raises(JobFailed, match="ZeroDivisionError") as failure:
            jobs.all([divide.call(1, 1), divide.call(1, 0).then(divide, 1)]).then(total).enqueue().result(
                WAIT_S
            )
    assert "return number // by" in failure.value.__notes__[0]


def test_waiting_and_running_jobs_are_cancelled_or_timed_out(shared: Broker, jobs: Jobs) -> None:
    started: list[str] = []

    @jobs.task
    def spin(name: str) -> None:
        started.append(name)
        while True:
            time.sleep(0.01)

    async def hang() -> None:
        await asyncio.Event().wait()

    late = [
        jobs.task(function, name=f"late{index}", timeout="50ms", retries=0)
        for index, function in enumerate([hang, lambda: spin("late")])
    ]
    queued, flow = (
        spin.enqueue("queued"),
        spin.using(delay="1h").call("delayed").then(spin.call("step")).enqueue(),
    )
    assert queued.cancel()
    assert flow.cancel()
    assert queued.status().state == flow.status().state == "cancelled"
    with shared.run_jobs(jobs):
        running = [spin.enqueue("running"), jobs.task(hang).enqueue()]
        for job in running:
            status_once(job, "running")
            assert job.cancel()
        for job in [queued, flow, jobs.job(f"{flow.id}.0"), *running]:
            with pytest.raises(JobCancelled):
                job.result(WAIT_S)
        for task in late:
            with pytest.raises(JobFailed, match=r"TimeoutError: the job has run for over 0\.05 s"):
                task.enqueue().result(WAIT_S)
    assert started == ["running", "late"]


def test_a_duplicate_has_the_result_of_the_job_in_its_place(shared: Broker, jobs: Jobs) -> None:
    @jobs.task(unique=True)
    def rebuild(index: str, *, is_full: bool = False) -> str:
        return f"{index} {is_full} {current_job().id}"

    first, second, other = (
        rebuild.enqueue("a"),
        rebuild.enqueue(is_full=False, index="a"),
        rebuild.enqueue("b"),
    )
    repeats = [rebuild.using(id="once", unique=False).enqueue(index) for index in "cd"]
    with shared.run_jobs(jobs):
        assert first.result(WAIT_S) == second.result(WAIT_S) == f"a False {first.id}"
        assert second.status().id == first.id
        assert other.id in other.result(WAIT_S)
        assert repeats[1].result(WAIT_S) == "c False once"
        later = rebuild.enqueue("a")
        assert later.id in later.result(WAIT_S)


def test_urgent_jobs_go_first_and_starve_none(shared: Broker, jobs: Jobs) -> None:
    order: list[str] = []
    note = jobs.task(lambda name: order.append(name), name="note")
    enqueued = [note.using(priority="low").enqueue("low") for _ in range(10)]
    enqueued += [note.using(priority="high").enqueue("high") for _ in range(30)]
    with shared.run_jobs(jobs, concurrency=1):
        for job in enqueued:
            job.result(WAIT_S)
    assert 2 <= order[:30].count("low") <= 5, order


def test_asynchronous_code_enqueues_waits_and_lends_its_loop(jobs: Jobs, tmp_path: Path) -> None:
    @jobs.task
    async def thread_name() -> str:
        return threading.current_thread().name

    async def enqueue_and_wait() -> str:
        later = await thread_name.using(delay="1h").enqueue_async()
        with pytest.raises(TimedOut):
            await later.result_async(0.01)
        assert await later.cancel_async()
        assert (await later.status_async()).state == "cancelled"
        return await (await thread_name.enqueue_async()).result_async(WAIT_S)

    async def main() -> list[str]:
        async with jobs.worker(state_dir=tmp_path):
            return [await enqueue_and_wait(), await asyncio.to_thread(trio.run, enqueue_and_wait)]

    assert asyncio.run(main()) == [threading.current_thread().name] * 2
