"""`make release-check` repeats only what it is asked to, and its report says on which commit each result was reached."""

import shlex
import sys

import pytest

from tests.outcomes import KEPT, RECORDED, Outcome, read_outcomes, write_outcomes
from tests.suites import MARKS_BY_PREFIX, ROOT, SUITES, UNDIVIDED_FILES
from tools.release_check import ReleaseCheck
from tools.release_stages import ENDURANCE_STAGES, PREREQUISITES, Stage, all_stages

EXAMPLE = """
import pytest
def test_right(): ...
def test_wrong(): raise ValueError("no such offset")
def test_java(): pytest.skip("needs mvn")
def test_known(): pytest.xfail("not built yet")
def test_teardown(request): request.addfinalizer(lambda: 1 / 0)
"""


class Checks:
    """Release checks whose stages are given as scripts."""

    def __init__(self, folder):
        self.folder, self.clone = folder, folder / "clone"
        self.clone.mkdir()

    def run(self, commit, scripts, *wanted, **options):
        """Return whether the check has passed, and the stages that it has run."""
        scripts = dict.fromkeys(PREREQUISITES, "true") | scripts
        stages = {
            name: Stage(f"echo {name} >>ran; {script}", name == "alone") for name, script in scripts.items()
        }
        (self.clone / "ran").write_text("")
        has_passed = ReleaseCheck(self.folder, self.clone, commit, stages).run(wanted, **options)
        return has_passed, (self.clone / "ran").read_text().split()

    def reporting(self, results, exit_code):
        """Return a script that records these results of tests."""
        write_outcomes(self.clone / RECORDED, (Outcome(*pair) for pair in results.items()))
        return f'mv {RECORDED} "$REPORTS"; exit {exit_code}'

    @property
    def report(self):
        return (self.folder / "report.md").read_text()


@pytest.fixture
def checks(tmp_path):
    return Checks(tmp_path)


def test_a_second_check_runs_only_the_failed_and_the_interrupted_stages(checks):
    assert not checks.run("old", {"a": "false", "b": "true", "c": "kill $$"})[0]
    assert "| [c](c/1/log) | unfinished |" in checks.report
    assert checks.run("old", dict.fromkeys("abc", "true")) == (True, ["a", "c"])


def test_a_new_commit_gets_a_new_wheel_and_keeps_the_other_results(checks):
    scripts = dict.fromkeys("ab", "true")
    checks.run("old", scripts)
    assert checks.run("new", scripts, "b") == (True, ["wheel", "programs", "b"])
    assert "4 of 4 stages have passed, 3 of them wholly on this commit." in checks.report
    assert "| [a](a/1/log) | passed | old | 0:" in checks.report
    assert "| [b](b/2/log) | passed | new | 0:" in checks.report


def test_repeating_the_failed_tests_keeps_the_commit_of_the_others(checks):
    # u::a may have spoilt a fixture whose teardown failed in u::b.
    repeated = {"t::b": "skipped", "u::a": "passed", "u::b": "failed"}
    checks.run("old", {"a": checks.reporting({"t::a": "passed"} | repeated, 1)})
    checks.run("new", {"a": checks.reporting(dict.fromkeys(repeated, "passed"), 0)}, only_failed=True)
    assert list(read_outcomes(checks.folder / "a/2" / KEPT)) == ["t::a"]
    assert "3 of 3 stages have passed, 2 of them wholly" in checks.report
    assert "| passed, in 2 parts | 1 on old, 3 on new |" in checks.report
    assert "- [a](a/1/log) on old: `u::b`" in checks.report.partition("Failed in earlier runs")[2]


def test_an_interrupted_stage_repeats_all_tests_of_an_undivided_file(checks):
    script = checks.reporting({"t::a": "passed", f"{UNDIVIDED_FILES[0]}::a": "passed"}, 0)
    checks.run("old", {"a": script.replace("exit 0", "kill $$")})
    checks.run("old", {"a": "true"}, only_failed=True)
    assert list(read_outcomes(checks.folder / "a/2" / KEPT)) == ["t::a"]


def test_a_stage_whose_tests_were_all_skipped_has_failed(checks):
    assert not checks.run("old", {"a": checks.reporting({"t::a": "skipped"}, 0)})[0]
    assert "every test was skipped" in (checks.folder / "a/1/log").read_text()
    assert checks.run("old", {"a": checks.reporting({"t::a": "skipped", "t::b": "passed"}, 0)})[0]


def test_a_stage_that_failed_outside_its_tests_is_repeated_in_full(checks):
    checks.run("old", {"a": checks.reporting({"t::a": "passed"}, 1)})
    assert "- a: failed outside any test" in checks.report
    assert checks.run("old", {"a": f'test ! -e "$REPORTS/{KEPT}"'}, only_failed=True) == (True, ["a"])


def test_nothing_is_tested_without_the_wheel(checks):
    checks.run("old", {"a": "true"})
    for _ in range(2):
        assert checks.run("new", {"wheel": "false", "a": "true"}, "a") == (False, ["wheel"])


def test_stages_run_side_by_side_unless_they_must_be_alone(checks):
    meet = "touch {}; timeout 60 sh -c 'until test -e {}; do sleep 0.01; done'; echo ended >>ran"
    scripts = {"alone": "true", "a": meet.format("a", "b"), "b": meet.format("b", "a")}
    assert checks.run("old", scripts, jobs=3)[1][-3:] == ["ended", "ended", "alone"]


def test_a_variable_cannot_shorten_a_stage(checks, monkeypatch):
    monkeypatch.setenv("SOAK_MINUTES", "1")
    assert checks.run("old", {"a": 'test -z "$SOAK_MINUTES"'})[0]


def test_the_report_has_every_stage_failure_and_skip(checks):
    (checks.clone / "test_one.py").write_text(EXAMPLE)
    words = ["env", f"PYTHONPATH={ROOT}", "PYTEST_DISABLE_PLUGIN_AUTOLOAD=1", sys.executable, "-m", "pytest"]
    checks.run("old", {"a": f'{shlex.join(words)} -p tests.outcomes --reports="$REPORTS"', "b": "true"}, "a")
    assert " | 1 | 2 | 1 | 1 |\n| b | not run |\n" in checks.report
    assert {
        "- a: `test_one.py::test_wrong`: ValueError: no such offset",
        "- a: `test_one.py::test_java`: needs mvn",
        "- a: `test_one.py::test_known`: not built yet",
    } <= set(checks.report.splitlines())


def test_the_stages_cover_the_suites():
    stages = all_stages()
    for name, suite in SUITES.items():
        if suite.when != "on request":
            assert stages.keys() & {name, f"{name}-1", f"{name}-3.12"}
            assert (f"{name}-seeds" in stages) == bool(suite.simulations)
    for path in ENDURANCE_STAGES.values():
        assert (ROOT / path).exists()
        if not f"{path}/".startswith(MARKS_BY_PREFIX["endurance"]):
            assert "pytest.mark.endurance" in (ROOT / path).read_text("utf-8")
