"""Single decisions of the dispatcher and the workers, which the model does not draw."""

from datetime import datetime
from decimal import Decimal
from typing import Any

import pytest

from rafka.client.jobs.records import Announced, Ended, Enqueued, JobRecord, JobState, decode_job, queued_job
from rafka.jobs import Jobs
from rafka.jobs.deliveries import JobDelivery
from rafka.jobs.dispatcher import Dispatcher, Output
from rafka.streams.stores import MemoryStore


class Dispatched:
    """A dispatcher, and the jobs that it has put into the queue."""

    def __init__(self, jobs: Jobs) -> None:
        self.released: list[JobRecord] = []

        def note(output: Output) -> None:
            if output.topic == jobs.topics.queue:
                self.released.append(decode_job(output.value or b""))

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
        handed_over = JobDelivery(job, 10 + offset).without_running((task.policy, task.signature), 11)
        assert handed_over is not None
        run.dispatcher.take_event(handed_over, offset, 11)
    assert len(run.released) == 1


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
