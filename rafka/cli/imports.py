"""Imports a command or the broker without garbage collections."""

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from types import ModuleType


def load(module: str) -> ModuleType:
    """Import a module that brings in many others, as cheaply as possible."""
    if module in sys.modules:
        return sys.modules[module]
    with without_collections():
        return import_module(module)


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
