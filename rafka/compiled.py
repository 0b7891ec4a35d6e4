"""Chooses between the modules that mypyc has compiled to C and their Python sources; see docs/decisions/0038.

Compiled modules call each other directly, so a process uses all of them (the "compiled" build) or none (the "pure"
build). It uses none if a source has changed since the build, or if RAFKA_PURE or RAFKA_INTERPRETED is set.
RAFKA_PURE also switches off the C module (`speedups.py`), which either build can use.
"""

import os
import sys
from importlib.machinery import EXTENSION_SUFFIXES, ExtensionFileLoader, ModuleSpec

ROOT = os.path.dirname(os.path.dirname(__file__))
FOLDER = os.path.join(ROOT, "rafka", "_native")
SUFFIX = EXTENSION_SUFFIXES[0]
MANIFEST = f"manifest{SUFFIX.rpartition('.')[0]}.txt"
"""The names of the compiled modules, then a line for each source: path, time of its last change, checksum."""
LIBRARY_NAME = f"_speedups{SUFFIX}"
MANIFEST_NAME = f"{LIBRARY_NAME.rpartition('.')[0]}.txt"
SWITCHES = ("RAFKA_PURE", "RAFKA_INTERPRETED")
"""The environment variables that switch the compiled modules off."""
SIMULATOR = "rafka.sim.world.world"
"""A module that is compiled only in the larger build, which speeds up runs of the simulator over many seeds."""


class PureBuildRequired(RuntimeError):
    """The work patches or unpickles classes, which compiled modules do not allow."""


class CompiledFinder:
    """The import hook that loads the compiled modules in place of their sources.

    `modules` names the compiled modules in use. If compiled modules exist but are not used, `reason` says why.
    """

    def __init__(self) -> None:
        self.modules: frozenset[str] = frozenset()
        self.reason = ""

    def __str__(self) -> str:
        if SIMULATOR in self.modules:
            return f"{self.build} (with the simulator)"
        return f"{self.build} ({self.reason})" if self.reason else self.build

    @property
    def build(self) -> str:
        """The name of the build that this process runs."""
        return "compiled" if self.modules else "pure"

    def install(self) -> None:
        """Use the compiled modules, if this interpreter has current ones."""
        try:
            with open(os.path.join(FOLDER, MANIFEST), encoding="utf-8") as file:
                modules, *sources = file.read().splitlines()
            if switches := [name for name in SWITCHES if os.environ.get(name, "") not in ("", "0")]:
                self.reason = f"{switches[0]} is set"
            elif changed := first_changed(sources):
                self.reason = f"{changed} has changed since the build"
            else:
                self.modules = frozenset(modules.split())
                sys.meta_path.insert(0, self)
        except (FileNotFoundError, NotADirectoryError):
            return
        except (OSError, ValueError) as error:
            self.reason = f"{MANIFEST} is unreadable: {error}"

    def find_spec(self, name: str, _path: object = None, _target: object = None, /) -> ModuleSpec | None:
        """Locate a compiled module; None leaves any other to the usual finders."""
        module = name.removesuffix("__mypyc")  # one file holds a module and mypyc's table of its C functions
        if module not in self.modules:
            return None
        path = os.path.join(FOLDER, module + SUFFIX)
        spec = ModuleSpec(name, ExtensionFileLoader(name, path), origin=path)
        spec.has_location = True
        return spec

    def require_pure(self, purpose: str) -> None:
        """Raise PureBuildRequired if compiled modules are in use. The command line then restarts without them."""
        if self.modules:
            raise PureBuildRequired(f"{purpose} does not work with compiled modules: set RAFKA_PURE=1")


def read_manifest() -> list[str]:
    """Return the lines of the C module's manifest. Raises OSError or ValueError."""
    with open(os.path.join(ROOT, "rafka", MANIFEST_NAME), encoding="utf-8") as manifest:
        return manifest.read().splitlines()


def checksum(content: bytes) -> str:
    """Return the manifest's checksum of a source."""
    from binascii import crc32

    return f"{crc32(content):08x}"


def first_changed(sources: list[str]) -> str | None:
    """Return the path of the first source that has changed since the build, given the manifest's lines about
    sources.

    A file is read only if its modification time differs, which keeps the start of a process fast.
    """
    for line in sources:
        name, changed_ns, expected = line.split()
        try:
            if os.stat(f"{ROOT}/{name}").st_mtime_ns != int(changed_ns):
                with open(f"{ROOT}/{name}", "rb", buffering=0) as file:
                    if checksum(file.read()) != expected:
                        return name
        except FileNotFoundError:
            return name
    return None


FINDER = CompiledFinder()
