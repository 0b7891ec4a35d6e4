"""Reads compressed ("packed") files, by unpacking them into a temporary file.

The temporary file has no name, so the system frees it even if the process is killed.
"""

import bz2
import gzip
import lzma
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from io import BufferedIOBase
from tempfile import TemporaryFile
from typing import BinaryIO

CHUNK_BYTES = 1 << 20
OPENERS: dict[str, Callable[[BinaryIO], BufferedIOBase]] = {
    ".gz": gzip.open,
    ".bz2": bz2.open,
    ".xz": lzma.open,
}


class PackingError(Exception):
    """The file is damaged, or not complete yet."""


def is_packed(name: str) -> bool:
    """Return whether a name ends in .gz, .bz2 or .xz."""
    return name.lower().endswith(tuple(OPENERS))


def unpacked_name(name: str) -> str:
    """Return a.csv for a.csv.gz."""
    return name.rpartition(".")[0] if is_packed(name) else name


def unpacked_chunks(file: BinaryIO, name: str, size: int = CHUNK_BYTES) -> Iterator[bytes]:
    """Yield the content of a packed file. Raises PackingError and OSError."""
    file.seek(0)
    try:
        with OPENERS[name.removeprefix(unpacked_name(name)).lower()](file) as source:
            while chunk := source.read(size):
                yield chunk
    except (OSError, EOFError, zlib.error, lzma.LZMAError) as error:
        if isinstance(error, OSError) and error.errno:  # the disk's, not the format's
            raise
        raise PackingError(f"it cannot be unpacked: {error}") from error


@contextmanager
def unpacked(file: BinaryIO, name: str, check: Callable[[int], None] = lambda _: None) -> Iterator[BinaryIO]:
    """Yield a file's unpacked content as a file. Raises PackingError.

    `check` is called with the unpacked size so far, and may raise to stop the unpacking.
    """
    if not is_packed(name):
        yield file
        return
    with TemporaryFile() as content:
        for chunk in unpacked_chunks(file, name):
            check(content.tell() + len(chunk))
            content.write(chunk)
        content.flush()
        yield content
