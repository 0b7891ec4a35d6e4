"""MLLP's frames, and HL7's acknowledgements. A frame is the byte VT, a message, and the bytes FS and CR."""

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from rafka.connect.errors import RejectedRecord
from rafka.connect.hl7 import marks_of

START, END = b"\x0b", b"\x1c\r"
_END: Final = re.compile(rb"\x1c[\r\n]")
_BLANK: Final = b" \t\r\n\0"
_HEADER: Final = re.compile(rb"MSH[^\r\n]*")
USUAL_MARKS: Final = "|^~\\&"


class MllpFrame(NamedTuple):
    """problem: why it is no message, if it is none. is_ended: whether its sender waits for an answer."""

    content: bytes
    problem: str = ""
    is_ended: bool = True


class FrameReader:
    """Cuts a connection's bytes into frames, and loses none but blanks between them and the tail of one too large.

    A VT or an FS alone is content, as text that was pasted into a note may have them.
    """

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._kept = bytearray()
        self._pending = b""
        """A last FS, which may begin the end."""
        self._is_cut = False

    @property
    def is_within_frame(self) -> bool:
        return bool(self._kept or self._pending)

    def feed(self, data: bytes) -> Iterator[MllpFrame]:
        """Yield the frames that these bytes complete."""
        *ended, rest = _END.split(self._pending + data)
        for part in ended:
            self._keep(part)
            if self._kept:
                yield from self._take(is_ended=True)
        self._pending = END[:1] if rest.endswith(END[:1]) else b""
        self._keep(rest.removesuffix(self._pending))

    def finish(self) -> Iterator[MllpFrame]:
        """Yield what has come of an unfinished frame, when no more will."""
        if self.is_within_frame:
            self._keep(self._pending)
            yield from self._take(is_ended=False)

    def _keep(self, part: bytes) -> None:
        part = part if self._kept else part.lstrip(_BLANK)
        room = self._bytes_max + len(START) - len(self._kept)
        self._kept += part[:room]
        self._is_cut |= len(part) > room

    def _take(self, *, is_ended: bool) -> Iterator[MllpFrame]:
        piece, is_cut = bytes(self._kept), self._is_cut
        self._kept, self._pending, self._is_cut = bytearray(), b"", False
        if (start := piece.rfind(START + b"MSH")) > 0:
            if stray := piece[:start].strip(START + _BLANK):
                yield MllpFrame(stray, "a new frame began before it had ended", is_ended=False)
            piece = piece[start:]
        problem = ""
        if is_cut:
            problem = f"it has more than the {self._bytes_max:,} bytes of max_message"
        elif not is_ended:
            problem = "its frame did not end with the bytes 1C 0D"
        elif not piece.startswith(START):
            problem = "its frame did not begin with the byte 0B"
        yield MllpFrame(piece.removeprefix(START), problem, is_ended)


def _enhanced(code: str, accept: str, application: str) -> str:
    """Return the code that MSH-15, or else MSH-16, asks for; "" for none. Without both, the mode is the original."""
    wanted = ("AL", "SU" if code == "AA" else "ER")
    if accept in wanted:
        return f"C{code[1]}"
    return code if application in wanted or not {accept, application} & {"NE", "SU", "ER"} else ""


def acknowledgement(
    message: bytes, encoding: str, code: str, reason: str, *, name: str, time: str, is_enhanced: bool = False
) -> bytes:
    """Return the frame that answers any bytes, with what can be read of their header.

    code: AA, AE or AR. name, time: the answer's own MSH-10 and MSH-7. is_enhanced: the header may ask for another
    code, or for no bytes at all.
    """
    found = _HEADER.search(message, 0, 1 << 16)
    header = found[0].decode(encoding, "replace") if found else "MSH"
    try:
        found_marks = marks_of(found[0] if found else b"")
    except RejectedRecord:
        found_marks = USUAL_MARKS
    separator, marks = found_marks[0], found_marks[1:]
    fields = ["", *header.split(separator), *[""] * 18]
    if is_enhanced and not (code := _enhanced(code, fields[15].strip(), fields[16].strip())):
        return b""
    event = [*fields[9].split(marks[0]), ""][1]
    version = fields[12] or "2.5.1"
    structure = ["ACK"] * (version[:5] >= "2.3.1")
    kind = marks[0].join(["ACK", event, *structure]) if event else "ACK"
    addresses = [fields[5], fields[6], fields[3], fields[4]]
    msh = ["MSH", marks, *addresses, time, "", kind, name, fields[11] or "P", version, *[""] * 5, fields[18]]
    text = re.sub(rf"[^ -~]|[{re.escape(separator + marks)}]", " ", reason)[:80]
    segments = (separator.join(one).rstrip(separator) for one in (msh, ["MSA", code, fields[10], text]))
    return START + re.sub("[\x0b\x1c]", "", "\r".join(segments)).encode(encoding, "replace") + b"\r" + END
