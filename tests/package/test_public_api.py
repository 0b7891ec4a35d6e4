"""The public Python API: `__all__` declares it, and the manual imports nothing else."""

from importlib import import_module

import pytest

from tests.docs.pages import ROOT, imports_in
from tools.public_api import PUBLIC


@pytest.mark.parametrize("name", PUBLIC)
def test_a_public_module_has_what_it_declares(name):
    module = import_module(name)
    assert [one for one in module.__all__ if not hasattr(module, one)] == []


def test_the_manual_imports_only_declared_names():
    pages = [ROOT / "README.md", *(ROOT / "docs").rglob("*.md")]
    undeclared = {
        f"{module}.{name}"
        for module, name in imports_in("\n".join(page.read_text("utf-8") for page in pages))
        if f"{module}.{name}" not in PUBLIC
        and (module not in PUBLIC or name not in import_module(module).__all__)
    }
    # Two examples go below the API on purpose: one plants a bug, and one drives a client's machine by hand.
    assert undeclared == {
        "rafka.core.log.writer",
        *(f"rafka.core.types.{name}" for name in ("MonoNs", "Now", "WallMs")),
    }
