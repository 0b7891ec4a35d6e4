"""The pytest inside a worker. It has the options, plugins and fixtures of the outer one, and runs a single test.

The "worker" is the process that the user's pytest starts for a simulated test. It runs each seed in a fork of itself,
which ends by calling `end` with the result. Some fixtures work only once. For them, the first seed leaves a copy of its
process with the fixtures set up, the "standby", which can run the remaining seeds.
"""

import inspect
import os
import random
import shutil
import sys
import unittest
from collections.abc import Generator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NoReturn

import pytest
from _pytest.runner import runtestprotocol

from rafka.core.shape import evolve, value
from rafka.sim.random_streams import RandomStream
from rafka.testing.simulation import isolation
from rafka.testing.simulation.cleanups import UnittestCleanups
from rafka.testing.simulation.cluster import SimulatedCluster
from rafka.testing.simulation.hashes import UNCHANGED, number_objects
from rafka.testing.simulation.launch import PytestJob, WorkerVerdict
from rafka.testing.simulation.plan import SimulationPlan
from rafka.testing.simulation.plugin import FIXTURE
from rafka.testing.simulation.results import RunEnd, RunExit
from rafka.testing.simulation.run import SeedRun, SimulatedTest
from rafka.testing.simulation.saved_files import SavedFiles, watch_created_paths
from rafka.testing.simulation.search import SearchProgress, SetUpSuspected, repeat_seed, search
from rafka.testing.simulation.standby import Standby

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
    "reruns": 0,
}
"""Overrides that turn off distributing, repeating, debugging and reporting tests, which the outer pytest does."""
SET_UP_ONCE = (
    "the fixtures could be set up only once ({error}). The further runs have used the first seed's set-up. In those "
    "runs, capfd sees nothing, the checks after a fixture's `yield` and those of plugins are not made, and servers "
    "that the first seed's teardown has stopped are gone. To avoid this, make each fixture remove what it creates "
    "outside tmp_path."
)


