"""Imports a command or the broker quickly: without garbage collections, and without searching for its files."""

import gc
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import ModuleType


def load(module: str) -> ModuleType:
    """Import a module that brings in many others, as cheaply as possible."""
    if module in sys.modules:
        return sys.modules[module]
    if _SourceFinder not in sys.meta_path:
        sys.meta_path.insert(sys.meta_path.index(PathFinder), _SourceFinder)
    with without_collections():
        return import_module(module)


class _SourceFinder:
    """Finds Rafka's plain modules by their names. Python's general search takes a twentieth of a broker's start."""

    @staticmethod
    def find_spec(name: str, folders: Sequence[str] | None, _target: object = None, /) -> ModuleSpec | None:
        if not folders or not name.startswith("rafka."):
            return None
        source = f"{folders[0]}{os.sep}{name.rpartition('.')[2]}.py"
        if not os.access(source, os.F_OK):  # a package, or the C module
            return None
        spec = ModuleSpec(name, SourceFileLoader(name, source), origin=source)
        spec.has_location = True
        return spec


@contextmanager
def without_collections() -> Iterator[None]:
    """Keep the garbage collector off during imports: it would find nothing, and take a fifth of the time."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if not gc.get_freeze_count():  # this call walks all frozen objects
            gc.freeze()  # these two move the new objects to the oldest generation, without scanning them
            gc.unfreeze()
        if was_enabled:
            gc.enable()
