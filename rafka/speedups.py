"""Replaces a few loops over bytes with their twins in the optional C module, `_speedups.c`.

The C module is built when Rafka is installed on a machine with a C compiler. Its functions make no decisions, and
return exactly what the Python functions of the same names return, so a broker gives the same answers without it.
See docs/decisions/0131.
"""

import os
import sys
from collections.abc import Callable
from importlib import import_module
from types import ModuleType
from typing import Any, Final, TypeVar, cast

F = TypeVar("F", bound=Callable[..., Any])

VERSION: Final = 4
"""Rises when a function changes, here and in `_speedups.c`, so that a module from an earlier checkout is not used."""
PYTHON_TWINS: Final[dict[str, Callable[..., Any]]] = {}
"""The Python functions that have a twin in C, by name."""


def _load() -> tuple[ModuleType | None, str]:
    """Return the C module, or None and the reason why this process does not use it."""
    if os.environ.get("RAFKA_PURE", "") not in ("", "0"):
        return None, "RAFKA_PURE is set"
    if "t" in getattr(
        sys, "abiflags", ""
    ):  # it would load a library that another Python has built, and crash
        return None, "this Python is free-threaded"
    try:
        module = import_module("rafka._speedups")
    except ModuleNotFoundError:
        return None, "it was not built; that needs a C compiler and Python's headers"
    except ImportError as error:
        return None, f"it cannot be loaded: {error}"
    if module.VERSION != VERSION:
        return None, "it was built from another version of Rafka"
    return module, ""


MODULE, REASON = _load()
"""The C module that this process uses. If it is None, REASON says why."""


def status() -> str:
    """Return a line for the user that says whether the C module is in use."""
    return f"C module: not in use ({REASON})" if MODULE is None else "C module: in use"


def has_c_twin(function: F) -> F:
    """Replace a function with its twin, if the C module is in use."""
    PYTHON_TWINS[function.__name__] = function
    return function if MODULE is None else cast("F", getattr(MODULE, function.__name__))
