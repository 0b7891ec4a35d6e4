"""When the C module is built and used, in a checkout with one small hot function."""

import os
import shutil
import sys
import sysconfig
from types import SimpleNamespace

import pytest

from rafka.compiled import LIBRARY_NAME, MANIFEST_NAME
from tests.speedups.trees import build, python, run, small_tree
from tools import build_speedups
from tools.source_tree import ROOT

COMPILING = "compiling Rafka's C module; this usually takes less than a minute\n"
WITHOUT = "Rafka will run without its C module, and use more CPU time: "
CODE = "from rafka.speedups import hot\n@hot\ndef answer() -> int:\n    return 1\n"


@pytest.fixture(scope="module")
def built(tmp_path_factory):
    tree = small_tree(tmp_path_factory.mktemp("built"), CODE)
    shutil.copy(ROOT / "Makefile", tree)
    launcher = tree / ".venv/bin/python"
    launcher.parent.mkdir(parents=True)
    launcher.write_text(f'#!/bin/sh\nexec "{sys.executable}" "$@"\n')
    launcher.chmod(0o755)
    assert make(tree) == COMPILING
    return tree


@pytest.fixture
def checkout(built, tmp_path):
    return shutil.copytree(built, tmp_path / "checkout")


def make(checkout, **variables):
    """Run `make setup` as if the packages were installed, and return its standard error."""
    process = run(checkout, "make", "--silent", "--old-file", ".venv/.ready", "setup", **variables)
    assert (process.returncode, process.stdout) == (0, ""), process.stderr
    return process.stderr


def answer_and_reason(checkout, **variables):
    code = (
        "from rafka import speedups; from rafka.core.sample import answer; print(answer(), speedups.REASON)"
    )
    return python(checkout, "-B", "-c", code, **variables).stdout.strip()


def test_a_changed_source_runs_as_python_until_it_is_compiled_into_a_new_file(checkout):
    with (checkout / "rafka" / LIBRARY_NAME).open("rb") as in_use:
        first_build = in_use.read()
        (checkout / "rafka/core/sample.py").write_text(CODE.replace("1", "2"))
        assert answer_and_reason(checkout) == "2 rafka/core/sample.py has changed since the build"
        assert make(checkout) == COMPILING
        assert answer_and_reason(checkout) == "2"
        in_use.seek(0)
        assert in_use.read() == first_build


@pytest.mark.parametrize(
    ("path", "addition", "output"),
    [
        ("rafka/core/sample.py", "", ""),
        ("rafka/core/sample.py", "def cold(): ...\n", ""),
        ("tools/speedups/library.py", "# a comment\n", ""),
        ("tools/speedups/support.h", "static int unused;\n", COMPILING),
        ("rafka/core/new.py", CODE, COMPILING),
    ],
)
def test_only_a_changed_translation_is_compiled(checkout, path, addition, output):
    with (checkout / path).open("a") as file:
        file.write(addition)
    assert make(checkout) == output
    assert answer_and_reason(checkout) == "1"


@pytest.mark.parametrize(
    ("name", "content"),
    [(LIBRARY_NAME, b"text"), (MANIFEST_NAME, b"\xff"), (MANIFEST_NAME, b"a b"), (MANIFEST_NAME, b"")],
)
def test_a_damaged_build_is_not_used_and_is_repaired(checkout, name, content):
    (checkout / "rafka" / name).write_bytes(content)
    assert answer_and_reason(checkout).startswith("1 it cannot be loaded")
    make(checkout)
    assert answer_and_reason(checkout) == "1"


def test_the_library_of_an_older_version_is_removed(checkout):
    (stale := checkout / "rafka/_speedups.abi3.so").touch()
    make(checkout)
    assert not stale.exists()


@pytest.mark.parametrize(("text", "expected"), [("1", "1 RAFKA_PURE is set"), ("0", "1")])
def test_the_variable_chooses_the_build(built, text, expected):
    assert answer_and_reason(built, RAFKA_PURE=text) == expected


@pytest.mark.parametrize(
    ("options", "variables", "reason"),
    [
        ([], {"CC": "", "PATH": ""}, "there is no C compiler"),
        ([], {"CC": "absent-cc -m64"}, "the C compiler that CC names, absent-cc, is not installed"),
        ([], {"CC": "false"}, "false failed: exit code 1"),
        ([], {"CC": "true"}, "loading the library failed"),
        (["-S"], {}, "Cython is not installed"),
    ],
)
def test_a_missing_tool_is_named_and_is_an_error_only_on_request(checkout, options, variables, reason):
    (checkout / "rafka/core/sample.py").write_text(CODE.replace("1", "2"))
    words = [*options, "-m", "tools.build_speedups"]
    (line,) = python(checkout, *words, **variables).stderr.removeprefix(COMPILING).splitlines()
    assert line.startswith(WITHOUT + reason)
    assert answer_and_reason(checkout).startswith("2 it was not built")
    assert python(checkout, *words, RAFKA_COMPILE="0", **variables).stderr == ""
    insisting = run(checkout, sys.executable, *words, RAFKA_COMPILE="1", **variables)
    assert insisting.returncode == 1
    assert reason in insisting.stderr


def test_missing_headers_are_named(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(sysconfig, "get_path", lambda _: str(tmp_path))
    assert not build_speedups.build(tmp_path)
    assert f"Python's headers are not in {tmp_path}" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("patch", "reason"),
    [
        ((sysconfig, "get_config_var", {"Py_GIL_DISABLED": 1}.get), "free-threaded"),
        ((sys, "maxsize", 2**31 - 1), "64-bit"),
        ((sys, "byteorder", "big"), "little-endian"),
    ],
)
def test_an_unsupported_platform_never_fails_an_installation(patch, reason, tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(*patch)
    assert not build_speedups.can_compile()
    assert not build_speedups.build(tmp_path, is_required=True)
    assert reason in capsys.readouterr().err


def test_a_class_that_would_lose_a_value_or_a_base_is_refused(checkout):
    classes = {
        "must be a ClassVar": "Valued:\n    limit: int = 5",
        "cannot derive from": "Derived(Exception): ...",
    }
    for number, text in enumerate(classes.values()):
        (checkout / f"rafka/core/class{number}.py").write_text(f"{CODE}@hot\nclass {text}\n")
    build(checkout)
    for number, message in enumerate(classes):
        assert message in run(checkout, sys.executable, "-c", f"import rafka.core.class{number}").stderr


@pytest.mark.parametrize("obstacle", ["noexec", "another processor"])
def test_a_library_is_not_refused_where_none_could_be_loaded(obstacle, tmp_path, monkeypatch):
    library = tmp_path / LIBRARY_NAME
    library.write_bytes(b"no library for this machine")
    with pytest.raises(build_speedups.BuildError):
        build_speedups._check_loads(library)
    if obstacle == "noexec":
        monkeypatch.setattr(os, "ST_NOEXEC", 8, raising=False)
        monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(f_flag=8))
    else:
        build_speedups.find_headers()  # sysconfig must load its data for the real platform
        monkeypatch.setattr(sys, "platform", "darwin")
        monkeypatch.setenv("ARCHFLAGS", "-arch other")
        assert "-arch other" in " ".join(build_speedups._compiler_command(()))
    build_speedups._check_loads(library)
