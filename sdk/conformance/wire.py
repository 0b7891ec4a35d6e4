"""The protocol's framing and grammar. This reader is strict, and shares no bug with the broker's."""

import re
import zlib
from collections.abc import Callable
from io import BufferedIOBase, RawIOBase
from typing import Any, Final, TypeAlias

from sdk.conformance.expectations import Violation, require

Item: TypeAlias = str | bytes | list["Item"] | None
"""An atom, a string, a list or NIL."""

LINE_BYTES_MAX: Final = 64 << 10
_ANNOUNCEMENT: Final = re.compile(rb"\{(\d+)(\+?)\}\r?\n")
_QUOTED: Final = re.compile(rb'"((?:[^\0\r\n"\\]|\\["\\])*)"')
_ATOM: Final = re.compile(rb"[\x21\x23-\x27\x2a-\x5a\x5e-\x7a\x7c\x7e]+")
_TAG: Final = re.compile(r"(?!(OK|NO|BAD|BYE|DONE)$)[A-Z0-9._-]{1,32}", re.IGNORECASE)


class InflatingStream(RawIOBase):
    """What a stream carries after COMPRESS. Reading raises Violation."""

    def __init__(self, stream: BufferedIOBase) -> None:
        self._stream = stream
        self._inflater = zlib.decompressobj(-zlib.MAX_WBITS)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        packed = self._inflater.unconsumed_tail
        try:
            while not (plain := self._inflater.decompress(packed, len(buffer))):
                if not (packed := self._stream.read1()):
                    return 0
        except zlib.error as error:
            raise Violation(f"what follows COMPRESS is not raw deflate: {error}") from None
        buffer[: len(plain)] = plain
        return len(plain)


def read_frame(stream: BufferedIOBase, invite: Callable[[], None] | None = None) -> bytes:
    """Return a command or a response with its literals; b"" at the end of the stream.

    invite: makes it a command, and is called before each literal for which the client waits.
    """
    parts, line_bytes = [], 0
    while (line := stream.readline()).endswith(b"\n"):
        parts.append(line)
        line_bytes += len(line)
        require(not invite or line_bytes <= LINE_BYTES_MAX, "a command has over 64 KiB outside its literals")
        announced = _ANNOUNCEMENT.fullmatch(line, max(0, line.rfind(b"{")))
        if not announced:
            return b"".join(parts)
        if invite and not announced[2]:
            invite()
        parts.append(stream.read(int(announced[1])))
    return b""


def parse_command(frame: bytes) -> tuple[str, str, list[Item]]:
    """Return a command's tag, its name in capitals, and its items. Raises Violation."""
    items, end = _items(frame, 0)
    require(frame[end:] in (b"\r\n", b"\n"), f"a command breaks the grammar at byte {end}: {frame[:200]!r}")
    match items:
        case [str(tag), str(name), *rest] if _TAG.fullmatch(tag):
            return tag, name.upper(), rest
        case [str(name), *rest] if name.upper() == "DONE":
            return "", "DONE", rest
    raise Violation(f"a command lacks a valid tag or a name: {frame[:200]!r}")


def _items(frame: bytes, at: int) -> tuple[list[Item], int]:
    items: list[Item] = []
    while True:
        if frame.startswith(b"()", at):
            items.append([])
            at += 2
        elif frame.startswith(b"(", at):
            inner, at = _items(frame, at + 1)
            require(frame.startswith(b")", at), f"a list is not closed: {frame[:200]!r}")
            items.append(inner)
            at += 1
        elif found := _ANNOUNCEMENT.match(frame, at):
            at = found.end() + int(found[1])
            items.append(frame[found.end() : at])
        elif found := _QUOTED.match(frame, at):
            items.append(re.sub(rb"\\(.)", rb"\1", found[1]))
            at = found.end()
        elif found := _ATOM.match(frame, at):
            items.append(None if found[0].upper() == b"NIL" else found[0].decode())
            at = found.end()
        else:
            raise Violation(f"a command breaks the grammar at byte {at}: {frame[:200]!r}")
        if not frame.startswith(b" ", at):
            return items, at
        at += 1


def text_of(item: Item) -> str:
    """Return an item as it would be written without any quoting."""
    if isinstance(item, list):
        return f"({' '.join(map(text_of, item))})"
    return "NIL" if item is None else item if isinstance(item, str) else item.decode(errors="replace")
