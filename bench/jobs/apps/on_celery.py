from datetime import UTC, datetime

import work
from celery import Celery

app = Celery(broker=work.ADDRESS, backend=work.ADDRESS)
empty = app.task(work.empty, ignore_result=True)
double = app.task(work.double)
delayed = app.task(work.delayed, ignore_result=True)
enqueue = empty.delay


def prepare():
    pass


def ask(number):
    return double.delay(number).get(60)


def schedule(due_s):
    delayed.apply_async([due_s], eta=datetime.fromtimestamp(due_s, UTC))