class _TestWithFixtures:
    """A test of pytest that sets up its fixtures, runs, and tears them down again in each fork.

    No fixture of any scope is set up in the worker. A fork would share its files with every other seed, and the
    checks after its `yield` would look at objects that no seed has touched.
    """

    def __init__(self, item: pytest.Function, job: PytestJob, basetemp: Path) -> None:
        self.plan = job.plan
        self.reports: list[pytest.TestReport] = []
        """The reports that the test has logged by itself, as subtests do."""
        self._item = item
        self._command = job.command
        self._basetemp = basetemp
        self._salt = os.urandom(16).hex()
        self._standby = Standby(basetemp.parent.with_name("standby"))
        self._may_use_standby = True
        self._is_set_up_only = False
        """Whether a run leaves out the test itself, to find out whether the set-up works."""

    def verdict(self) -> WorkerVerdict:
        """Run the seeds. If the fixtures cannot be set up again, let the standby run the remaining ones."""
        progress = SearchProgress()
        try:
            return search(self, self._item.name, self._command, progress)
        except SetUpSuspected as error:
            self._may_use_standby = False
            is_set_up_to_blame = not self._still_passes_first_seed(error.phase, progress)
            verdict = self._use_standby(progress) if is_set_up_to_blame else None
            if verdict:
                doubt = SET_UP_ONCE.format(error=error)
                if verdict.failure:
                    return evolve(verdict, failure=f"{verdict.failure}\n\nNote that {doubt}")
                return evolve(verdict, doubts=(doubt, *verdict.doubts))
        finally:
            self._standby.dismiss()
        return search(self, self._item.name, self._command, progress)

    def _still_passes_first_seed(self, phase: str, progress: SearchProgress) -> bool:
        """Repeat the first seed up to a phase. If it still passes, the failure is not due to a repeated set-up."""
        self._is_set_up_only = phase == "setup"
        ended = repeat_seed(self, self.plan.seeds[0], self.plan.only, progress.files)
        self._is_set_up_only = False
        return ended.outcome.is_ok

    def _use_standby(self, progress: SearchProgress) -> WorkerVerdict | None:
        shutil.rmtree(self._basetemp.parent, ignore_errors=True)  # the standby brings back its own
        return self._standby.take_over(progress)

    def execute(self, run: SeedRun, end: RunExit) -> NoReturn:
        """Take the test through pytest's three phases, and call `end`."""
        item = self._item
        # The parent is emptied too, because fixtures that are written for pytest-xdist keep files there.
        shutil.rmtree(self._basetemp.parent, ignore_errors=True)
        created = [] if self._standby.has_started else watch_created_paths()
        self._basetemp.mkdir(parents=True, exist_ok=True)
        # A fixture's random values must be the same when a seed is shrunk. But a name from `uuid4`, such as that of
        # a database, must differ from the names that other runs of pytest have used.
        isolation.seed_randomness(
            RandomStream(run.seed, item.nodeid).random,
            random.Random(f"{self._salt} {run.seed}"),  # noqa: S311 – it has to repeat
        )
        vars(item)["runtest"] = partial(self._call, run, end, set(sys.modules), created)
        phases = runtestprotocol(item, log=False, nextitem=None)
        for report in [*self.reports, *phases]:
            if report.failed and (report.when == "setup" or not self._is_set_up_only):
                end(self._suspected(_failure(run, report), report.when))
        end(evolve(run.result(), skipped=_skip_reason(phases), xfailed=_xfail_reason(phases)))

    def _call(
        self, run: SeedRun, end: RunExit, modules_before_fixtures: set[str], created: list[Path]
    ) -> None:
        __tracebackhide__ = True
        if self._is_set_up_only:
            return
        packages = {name.partition(".")[0] for name in sys.modules.keys() - modules_before_fixtures}
        if packages - UNCHANGED:
            # The fixtures have imported further packages, whose threads and object hashes must repeat too.
            isolation.adapt_libraries()
            number_objects()
        if not self._standby.has_started:
            self._standby.start(tuple(created), self._resume_in_standby)  # the list keeps growing
        _call_test(self._item, self.plan, run, partial(self._abort, end))

    def _abort(self, end: RunExit, ended: RunEnd) -> NoReturn:
        """Tear the fixtures down from inside a failed run. Their own errors would only hide the failure."""
        with suppress(BaseException):
            self._item.ihook.pytest_runtest_teardown(item=self._item, nextitem=None)
        end(self._suspected(ended, "call"))

    def _suspected(self, ended: RunEnd, phase: str) -> RunEnd:
        """Mark a failure that the standby could check. The standby has no teardown, and would hide a failure there."""
        is_checkable = self._may_use_standby and self._standby.has_started and phase != "teardown"
        return evolve(ended, suspect_phase=phase) if is_checkable and not ended.outcome.is_ok else ended

    def _resume_in_standby(self, progress: SearchProgress, files: SavedFiles) -> WorkerVerdict:
        if len(progress.ends) > 1 and progress.ends[-1].suspect_phase:  # the first seed's failure is real
            progress.ends.pop()
        progress.files.start_after_set_up(self.plan.seeds[0])
        test = _TestAfterSetUp(self._item, self.plan, self.reports, files)
        return search(test, self._item.name, self._command, progress)


@value
class _TestAfterSetUp:
    """A test of pytest in the standby, where its fixtures are already set up and are not torn down."""

    item: pytest.Function
    plan: SimulationPlan
    reports: list[pytest.TestReport]
    files: SavedFiles

    def execute(self, run: SeedRun, end: RunExit) -> NoReturn:
        """Call the test, and then `end`."""
        self.files.reset()
        call = pytest.CallInfo.from_call(partial(_call_test, self.item, self.plan, run, end), "call")
        own_report = pytest.TestReport.from_item_and_call(self.item, call)
        for report in [*self.reports, own_report]:
            if report.failed:
                end(_failure(run, report))
        end(evolve(run.result(), skipped=_skip_reason([own_report])))


