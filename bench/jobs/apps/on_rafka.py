from datetime import UTC, datetime

import work

from rafka.jobs import Jobs

jobs = Jobs("bench", work.ADDRESS)
empty = jobs.task(work.empty)
double = jobs.task(work.double)
delayed = jobs.task(work.delayed)
enqueue = empty.enqueue


def prepare():
    pass


def ask(number):
    return double.enqueue(number).result(60)


def schedule(due_s):
    delayed.using(at=datetime.fromtimestamp(due_s, UTC)).enqueue(due_s)


def postpone(count):
    """Enqueue jobs for tomorrow, and wait until the dispatcher has stored the last."""
    tomorrow = double.using(delay="1d")
    for first in range(0, count, 1000):  # a flow is the quickest way to store many jobs
        jobs.all(map(tomorrow.call, range(first, min(count, first + 1000)))).enqueue()
    double.using(delay="1ms").enqueue(0).result(3600)
