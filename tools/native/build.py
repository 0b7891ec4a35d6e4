"""Compiles the broker's hot modules with mypyc: `python -m tools.native.build [--simulator | FOLDER]`.

The result goes to rafka/_native, where `rafka/compiled.py` finds it, or to FOLDER for a wheel. The expanded sources
and objects stay in build/, so that the next build compiles only what has changed. MYPYC_OPT_LEVEL replaces
the optimisation level of the modules, which is 1 because 2 takes twice as long; MAX_JOBS sets the number of compilers.
With --simulator, the build also has the modules in which a simulation spends its time.
"""

import argparse
import ctypes
import os
import re
import shutil
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import chdir
from hashlib import sha256
from importlib.metadata import version
from pathlib import Path

from mypyc.build import mypycify
from setuptools import Distribution, Extension
from setuptools.command.build_ext import build_ext
from setuptools.errors import CCompilerError, PlatformError

from rafka.compiled import FOLDER, MANIFEST, SUFFIX, checksum
from tools import build_speedups
from tools.native import structs, twins
from tools.native.expand import SUPPORT, UnsupportedSource, expand_all
from tools.native.modules import PATHS, SIMULATOR_PATHS

ROOT = Path(__file__).resolve().parents[2]
HERE = Path(__file__).parent
STAGE = ROOT / "build" / f"mypyc-{version('mypy')}{SUFFIX.rpartition('.')[0]}"
LIBRARIES = "linked"
RUNTIME = "rafka_runtime"
TYPED_BY = ("rafka/core/", "rafka/net/", "rafka/observe/", "rafka/io/")
"""The C code relies on the types and constants of interpreted modules in these packages."""
SIMULATOR_TYPED_BY = (*TYPED_BY, "rafka/client/", "rafka/sim/")
MYPY_SETTINGS = b"[mypy]\nfollow_imports = silent\nignore_missing_imports = True\n"
SHORTCUTS = ["shortcuts.c", "structs.c", "twins.c"]
"""C sources that join mypyc's runtime."""
ADVICE = "CONTRIBUTING.md says what compiled modules must avoid; tools/native/modules.py lists them."


class IncrementalBuild(build_ext):
    """Compiles the C files in parallel. Objects are kept by the hash of their input, and shared by the extensions."""

    def build_extensions(self) -> None:
        users = {source: one for one in self.extensions for source in one.sources}
        first, *rest = sorted(users, key=os.path.getsize)
        try:
            objects = {first: self._object(first, users[first])}
        except (CCompilerError, PlatformError) as error:
            sys.exit(
                f"{error}\nThe build needs a C compiler and Python's headers (Debian: gcc, python3-dev)."
            )
        rest.reverse()
        with ThreadPoolExecutor(int(os.environ.get("MAX_JOBS", "0")) or os.cpu_count()) as pool:
            objects.update(zip(rest, pool.map(self._object, rest, map(users.get, rest)), strict=True))
        for extension in self.extensions:
            extension.depends = extension.extra_objects = [objects[source] for source in extension.sources]
            extension.sources = []
            self._link(extension)

    def _link(self, extension: Extension) -> None:
        """Link a library unless it is up to date. An interrupted linker leaves a new file that does not load."""
        library = Path(self.get_ext_fullpath(extension.name))
        stamp = Path(f"{library}.complete")
        if not stamp.exists():
            library.unlink(missing_ok=True)
        stamp.unlink(missing_ok=True)
        self.build_extension(extension)
        stamp.touch()

    def _object(self, source: str, extension: Extension) -> str:
        headers = sorted(extension.depends) if Path(source).name.startswith("__native") else []
        options = [extension.extra_compile_args, os.environ.get("CC"), os.environ.get("CFLAGS")]
        content = b"".join(Path(one).read_bytes() for one in [source, *headers])
        digest = sha256(repr(options).encode() + content).hexdigest()
        (target,) = self.compiler.object_filenames([source], output_dir=self.build_temp)
        stamp = Path(f"{target}.sha256")
        if not stamp.exists() or stamp.read_text() != digest:
            stamp.unlink(missing_ok=True)
            self.compiler.compile(
                [source],
                output_dir=self.build_temp,
                include_dirs=extension.include_dirs,
                extra_postargs=extension.extra_compile_args,
            )
            stamp.write_text(digest)
        return target


