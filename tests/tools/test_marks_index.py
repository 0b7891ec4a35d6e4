"""The index of marks skips only the files in which `-m` selects no test."""

import os
import subprocess
import sys

from tools.source_tree import ROOT

HEAD = "import pytest\nopen('imported', 'a').write(__name__ + ' ')\n"
MARKED = "@pytest.mark.jvm\ndef test_marked(): pass\n"
PLAIN = "def test_plain(): pass\n"


def run_pytest(folder, *words):
    command = [sys.executable, "-m", "pytest", "-q", "-p", "tests.marks_index", *words]
    variables = {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    (folder / "imported").write_text("")
    done = subprocess.run(
        command, cwd=folder, env=os.environ | variables, capture_output=True, text=True, check=False
    )
    return done.stdout, (folder / "imported").read_text().split()


def test_only_recorded_files_without_a_selected_test_are_skipped(tmp_path):
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = jvm\n")
    (tmp_path / "test_both.py").write_text(HEAD + PLAIN + MARKED)
    (tmp_path / "test_plain.py").write_text(HEAD + PLAIN)
    (tmp_path / "test_broken.py").write_text(HEAD + "raise ImportError\n")
    run_pytest(tmp_path, "--collect-only", "--write-marks=marks.json")
    (tmp_path / "test_new.py").write_text(HEAD + MARKED)

    output, imported = run_pytest(
        tmp_path, "--read-marks=marks.json", "-m", "jvm", "--continue-on-collection-errors"
    )
    assert imported == ["test_both", "test_broken", "test_new"]
    assert "2 passed, 1 deselected, 1 error" in output
