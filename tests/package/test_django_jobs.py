"""A worker looks after the database connections of a Django application."""

import sys

import pytest

from tests.cli.process import ROOT
from tests.package.building import run

pytestmark = pytest.mark.install
PROGRAM = """
import sqlite3, sys
import django.conf, django.db
import rafka.testing
from asgiref.sync import sync_to_async
from rafka.client import Worker

used = []

def query(job):
    if not django.conf.settings.configured:  # the first job begins with Django imported, but not set up
        django.conf.settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}})
        return
    try:
        django.db.connection.cursor().execute("SELECT 1")
        print(job.value.decode(), job.delivery_count)
        used.append(django.db.connection.connection)
        if job.value == b"lost":
            used[-1].close()
    finally:
        if job.value == b"last":
            worker.stop()

handler = query
if sys.argv[1] == "async":
    async def handler(job):
        await sync_to_async(query)(job)

with rafka.testing.broker(topics={"jobs": 1}) as broker:
    broker.produce("jobs", "first", "lost", "last")
    worker = Worker(broker.bootstrap, "jobs", group_id="workers", handler=handler)
    worker.run()
try:
    used[-1].execute("SELECT 1")
except sqlite3.ProgrammingError:
    print("closed")
"""


@pytest.fixture(scope="module")
def django_folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("django")
    install = (sys.executable, "-m", "uv", "pip", "install", "--python", sys.executable)
    run(*install, "--target", folder, "django==5.1.4", cwd=folder)
    return folder


@pytest.mark.parametrize("kind", ["blocking", "async"])
def test_a_job_gets_a_new_connection_after_one_was_lost(django_folder, tmp_path, kind):
    printed = run(sys.executable, "-c", PROGRAM, kind, cwd=tmp_path, PYTHONPATH=f"{ROOT}:{django_folder}")
    assert printed.splitlines() == ["lost 1", "last 1", "closed"]
