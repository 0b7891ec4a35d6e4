"""The pytest inside a worker. It has the options, plugins and fixtures of the outer one, and runs a single test."""

import inspect
import os
from collections.abc import Generator
from functools import partial
from pathlib import Path

import pytest

from rafka.testing.simulation.cluster import SimulatedCluster
from rafka.testing.simulation.launch import PytestJob, WorkerVerdict
from rafka.testing.simulation.plugin import FIXTURE
from rafka.testing.simulation.run import SimulatedTest
from rafka.testing.simulation.search import search

LEFT_TO_THE_OUTER = {
    "numprocesses": 0,
    "dist": "no",
    "tx": [],
    "usepdb": False,
    "trace": False,
    "lf": False,
    "cacheclear": False,
    "stepwise": False,
    "pyargs": False,
    "xmlpath": None,
    "log_file": os.devnull,
    "runxfail": True,
    "reruns": 0,
}
"""Overrides that turn off distributing, repeating, debugging and reporting tests, which the outer pytest does."""


class _OneTest:
    """The plugin that selects the job's test and simulates it."""

    def __init__(self, job: PytestJob, folder: Path) -> None:
        self.verdict: WorkerVerdict | None = None
        self._job = job
        self._folder = folder

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_cmdline_main(self, config: pytest.Config) -> Generator[None, object, object]:
        config.args = [self._job.file]
        vars(config.option).update(LEFT_TO_THE_OUTER, basetemp=str(self._folder / "tmp"))
        return (yield)

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Function]) -> None:
        items[:] = [
            test for test in items if self._job.node_id in (test.nodeid, test.nodeid.rpartition("@")[0])
        ]
        for item in items:
            vars(item)["runtest"] = partial(self._simulate, item)

    def _simulate(self, item: pytest.Function) -> None:
        wanted = inspect.signature(item.obj).parameters
        call = partial(
            item.obj, **{name: argument for name, argument in item.funcargs.items() if name in wanted}
        )
        cluster = item.funcargs.get(FIXTURE, SimulatedCluster())
        assert isinstance(cluster, SimulatedCluster)
        test = SimulatedTest(call, cluster, self._job.plan)
        self.verdict = WorkerVerdict(*search(test, item.name, self._job.command))

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Take a fixture's error or skip as the verdict, unless a seed has failed."""
        if report.failed and not (self.verdict and self.verdict.failure):
            self.verdict = WorkerVerdict([], failure=report.longreprtext)
        elif report.skipped and isinstance(report.longrepr, tuple):
            self.verdict = WorkerVerdict(
                [], skipped=report.longrepr[2].removeprefix("Skipped: ") or "skipped"
            )


def run_pytest(job: PytestJob, folder: Path) -> WorkerVerdict | None:
    """Run the job's test; None if pytest has not come that far."""
    plugin = _OneTest(job, folder)
    imported_early = "-Wignore::pytest.PytestAssertRewriteWarning"  # the worker is a part of the plugin
    pytest.main([imported_early, *job.arguments], plugins=[plugin])
    return plugin.verdict
