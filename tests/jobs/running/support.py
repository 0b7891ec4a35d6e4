"""A real `rafka worker` on an application in a test's folder."""

import importlib.util
import subprocess
import sys
from contextlib import contextmanager, suppress

import psutil

from tests.cli.process import ENVIRONMENT, until

PATIENCE_S = 120


def wait(condition):
    return until(condition, "the condition", PATIENCE_S)


def has_ended(pid):
    with suppress(psutil.NoSuchProcess):
        return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE
    return True


@contextmanager
def application(folder, source, broker):
    """Write `app.py`, and yield it as a module whose `jobs` use the broker."""
    (folder / "app.py").write_text(source, "utf-8")
    spec = importlib.util.spec_from_file_location("app", folder / "app.py")
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    module.jobs.connect(broker.bootstrap)
    try:
        yield module
    finally:
        module.jobs.close()


@contextmanager
def worker(folder, broker, *options, target="app:jobs", python=sys.executable, environment=ENVIRONMENT):
    """Yield the worker's process. Its output is in the folder's `worker.log`."""
    words = [python, "-m", "rafka", "worker", target, "--bootstrap", broker.bootstrap, *options]
    with (folder / "worker.log").open("ab") as log:
        process = subprocess.Popen(words, cwd=folder, env=environment, stdout=log, stderr=log)
    try:
        yield process
    except BaseException as error:
        error.add_note((folder / "worker.log").read_text("utf-8")[-5000:])
        raise
    finally:
        process.kill()
        process.wait()
