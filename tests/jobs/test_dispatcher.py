"""Single decisions of the dispatcher and the workers, which the model does not draw."""

from datetime import datetime
from decimal import Decimal
from itertools import combinations
from typing import Any

import pytest

from rafka.client.jobs.records import (
    Announced,
    Ended,
    Enqueued,
    JobRecord,
    JobState,
    decode_job,
    decode_status,
    queued_job,
)
from rafka.jobs import Jobs
from rafka.jobs.deliveries import JobDelivery
from rafka.jobs.dispatcher import Dispatcher, Output
from rafka.streams.stores import MemoryStore


class Dispatched:
    """A dispatcher, the jobs that it has put into the queue, and the states that it has published."""

    def __init__(self, jobs: Jobs) -> None:
        self.released: list[JobRecord] = []
        self.states: list[JobState] = []

        def note(output: Output) -> None:
            if output.topic == jobs.topics.queue:
                self.released.append(decode_job(output.value or b""))
            elif output.topic == jobs.topics.states:
                self.states.append(decode_status(output.value or b"").state)

        self.dispatcher = Dispatcher(MemoryStore(), jobs.topics, note)


NOON = [
    datetime.fromisoformat(text)
    for text in ("2030-01-01T12:00Z", "2030-01-01T13:00+01:00", "2030-01-01T13:00Z")
]


@pytest.mark.parametrize(
    "limit", [{"unique": True}, {"one_at_a_time": "key"}, {"rate": "1/s", "rate_per": "key"}], ids=str
)
@pytest.mark.parametrize(
    ("kind", "values"),
    [
        (float, [1, 1.0, 1.5]),
        (Decimal, [Decimal("1.0"), Decimal("1.00"), Decimal("1.0000000000000000000000000000001")]),
        (datetime, NOON),
        (dict[str, float], [{"a": 1, "b": 2}, {"b": 2.0, "a": 1}, {"a": 1}]),
        (set[int], [{0, 8}, {8, 0}, {0}]),
    ],
)
def test_equal_arguments_are_equal_however_they_are_spelled(
    limit: Any, kind: type, values: list[Any]
) -> None:
    def function(key: Any) -> None:
        pass

    function.__annotations__["key"] = kind
    jobs = Jobs("a")
    task, run = jobs.task(function, **limit), Dispatched(jobs)
    for offset, value in enumerate(values):
        records, _ = task.using(id=str(offset)).call(value)._records(None)
        run.dispatcher.take_event(Enqueued(records[0].id, records), offset, 1)
    assert [job.id for job in run.released] == ["0", "2"]


def test_another_clients_repeated_id_runs_once() -> None:
    jobs = Jobs("a")
    task, run = jobs.task(lambda: None, name="receipt"), Dispatched(jobs)
    for offset in range(2):
        job = queued_job(b'{"task": "receipt", "id": "order-1"}', jobs.topics.queue, 0, offset)
        # The second record has the timestamp with which the dispatcher releases the first.
        handed_over = JobDelivery(job, offset, 10 + offset).without_running((task.policy, task.signature), 11)
        assert handed_over is not None
        run.dispatcher.take_event(handed_over, offset, 11)
    assert len(run.released) == 1


def start_of(offset, timestamp):
    return JobDelivery(JobRecord("t", id="j", is_direct=True), offset, timestamp).started


@pytest.mark.parametrize(
    ("events", "lost_offsets"),
    [
        ([start_of(1, 10)], [1]),
        ([start_of(1, 10), start_of(2, 20)], [1, 2]),
        ([Ended("j", "t", 1, 10, JobState.DEAD), start_of(2, 20)], [2]),
        ([start_of(1, 60_000)], [1]),
    ],
    ids=["lost", "lost twice", "failed and then lost", "the producer's clock is ahead"],
)
def test_a_lost_job_is_dead_in_whichever_order_its_letters_and_events_are_read(events, lost_offsets) -> None:
    """The job is enqueued at offset 1, and maybe redriven to 2. A last redrive, to 3, lets it run again."""
    count = len(events) + len(lost_offsets)
    for letter_places in combinations(range(count), len(lost_offsets)):
        run = Dispatched(Jobs("a"))
        unread_events, unread_offsets = iter(events), iter(lost_offsets)
        for place in range(count):
            if place in letter_places:
                run.dispatcher.take_lost_job(JobRecord("t", id="j", is_direct=True), next(unread_offsets), 40)
            else:
                run.dispatcher.take_event(next(unread_events), place, 40)
        assert run.states[-1] is JobState.DEAD, letter_places
        run.dispatcher.take_event(start_of(3, 30), count, 40)
        assert run.states[-1] is JobState.RUNNING, letter_places


def test_the_times_of_a_schedule_do_not_pile_up_while_no_job_can_start() -> None:
    """The dispatcher goes on for some seconds after it has lost its broker."""
    jobs = Jobs("a")
    jobs.cron("* * * * * *", name="tick")(lambda: None)
    run = Dispatched(jobs)
    run.dispatcher.take_event(Announced("schedules", 0, list(jobs.schedules.values())), 0, 0)
    for second in range(1, 6):
        run.dispatcher.tick(second * 1000)
    (first,) = run.released
    run.dispatcher.take_event(Ended(first.id, "tick", 1, first.ticket, JobState.DONE), 1, 5500)
    run.dispatcher.tick(6000)
    assert [job.at for job in run.released] == [1000, 6000]
