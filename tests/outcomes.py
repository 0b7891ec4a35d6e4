"""A plugin that records each test's outcome as soon as it is known, so that a later run can leave out what has passed.

The folder of `--reports` gets the file RECORDED. If the folder has the file KEPT, the tests in that file are left out.
Both files have one `Outcome` on each line, as JSON. The module needs no pytest, because the release check imports it.
"""

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Literal, NamedTuple

RECORDED, KEPT = "recorded.jsonl", "kept.jsonl"


class Outcome(NamedTuple):
    """What became of a test, or of a call of `rafka sim`."""

    test: str
    result: Literal["passed", "failed", "skipped", "expected to fail"]
    reason: str = ""
    commit: str = ""
    """The commit on which a kept test ran."""

    @property
    def file(self) -> str:
        return self.test.partition("::")[0]


def write_outcomes(path: Path, outcomes: Iterable[Outcome]) -> None:
    with path.open("a", encoding="utf-8") as file:
        file.writelines(f"{json.dumps(outcome)}\n" for outcome in outcomes)


def read_outcomes(path: Path) -> dict[str, Outcome]:
    """Return the outcomes by test. A later line replaces an earlier one, as when a test's teardown fails."""
    lines = path.read_text("utf-8").splitlines() if path.exists() else []
    outcomes = (Outcome(*json.loads(line)) for line in lines)
    return {outcome.test: outcome for outcome in outcomes}


def kept_tests(reports: Path | None) -> set[str]:
    return set(read_outcomes(reports / KEPT)) if reports else set()


class OutcomeRecorder:
    def __init__(self, path: Path) -> None:
        self._path = path

    def pytest_runtest_logreport(self, report) -> None:
        if report.failed:
            errors = (line[1:].strip() for line in report.longreprtext.splitlines() if line.startswith("E "))
            outcome = Outcome(report.nodeid, "failed", next(errors, report.longreprtext))
        elif report.skipped and hasattr(report, "wasxfail"):
            outcome = Outcome(report.nodeid, "expected to fail", report.wasxfail)
        elif report.skipped:
            outcome = Outcome(report.nodeid, "skipped", report.longrepr[2].removeprefix("Skipped: "))
        elif report.when == "call":
            outcome = Outcome(report.nodeid, "passed")
        else:
            return
        write_outcomes(self._path, [outcome])

    pytest_collectreport = pytest_runtest_logreport


def pytest_addoption(parser) -> None:
    parser.addoption("--reports", type=Path, metavar="FOLDER", help="Record the outcome of each test there.")


def pytest_configure(config) -> None:
    # xdist's workers send their reports to the main process.
    if config.option.reports and not hasattr(config, "workerinput"):
        config.pluginmanager.register(OutcomeRecorder(config.option.reports / RECORDED))
