"""The previous release, whose source tests take from the git history."""

import os
import subprocess
import sys
from contextlib import suppress
from functools import cache
from pathlib import Path
from tempfile import mkdtemp

import pytest

from rafka.core.metadata.features import PREVIOUS_COMMIT

ROOT = Path(__file__).parents[1]
PREVIOUS = PREVIOUS_COMMIT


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
