"""Builds the optional C module from the code that is marked `@hot`: `python -m tools.build_speedups [FOLDER]`.

The library goes into the package, or to FOLDER for a wheel. The script needs only Cython, so it runs before Rafka's
dependencies are installed. CC, CFLAGS and, on macOS, ARCHFLAGS have their usual meaning.

Rafka works without the module. Where it cannot be built, the script therefore says why in one line, and succeeds.
RAFKA_COMPILE=1 makes that a failure, unless the platform is not supported at all. RAFKA_COMPILE=0 builds nothing.

The latest libraries are kept in build/speedups, or in the folder that SPEEDUPS_CACHE names, so that the same
translation is not compiled twice.
"""

import argparse
import gc
import os
import platform
import re
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

from rafka.compiled import LIBRARY_NAME, MANIFEST_NAME, checksum, first_changed, read_manifest
from tools.speedups.library import Translation, translate
from tools.speedups.sources import Package, UnsupportedSource

ROOT = Path(__file__).resolve().parents[1]
PACKAGE = ROOT / "rafka"
TRANSLATOR = ROOT / "tools" / "speedups"
CACHE = Path(os.environ.get("SPEEDUPS_CACHE") or ROOT / "build" / "speedups")
CACHED_MAX = 12
C_FLAGS = (
    "-O1",
    "-DNDEBUG",
    "-DCYTHON_USE_TYPE_SPECS=1",
    "-DCYTHON_INLINE=",
    "-shared",
    "-fPIC",
    "-fno-plt",
    "-fwrapv",
    "-fvisibility=hidden",
    "-w",
)
"""They come after CFLAGS, which may be meant for other packages. Only types that are made from specs can be changed."""
LAYOUT_FLAGS = ("-freorder-blocks-algorithm=stc", "-freorder-blocks-and-partition", "-freorder-functions")
"""The part of GCC's -O2 that keeps the usual paths together, and is quick. Other compilers may refuse them."""
REDIRECTED = {
    "__Pyx_PyLong_From_wide": "box",
    "__Pyx_PyLong_As_wide": "unbox",
    "__Pyx_AddTraceback": "add_frame",
    "__Pyx_PyObject_GetAttrStr": "get_attribute",
    "__Pyx_PyObject_SetAttrStr": "set_attribute",
    "__Pyx_PyObject_FastCallMethod": "call_method",
    "__Pyx_PyObject_IsTrue": "is_true",
    "PyObject_Length": "length_of",
    "__Pyx_TypeTest": "has_c_type",
    "__Pyx_PyList_Append": "append_item",
    "__Pyx_PyList_Pop": "pop_item",
    "__Pyx_PyBytes_Join": "join_buffers",
}
"""The functions of Cython's runtime in whose place those of `support.h` are called."""
RUN_CYTHON = (
    "import gc, os; gc.disable(); from Cython.Compiler.Main import main; main(command_line=1); os._exit(0)"
)
"""Cython's syntax tree lives until the end, so garbage collections, including the one at the exit, only take time."""


class BuildError(Exception):
    """The module cannot be built on this machine. The message says why."""


class UnsupportedPlatform(BuildError):
    """No compiler or package would make the module work with this Python."""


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
        raise UnsupportedPlatform("it needs CPython on Linux, macOS or another Unix")
    if sysconfig.get_config_var("Py_GIL_DISABLED"):
        raise UnsupportedPlatform("it does not support a free-threaded Python")
    if sys.maxsize < 1 << 32 or sys.byteorder != "little":
        raise UnsupportedPlatform("it needs a 64-bit, little-endian processor")
    folder = Path(sysconfig.get_path("include"))
    if not (folder / "Python.h").exists():
        raise BuildError(f"Python's headers are not in {folder} (on Debian, install python3-dev)")
    return folder


def can_compile() -> bool:
    """Return whether the module is wanted, and this machine has what it takes apart from Cython."""
    try:
        find_headers()
        find_compiler()
    except BuildError:
        return False
    return os.environ.get("RAFKA_COMPILE") != "0"


def cython_version() -> str:
    try:
        from Cython import __version__
    except ImportError:
        raise BuildError("Cython is not installed") from None
    return __version__


