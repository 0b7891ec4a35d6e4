"""Imports a command or the broker quickly: without garbage collections, and from one file of bytecode.

Finding and reading a module's own `.pyc` costs about as much as running it, and a broker imports three hundred. A cache
therefore holds the code of all of Rafka's modules that one import brings in. It is treated like a `.pyc`: it is written
by the first process that may, and is ignored once a source has another time or size. Other import hooks, such as that
of the compiled build, come first.

The caches live in the `__pycache__` beside the package. pip does not remove them, so inside the package they would keep
its folder, which Python would import as an empty namespace.
"""

# pathlib is slow to import.
# ruff: noqa: PTH103, PTH105, PTH108, PTH116, PTH118, PTH120, PTH123

import gc
import marshal
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import MAGIC_NUMBER, cache_from_source
from mmap import ACCESS_READ, mmap
from types import CodeType, ModuleType

from rafka.compiled import ROOT

SourceStamp = tuple[int, int]
"""A source's time of change in whole seconds, which archives and container images keep, and its size."""
CacheEntry = tuple[str, SourceStamp, str | None, CodeType]
"""The path of a source, its stamp, the path of its `.pyc`, and its code."""


def load(module: str) -> ModuleType:
    """Import a module that brings in many others, as cheaply as possible."""
    if module in sys.modules:
        return sys.modules[module]
    with without_collections(), _cached(module):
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


@contextmanager
def _cached(name: str) -> Iterator[None]:
    """Serve the block's imports from the cache of that name. Afterwards, add the modules that it lacked."""
    path = cache_from_source(os.path.join(ROOT, f"{name}-imports.py"))
    finder = CacheFinder(_read(path))
    position = sys.meta_path.index(PathFinder)
    # The list is replaced, not changed: another thread may be going through it.
    sys.meta_path = [*sys.meta_path[:position], finder, *sys.meta_path[position:]]
    try:
        yield
    finally:
        sys.meta_path = [other for other in sys.meta_path if other is not finder]
    if finder.missed and not sys.dont_write_bytecode:
        with suppress(OSError):
            _write(path, finder.missed)


class CacheFinder:
    """The import hook that serves modules from one cache."""

    def __init__(self, entries: dict[str, CacheEntry]) -> None:
        self._entries = entries
        self.missed: list[str] = []
        """The modules of Rafka that were imported although the cache lacks them."""

    def find_spec(self, name: str, _path: object = None, _target: object = None, /) -> ModuleSpec | None:
        """Locate a cached module; None leaves any other to the usual finder."""
        if name not in self._entries:
            if name.startswith("rafka."):
                self.missed.append(name)
            return None
        source, _, pyc, code = self._entries.pop(name)
        spec = ModuleSpec(name, CacheLoader(name, source, code), origin=source)
        spec.has_location, spec.cached = True, pyc
        if source.endswith(f"{os.sep}__init__.py"):
            spec.submodule_search_locations = [os.path.dirname(source)]
        return spec


class CacheLoader(SourceFileLoader):
    """A source file loader that uses the cached code for the module's first import."""

    def __init__(self, name: str, source: str, code: CodeType) -> None:
        super().__init__(name, source)
        self._code: CodeType | None = code

    def get_code(self, fullname: str) -> CodeType | None:
        """Return the cached code once, and drop the reference to it. Later calls load the code in the usual way."""
        code, self._code = self._code, None
        return code or super().get_code(fullname)


def _read(path: str) -> dict[str, CacheEntry]:
    """Return a cache's entries; none if it is missing, damaged or outdated."""
    with (
        suppress(OSError, EOFError, ValueError, TypeError),
        open(path, "rb", buffering=0) as file,
        mmap(file.fileno(), 0, access=ACCESS_READ) as content,  # a copy would cost hundreds of page faults
    ):
        header = _header()
        if content[: len(header)] == header:
            entries: dict[str, CacheEntry] = marshal.loads(memoryview(content)[len(header) :])  # noqa: S302 – as any .pyc
            if all(_stamp_of(source) == stamp for source, stamp, _, _ in entries.values()):
                return entries
    return {}


def _write(path: str, names: list[str]) -> None:
    """Add imported modules to a cache, which is replaced atomically. Raises OSError."""
    specs = [getattr(sys.modules.get(name), "__spec__", None) for name in names]
    loaded = [(spec, spec.loader) for spec in specs if spec and isinstance(spec.loader, SourceFileLoader)]
    if not loaded:
        return
    os.makedirs(os.path.dirname(path), exist_ok=True)
    draft = f"{path}.{os.getpid()}"
    try:
        with open(draft, "xb") as file:  # first, so that a read-only installation does no more
            entries = _read(path)
            for spec, loader in loaded:
                stamp, code = _stamp_of(loader.path), loader.get_code(spec.name)
                assert code is not None
                entries[spec.name] = loader.path, stamp, spec.cached, code
            file.write(_header() + marshal.dumps(entries))
        os.replace(draft, path)
    finally:
        with suppress(FileNotFoundError):
            os.unlink(draft)


def _header() -> bytes:
    """Return the bytes that a cache must begin with.

    They include the installation's path, since the entries in a copied installation would name the original's
    files.
    """
    return MAGIC_NUMBER + os.fsencode(ROOT) + b"\0"


def _stamp_of(source: str) -> SourceStamp:
    status = os.stat(source)
    return int(status.st_mtime), status.st_size
