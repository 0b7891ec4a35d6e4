"""Installs Rafka into a virtual environment of Windows's own CPython, which runs under Wine.

The interpreter comes from conda-forge, and the libraries are PyPI's wheels for Windows in the versions of the lock.
"""

import os
import platform
import shutil
import struct
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.cli.process import ROOT
from tests.connect.services import install
from tests.platforms.systems import HERE, System
from tools.get_pip import index_url

PYTHON_VERSION = "3.12"
LIBRARIES = ("pip", "hatchling", "pytest", "pytest-timeout", "confluent-kafka")


def forwarding_library(function, target):
    """Return a 64-bit DLL without code, whose one export is forwarded to `library.function`. Source: "PE Format"."""
    address, block = 0x1000, 0x200
    tables = address + 40  # of functions, names and ordinals, with one entry each
    name, text = f"{function}\0".encode(), tables + 10
    exports = struct.pack("<12x7I", text, 1, 1, 1, tables, tables + 4, tables + 8)
    exports += struct.pack("<IIH", text + len(name), text, 0) + name + f"{target}\0".encode()
    dos_header = b"MZ".ljust(60, b"\0") + struct.pack("<I", 64)
    file_header = b"PE\0\0" + struct.pack("<HH12xHH", 0x8664, 1, 240, 0x2022)
    optional_header = struct.pack("<H22xQII", 0x20B, 0x1_8000_0000, address, block)
    optional_header += struct.pack("<H6xH6xII4xHH36x", 6, 6, 2 * address, block, 3, 0x140)
    optional_header += struct.pack("<III120x", 16, address, len(exports))
    section = struct.pack("<8sIIII12xI", b".edata", len(exports), address, block, block, 0x4000_0040)
    return (dos_header + file_header + optional_header + section).ljust(block, b"\0") + exports.ljust(
        block, b"\0"
    )


def install_wheels(packages):
    command = [Path(sys.executable).with_name("uv"), "pip", "install", "--quiet", "--target", packages]
    command += [
        "--python",
        sys.executable,
        "--python-platform",
        "windows",
        "--python-version",
        PYTHON_VERSION,
    ]
    command += ["--only-binary", ":all:", "--link-mode", "copy", "--constraints", "requirements.lock"]
    command += ["-r", "pyproject.toml", "--extra", "web", "--extra", "sql", "--extra", "jobs", *LIBRARIES]
    subprocess.run(command, cwd=ROOT, env={"UV_DEFAULT_INDEX": index_url()} | os.environ, check=True)


def adapt_to_wine(prefix, packages):
    """Supply what Wine 8 lacks. `imitations.windows_under_wine` has the parts that belong into each process."""
    library = (
        prefix / "drive_c/windows/system32/bcryptprimitives.dll"
    )  # for the wheels that are written in Rust
    if not library.exists():
        library.write_bytes(forwarding_library("ProcessPrng", "advapi32.SystemFunction036"))
    trio = packages / "trio/_core/_io_windows.py"
    trio.write_bytes(
        trio.read_bytes().replace(b"WSAIoctls.SIO_BSP_HANDLE_SELECT", b"WSAIoctls.SIO_BASE_HANDLE")
    )
    shutil.copy(HERE / "imitations.py", packages)
    (packages / "sitecustomize.py").write_text(
        "import imitations\nimitations.windows_under_wine()\n", "utf-8"
    )


@contextmanager
def windows(folder):
    """Yield a System in a new Wine prefix, and end all its processes afterwards. Skips the test without Wine."""
    if shutil.which("wine") is None or platform.machine() != "x86_64":
        pytest.skip("needs Wine on x86-64")
    base = install("windows-python", "--platform", "win-64", f"python={PYTHON_VERSION}")
    prefix, venv = folder / "prefix", folder / "venv"
    prefix.mkdir()
    variables = {
        "WINEPREFIX": str(prefix),
        "WINEDEBUG": "-all",
        # Wine downloads no .NET or browser, adds nothing to the user's menus, and starts no debugger after a crash.
        "WINEDLLOVERRIDES": "mscoree,mshtml=;winemenubuilder.exe,winedbg.exe=",
        "DISPLAY": "",
        "LC_ALL": "C.UTF-8",
    }
    system = System(["wine", venv / "Scripts/python.exe"], ["wine", venv / "Scripts/rafka.exe"], variables)
    # Wine's services outlive the first command, so they must not inherit a pipe that a test reads to its end.
    detached = {"env": system.environment} | dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
    try:
        for command in ("wineserver -p300", "wineboot --init", "wine winecfg -v win10"):
            subprocess.run(command.split(), check=True, **detached)
        system.run("wine", base / "python.exe", "-m", "venv", "--without-pip", f"Z:{venv}")
        install_wheels(venv / "Lib/site-packages")
        adapt_to_wine(prefix, venv / "Lib/site-packages")
        offline = ("--no-index", "--no-deps", "--no-build-isolation", "--no-compile")
        system.run(*system.python, "-m", "pip", "install", *offline, ".")
        yield system
    finally:
        subprocess.run(["wineserver", "-k"], check=False, **detached)
        subprocess.run(["wineserver", "-w"], check=False, **detached)
        shutil.rmtree(folder, ignore_errors=True)  # it has about a gigabyte
