"""The suites leave no test out, and run each test on its build."""

import os
import re
import shutil
import subprocess
import sys
from itertools import combinations

import pytest

from tests.outcomes import KEPT, RECORDED, Outcome, read_outcomes, write_outcomes
from tests.suites import (
    COSTLY_FILES,
    MARKS_BY_PREFIX,
    NOT_ORDINARY,
    ROOT,
    SUITES,
    TURNS,
    UNDIVIDED_FILES,
    all_workloads,
    seeds,
)
from tools.run_suites import expanded

EXAMPLE = """
import os
import pytest

@pytest.fixture(autouse=True)
def record(request):
    with open("ran", "a") as file:
        print(f"{request.node.name}={os.environ['RAFKA_PURE']}", file=file)

def test_plain():
    assert not os.path.exists("broken")

@pytest.mark.pure
def test_patching(): ...

@pytest.mark.long_cases("3", "4", "10", "14")
@pytest.mark.parametrize("seed", [1, 2, 3, 4, 10, 14])
def test_seeds(seed): ...
"""


def test_every_combination_of_marks_has_a_suite_that_looks_everywhere_for_it():
    everywhere = [
        suite for suite in SUITES.values() if suite.when != "on request" and suite.paths in ("", "tests")
    ]
    names = {"pure", "quick", "slow", "simulator", "endurance", *NOT_ORDINARY}
    for marks in (set(chosen) for count in range(4) for chosen in combinations(names, count)):
        builds = [build for suite in everywhere for build in suite.builds if suite.runs(marks, build)]
        assert builds == ["pure" if "pure" in marks else "default"], marks


def test_the_table_names_paths_that_exist():
    paths = [path for suite in SUITES.values() for path in expanded(suite.paths)]
    paths += [prefix.partition("::")[0] for prefixes in MARKS_BY_PREFIX.values() for prefix in prefixes]
    assert [path for path in (*paths, *UNDIVIDED_FILES, *COSTLY_FILES) if not (ROOT / path).exists()] == []


@pytest.fixture
def run_suites(tmp_path):
    """Runs suites in a project whose only tests are EXAMPLE. Returns the process, and the tests that ran."""
    for folder in ("tests", "tools", ".ci"):
        (tmp_path / folder).mkdir()
    plugins = (
        "tests/conftest.py tests/patches.py tests/quick.py tests/selection.py tests/suites.py tests/*.txt"
    )
    for path in expanded(
        f"pyproject.toml tools/run_suites.py tests/outcomes.py tests/privileges.py {plugins}"
    ):
        shutil.copy(ROOT / path, tmp_path / path)
    (tmp_path / "tests/test_example.py").write_text(EXAMPLE)

    def run(*arguments, round_number=1):
        (tmp_path / ".ci/round.toml").write_text(f"round = {round_number}\nshares = 2")
        (tmp_path / "ran").write_text("")
        command = [sys.executable, "-m", "tools.run_suites", *arguments, "-n0"]
        environment = os.environ | {"TEST_TIMES": "", "RAFKA_PURE": "1"}
        done = subprocess.run(
            command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
        )
        return done, (tmp_path / "ran").read_text().split()

    return run


def test_a_failure_is_named_before_the_summary_and_the_pure_tests_still_run(run_suites, tmp_path):
    (tmp_path / "broken").touch()
    done, ran = run_suites("slow", "--brief", round_number=2)
    assert ran == ["test_plain=", "test_seeds[2]=", "test_patching=1"]
    assert done.returncode == 1
    assert "FAILED in call: tests/test_example.py::test_plain\n" in done.stdout.partition("[100%]")[0]


def test_a_repetition_leaves_out_the_kept_tests_and_records_the_others(run_suites, tmp_path):
    kept = ("test_patching", "test_seeds[1]", "test_seeds[2]")
    write_outcomes(tmp_path / KEPT, [Outcome(f"tests/test_example.py::{name}", "passed") for name in kept])
    done, ran = run_suites("slow", "--reports", str(tmp_path))
    assert (done.returncode, ran) == (0, ["test_plain="])
    assert list(read_outcomes(tmp_path / RECORDED)) == ["tests/test_example.py::test_plain"]


def test_the_rounds_take_the_long_tests_in_turn(run_suites):
    _, first = run_suites("long", "--brief", round_number=1)
    done, second = run_suites("long", "--brief", round_number=2)
    assert done.returncode == 0
    assert 0 < len(first) < 4
    assert sorted(first + second) == sorted(f"test_seeds[{seed}]=" for seed in (3, 4, 10, 14))
    assert run_suites("engines")[0].returncode == 1, "a suite without tests fails"


def test_a_mark_does_not_shorten_the_time_that_a_suite_allows(run_suites, tmp_path):
    marks = "pytestmark = [pytest.mark.long, pytest.mark.timeout(0.01)]"
    example = f"import time, pytest\n{marks}\ndef test_waits(): time.sleep(0.2)"
    (tmp_path / "tests/test_example.py").write_text(example)
    done, _ = run_suites("long")
    assert done.returncode == 0, done.stdout


def test_a_costly_file_runs_in_one_of_the_rounds_and_whenever_it_is_named(run_suites, tmp_path):
    (tmp_path / "tests/costly_files.txt").write_text("tests/test_example.py")
    rounds = [
        number for number in range(1, TURNS + 1) if run_suites("slow", "--brief", round_number=number)[1]
    ]
    assert rounds == [TURNS]
    assert run_suites("slow")[1]
    assert run_suites("slow", "tests/test_example.py", "--brief")[1]


def test_a_costly_file_gets_another_seed_at_its_next_turn(run_suites, tmp_path):
    (tmp_path / "tests/costly_files.txt").write_text("tests/test_example.py")
    first, second = (run_suites("slow", "--brief", round_number=TURNS * turn)[1] for turn in (1, 2))
    assert sorted(set(first) ^ set(second)) == ["test_seeds[1]=", "test_seeds[2]="]


def test_a_file_that_cannot_be_imported_fails_the_suite(run_suites, tmp_path):
    (tmp_path / "tests/test_new.py").write_text("import absent_module")
    done, _ = run_suites("long", "--brief")
    assert done.returncode == 1
    assert "FAILED in collect: tests/test_new.py" in done.stdout


def test_two_variables_change_the_simulation_of_every_workload(monkeypatch):
    monkeypatch.setenv("WORKLOAD_SEEDS", "7")
    monkeypatch.setenv("SHARES", "")
    assert all_workloads(100).strip() == f"{seeds(7)} --profile all --time 2000"


def test_no_file_skips_itself_while_it_is_imported():
    """Such a file has no tests to select, so no suite would run it, and no report would list the skip."""
    # The brackets keep the pattern from matching its own source.
    skips_module = re.compile(r"^(\w+ = )?pytest\.importorskip\(|allow_module_level[=]True", re.MULTILINE)
    files = ROOT.glob("tests/**/*.py")
    assert [file for file in files if skips_module.search(file.read_text("utf-8"))] == []
