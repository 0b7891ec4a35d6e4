"""Starts the worker of a simulated test and takes its verdict. `simulate` is the entrance without pytest."""

import inspect
import os
import pickle
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Unpack

from rafka.core.errors import ConfigError, RafkaError
from rafka.core.shape import value
from rafka.sim.outcome import Outcome
from rafka.testing.simulation.plan import SimulationOptions, SimulationPlan, plan_of

WORKER = "RAFKA_SIMULATE_WORKER"
"""The variable that a worker has: the folder of its job and its verdict."""
ENVIRONMENT = {
    "PYTHONHASHSEED": "0",  # decides the order of sets of strings
    "AIOKAFKA_NO_EXTENSIONS": "1",  # its compiled record builder reads the system's clock
}
START = (
    "import sys; sys.path[:] = sys.argv[1:]; from rafka.testing.simulation.isolation import forward; forward(); "
    "from rafka.testing.simulation.worker import main; main()"
)


class SeedFailed(RafkaError, AssertionError):
    """A seed has failed. The message is the report, and `outcomes` has the seeds up to that one."""

    def __init__(self, report: str, outcomes: list[Outcome]) -> None:
        super().__init__(report)
        self.outcomes = outcomes


@value
class FunctionJob:
    """A function of a module. arguments: pickled, because they may need that module."""

    module: str
    file: str
    name: str
    arguments: bytes
    plan: SimulationPlan
    command: str


@value
class PytestJob:
    """A test of pytest. arguments: those of the pytest that has collected it, which was started in `directory`."""

    arguments: list[str]
    directory: str
    file: str
    node_id: str
    plan: SimulationPlan
    command: str


@value
class WorkerVerdict:
    """What a worker has found. failure: a report; skipped: the reason why a fixture has skipped the test."""

    outcomes: list[Outcome]
    failure: str = ""
    skipped: str = ""


def simulate(
    test: Callable[..., Awaitable[object]], *args: object, **options: Unpack[SimulationOptions]
) -> list[Outcome]:
    """Run `await test(cluster, *args)` for many seeds, in virtual time and under faults; return their outcomes.

    Another process imports the test, so it is a function at the top of a file. Raises: SeedFailed.
    """
    __tracebackhide__ = True
    if WORKER in os.environ:
        raise RafkaError(
            'simulate() was called inside a simulation: put it under `if __name__ == "__main__":`'
        )
    if not inspect.iscoroutinefunction(test):
        raise ConfigError("test", repr(test), "not an `async def` function")
    file = getattr(sys.modules.get(test.__module__), "__file__", None) or ""
    if "<" in getattr(test, "__qualname__", "<") or not Path(file).is_file():
        raise ConfigError("test", repr(test), "cannot be imported", "define it at the top level of a file")
    command = shlex.join([sys.executable, *sys.orig_argv[1:]])
    if running := os.environ.get("PYTEST_CURRENT_TEST"):
        command = pytest_command(running.rpartition(" ")[0])
    job = FunctionJob(
        test.__module__, file, test.__qualname__, pickle.dumps(args), plan_of(**options), command
    )
    verdict = verdict_of(job)
    if verdict.failure:
        raise SeedFailed(verdict.failure, verdict.outcomes)
    return verdict.outcomes


def pytest_command(test: str) -> str:
    """Return the command that runs one test of pytest."""
    return f"python -m pytest {shlex.quote(test)}"


def verdict_of(job: FunctionJob | PytestJob) -> WorkerVerdict:
    """Do a job in a worker. Raises: RafkaError, if the worker raises one or ends without a verdict."""
    __tracebackhide__ = True
    if not hasattr(os, "fork"):
        raise RafkaError("a simulated test needs a system with fork(), such as Linux")
    with tempfile.TemporaryDirectory(prefix="rafka-simulate-") as folder:
        Path(folder, "job").write_bytes(pickle.dumps(job))
        done = subprocess.run(  # noqa: S603 – this interpreter
            [sys.executable, "-c", START, *sys.path],
            cwd=job.directory if isinstance(job, PytestJob) else None,
            env=os.environ | ENVIRONMENT | {WORKER: folder},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            check=False,
        )
        if not Path(folder, "verdict").exists():
            raise RafkaError(f"the simulation could not run:\n{done.stdout.decode(errors='replace')}")
        verdict: WorkerVerdict = pickle.loads(Path(folder, "verdict").read_bytes())  # noqa: S301 – our own
    return verdict
