"""The files of the compiled build, and the check that they match the source.

The build and the command line need these without loading the C module, which `speedups.py` does.
"""

import os
from importlib.machinery import EXTENSION_SUFFIXES

ROOT = os.path.dirname(os.path.dirname(__file__))
LIBRARY_NAME = f"_speedups{EXTENSION_SUFFIXES[0]}"
MANIFEST_NAME = f"{LIBRARY_NAME.rpartition('.')[0]}.txt"
"""The file beside the library with a line for each of its sources: path, time of the last change, checksum."""


def read_manifest() -> list[str]:
    """Return the lines of the C module's manifest. Raises OSError or ValueError."""
    with open(os.path.join(ROOT, "rafka", MANIFEST_NAME), encoding="utf-8") as manifest:
        lines = manifest.read().splitlines()
    if not lines:
        raise ValueError(f"{MANIFEST_NAME} is empty")
    return lines


def checksum(content: bytes) -> str:
    """Return the manifest's checksum of a source."""
    from binascii import crc32

    return f"{crc32(content):08x}"


def first_changed(sources: list[str]) -> str | None:
    """Return the path of the first source that has changed since the build, given the manifest's lines.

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
