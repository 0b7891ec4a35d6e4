"""The report at the end of `.ci/run`."""

import re
import subprocess
import sys
from pathlib import Path

from tools.ci_times import FAILURE_LINES, costliest_files, failures, stage_table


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


def test_the_projects_budget_covers_every_stage_of_the_script(tmp_path):
    root = Path(__file__).parents[2]
    script = (root / ".ci" / "run").read_text()
    versions = re.findall(r"3\.\d+", "".join(re.findall(r"^\w+_PYTHONS?=.*", script, re.MULTILINE)))
    stages = re.findall(r"(?:^|\| )\s*stage ([a-z-]+) ", script, re.MULTILINE)
    stages += [f"python-{version}" for version in versions]
    for name in stages:
        (tmp_path / f"{name}.time").write_text("1 1 0")
        (tmp_path / f"{name}.status").write_text("0")
    command = [sys.executable, "-m", "tools.ci_times", tmp_path, "1"]
    report = subprocess.run(command, cwd=root, capture_output=True, text=True, check=True).stdout
    assert {"test", "test-sim", "python-3.12", "total"} <= set(report.split())
    assert "has no budget" not in report
    assert "not run" not in report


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
