"""`make release-check` resumes, and reports what did not pass."""

import sys

import pytest

from tools.release_check import check

EXAMPLE = """
import pytest
def test_right(): ...
def test_wrong(): raise ValueError("no such offset")
def test_java(): pytest.skip("needs mvn")
def test_known(): pytest.xfail("not built yet")
"""


@pytest.fixture
def clone(tmp_path):
    (tmp_path / "clone").mkdir()
    return tmp_path / "clone"


def test_a_second_check_runs_only_the_failed_and_the_interrupted_stages(tmp_path, clone):
    scripts = {name: f"echo {name} >>ran; test ! -e {name}.broken" for name in ("wheel", "a", "b", "c")}
    (clone / "a.broken").touch()
    assert not check(tmp_path, scripts, list(scripts))
    (clone / "a.broken").unlink()
    (tmp_path / "c" / "status").unlink()
    assert check(tmp_path, scripts, list(scripts))
    assert (clone / "ran").read_text().split() == ["wheel", "a", "b", "c", "a", "c"]


def test_nothing_is_tested_without_the_wheel(tmp_path, clone):
    assert not check(tmp_path, {"wheel": "false", "a": "touch ran"}, ["a"])
    assert not (clone / "ran").exists()


def test_the_report_has_every_stage_failure_and_skip(tmp_path, clone):
    (clone / "test_one.py").write_text(EXAMPLE)
    scripts = {"wheel": "true", "a": f'"{sys.executable}" -m pytest --junitxml="$REPORTS/a.xml"', "b": "true"}
    assert not check(tmp_path, scripts, ["a"])
    assert {
        "| [a](a/log) | failed | 1 | 1 | 1 | 1 |",
        "| [b](b/log) | not run | 0 | 0 | 0 | 0 |",
        "- a: `test_one::test_wrong`: ValueError: no such offset",
        "- a: `test_one::test_java`: needs mvn",
    } <= set((tmp_path / "report.md").read_text().splitlines())