def stage(sources: dict[str, bytes], paths: list[str], folder: Path) -> None:
    """Write the package to `folder`, with the modules at `paths` expanded. Unchanged files are not touched."""
    texts = {path: content.decode().replace("\r\n", "\n") for path, content in sources.items()}
    files = sources | {path: text.encode() for path, text in expand_all(texts, paths).items()}
    files[f"rafka/{SUPPORT}.py"] = (HERE / "support.py").read_bytes()
    files |= {name: (HERE / name).read_bytes() for name in ("shortcuts.c", "twins.c")}
    calls = structs.calls_in(b"".join(files[path] for path in paths).decode())
    files["structs.c"] = "\n".join([structs.PREAMBLE, *(one.definition() for one in calls)]).encode()
    files[f"rafka/{structs.STUB}.pyi"] = "".join(
        ["from typing import Any\n", *(one.stub() for one in calls)]
    ).encode()
    files["mypy.ini"] = MYPY_SETTINGS
    for old in folder.glob("rafka/**/*.py"):
        if old.relative_to(folder).as_posix() not in files:
            old.unlink()
    for name, content in files.items():
        path = folder / name
        if not path.exists() or path.read_bytes() != content:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)


def keep_out_of_cache(module: Path) -> None:
    """Make mypyc analyse a staged module again, although its source is unchanged.

    mypyc's cache forgets that a class is generic. A subclass in another module, such as the simulator's brokers, would
    then be compiled without room for its weak references, and crash the garbage collector.
    """
    with module.open("a", encoding="utf-8") as file:
        file.write(f"# {time.time_ns()}\n")


def tuned(source: str, finals: set[str]) -> str:
    """Write a faster copy of a module's C file, and return its path.

    It uses the shortcuts, takes positional arguments without a parser, and recognises final classes by one comparison.
    mypyc does the last only in a single library, so each `Event` argument would cost a call for each kind of event.
    """
    copy = Path(source).with_suffix(".tuned.c")
    code = re.sub(
        r"PyObject_TypeCheck(\(\w+, [*\w.]+___([A-Z][A-Za-z\d]*)\))",
        lambda check: f"Py_IS_TYPE{check[1]}" if check[2] in finals else check[0],
        Path(source).read_text("utf-8"),
    )
    parser = (
        r"CPyArg_ParseStackAndKeywords(?:NoArgs|OneArg|Simple)\(args, nargs, kwnames, &parser([, &\w]*)\)"
    )
    prototypes = [f"{one.declaration()};\n" for one in structs.calls_in(code)]
    parts = [(HERE / "shortcuts.h").read_text("utf-8"), *prototypes, re.sub(parser, _positional_first, code)]
    copy.write_text("".join(parts), "utf-8")
    return str(copy)


def _positional_first(parse: re.Match[str]) -> str:
    names = re.findall(r"\w+", parse[1])
    taken = "".join(f"{name} = args[{index}], " for index, name in enumerate(names))
    return f"(likely(nargs == {len(names)} && !kwnames) ? ({taken}1) : {parse[0]})"


def translate(paths: list[str]) -> list[Extension]:
    """Generate the C code: one library for each module, which includes the loader that mypyc keeps apart."""
    expanded = "".join(Path(path).read_text("utf-8") for path in paths)
    for call in structs.calls_in(expanded):
        call.register()
    twins.register()
    try:
        parts = mypycify(
            [*paths, f"rafka/{SUPPORT}.py"],
            opt_level=os.environ.get("MYPYC_OPT_LEVEL", "1"),
            debug_level="0",
            separate=True,
            include_runtime_files=False,
        )
    except SystemExit:
        sys.exit(f"mypyc refused the lines above. Does `make lint` pass?\n{ADVICE}")
    by_name = {one.name: one for one in parts}
    libraries = [one for one in parts if one.name.endswith("__mypyc")]
    finals = set(re.findall(rf"@{SUPPORT}.final\nclass (\w+)\({SUPPORT}.NativeValue", expanded))
    for library in libraries:
        library.sources = [tuned(one, finals) if "__native" in one else one for one in library.sources]
        library.name = library.name.removesuffix("__mypyc")
        # mypyc forgets the parts of its runtime that only unchanged modules need.
        runtime = map(str, Path("build").glob("*_ops.c"))
        library.sources = sorted({*library.sources, *by_name[library.name].sources, *runtime, *SHORTCUTS})
        # A newer compiler's warnings about generated code must not fail an installation.
        library.extra_compile_args = [one for one in library.extra_compile_args if one != "-Werror"]
        if sys.platform == "linux":
            library.extra_compile_args += ["-ffunction-sections", "-fdata-sections", "-fno-plt"]
            # GCC would fuse a multiplication and an addition on ARM, which rounds differently and changes a seed.
            library.extra_compile_args += ["-ffp-contract=off"]
            # Two segments instead of four: a broker maps eighty of these libraries at its start.
            library.extra_link_args = ["-Wl,--gc-sections", "-Wl,-z,noseparate-code"]
    return [shared_runtime(libraries), *libraries] if sys.platform == "linux" else libraries


