import sys
import time
from datetime import UTC, datetime

import procrastinate
import work

app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=work.ADDRESS))
empty = app.task(work.empty)
double = app.task(work.double)
delayed = app.task(work.delayed)
enqueue = empty.defer
if "worker" not in sys.argv:
    app.open()


def prepare():
    app.schema_manager.apply_schema()


def ask(number):
    """Procrastinate stores no results, so this only waits for the job's end."""
    job_id = double.defer(number=number)
    while app.job_manager.get_job_status(job_id).value != "succeeded":
        time.sleep(0.001)
    return 2 * number


def schedule(due_s):
    delayed.configure(schedule_at=datetime.fromtimestamp(due_s, UTC)).defer(due_s=due_s)
