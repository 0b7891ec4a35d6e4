"""The examples of docs/testing/testing-http.md, each under its own test runner. They start `rafka run --testing` themselves."""

import os
import shutil
import sys
from pathlib import Path

import pytest

from tests.docs.pages import ROOT, blocks
from tests.jvm.support import FLAGS, compiled, jars
from tests.matrix.support import HERE, MARKS, go_program, js_program, needs, run_tool

pytestmark = MARKS


@pytest.fixture(autouse=True)
def rafka_on_the_path(tmp_path_factory, monkeypatch):
    """An example must stop its broker in a way that removes the data."""
    place = tmp_path_factory.mktemp("rafka")
    command = place / "rafka"
    command.write_text(
        f'#!/bin/sh\nTMPDIR="{place}" PYTHONPATH="{ROOT}" exec "{sys.executable}" -m rafka "$@"\n', "utf-8"
    )
    command.chmod(0o755)
    monkeypatch.setenv("PATH", str(place), prepend=os.pathsep)
    yield
    assert list(place.iterdir()) == [command]


def saved(language, path):
    (code,) = [
        block.code for block in blocks(ROOT / "docs/testing/testing-http.md") if block.kind == language
    ]
    path.write_text(code, "utf-8")
    return path


def output_of(command, directory):
    done = run_tool(command, directory)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


@pytest.mark.long
@needs("java", "javac", "mvn")
def test_junit(tmp_path):
    classes = compiled("junit", saved("java", tmp_path / "OrdersTest.java"))
    java = ["java", *FLAGS, "-cp", f"{classes}{os.pathsep}{jars('junit')}/*"]
    launcher = ["org.junit.platform.console.ConsoleLauncher", "execute", "--select-class", "OrdersTest"]
    assert " 1 tests successful" in output_of([*java, *launcher], tmp_path)


@pytest.mark.long
@needs("node", "npm")
def test_jest(tmp_path):
    saved("js", tmp_path / "orders.test.js")
    (tmp_path / "node_modules").symlink_to(Path(js_program("recipes")).with_name("node_modules"))
    settings = '{"transform": {}, "watchman": false, "cacheDirectory": "cache"}'
    jest = ["node", "node_modules/jest/bin/jest.js", "--no-color", "--config", settings]
    assert "Tests:       1 passed, 1 total" in output_of(jest, tmp_path)


@pytest.mark.long
@needs("go")
def test_go(tmp_path):
    saved("go", tmp_path / "orders_test.go")
    for name in ("go.mod", "go.sum"):
        shutil.copy(HERE / "go" / name, tmp_path)
    go_program()  # it has the same libraries, which two workers would otherwise compile at once
    assert "--- PASS: Test" in output_of(
        ["go", "test", "-mod=readonly", "-vet=off", "-count=1", "-v"], tmp_path
    )
