"""A checksum of each effect, which a flight recording keeps so that a replay can be compared with it.

An effect is an output of the broker's state machine, such as a Send to a socket or a Write to a file. A replay
feeds the recorded inputs to the same code, and must produce the same effects.

The checksum of a Send or Write covers its bytes; that of another effect covers its text. Of a buffer longer than
`LONG`, only the length and both ends count: such a buffer is client data passed on unchanged, and the fields that a
broker writes (offset, epoch, time, CRC) are at its start. Different checksums always mean different effects.

The buffers of a Write are joined first, because one call per buffer costs more than the copy.
"""

from collections.abc import Sequence

from rafka.core.effects import (
    Dial,
    Effect,
    Fill,
    Listen,
    Note,
    ObjectSlice,
    PutObject,
    Send,
    Sync,
    Unread,
    Write,
)
from rafka.core.record.crc32c import summed
from rafka.core.types import Buffer, FileSlice, Piece

LONG = 1024
EDGE = 256
"""How many bytes at each end of a long buffer are checksummed."""
MASK = 0xFFFF_FFFF
PRIME = 0xFFFF_FFFB
"""The largest prime below 2^32: positions in a file beyond that do not fold onto each other."""


def digests(effects: Sequence[Effect], rare: list[Effect] | None = None) -> list[int]:
    """Return a 32-bit checksum for each effect, in order.

    All effects other than Send, Write and Sync are also appended to `rare`, if that is given.
    """
    checksums: list[int] = []
    add = checksums.append
    for effect in effects:
        effect_class = effect.__class__
        if effect_class is Send:
            # mypy does not narrow `effect` by `effect_class`, hence the ignored errors here and below.
            crc = effect.conn & MASK  # type: ignore[union-attr]
            for piece in effect.pieces:  # type: ignore[union-attr]
                # Short bytes are the usual case, and are summed here to save a call.
                is_short = piece.__class__ is bytes and len(piece) <= LONG
                crc = summed(piece, crc) if is_short else _piece(crc, piece)  # type: ignore[arg-type]
            add(crc)
        elif effect_class is Write:
            seed = (effect.position % PRIME) ^ (effect.token & MASK)  # type: ignore[union-attr]
            add(summed(_joined(effect.file.encode(), effect.buffers), seed))  # type: ignore[union-attr]
        elif effect_class is Sync:
            add(summed(effect.file.encode(), ~effect.token & MASK))  # type: ignore[union-attr]
        else:
            add(summed(effect_text(effect).encode(), 0))
            if rare is not None:
                rare.append(effect)
    return checksums


def _joined(name: bytes, buffers: Sequence[Buffer]) -> bytes:
    """Join the checksummed parts of a Write: the file name, the length, and each buffer or its two ends."""
    length = sum(map(len, buffers))
    parts = [name, length.to_bytes(8, "little")]
    if length <= LONG * len(buffers):  # on the average they are short
        parts += buffers  # type: ignore[arg-type]  # all that are contiguous can be joined
        return b"".join(parts)
    for buffer in buffers:
        if len(buffer) <= LONG:
            parts.append(buffer)  # type: ignore[arg-type]
        else:
            view = memoryview(buffer)
            parts += (view[:EDGE], view[-EDGE:])  # type: ignore[arg-type]
    return b"".join(parts)


def _piece(crc: int, piece: Piece) -> int:
    """Continue the checksum `crc` over one part of an effect's data. Of a slice of a file, only its address counts."""
    if isinstance(piece, FileSlice):
        return summed(f"{piece!r}".encode(), crc)
    length = len(piece)
    if length <= LONG:
        return summed(piece, crc)
    view = memoryview(piece)
    return summed(view[length - EDGE :], summed(view[:EDGE], crc ^ length))


def effect_text(effect: Effect) -> str:
    """Return a text for an effect that is the same in every process."""
    if isinstance(effect, Fill):  # a buffer's repr has its address, which is not deterministic
        return f"Fill({effect.conn}, {len(effect.buffer)} bytes)"
    if isinstance(effect, Unread):
        return f"Unread({effect.conn}, {len(effect.data)} bytes)"
    if isinstance(effect, Listen):  # the port identifies the listener
        return f"Listen(host={effect.host!r}, port={effect.port}, token={effect.token})"
    if isinstance(effect, Dial):  # likewise
        return f"Dial(conn={effect.conn}, host={effect.host!r}, port={effect.port})"
    if isinstance(effect, PutObject):
        crc = 0
        for piece in effect.pieces:
            crc = _piece(crc, f"{piece!r}".encode() if isinstance(piece, ObjectSlice) else piece)
        return f"PutObject({effect.name}, sum {crc:08x}, {effect.is_exclusive}, token={effect.token})"
    if isinstance(effect, Note):
        return f"Note({effect.level}, {effect.name}, {effect.fields})"
    return f"{effect!r}"
