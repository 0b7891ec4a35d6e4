"""The choice between compiled modules and their sources."""

import os
import sys

import pytest

from rafka import compiled
from rafka.compiled import MANIFEST, SUFFIX, CompiledFinder, PureBuildRequired, checksum


@pytest.fixture
def source(tmp_path, monkeypatch):
    """The source of a module that has just been compiled."""
    monkeypatch.setattr(compiled, "ROOT", str(tmp_path))
    monkeypatch.setattr(compiled, "FOLDER", str(tmp_path))
    monkeypatch.setattr(sys, "meta_path", list(sys.meta_path))
    for switch in compiled.SWITCHES:
        monkeypatch.delenv(switch, raising=False)
    path = tmp_path / "hot.py"
    path.write_bytes(b"A = 1")
    os.utime(path, ns=(0, 0))
    (tmp_path / MANIFEST).write_text(f"hot\nhot.py 0 {checksum(b'A = 1')}")
    return path


def installed():
    finder = CompiledFinder()
    finder.install()
    assert (finder in sys.meta_path) == (finder.build == "compiled")
    return finder


def test_current_modules_are_used(source):
    finder = installed()
    assert finder.find_spec("hot").origin == str(source.with_suffix(SUFFIX))
    assert finder.find_spec("cold") is None
    with pytest.raises(PureBuildRequired, match="RAFKA_PURE=1"):
        finder.require_pure("a replay")


@pytest.mark.parametrize("change", [lambda path: path.write_bytes(b"A = 2"), os.unlink])
def test_a_changed_source_disables_them_until_it_is_restored(source, change):
    change(source)
    assert (installed().build, installed().reason) == ("pure", "hot.py has changed since the build")
    source.write_bytes(b"A = 1")
    assert installed().build == "compiled"


@pytest.mark.parametrize(("text", "build"), [("1", "pure"), ("0", "compiled"), ("", "compiled")])
def test_the_variable_chooses(source, monkeypatch, text, build):
    monkeypatch.setenv("RAFKA_PURE", text)
    assert installed().build == build


@pytest.mark.parametrize("content", [b"", b"hot\nhot.py", b"\xff"])
def test_a_damaged_manifest_is_named(source, content):
    source.with_name(MANIFEST).write_bytes(content)
    assert installed().build == "pure"
    assert MANIFEST in installed().reason
