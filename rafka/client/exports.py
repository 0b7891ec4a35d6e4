"""Lazy exports for a package: importing one of its modules must not import all the others."""

from collections.abc import Callable, Mapping
from importlib import import_module


def lazy_exports(package: str, modules: Mapping[str, str]) -> Callable[[str], object]:
    """Return a package's `__getattr__`, which imports a submodule when one of its names is first used.

    `modules` has the exported names of each submodule, separated by spaces. An entry of the form
    `Exported=Original` exports under another name.
    """

    def export(name: str) -> object:
        for module, entries in modules.items():
            for entry in entries.split():
                exported, _, original = entry.partition("=")
                if exported == name:
                    return getattr(import_module(f"{package}.{module}"), original or name)
        raise AttributeError(f"module {package!r} has no attribute {name!r}")

    return export
