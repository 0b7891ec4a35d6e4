"""What the compiled build reuses from the one before. It needs a C compiler, so `make test-fast` runs it."""

import ctypes
import os
from pathlib import Path

import pytest

pytestmark = pytest.mark.skipif(os.environ.get("RAFKA_PURE") != "0", reason="`make test-fast` runs it")


def test_a_library_is_linked_again_only_after_an_interrupted_linker(tmp_path, monkeypatch):
    from setuptools import Distribution, Extension

    from tools.native.build import IncrementalBuild

    def built():
        command = IncrementalBuild(Distribution({"ext_modules": [Extension("answer", ["answer.c"])]}))
        command.ensure_finalized()
        command.run()
        return Path(command.get_ext_fullpath("answer")).resolve()

    def interrupted(command, extension):
        Path(command.get_ext_fullpath(extension.name)).write_bytes(b"half")
        raise InterruptedError

    monkeypatch.chdir(tmp_path)
    Path("answer.c").write_text("int answer(void) { return 42; }\n")
    linked = built().stat().st_mtime_ns
    assert built().stat().st_mtime_ns == linked
    with monkeypatch.context() as patch:
        patch.setattr(IncrementalBuild, "build_extension", interrupted)
        with pytest.raises(InterruptedError):
            built()
    assert ctypes.CDLL(str(built())).answer() == 42
