"""The public Python API: `__all__` declares it, and it still offers what each release did."""

import ast
import re
import subprocess
from functools import cache
from importlib import import_module

import griffe
import pytest

from tests.cli.process import ROOT
from tests.releases import FIRST, RELEASES, require_commit, source_of
from tools.public_api import PUBLIC

CHANGED_BY_SECOND = [
    "rafka.sim.run.Run:scene: Public object was removed",  # the first release did not document `Run`
    "rafka.testing.Broker:records: Parameter default was changed",  # from partition 0 to all partitions
]
"""Where the first two releases differ from each other. The checkout agrees with the second."""
IMPORT = re.compile(r"^ *from (rafka[\w.]*) import (\([^)]*\)|[\w, ]+)", re.MULTILINE)


def imports_in_manual(commit=None):
    """Each module and name that the manual imports, at a commit or in the checkout."""
    if commit:
        require_commit(commit)
        command = ["git", "grep", "-h", "", commit, "--", "README.md", "docs", "examples"]
        text = subprocess.check_output(command, cwd=ROOT, text=True, errors="replace")
    else:  # without git, which a source archive lacks
        paths = [ROOT / "README.md", *(ROOT / "docs").rglob("*"), *(ROOT / "examples").rglob("*")]
        text = "\n".join(path.read_text("utf-8") for path in paths if path.suffix in (".md", ".py"))
    return {
        (module, alias.name)
        for module, names in IMPORT.findall(text)
        for alias in ast.parse(f"from _ import {names}").body[0].names
    }


@cache
def package_in(place, name="rafka"):
    return griffe.load(name, search_paths=[place], try_relative_path=False, allow_inspection=False)


def definition(member):
    return member.final_target if member.is_alias else member


def comparable(module, names):
    """These names' functions and attributes, and those of their classes, as one flat module.

    griffe compares nothing that has moved and is imported where it was, so it gets the definitions themselves.
    """
    flat = griffe.Module("api")

    def add(name, member):
        found = definition(member)
        if found.is_class:
            flat.members[name] = griffe.Class(name, parent=flat)
            for inner, value in found.all_members.items():
                if not inner.startswith("_") or inner == "__init__":
                    add(f"{name}:{inner}", value)
        elif found.is_function:
            flat.members[name] = griffe.Function(name, parameters=found.parameters, parent=flat)
        else:
            flat.members[name] = griffe.Attribute(name, parent=flat)
        flat.members[name].public = True

    for name in sorted(set(names) & set(module.members)):
        add(name, module.members[name])
    return flat


def breaks(old, new, names):
    found = griffe.find_breaking_changes(comparable(old, names), comparable(new, names))
    return [f"{old.path}.{one.obj.name}: {one.kind.value}" for one in found]


@pytest.mark.parametrize("name", PUBLIC)
def test_a_public_module_has_what_it_declares(name):
    module = import_module(name)
    assert [one for one in module.__all__ if not hasattr(module, one)] == []


def test_the_manual_imports_only_declared_names():
    undeclared = {
        f"{module}.{name}"
        for module, name in imports_in_manual()
        if f"{module}.{name}" not in PUBLIC
        and (module not in PUBLIC or name not in import_module(module).__all__)
    }
    # Two examples go below the API on purpose: one plants a bug, and one drives a client's machine by hand.
    assert undeclared == {
        "rafka.core.log.writer",
        *(f"rafka.core.types.{name}" for name in ("MonoNs", "Now", "WallMs")),
    }


@pytest.mark.parametrize("release", RELEASES)
def test_the_imports_of_a_released_manual_work(release):
    # The first manual's planted bug replaced a private method of this class, which the second release removed.
    shown = imports_in_manual(release) - {("rafka.core.log.append", "Appender")}
    assert len(shown) > 10
    for module, name in sorted(shown):
        assert hasattr(__import__(module, fromlist=[name]), name), (module, name)


# The newest release comes first, because its API includes those of the earlier ones.
@pytest.mark.sampled("release")
@pytest.mark.parametrize("release", RELEASES[::-1])
def test_the_api_of_a_release_is_kept(release, tmp_path_factory):
    released, current = package_in(source_of(release, tmp_path_factory.getbasetemp())), package_in(ROOT)
    found, compared = [], 0
    for name in PUBLIC:
        path = name.removeprefix("rafka.")
        try:
            old = released[path]
        except KeyError:
            continue  # newer than the release
        names = [str(one) for one in old.exports or current[path].exports]  # the release may not declare them
        found += breaks(old, current[path], names)
        compared += len(names)
    assert compared > 30
    assert found == (CHANGED_BY_SECOND if release == FIRST else []), "\n".join(found)


def test_a_break_is_found_in_a_class_that_has_moved(tmp_path):
    files = {
        "old/kit/__init__.py": "class A:\n def f(self, x, y=1): ...\n def g(self): ...\ndef h(): ...",
        "new/kit/__init__.py": "from kit.a import A",
        "new/kit/a.py": "class Base:\n def f(self, x): ...\nclass A(Base): ...",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    old, new = (package_in(tmp_path / side, "kit") for side in ("old", "new"))
    assert breaks(old, new, ["A", "h"]) == [
        "kit.A:f: Parameter was removed",
        "kit.A:g: Public object was removed",
        "kit.h: Public object was removed",
    ]
