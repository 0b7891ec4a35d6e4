"""Length-prefixed framing: cuts received bytes into frames, with few copies and without trusting announced sizes.

A Kafka frame is a big-endian int32 size followed by that many bytes. A frame that arrives within one receive is
returned as a view. A longer one is collected in its own buffer. If much of it is missing, the buffer is *lent* to
the I/O driver, which receives straight into it (`wanted`, and the effect Fill), so only the first part of a large
batch is copied.

The buffer is at most `GROWTH` times the bytes actually received (or `START_BYTES`), and doubles as they arrive. A
peer that announces 100 MiB and stays silent therefore costs 64 KiB.

Source: the Kafka protocol guide, "Network"; the limit is `socket.request.max.bytes`.
"""

from struct import Struct

from rafka.core.errors import RemoteProtocolError
from rafka.net.protocol_detection import foreign
from rafka.speedups import hot

SIZE = Struct(">i")
START_BYTES = 64 << 10
GROWTH = 8
FILL_BYTES_MIN = 16 << 10
"""The minimum of missing bytes for a Fill. A smaller remainder arrives with the next receive."""
MANY = 1 << 31
"""Stands for no limit on the number of frames."""
FILL_BYTES_MAX = 1 << 20
"""The largest Fill, so that the progress of a large frame is visible. A driver receives no more in one turn."""


