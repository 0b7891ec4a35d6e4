"""The backend for `django.tasks`, in a real project with a real worker. Django 6 needs Python 3.12."""

import sys

import pytest

from rafka import testing
from tests.cli.process import ROOT
from tests.connect.postgres.server import postgres_server
from tests.connect.services import MARKS, install
from tests.jobs.running.support import worker
from tests.package.building import OUTSIDE, run

pytestmark = [pytest.mark.install, pytest.mark.long, *MARKS]
SETTINGS = """
INSTALLED_APPS = ["rafka.jobs.django", "shop"]
DATABASES = {{"default": {database!r} | {{"CONN_MAX_AGE": 600, "CONN_HEALTH_CHECKS": True}}}}
TASKS = {{"default": {{"BACKEND": "rafka.jobs.django.backend.RafkaBackend", "OPTIONS": {{"name": "shop"}}}}}}
"""
TASKS = """
import time
from django.db import connection
from django.dispatch import receiver
from django.tasks import task
from django.tasks.signals import task_finished

@receiver(task_finished)
def log(task_result, **_):
    with open("finished", "a") as file:
        print(task_result.task.name, task_result.status, *task_result.args, file=file)

@task
def add(first, *others, factor=1):
    return (first + sum(others)) * factor

@task
def ship(order):
    return order

@task(takes_context=True, retries=1, pause="10ms", priority=10)
async def flaky(context):
    if context.attempt == 1:
        raise ConnectionError
    return context.task_result.id

@task
def fail():
    raise KeyError("no such order")

@task(timeout="1s")
def hang():
    time.sleep(600)

@task
def query(loses_connection):
    connection.cursor().execute("SELECT 1")
    if loses_connection and connection.vendor != "sqlite":  # which Django takes for always usable
        connection.connection.close()
"""
CLIENT = """
import asyncio, contextlib, datetime, time
import django
django.setup()
from django.db import transaction
from django.tasks import default_task_backend
from django.tasks.exceptions import TaskResultDoesNotExist, TaskResultMismatch
from django.utils import timezone
from shop.tasks import *

def finished(result):
    for _ in range(2400):
        result.refresh()
        if result.is_finished:
            return result
        time.sleep(0.05)
    raise TimeoutError(result)

def raises(kind, function, *arguments):
    with contextlib.suppress(kind):
        function(*arguments)
        raise AssertionError(kind)

result = finished(add.enqueue(1, 2, 3, factor=2))
assert (result.status, result.return_value, result.attempts, len(result.id) < 64) == ("SUCCESSFUL", 12, 1, True), result
assert result.enqueued_at <= result.finished_at
stored = default_task_backend.get_result(result.id)
assert (stored.task.func, stored.args, stored.kwargs) == (add.func, [1, 2, 3], {"factor": 2}), stored
tomorrow = ship.using(run_after=timezone.now() + datetime.timedelta(days=1)).enqueue("tomorrow")
assert ship.get_result(tomorrow.id).args == ["tomorrow"]
raises(TaskResultMismatch, ship.get_result, result.id)
for wrong in ("", "nothing", "nothing" + result.id[-9:], "no thing" + result.id[-9:]):
    raises(TaskResultDoesNotExist, add.get_result, wrong)
raises(TypeError, add.enqueue)
raises(TypeError, add.enqueue, object())

with contextlib.suppress(ZeroDivisionError), transaction.atomic():
    result = ship.enqueue("rolled-back")
    assert ship.get_result(result.id).args == ["rolled-back"]
    1 / 0
raises(TaskResultDoesNotExist, ship.get_result, result.id)
with transaction.atomic():
    with contextlib.suppress(ZeroDivisionError), transaction.atomic():
        ship.enqueue("savepoint")
        1 / 0
    result = ship.enqueue("committed")
assert finished(result).return_value == ship.get_result(result.id).args[0] == "committed"

result = finished(asyncio.run(flaky.aenqueue()))
assert (result.return_value, result.attempts) == (result.id, 2), result
result = finished(fail.enqueue())
assert (result.status, result.attempts, result.errors[0].exception_class) == ("FAILED", 1, KeyError), result
assert "no such order" in result.errors[0].traceback
assert issubclass(finished(hang.enqueue()).errors[0].exception_class, Exception)

due = timezone.now() + datetime.timedelta(seconds=1)
assert finished(ship.using(run_after=due).enqueue("later")).started_at >= due - datetime.timedelta(milliseconds=1)
assert [finished(query.enqueue(loses)).status for loses in (True, False)] == ["SUCCESSFUL"] * 2
"""


@pytest.fixture(scope="module")
def django(tmp_path_factory):
    """A Python, and the variables with which it finds Django and Rafka."""
    python = (
        sys.executable
        if sys.version_info >= (3, 12)
        else install("django-python", "python=3.13") / "bin/python"
    )
    folder = tmp_path_factory.mktemp("django")
    wanted = ["-r", "pyproject.toml", "--extra", "jobs", "--extra", "postgres", "django==6.1.4"]
    pip = [sys.executable, "-m", "uv", "pip", "install", "--python", python, "--target", folder]
    run(*pip, "--constraints", "requirements.lock", *wanted, cwd=ROOT)
    return python, {"PYTHONPATH": f"{ROOT}:{folder}", "DJANGO_SETTINGS_MODULE": "settings"}


@pytest.fixture(params=["sqlite", "postgresql"])
def database(request):
    if request.param == "sqlite":
        yield {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}
        return
    with postgres_server(()) as server:
        address = {"HOST": str(server.service.folder), "PORT": server.service.port}
        yield {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "rafka", **address}


def test_a_project_uses_djangos_api(tmp_path, django, database):
    python, variables = django
    (tmp_path / "settings.py").write_text(SETTINGS.format(database=database))
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/__init__.py").touch()
    (tmp_path / "shop/tasks.py").write_text(TASKS)
    assert "rafka_jobs.0001_outbox... OK" in run(python, "-m", "django", "migrate", cwd=tmp_path, **variables)
    how = {
        "target": "settings:TASKS",
        "python": python,
        "environment": OUTSIDE | {"PYTHONPATH": variables["PYTHONPATH"]},
    }
    with testing.broker() as broker, worker(tmp_path, broker, "--processes", "1", **how):
        run(python, "-c", CLIENT, cwd=tmp_path, RAFKA_BOOTSTRAP=broker.bootstrap, **variables)
    assert (tmp_path / "finished").read_text().splitlines() == [
        "add SUCCESSFUL 1 2 3",
        "ship SUCCESSFUL committed",
        "flaky SUCCESSFUL",
        "fail FAILED",
        "ship SUCCESSFUL later",
        "query SUCCESSFUL True",
        "query SUCCESSFUL False",
    ]
