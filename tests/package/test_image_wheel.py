"""Which build of Rafka tools/build_image.py puts into an image."""

import subprocess

import pytest

from tools import build_image


@pytest.fixture
def attempts(monkeypatch):
    """The values of RAFKA_COMPILE with which a wheel is built, on a machine whose compiler fails."""
    values = []

    def run(command, env, check):
        values.append(env["RAFKA_COMPILE"])
        if env["RAFKA_COMPILE"] == "1":
            raise subprocess.CalledProcessError(1, command)

    monkeypatch.setattr(subprocess, "run", run)
    monkeypatch.setenv("RAFKA_COMPILE", "")
    return values


def test_a_failed_compilation_gives_the_pure_build_and_says_so(attempts, monkeypatch, tmp_path, capsys):
    monkeypatch.setattr(build_image, "can_compile", lambda: True)
    build_image.build_fastest_wheel(tmp_path)
    assert attempts == ["1", "0"]
    assert "warning: the compilation failed" in capsys.readouterr().err


def test_a_machine_without_a_compiler_gets_the_pure_build(attempts, monkeypatch, tmp_path):
    monkeypatch.setenv("CC", "no-such-compiler")
    build_image.build_fastest_wheel(tmp_path)
    assert attempts == ["0"]


def test_a_compiled_build_that_was_asked_for_is_not_replaced(attempts, monkeypatch, tmp_path):
    monkeypatch.setenv("RAFKA_COMPILE", "1")
    with pytest.raises(subprocess.CalledProcessError):
        build_image.build_fastest_wheel(tmp_path)
    assert attempts == ["1"]