def shared_runtime(libraries: list[Extension]) -> Extension:
    """Move mypyc's runtime into a library of its own. A copy in each module would cost a broker megabytes."""
    first = libraries[0]
    sources = [one for one in first.sources if all(one in library.sources for library in libraries)]
    for library in libraries:
        library.sources = [one for one in library.sources if one not in sources]
        library.extra_link_args += [f"{LIBRARIES}/{RUNTIME}{SUFFIX}", "-Wl,-rpath,$ORIGIN"]
    return Extension(
        RUNTIME,
        sources,
        include_dirs=first.include_dirs,
        extra_compile_args=[
            *first.extra_compile_args,
            "-O2",
            "-fvisibility=default",
            "-fno-semantic-interposition",
        ],
        extra_link_args=[f"-Wl,-soname,{RUNTIME}{SUFFIX}"],
    )


def install(libraries: dict[str, Path], sources: list[str], folder: Path) -> None:
    """Replace the build in `folder`. The manifest comes last, so an incomplete build is never used."""
    folder.mkdir(parents=True, exist_ok=True)
    for old in [*folder.glob(MANIFEST), *folder.glob(f"*{SUFFIX}")]:
        old.unlink()  # overwriting a library would crash the processes that use it
    for name, path in libraries.items():
        shutil.copy(path, folder / f"{name}{SUFFIX}")
    draft = folder / "manifest.tmp"
    draft.write_text("\n".join([" ".join(sorted(libraries.keys() - {RUNTIME})), *sources]), "utf-8")
    draft.replace(folder / MANIFEST)


def build(wheel_folder: Path | None, *, with_simulator: bool = False) -> None:
    paths, typed_by, stage_folder = PATHS, TYPED_BY, STAGE
    if with_simulator:
        paths, typed_by = [*PATHS, *SIMULATOR_PATHS], SIMULATOR_TYPED_BY
        # A module's C code depends on which other modules are compiled, so the two builds share no objects.
        stage_folder = STAGE.with_name(f"{STAGE.name}-simulator")
    times = {one.relative_to(ROOT).as_posix(): one.stat().st_mtime_ns for one in ROOT.glob("rafka/**/*.py")}
    sources = {path: (ROOT / path).read_bytes() for path in sorted(times)}
    stage(sources, paths, stage_folder)
    if with_simulator:
        keep_out_of_cache(stage_folder / "rafka/net/server.py")
    with chdir(stage_folder):
        extensions = translate(paths)
        command = IncrementalBuild(Distribution({"ext_modules": extensions}))
        command.build_lib = LIBRARIES
        command.ensure_finalized()
        command.run()
    libraries = {one.name: stage_folder / command.get_ext_fullpath(one.name) for one in extensions}
    for path in libraries.values():
        ctypes.CDLL(str(path))  # a missing symbol must fail the build, and not the broker
    # Installers do not keep the times of files, so every start of a wheel reads the sources that it watches.
    if wheel_folder:
        watched = dict.fromkeys(paths, -1)
    else:
        watched = {path: times[path] for path in sources if path.startswith(typed_by)}
    lines = [f"{path} {changed_ns} {checksum(sources[path])}" for path, changed_ns in watched.items()]
    install(libraries, lines, wheel_folder or Path(FOLDER))
    if not wheel_folder:  # tools/hatch_build.py adds the C module to a wheel
        build_speedups.build()
    print(f"compiled {len(paths)} modules")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("folder", nargs="?", type=Path, metavar="FOLDER", help="build for a wheel")
    choice.add_argument("--simulator", action="store_true", help="build for sweeps of the simulator")
    options = parser.parse_args()
    try:
        build(options.folder and options.folder.resolve(), with_simulator=options.simulator)
    except (UnsupportedSource, CCompilerError) as error:
        sys.exit(f"{error}\n{ADVICE}")


if __name__ == "__main__":
    main()