def _run(name: str, command: Sequence[str], folder: Path) -> None:
    process = subprocess.run(
        command, cwd=folder, capture_output=True, text=True, errors="replace", check=False
    )
    if process.returncode:
        lines = process.stderr.splitlines() or [f"exit code {process.returncode}"]
        first_error = next((line for line in lines if re.search(r"error|^\S+\.pyx:", line)), lines[-1])
        raise BuildError(f"{name} failed: {first_error}")


def _architecture_flags() -> list[str]:
    return shlex.split(os.environ.get("ARCHFLAGS", "")) if sys.platform == "darwin" else []


def _compiler_command(extra_flags: Sequence[str]) -> list[str]:
    command = [*find_compiler(), *shlex.split(os.environ.get("CFLAGS", "")), *C_FLAGS, *extra_flags]
    if sys.platform == "darwin":
        command += ["-undefined", "dynamic_lookup", *_architecture_flags()]
    return [*command, f"-I{find_headers()}"]


def compile_library(translation: Translation, folder: Path, extra_flags: Sequence[str] = ()) -> Path:
    """Run Cython and the C compiler in a folder, and return the path of the library. Raises BuildError."""
    command = [*_compiler_command(extra_flags), f"-I{TRANSLATOR}"]
    # A broken compiler is found at once, because `make run` tries again at every start.
    (folder / "probe.c").write_text("#include <Python.h>\n", "utf-8")
    _run(command[0], [*command, "probe.c", "-o", "probe.so"], folder)
    with suppress(BuildError):
        _run(command[0], [*command, *LAYOUT_FLAGS, "probe.c", "-o", "probe.so"], folder)
        command += LAYOUT_FLAGS
    (folder / "_speedups.pyx").write_text(translation.cython, "utf-8")
    _run(
        "Cython",
        [sys.executable, "-c", RUN_CYTHON, "--module-name", "rafka._speedups", "_speedups.pyx"],
        folder,
    )
    c_file = folder / "_speedups.c"
    c_file.write_text(_redirected(c_file.read_text("utf-8")) + translation.tables, "utf-8")
    _run(command[0], [*command, c_file.name, "-o", LIBRARY_NAME], folder)
    return folder / LIBRARY_NAME


def _redirected(c_code: str) -> str:
    """Rename the calls of the REDIRECTED functions. Their declarations and definitions begin with `static` or `#`."""
    names = re.compile(rf"\b(?:{'|'.join(REDIRECTED)})\b")
    # Only the clean-up after an exception releases a temporary variable in a line of its own.
    c_code = re.sub(r"(?m)^ *__Pyx_XDECREF(?=\(.*__pyx_t_\d+\)+;$)", "release", c_code)
    return "".join(
        line
        if line.lstrip().startswith(("static", "#"))
        else names.sub(lambda name: REDIRECTED[name[0]], line)
        for line in c_code.splitlines(keepends=True)
    )


def _may_load(library: Path) -> bool:
    """Return whether a sound library would load here. A wheel may be built on a noexec mount, or for another CPU."""
    flags = _architecture_flags()
    if flags and platform.machine() not in flags:
        return False
    return not os.statvfs(library.parent).f_flag & getattr(os, "ST_NOEXEC", 0)


def _check_loads(library: Path) -> None:
    """Import a library in a child process, which a faulty library may crash. Raises BuildError."""
    if not _may_load(library):
        return
    code = (
        "import importlib.util as util, sys\n"
        "spec = util.spec_from_file_location('rafka._speedups', sys.argv[1])\n"
        "spec.loader.exec_module(util.module_from_spec(spec))"
    )
    _run("loading the library", [sys.executable, "-P", "-S", "-c", code, str(library)], library.parent)


def _cache_path(translation: Translation) -> Path:
    """Return the place in the cache that is named after all inputs of a compilation."""
    inputs = [translation.cython, translation.tables, REDIRECTED, _compiler_command(()), cython_version()]
    inputs += [LAYOUT_FLAGS, sys.version, *(header.read_bytes() for header in sorted(TRANSLATOR.glob("*.h")))]
    return CACHE / f"{sha256(repr(inputs).encode()).hexdigest()[:32]}{LIBRARY_NAME}"


