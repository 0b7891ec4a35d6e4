"""The released versions, whose sources tests take from the git history."""

import os
import subprocess
import sys
from contextlib import suppress
from functools import cache
from pathlib import Path
from tempfile import mkdtemp

import pytest

from rafka.core.metadata.features import release_text

ROOT = Path(__file__).parents[1]
PREVIOUS = "18c328f06"
"""The commit of the previous release."""
RELEASE_COMMITS = {100: "d79be88", 101: "cd8a2fb", 200: "56d6f019", 300: "0a3c58e0", 400: "5ec66af3"}
RELEASES = tuple(RELEASE_COMMITS.values())
FIRST, SECOND, THIRD, FOURTH, FIFTH = RELEASES
"""The commits of the two releases that call themselves 0.1.0, of 0.2.0, of 0.3.0 and of 0.4.0."""
VERSIONS = {commit: release_text(release) for release, commit in RELEASE_COMMITS.items()}
SINCE_0_2 = [RELEASES[-1], *(pytest.param(commit, marks=pytest.mark.long) for commit in RELEASES[2:-1])]
"""The parameters of a test that needs 0.2.0 or later. Only the newest release is tested in every run."""


@cache
def has_commit(commit):
    """Whether git is installed and the checkout has a commit."""
    words = ["git", "cat-file", "-e", f"{commit}^{{commit}}"]
    try:
        return subprocess.run(words, cwd=ROOT, capture_output=True, check=False).returncode == 0
    except FileNotFoundError:
        return False


def _skip_reason(commits):
    return (
        f"needs {' and '.join(commits)} from the git history, which a shallow clone or a source archive lacks"
    )


def needs_commits(*commits):
    """Return the mark of a test that reads these commits."""
    return pytest.mark.skipif(not all(map(has_commit, commits)), reason=_skip_reason(commits))


def require_commit(commit):
    """Skip the running test unless the checkout has a commit."""
    if not has_commit(commit):
        pytest.skip(_skip_reason([commit]))


def source_of(release, base, *, with_tests=False):
    """Return the directory of a released source, or skip the test. The workers of a run share the directory."""
    require_commit(release)
    directory = (base.parent if "PYTEST_XDIST_WORKER" in os.environ else base) / f"released-{release}"
    folders = ["rafka"]
    if with_tests:
        directory = directory.with_suffix(".tests")
        folders += ["tests", "tools"]
    if not directory.exists():
        archive = subprocess.check_output(["git", "archive", release, *folders], cwd=ROOT)
        unpacked = Path(mkdtemp(dir=base))
        subprocess.run(["tar", "-x"], input=archive, cwd=unpacked, check=True)
        subprocess.run([sys.executable, "-m", "compileall", "-q", unpacked], check=True)
        with suppress(OSError):  # another worker was faster
            unpacked.rename(directory)
    return directory
