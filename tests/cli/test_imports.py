"""The cache of bytecode, on a small package of its own that has the real `imports.py`."""

import os
import shutil
import subprocess
import sys
from importlib.util import cache_from_source
from pathlib import Path

import pytest

import rafka

PROGRAM = """
from rafka.cli.imports import load
top = load("rafka.top")
import rafka.parts.late
print(top.leaf.ANSWER, type(top.leaf.__loader__).__name__, top.leaf.__file__)
"""


@pytest.fixture
def root(tmp_path):
    package = tmp_path / "first" / "rafka"
    for folder in ("cli", "parts"):
        (package / folder).mkdir(parents=True)
    for name in ("compiled.py", "cli/imports.py"):
        shutil.copy(Path(rafka.__file__).parent / name, package / name)
    for name in ("__init__.py", "cli/__init__.py", "parts/__init__.py", "parts/late.py"):
        (package / name).touch()
    (package / "top.py").write_text("from rafka.parts import leaf")
    (package / "parts/leaf.py").write_text("ANSWER = 1")
    return package.parent


def started(root, *options):
    """Return the answer that a process finds, and whether it came from the cache."""
    variables = {name: text for name, text in os.environ.items() if not name.startswith("PYTHON")}
    command = [sys.executable, "-S", "-W", "error", *options, "-c", PROGRAM]
    output = subprocess.check_output(command, cwd=root, env=variables, text=True, timeout=60)
    answer, loader, source = output.strip().split(maxsplit=2)
    assert Path(source).samefile(root / "rafka/parts/leaf.py")
    return int(answer), loader == "CacheLoader"


def caches(root):
    return list(root.glob("__pycache__/rafka.top-*"))


def test_the_second_start_reads_the_cache_until_a_source_changes(root):
    assert started(root) == (1, False)
    (cache,) = caches(root)
    written = cache.stat().st_ino
    assert started(root) == (1, True)
    assert cache.stat().st_ino == written
    (root / "rafka/parts/leaf.py").write_text("ANSWER = 22")
    assert [started(root), started(root)] == [(22, False), (22, True)]


def test_the_package_gains_only_files_that_pip_uninstalls(root):
    started(root)
    sources = set(root.glob("rafka/**/*.py"))
    removed = sources | {Path(cache_from_source(one)) for one in sources}
    assert caches(root)
    assert {one for one in root.glob("rafka/**/*") if one.is_file()} <= removed


def test_a_copied_installation_imports_its_own_files(root):
    started(root)
    assert started(shutil.copytree(root, root.with_name("second"))) == (1, False)


@pytest.mark.parametrize("kept", [0, -20])
def test_a_torn_cache_is_replaced(root, kept):
    started(root)
    (cache,) = caches(root)
    cache.write_bytes(cache.read_bytes()[:kept])
    assert [started(root), started(root)] == [(1, False), (1, True)]


def test_a_start_needs_no_cache(root):
    assert started(root, "-B") == (1, False)
    (root / "__pycache__").touch(exist_ok=False)  # nothing can be written below a file
    assert started(root) == (1, False)
