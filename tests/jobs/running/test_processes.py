"""`rafka worker --processes`: a job that hangs, crashes or holds the GIL harms only itself."""

import os
import signal

import psutil
import pytest

from rafka import testing
from rafka.jobs import JobCancelled, JobFailed
from tests.cli.process import rafka
from tests.jobs.running.support import PATIENCE_S, application, has_ended, wait, worker

APP = """
import ctypes, multiprocessing, os, resource, subprocess, sys, time
from pathlib import Path
from rafka.jobs import Jobs

jobs = Jobs("shop")
HERE = Path(__file__).parent

def note(name, pid):
    with (HERE / name).open("a") as file:
        print(pid, file=file)

@jobs.task(retries=0)
def hold(name: str) -> int:
    note(name, os.getpid())
    while not (HERE / f"{name}.go").exists():
        time.sleep(0.01)
    return os.getpid()

@jobs.task(retries=0)
def hold_the_gil(name: str) -> None:
    note(f"{name}.helper", subprocess.Popen(["sleep", "600"]).pid)
    note(name, os.getpid())
    ctypes.PyDLL(None).system(f"until test -e {name}.go; do sleep 0.05; done".encode())

@jobs.task(retries=0, timeout="1s")
def hang() -> None:
    while True:
        ctypes.PyDLL(None).sleep(600)

@jobs.task(retries=0)
def crash(how: str) -> None:
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    if how == "fault":
        ctypes.string_at(0)
    if how == "leaving a fork" and os.fork() == 0:
        time.sleep(600)
    os._exit(7)

@jobs.task(retries=0)
def read_a_strange_file() -> None:
    raise ValueError(os.fsdecode(b"caf\\xe9"))

note("imported", os.getpid())

@jobs.task
async def echo(text: str) -> str:
    return text

@jobs.task(retries=0)
def use_a_pool() -> int:
    with multiprocessing.get_context("fork").Pool(1) as pool:
        return pool.apply(abs, [-1])

@jobs.task(retries=0)
def enqueue_another() -> str:
    return echo.enqueue("from a job").id
"""


@pytest.fixture
def broker():
    with testing.broker() as broker:
        yield broker


@pytest.fixture
def app(tmp_path, broker):
    with application(tmp_path, APP, broker) as module:
        yield module


def pids(file):
    return wait(lambda: file.exists() and list(map(int, file.read_text().split())))


def failure(job):
    with pytest.raises(JobFailed):
        job.result(PATIENCE_S)
    return job.status().error


def test_a_job_that_hangs_crashes_or_is_cancelled_harms_no_other(tmp_path, broker, app):
    with worker(tmp_path, broker, "--processes", "2") as process:
        neighbour = app.hold.enqueue("neighbour")
        (pid,) = pids(tmp_path / "neighbour")

        assert failure(app.read_a_strange_file.enqueue()).summary == "ValueError: caf\\udce9"
        imports = len(pids(tmp_path / "imported"))
        error = failure(app.hang.enqueue())
        assert len(pids(tmp_path / "imported")) == imports + 1, "the next job would wait for a process"
        assert "1 s" in error.message
        assert error.stack_trace.splitlines()[1].endswith("in hang")
        error = failure(app.crash.enqueue("fault"))
        assert "Segmentation fault" in error.message
        assert "in crash" in error.stack_trace
        assert "exited with the code 7" in failure(app.crash.enqueue("leaving a fork")).message

        stuck = app.hold_the_gil.enqueue("stuck")
        started = pids(tmp_path / "stuck") + pids(tmp_path / "stuck.helper")
        stuck.cancel()
        with pytest.raises(JobCancelled):
            stuck.result(PATIENCE_S)
        wait(lambda: all(map(has_ended, started)))

        assert app.echo.enqueue("é" * 130_000).result(PATIENCE_S) == "é" * 130_000
        assert app.use_a_pool.enqueue().result(PATIENCE_S) == 1
        assert (
            app.jobs.job(app.enqueue_another.enqueue().result(PATIENCE_S)).result(PATIENCE_S) == "from a job"
        )

        # As a service manager does, signal every process. The running job is still finished.
        for one in [process, *psutil.Process(process.pid).children()]:
            one.send_signal(signal.SIGTERM)
        (tmp_path / "neighbour.go").touch()
        assert process.wait(PATIENCE_S) == 0
        assert neighbour.result(PATIENCE_S) == pid
        assert pids(tmp_path / "neighbour") == [pid]
        assert has_ended(pid)


def test_the_jobs_end_with_a_killed_worker(tmp_path, broker, app):
    with worker(tmp_path, broker, "--processes", "1") as process:
        app.hold_the_gil.enqueue("orphan")
        started = pids(tmp_path / "orphan") + pids(tmp_path / "orphan.helper")
        process.kill()
        wait(lambda: all(map(has_ended, started)))


@pytest.mark.long
def test_a_job_that_holds_the_gil_for_longer_than_its_lock_runs_once(tmp_path):
    settings = {"group.share.min.record.lock.duration.ms": 1000, "group.share.record.lock.duration.ms": 4000}
    with testing.broker(settings=settings) as broker, application(tmp_path, APP, broker) as app:
        with (
            worker(tmp_path, broker, "--processes", "1"),
            worker(tmp_path, broker, "--processes", "1", "--state-dir", "b"),
        ):
            job = app.hold_the_gil.enqueue("slow")
            pids(tmp_path / "slow")
            # The other worker is free, and would be given the first job before this one.
            assert app.echo.using(delay="10s").enqueue("later").result(PATIENCE_S) == "later"
            (tmp_path / "slow.go").touch()
            job.result(PATIENCE_S)
        assert len(pids(tmp_path / "slow")) == 1


@pytest.mark.long
def test_a_second_ctrl_c_abandons_the_running_job(tmp_path, broker, app):
    with worker(tmp_path, broker, "--processes", "1") as process:
        app.hold.enqueue("long")
        (pid,) = pids(tmp_path / "long")
        process.send_signal(signal.SIGINT)
        wait(lambda: "a second Ctrl-C" in (tmp_path / "worker.log").read_text())
        process.send_signal(signal.SIGINT)
        assert process.wait(PATIENCE_S) == 130
        wait(lambda: has_ended(pid))
    (tmp_path / "long.go").touch()
    with worker(tmp_path, broker, "--processes", "1"):
        wait(lambda: len(pids(tmp_path / "long")) == 2)


@pytest.mark.long
def test_a_worker_whose_files_are_broken_stops_and_loses_no_job(tmp_path, broker, app):
    (tmp_path / "quick.go").touch()
    with worker(tmp_path, broker, "--processes", "1") as process:
        pid = app.hold.enqueue("quick").result(PATIENCE_S)
        (tmp_path / "app.py").write_text("import nothing_like_this")
        os.kill(pid, signal.SIGKILL)
        wait(lambda: has_ended(pid))
        job = app.hold.enqueue("quick")
        assert process.wait(PATIENCE_S) == 1
    assert "nothing_like_this" in (tmp_path / "worker.log").read_text()
    (tmp_path / "app.py").write_text(APP)
    with worker(tmp_path, broker, "--processes", "1"):
        assert job.result(PATIENCE_S) != pid


def test_a_wrong_target_is_explained(tmp_path):
    (tmp_path / "app.py").write_text(APP)
    done = rafka("worker", "app:tasks", cwd=tmp_path)
    assert (done.returncode, done.stderr.strip().endswith("app has jobs")) == (1, True), done.stderr