@hot
class Frames:
    """The receiving side of one connection, which turns bytes into frames.

    `receive` and `filled` return the completed frames in order, without their size prefix. The caller then owns
    each view. A size that is negative or over `frame_bytes_max` raises RemoteProtocolError, and makes the
    connection unusable because the next frame boundary is unknown. The error names `setting` as the source of the
    limit, unless that is empty.
    """

    __slots__ = (
        "_body", "_frame_bytes", "_frame_bytes_max", "_have", "_head", "_lent", "_setting", "is_mid_frame",
        "rest",
    )  # fmt: skip

    def __init__(self, frame_bytes_max: int, setting: str = "socket.request.max.bytes") -> None:
        assert frame_bytes_max > 0
        self._setting = setting
        self._frame_bytes_max = frame_bytes_max
        self._head = b""
        """The first 0 to 3 bytes of an incomplete size prefix."""
        self._body: bytearray | None = None
        """The buffer of the incomplete frame, which grows to `_frame_bytes`; None between frames."""
        self._frame_bytes = 0
        self._have = 0
        """How many bytes of the incomplete frame have arrived."""
        self._lent = 0
        """How many bytes the driver was asked to fill; 0 when it was not."""
        self.rest: memoryview | None = None
        """The data that `receive` left unread because it had `frames_max` frames, or None."""
        self.is_mid_frame = False
        """Whether a frame is incomplete. A peer that stops here is slow or hostile."""

    @hot
    def limit(self, frame_bytes_max: int, setting: str = "socket.request.max.bytes") -> None:
        """Change the limit for the frames that have not begun."""
        self._frame_bytes_max = frame_bytes_max
        self._setting = setting

    @property
    def held_bytes(self) -> int:
        """Bytes of memory held by the incomplete frame."""
        return len(self._body) if self._body is not None else 0

    @property
    def received_bytes(self) -> int:
        """Bytes of the incomplete frame that have arrived."""
        return self._have

    @property
    def missing(self) -> int:
        """Bytes of the incomplete frame that have not arrived."""
        return self._frame_bytes - self._have

    @property
    def is_large(self) -> bool:
        """Whether the incomplete frame exceeds `START_BYTES` and lacks enough bytes for a Fill."""
        return self._frame_bytes > START_BYTES and self.missing >= FILL_BYTES_MIN

    @property
    def lent(self) -> memoryview | None:
        """The buffer that the driver is filling."""
        if not self._lent:
            return None
        return memoryview(self._body or b"")[self._have : self._have + self._lent]

    @hot
    def receive(self, data: memoryview, frames_max: int = MANY) -> list[memoryview]:
        """Cut received data into at most `frames_max` frames, but at least one if one is complete."""
        end = len(data)
        if not self.is_mid_frame and end >= SIZE.size:
            (frame_bytes,) = SIZE.unpack_from(data)
            if frame_bytes == end - SIZE.size <= self._frame_bytes_max:
                return [data[SIZE.size :]]  # one frame and no more: nearly always
        frames = self._cut(data, frames_max)
        self.is_mid_frame = self._body is not None or bool(self._head)
        return frames

    @hot
    def _cut(self, data: memoryview, frames_max: int) -> list[memoryview]:
        assert not self._lent, "the driver receives into the lent buffer until it is full"
        frames: list[memoryview] = []
        position = self._go_on(data, frames) if self._body is not None or self._head else 0
        end = len(data)
        while self._body is None and end - position >= SIZE.size:
            if len(frames) >= frames_max:
                self.rest = data[position:]
                return frames
            (frame_bytes,) = SIZE.unpack_from(data, position)
            if not 0 <= frame_bytes <= self._frame_bytes_max:
                self._checked(frame_bytes)
            position += SIZE.size
            if end - position < frame_bytes:
                self._begin(frame_bytes, data[position:])
                return frames
            frames.append(data[position : position + frame_bytes])
            position += frame_bytes
        if position < end:
            self._head = bytes(data[position:])
        return frames

    def wanted(self) -> memoryview | None:
        """Lend the driver the next part of the buffer, if that saves a copy. `filled` completes this."""
        if self._body is None or self._frame_bytes - self._have < FILL_BYTES_MIN or self._lent:
            return None
        if self._have == len(self._body):
            self._grow()
        self._lent = min(len(self._body) - self._have, FILL_BYTES_MAX)
        return memoryview(self._body)[self._have : self._have + self._lent]

    def filled(self) -> list[memoryview]:
        """Take back the lent buffer, now full."""
        assert self._lent, "nothing was lent"
        self._have += self._lent
        self._lent = 0
        frames = self._finished()
        self.is_mid_frame = self._body is not None
        return frames

    def _checked(self, frame_bytes: int) -> int:
        """Return an announced size if it is allowed, and raise RemoteProtocolError otherwise."""
        if frame_bytes < 0:
            raise RemoteProtocolError(
                f"a frame of {frame_bytes} bytes: this does not look like Kafka's protocol"
            )
        if frame_bytes > self._frame_bytes_max:
            # The first bytes of another protocol look like a huge size. Name that protocol if it is recognised.
            explanation = foreign(frame_bytes)
            if explanation:
                raise RemoteProtocolError(explanation)
            limit = f"{self._setting}={self._frame_bytes_max}".removeprefix("=")
            raise RemoteProtocolError(f"a frame of {frame_bytes} bytes is over {limit}")
        return frame_bytes

    def _begin(self, frame_bytes: int, first: memoryview) -> None:
        received_bytes = len(first)
        self._body = bytearray(min(frame_bytes, max(START_BYTES, GROWTH * received_bytes)))
        _copy(first, self._body, 0)
        self._frame_bytes = frame_bytes
        self._have = received_bytes

    def _go_on(self, data: memoryview, frames: list[memoryview]) -> int:
        """Extend the incomplete frame; return how many bytes of `data` were consumed."""
        position = 0
        if self._body is None:
            position = min(SIZE.size - len(self._head), len(data))
            self._head += bytes(data[:position])
            if len(self._head) < SIZE.size:
                return position
            frame_bytes = self._checked(SIZE.unpack(self._head)[0])
            self._head = b""
            self._begin(frame_bytes, data[:0])
        taken_bytes = min(self._frame_bytes - self._have, len(data) - position)
        self._put(data[position : position + taken_bytes])
        frames += self._finished()
        return position + taken_bytes

    def _put(self, part: memoryview) -> None:
        assert self._body is not None
        while len(self._body) < self._have + len(part):
            self._grow()
        _copy(part, self._body, self._have)
        self._have += len(part)

    def _grow(self) -> None:
        """Double the buffer, up to the frame's size. It is reallocated, because views of the old one may exist."""
        body = self._body
        assert body is not None
        assert len(body) < self._frame_bytes
        larger = bytearray(min(self._frame_bytes, 2 * len(body)))
        _copy(memoryview(body)[: self._have], larger, 0)
        self._body = larger

    def _finished(self) -> list[memoryview]:
        if self._body is None or self._have < self._frame_bytes:
            return []
        assert len(self._body) >= self._have == self._frame_bytes
        frame = memoryview(self._body)[: self._frame_bytes]
        self._body = None
        self._have = self._frame_bytes = 0
        return [frame]


def _copy(part: memoryview, body: bytearray, position: int) -> None:
    """Copy through a view: an assignment to a slice of the bytearray would first make a copy of `part`."""
    memoryview(body)[position : position + len(part)] = part


def frame_of(payload: bytes) -> bytes:
    """Put the size in front of a payload."""
    return SIZE.pack(len(payload)) + payload