def _call_test(item: pytest.Function, plan: SimulationPlan, run: SeedRun, abort: RunExit) -> None:
    """Simulate a test whose fixtures are set up, and call its cleanups. Call `abort` if the test ends early."""
    __tracebackhide__ = True
    wanted = inspect.signature(item.obj).parameters
    arguments = {name: argument for name, argument in item.funcargs.items() if name in wanted}
    cluster = item.funcargs.get(FIXTURE, SimulatedCluster())
    assert isinstance(cluster, SimulatedCluster)
    cleanups = UnittestCleanups(item.instance)

    def clean_up_and_abort(failure: RunEnd) -> NoReturn:
        with suppress(BaseException):  # their own errors would only hide the failure
            cleanups.call_plain()
        if isinstance(run.error, (pytest.skip.Exception, unittest.SkipTest)):
            abort(evolve(run.result(), skipped=str(run.error) or "skipped"))
        if isinstance(run.error, pytest.xfail.Exception):
            abort(evolve(run.result(), xfailed=run.error.msg or "xfailed"))
        abort(failure)

    async def call() -> None:
        await item.obj(**arguments)
        await cleanups.call_async()

    run.run(SimulatedTest(call, cluster, plan), clean_up_and_abort)
    cleanups.call_plain()


def _failure(run: SeedRun, report: pytest.TestReport) -> RunEnd:
    return run.result(_summary(report), report.longreprtext)


def _summary(report: pytest.TestReport) -> str:
    """Describe a failure that pytest has found, in the form that the failures inside a run have."""
    crash = getattr(report.longrepr, "reprcrash", None)
    if crash is None:
        return f"Failed in the {report.when} phase"
    message = crash.message.partition("\n")[0]
    return f"Failed in the {report.when} phase at {Path(crash.path).name} line {crash.lineno}: {message}"


def _skip_reason(reports: list[pytest.TestReport]) -> str:
    for report in reports:
        if report.skipped and isinstance(report.longrepr, tuple):
            return report.longrepr[2].removeprefix("Skipped: ") or "skipped"
    return ""


def _xfail_reason(reports: list[pytest.TestReport]) -> str:
    for report in reports:
        if report.skipped and hasattr(report, "wasxfail"):
            return str(report.wasxfail).removeprefix("reason: ") or "xfailed"
    return ""


class _OneTest:
    """The plugin that selects the job's test and simulates it."""

    def __init__(self, job: PytestJob, folder: Path) -> None:
        self.verdict: WorkerVerdict | None = None
        self._job = job
        self._basetemp = folder / "tmp" / "pytest"
        self._test: _TestWithFixtures | None = None

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_cmdline_main(self, config: pytest.Config) -> Generator[None, object, object]:
        config.args = [self._job.file]
        self._basetemp.parent.mkdir()
        if self._job.xdist_input is not None:  # fixtures name their databases and ports after the worker's id
            vars(config).update(workerinput=self._job.xdist_input, workeroutput={})
        vars(config.option).update(LEFT_TO_THE_OUTER, basetemp=str(self._basetemp))
        return (yield)

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Function]) -> None:
        items[:] = [
            test for test in items if self._job.node_id in (test.nodeid, test.nodeid.rpartition("@")[0])
        ]

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item: pytest.Function) -> bool:
        for phase in ("setup", "teardown"):  # the marker's plugin turns them off for the outer pytest
            vars(item).pop(phase, None)
        for node in item.listchain():  # the outer pytest applies these markers to the verdict of all seeds
            node.own_markers = [marker for marker in node.own_markers if marker.name != "xfail"]
        self._test = _TestWithFixtures(item, self._job, self._basetemp)
        self.verdict = self._test.verdict()
        return True

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(
        self, fixturedef: "pytest.FixtureDef[object]"
    ) -> Generator[None, object, object]:
        """Refuse an async fixture that no plugin has run. pytest 8 would silently leave out its checks."""
        result = yield
        is_async = inspect.isasyncgenfunction(fixturedef.func) or inspect.iscoroutinefunction(fixturedef.func)
        if is_async and (inspect.isasyncgen(result) or inspect.iscoroutine(result)):
            advice = "make it a plain function, or move its code into the test"
            pytest.fail(f"a simulated test cannot run the async fixture {fixturedef.argname}: {advice}")
        return result

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if self._test is not None:
            self._test.reports.append(report)


def run_pytest(job: PytestJob, folder: Path) -> WorkerVerdict | None:
    """Run the job's test; None if pytest has not come that far."""
    plugin = _OneTest(job, folder)
    imported_early = "-Wignore::pytest.PytestAssertRewriteWarning"  # the worker is a part of the plugin
    arguments = list(job.arguments)
    # The last -W wins, and whatever follows "--" is no option.
    arguments.insert(arguments.index("--") if "--" in arguments else len(arguments), imported_early)
    pytest.main(arguments, plugins=[plugin])
    return plugin.verdict
