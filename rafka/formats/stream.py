"""The input of `produce` as chunks of bytes, as text with uniform line ends, and as numbered lines."""

import os
import re
import select
import stat
from codecs import BOM_UTF8
from collections.abc import Callable, Iterable, Iterator
from io import BufferedReader
from typing import BinaryIO, NamedTuple, cast

from rafka.core.errors import RafkaError
from rafka.core.record.builder import Record
from rafka.formats.encoding import EncodingError, to_utf8

CHUNK_BYTES = 256 << 10
RECORD_BYTES_MAX = 100 << 20
"""The largest request that a broker accepts by default (`socket.request.max.bytes`)."""
NOT_UTF8 = "the text is not UTF-8: name its encoding, such as --encoding cp1252"
CONTROL = re.compile(rb"[\x00-\x08\n\r]")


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


def text_of(chunks: Iterable[bytes], encoding: str | None, *, cr_ends_lines: bool | None) -> Iterator[bytes]:
    """Convert a stream to UTF-8 with LF line ends. Raises InputError.

    `cr_ends_lines` says whether a CR without an LF is a line end or data. With None, it is a line end if a CR ends
    the first line and no binary data comes before it.
    """
    line = 1
    held = b""
    try:
        for chunk in to_utf8(chunks, encoding):
            data = held + chunk
            data, held = (data[:-1], b"\r") if data.endswith(b"\r") else (data, b"")  # an LF may follow
            if b"\r" in data:
                data = data.replace(b"\r\n", b"\n")
            if cr_ends_lines is None and (first := CONTROL.search(data)):
                cr_ends_lines = first[0] == b"\r"
            if cr_ends_lines:
                data = data.replace(b"\r", b"\n")
            line += data.count(b"\n")
            yield data
    except EncodingError as error:
        yield b"\n" * len(held)
        raise InputError(line + len(held), f"{error}: use --encoding, or --binary for raw bytes") from error
    yield b"\n" * len(held)


def without_marks(text: Iterable[bytes]) -> Iterator[bytes]:
    """Remove the byte-order marks that joined files have at the beginning of lines."""
    previous = b"\n"
    held = b""
    for chunk in text:
        data = held + chunk
        held = b""
        if BOM_UTF8[:1] in data:
            lines, end, last = (previous + data).replace(b"\n" + BOM_UTF8, b"\n").rpartition(b"\n")
            if end and BOM_UTF8.startswith(last):  # the next chunk may complete a mark
                held = last
                last = b""
            data = (lines + end + last)[1:]
        previous = data[-1:] or previous
        yield data
    yield held


def split(chunks: Iterable[bytes], delimiter: bytes = b"\n") -> Iterator[tuple[int, list[bytes]]]:
    """Yield the lines that each chunk completes, with the number of the first. Raises InputError."""
    number = 1
    rest = bytearray()
    for chunk in chunks:
        searched = max(0, len(rest) - len(delimiter))
        rest += chunk
        if rest.find(delimiter, searched) >= 0:
            lines = bytes(rest).split(delimiter)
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
