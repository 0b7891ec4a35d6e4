"""The report at the end of `.ci/run`."""

import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from tools.ci_times import BUDGET, FAILURE_LINES, costliest_files, failures, stage_table


def test_each_stage_stands_beside_its_budget(tmp_path):
    for name, times, status in (
        ("quick", "5.0 3.0 1.0", 0),
        ("slow", "30,0 9,0 1,0", 2),
        ("new", "1 1 0", 0),
    ):
        (tmp_path / f"{name}.time").write_text(times)
        (tmp_path / f"{name}.status").write_text(str(status))
    budget = {"total": 40, "stages": {"quick": 10, "slow": 20, "later": 5}}
    assert [" ".join(line.split()) for line in stage_table(tmp_path, 31, budget)] == [
        "stage seconds budget CPU",
        "quick 5 10 4",
        "slow 30 20 10 FAILED, over budget",
        "later not run",
        "new 1 1 has no budget",
        "total 31 40 15",
    ]


@pytest.fixture
def ci_run(tmp_path):
    """Runs a copy of `.ci/run` in which every program only prints its arguments, and `make $FAILING` fails."""
    shutil.copytree(BUDGET.parent, tmp_path / ".ci")
    programs = tmp_path / ".venv" / "bin"
    programs.mkdir(parents=True)
    for name in ("make", "python", "rafka", "micromamba", "apt-get", "apt-cache"):
        (programs / name).write_text(f'#!/bin/sh\necho {name} "$@"\n[ "$1" != "$FAILING" ]\n')
        (programs / name).chmod(0o755)

    def run(*stages, failing=""):
        environment = {"PATH": f"{programs}:{os.defpath}", "FAILING": failing}
        done = subprocess.run(
            [tmp_path / ".ci" / "run", *stages], env=environment, capture_output=True, check=False
        )
        return done.returncode, {path.stem: path.read_text() for path in tmp_path.glob("build/ci/*.log")}

    return run


@pytest.mark.parametrize(("failing", "expected_code"), [("", 0), ("test-fallback", 1)])
def test_the_projects_budget_covers_every_stage_of_the_script(ci_run, failing, expected_code):
    exit_code, logs = ci_run(failing=failing)
    assert exit_code == expected_code
    assert logs.keys() == tomllib.loads(BUDGET.read_text())["stages"].keys()
    for stage, log in logs.items():
        assert not stage.startswith("test") or log.startswith(f"make {stage}")


def test_a_stage_runs_alone_and_decides_the_exit_code(ci_run):
    assert ci_run("test-slwo") == (2, {})
    assert ci_run("test-slow", failing="test-slow") == (1, {"test-slow": "make test-slow BRIEF=1\n"})
    assert ci_run("test")[0] == 0


def test_the_tests_of_a_file_are_summed_for_each_stage(tmp_path):
    (tmp_path / "one.tests").write_text("2.0 a.py\n3.0 b.py\n2.0 a.py\n")
    (tmp_path / "two.tests").write_text("1.0 a.py\n")
    _, *rows = map(str.split, costliest_files(tmp_path))
    assert rows == [["one", "4", "a.py"], ["one", "3", "b.py"], ["two", "1", "a.py"]]


def test_a_failed_stage_names_its_failed_tests_and_their_errors(tmp_path):
    (tmp_path / "test_one.py").write_text(
        "def test_sum():\n    print('noise\\n' * 300)\n    assert 1 + 1 == 3\n"
    )
    settings = Path(__file__).parents[2] / "pyproject.toml"
    command = [sys.executable, "-m", "pytest", "-c", settings, "--rootdir", tmp_path, "test_one.py"]
    log = subprocess.run(command, cwd=tmp_path, capture_output=True, check=False).stdout
    for name, status in (("red", 1), ("green", 0)):
        (tmp_path / f"{name}.log").write_bytes(log)
        (tmp_path / f"{name}.status").write_text(str(status))
    _, title, name, *rest = failures(tmp_path)
    assert title.startswith("red failed. Failed tests: 1.")
    assert name.startswith("FAILED test_one.py::test_sum")
    assert {"E       assert (1 + 1) == 3", "test_one.py:3: AssertionError"} <= set(rest)
    assert "1 failed" in rest[-1]


def test_many_failures_leave_room_for_the_end_of_every_log(tmp_path):
    for name in "abc":
        (tmp_path / f"{name}.log").write_text("E   no\nFAILED x.py::y\n" * 500 + f"the end of {name}\n")
        (tmp_path / f"{name}.status").write_text("2")
    lines = list(failures(tmp_path))
    assert len(lines) <= FAILURE_LINES
    assert {f"the end of {name}" for name in "abc"} <= set(lines)
