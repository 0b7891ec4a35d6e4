"""The input of `produce` as chunks of bytes, as text with uniform line ends, and as numbered lines."""

import os
import select
import stat
from collections.abc import Callable, Iterable, Iterator
from io import BufferedReader
from itertools import chain
from typing import BinaryIO, NamedTuple, cast

from rafka.common.formats.encoding import OPTION, REFUSE, EncodingError, decode_stream
from rafka.core.errors import RafkaError
from rafka.core.record.builder import Record

CHUNK_BYTES = 256 << 10
RECORD_BYTES_MAX = 100 << 20
"""The largest request that a broker accepts by default (`socket.request.max.bytes`)."""
ARCHIVES = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0", b"\x1f\x8b")
"""The first bytes of a zip file (such as .xlsx), of an old Excel workbook, and of a gzip file."""


class InputError(RafkaError):
    """Input that cannot become a record. `line` is the number of the offending line, counted from 1."""

    def __init__(self, line: int, problem: str) -> None:
        super().__init__(problem)
        self.line = line


class InputRecord(NamedTuple):
    """A record, the input line at which it begins, and its partition if the input names one."""

    line: int
    record: Record
    partition: int | None = None


def chunks_of(source: BinaryIO, before_wait: Callable[[], None]) -> Iterator[bytes]:
    """Yield a stream's bytes as they arrive. `before_wait` is called before each read that may block."""
    read = cast("BufferedReader", source).read1
    while True:
        if not _is_ready(source):
            before_wait()
        chunk = read(CHUNK_BYTES)
        if not chunk:
            return
        yield chunk


def _is_ready(source: BinaryIO) -> bool:
    try:
        return bool(select.select([source], [], [], 0)[0])
    except (OSError, ValueError):  # no descriptor, or a system that selects only sockets
        return False


def fraction_read(source: BinaryIO) -> float | None:
    """Return how much of a file was read, 0 to 1; None for a stream without a size."""
    try:
        status = os.fstat(source.fileno())
        return source.tell() / status.st_size if stat.S_ISREG(status.st_mode) and status.st_size else None
    except (OSError, ValueError):  # no descriptor
        return None


def text_of(
    chunks: Iterable[bytes],
    encoding: str | None,
    advice: str = "",
    *,
    keeps_cr: bool = False,
    errors: str = REFUSE,
) -> Iterator[bytes]:
    """Convert a stream to UTF-8, as `decode_stream` reads it. Raises InputError, which ends with `advice`."""
    rest = iter(chunks)
    head = next(rest, b"")
    if head.startswith(ARCHIVES):
        raise InputError(1, f"this is a workbook or an archive: export or unpack it as CSV{advice}")
    try:
        for text in decode_stream(chain([head], rest), encoding, OPTION, keeps_cr=keeps_cr, errors=errors):
            yield text.encode(errors="surrogateescape")
    except EncodingError as error:
        raise InputError(error.line, error.problem + advice) from error


def split(chunks: Iterable[bytes], delimiter: bytes = b"\n") -> Iterator[tuple[int, list[bytes]]]:
    """Yield the lines that each chunk completes, with the number of the first. Raises InputError."""
    number = 1
    rest = bytearray()
    for chunk in chunks:
        if len(delimiter) == 1 and delimiter in chunk:  # the usual case needs no copy of the chunk
            lines = chunk.split(delimiter)
            lines[0] = bytes(rest) + lines[0]
        else:
            searched = max(0, len(rest) - len(delimiter))
            rest += chunk
            lines = bytes(rest).split(delimiter) if rest.find(delimiter, searched) >= 0 else []
        if lines:
            rest = bytearray(lines.pop())
            yield number, lines
            number += len(lines)
        check_size(len(rest), number)
    if rest:
        yield number, [bytes(rest)]


def whole(chunks: Iterable[bytes]) -> bytes:
    """Return all of a stream. Raises InputError."""
    data = bytearray()
    for chunk in chunks:
        data += chunk
        check_size(len(data), 1)
    return bytes(data)


def check_size(size: int, line: int) -> None:
    """Raise InputError if an unfinished record is already too large to send."""
    if size > RECORD_BYTES_MAX:
        raise InputError(line, f"the record is larger than the limit of {RECORD_BYTES_MAX >> 20} MiB")


def excerpt(text: str) -> str:
    """Quote the beginning of some input for an error message."""
    return repr(text if len(text) <= 60 else f"{text[:60]}…")