def _obtain_library(translation: Translation, folder: Path) -> Path:
    """Put a working library into an empty folder, from the cache if possible, and return its path."""
    cached = _cache_path(translation)
    with suppress(OSError, BuildError):
        library = Path(shutil.copy(cached, folder / LIBRARY_NAME))
        _check_loads(library)
        return library
    print("compiling Rafka's C module; this usually takes less than a minute", file=sys.stderr, flush=True)
    library = compile_library(translation, folder)
    _check_loads(library)
    with suppress(OSError):  # a wheel may be built from a read-only checkout
        CACHE.mkdir(parents=True, exist_ok=True)
        Path(shutil.copy(library, CACHE / f"draft-{os.getpid()}{LIBRARY_NAME}")).replace(cached)
        for old in sorted(CACHE.glob(f"*{LIBRARY_NAME}"), key=os.path.getmtime)[:-CACHED_MAX]:
            old.unlink()
    return library


def _tool_paths() -> list[str]:
    """Return the files of the build itself, a change of which outdates a checkout's library."""
    files = [Path(__file__).resolve(), *(file for file in TRANSLATOR.glob("[a-z]*.*") if file.is_file())]
    return [file.relative_to(ROOT).as_posix() for file in files]


def manifest_of(translation: Translation, *, has_times: bool) -> str:
    """List the library's sources. Installers do not keep the times of files, so a wheel has only checksums."""
    sources = dict(translation.sources)
    if has_times:
        sources |= {path: (ROOT / path).read_bytes() for path in _tool_paths()}
    lines = []
    for path, source in sorted(sources.items()):
        changed_ns = (ROOT / path).stat().st_mtime_ns
        # The time of a file that was edited during the translation says nothing about the translated text.
        if not has_times or (ROOT / path).read_bytes() != source:
            changed_ns = -1
        lines.append(f"{path} {changed_ns} {checksum(source)}\n")
    return "".join(lines)


def _is_current() -> bool:
    """Return whether the checkout's library works, and has all of today's hot code."""
    try:
        lines = read_manifest()
        if first_changed(lines):
            return False
        _check_loads(PACKAGE / LIBRARY_NAME)
    except (OSError, ValueError, BuildError):
        return False
    needed = {*_tool_paths(), *(module.path for module in Package(ROOT).hot_modules())}
    return needed <= {line.split()[0] for line in lines}


def _replace_library(folder: Path) -> None:
    (folder / MANIFEST_NAME).unlink(
        missing_ok=True
    )  # a failed build must not leave an outdated library in use
    find_headers()
    find_compiler()
    cython_version()
    translation = translate(ROOT)
    manifest = manifest_of(translation, has_times=folder == PACKAGE)
    # Each file gets its name only when it is complete, and is a new file: a running broker keeps the old library.
    with tempfile.TemporaryDirectory(dir=folder, prefix="_speedups.") as draft_folder:
        _obtain_library(translation, Path(draft_folder)).replace(folder / LIBRARY_NAME)
        draft = Path(draft_folder, MANIFEST_NAME)
        draft.write_text(manifest, "utf-8")
        draft.replace(folder / MANIFEST_NAME)


def build(folder: Path = PACKAGE, *, is_required: bool = False) -> bool:
    """Bring the library in `folder` up to date, and return whether there is one."""
    # Rafka 0.3 left these two builds in a checkout.
    shutil.rmtree(folder / "_native", ignore_errors=True)
    with suppress(OSError):
        (folder / "_speedups.abi3.so").unlink()
    try:
        if folder != PACKAGE or not _is_current():
            _replace_library(folder)
    except (BuildError, UnsupportedSource, SyntaxError, OSError) as error:
        if is_required and not isinstance(error, UnsupportedPlatform):
            sys.exit(f"Rafka's C module cannot be built: {error}")
        print(f"Rafka will run without its C module, and use more CPU time: {error}", file=sys.stderr)
        return False
    return True


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("folder", nargs="?", type=Path, default=PACKAGE, metavar="FOLDER")
    parser.add_argument(
        "--probe", action="store_true", help="only exit with 0 if Cython would be of use here"
    )
    options = parser.parse_args()
    if options.probe:
        sys.exit(0 if can_compile() else 1)
    choice = os.environ.get("RAFKA_COMPILE", "")
    if choice != "0":
        gc.disable()  # the syntax trees live until the end, and each collection would visit them all
        build(options.folder.resolve(), is_required=bool(choice))


if __name__ == "__main__":
    main()
