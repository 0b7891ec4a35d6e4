"""Builds the optional C module from the code that is marked `@hot`: `python -m tools.build_speedups [FOLDER]`.

The library goes into the package, or to FOLDER for a wheel. Where it cannot be built, the script says why in one line
and succeeds all the same, because Rafka works without the module. CC and CFLAGS have their usual meaning. The script
needs only Cython, so it runs before Rafka's dependencies are installed.
"""

import argparse
import os
import re
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Sequence
from pathlib import Path

from rafka.compiled import SUFFIX, checksum, first_changed
from tools.speedups.library import Translation, translate

ROOT = Path(__file__).resolve().parents[1]
TRANSLATOR = ROOT / "tools" / "speedups"
LIBRARY_NAME = f"_speedups{SUFFIX}"
C_FLAGS = (
    "-O1",
    "-DNDEBUG",
    "-DCYTHON_USE_TYPE_SPECS=1",
    "-shared",
    "-fPIC",
    "-fwrapv",
    "-fvisibility=hidden",
    "-w",
)
"""They come after CFLAGS, which may be meant for other packages. Only types that are made from specs can be changed."""
REDIRECTED = {
    "__Pyx_PyLong_From_wide": "box",
    "__Pyx_PyLong_As_wide": "unbox",
    "__Pyx_AddTraceback": "add_frame",
}
"""The functions of Cython's runtime in whose place those of `support.h` are called."""


class BuildError(Exception):
    """The module cannot be built on this machine. The message says why."""


def find_compiler() -> list[str]:
    """Return the command of the C compiler: CC if that is set, or else the first usual one that is installed."""
    if command := shlex.split(os.environ.get("CC", "")):
        if not shutil.which(command[0]):
            raise BuildError(f"the C compiler that CC names, {command[0]}, is not installed")
        return command
    for name in ("cc", "gcc", "clang"):
        if shutil.which(name):
            return [name]
    raise BuildError("there is no C compiler (on Debian, install gcc)")


def find_headers() -> Path:
    """Return the folder of Python.h, if this Python can load the module."""
    if os.name != "posix" or sys.implementation.name != "cpython":
        raise BuildError("it needs CPython on Linux, macOS or another Unix")
    if sysconfig.get_config_var("Py_GIL_DISABLED"):
        raise BuildError("a free-threaded Python has no stable ABI")
    folder = Path(sysconfig.get_path("include"))
    if not (folder / "Python.h").exists():
        raise BuildError(f"Python's headers are not in {folder} (on Debian, install python3-dev)")
    return folder


def _run(name: str, command: Sequence[str], folder: Path) -> None:
    process = subprocess.run(
        command, cwd=folder, capture_output=True, text=True, errors="replace", check=False
    )
    if process.returncode:
        lines = process.stderr.splitlines() or [f"exit code {process.returncode}"]
        first_error = next((line for line in lines if re.search(r"error|^\S+\.pyx:", line)), lines[-1])
        raise BuildError(f"{name} failed: {first_error}")


def compile_library(translation: Translation, folder: Path, extra_flags: Sequence[str] = ()) -> Path:
    """Run Cython and the C compiler in a folder, and return the path of the library. Raises BuildError."""
    compiler, headers = find_compiler(), find_headers()
    (folder / "_speedups.pyx").write_text(translation.cython, "utf-8")
    _run(
        "Cython",
        [sys.executable, "-m", "cython", "--module-name", "rafka._speedups", "_speedups.pyx"],
        folder,
    )
    c_file = folder / "_speedups.c"
    c_file.write_text(_redirected(c_file.read_text("utf-8")) + translation.tables, "utf-8")
    flags = [
        *shlex.split(os.environ.get("CFLAGS", "")),
        *C_FLAGS,
        *extra_flags,
        f"-I{headers}",
        f"-I{TRANSLATOR}",
    ]
    if sys.platform == "darwin":
        flags += ["-undefined", "dynamic_lookup"]
    _run(compiler[0], [*compiler, *flags, c_file.name, "-o", LIBRARY_NAME], folder)
    return folder / LIBRARY_NAME


def _redirected(c_code: str) -> str:
    """Rename the calls of the REDIRECTED functions. Their declarations and definitions begin with `static`."""
    names = re.compile("|".join(REDIRECTED))
    return "".join(
        line if line.startswith("static") else names.sub(lambda name: REDIRECTED[name[0]], line)
        for line in c_code.splitlines(keepends=True)
    )


def manifest_of(translation: Translation, *, has_times: bool) -> str:
    """List the library's sources. Installers do not keep the times of files, so a wheel has only checksums."""
    return "".join(
        f"{path} {(ROOT / path).stat().st_mtime_ns if has_times else -1} {checksum(source)}\n"
        for path, source in sorted(translation.sources.items())
    )


def build(folder: Path = ROOT / "rafka") -> bool:
    """Bring the library in `folder` up to date, and return whether there is one."""
    library = folder / LIBRARY_NAME
    manifest = library.with_suffix(".txt")
    if library.exists() and manifest.exists() and not first_changed(manifest.read_text("utf-8").splitlines()):
        return True
    try:
        manifest.unlink(missing_ok=True)  # a failed build must not leave an outdated library in use
        translation = translate(ROOT)
        sources = manifest_of(translation, has_times=folder == ROOT / "rafka")
        # The library gets its name only when it is complete, and is a new file: a running broker keeps the old one.
        with tempfile.TemporaryDirectory(dir=folder) as draft_folder:
            compile_library(translation, Path(draft_folder)).replace(library)
        manifest.write_text(sources, "utf-8")
    except (BuildError, OSError) as error:
        print(f"Rafka will run without its C module, and use more CPU time: {error}", file=sys.stderr)
        return False
    return True


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("folder", nargs="?", type=Path, default=ROOT / "rafka", metavar="FOLDER")
    build(parser.parse_args().folder)


if __name__ == "__main__":
    main()
