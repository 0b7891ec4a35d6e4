"""Kafka's four codecs over native libraries: in exactly the dialects that Java clients read, and bounded.

Dialects. gzip: RFC 1952, any number of members. lz4: the LZ4 frame format with independent blocks and no
content checksum, because the Java reader refuses linked blocks. zstd: RFC 8878, any number of frames. snappy
is written as xerial's stream and read as that or as one raw block:

    82 53 4E 41 50 50 59 00   magic: 0x82 "SNAPPY" 0x00
    int32 version = 1, int32 lowest compatible version = 1
    then, until the end: int32 length, one raw snappy block of that length (at most 32 KiB of data each)

Bounds. Nothing a peer sends makes `decompress` keep more than `limit` bytes: output goes into a buffer of
known size, never into one as large as the input promises, and a snappy block's stated size is checked
against the remainder before it is decompressed. `zstandard` trusts the size that a frame states, so
`decompress_pieces` feeds it one block (at most 128 KiB of output) at a time. A large lz4 frame is also decompressed
block by block; as in Java, the optional size and checksum of its whole content are then not verified.

Sources: KIP-57 (lz4 frames), KIP-110 (zstd), KIP-390 (levels); `org.xerial.snappy.SnappyOutputStream`.
"""

from collections.abc import Iterable, Iterator
from struct import Struct
from typing import Protocol, cast

from rafka.core.errors import CorruptRecord
from rafka.core.record.compression import GZIP, LZ4, PIECE_BYTES, SNAPPY, ZSTD, TooLarge
from rafka.core.record.lz4 import (
    BLOCK_CHECKSUMS,
    CONTENT_CHECKSUM,
    CONTENT_SIZE,
    DICTIONARY,
    Lz4Frame,
    check_frame,
    first_frame,
    frame_header,
)
from rafka.core.shape import mutable
from rafka.core.types import Buffer
from rafka.speedups import hot

XERIAL_HEADER = b"\x82SNAPPY\x00" + Struct(">ii").pack(1, 1)
XERIAL_MAGIC = XERIAL_HEADER[:8]
XERIAL_BLOCK_BYTES = 32 * 1024
SNAPPY_RATIO_MAX = 22
"""Three bytes of snappy stand for at most 64."""
GZIP_LEVEL = 6
LZ4_LEVEL = 1
ZSTD_LEVEL = 3
ZSTD_WINDOW_BYTES = 2 << 20
"""That of the default level. The window of level 22, which a client can set, needs over 600 MiB of tables."""
SMALL_LZ4_BYTES = 16 << 10
LZ4_END_MARK = bytes(4)
LIKELY_RATIO = 4
"""The first try's output is this many times the input, each further try's this many times the one before."""
SMALLEST_BYTES = 1024
TOO_SMALL = "failed to write whole buffer"
"""The message of cramjam for a too small output buffer. Any other error means corruption and is not retried."""
GZIP_WINDOW = 31
"""zlib's `wbits` for the gzip format."""
GZIP_INPUT_BYTES = 64 << 10
_ZSTD_MAGIC_NUMBER = 0xFD2FB528
ZSTD_MAGIC = _ZSTD_MAGIC_NUMBER.to_bytes(4, "little")
ZSTD_SKIPPABLE = 0x184D2A5
"""The magic number of a skippable frame, without its lowest four bits."""
ZSTD_RLE = 1
ZSTD_HEADER_BYTES_MAX = 18
ZSTD_KEPT_WINDOW_BYTES = 8 << 20
"""A decompressor keeps the memory of its last frame's window."""
_ZSTD_HEADER_BYTES = bytes(
    5 + (0, 1, 2, 4)[flags & 3] + ((1, 2, 4, 8) if flags & 0x20 else (1, 3, 5, 9))[flags >> 6]
    for flags in range(256)
)
"""The size of a zstd frame's header, by the frame's fifth byte (the Frame_Header_Descriptor of RFC 8878).

The header has the magic and that byte, the dictionary id, and the sizes of window and content.
"""

_int32 = Struct(">i")
_zstd_start = Struct("<IB").unpack_from


class _Stream(Protocol):
    """A codec module of cramjam."""

    def decompress_into(self, source: Buffer, output: bytearray) -> int:
        """Decompress all of `source`; returns the bytes written, raises when they do not fit."""


class _Compressor(Protocol):
    """A streaming compressor of zlib or zstandard."""

    def compress(self, data: Buffer, /) -> bytes:
        """Take more input and return the output that is ready."""

    def flush(self) -> bytes:
        """End the stream and return the remaining output."""


@hot
@mutable
class Compression:
    """The `Codecs` of a real node. The libraries are imported at first use: they cost start-up time."""

    compressed: int = 0
    """Buffers compressed so far."""
    decompressed: int = 0
    """Buffers decompressed so far."""

    def compress(self, codec: int, data: Buffer, level: int | None = None, topic: str = "") -> bytes:  # noqa: ARG002
        """Compress `data` as codec 1–4 at `level` (None: the codec's default; snappy has no levels)."""
        self.compressed += 1
        if codec == SNAPPY:
            return _compress_xerial(data)
        if codec == LZ4:
            return _compress_lz4(data, LZ4_LEVEL if level is None else level)
        if codec == ZSTD:
            return _compress_zstd(data, ZSTD_LEVEL if level is None else level)
        assert codec == GZIP, codec
        return _compress_gzip(data, GZIP_LEVEL if level is None or level < 0 else level)

    def decompress(self, codec: int, data: Buffer, limit: int, topic: str = "") -> bytes:  # noqa: ARG002
        """Decompress `data`; raises CorruptRecord if damaged, over `limit` bytes, or of no known codec."""
        self.decompressed += 1
        if codec not in (SNAPPY, LZ4):
            return _decompress_stream(codec, data, limit)
        parts: list[bytes] = []
        view = memoryview(data)
        for unit in (
            _snappy_blocks(view) if codec == SNAPPY else (frame_data for frame_data, _ in _lz4_frames(view))
        ):
            parts.append(
                _decompress_block(unit, limit) if codec == SNAPPY else _decompress_stream(LZ4, unit, limit)
            )
            limit -= len(parts[-1])
        return b"".join(parts)

    def compress_pieces(
        self, codec: int, pieces: Iterable[Buffer], size: int, level: int | None = None, topic: str = ""
    ) -> Iterator[bytes]:
        """Compress pieces as one stream; see `Codecs`."""
        del topic
        self.compressed += 1
        if codec == SNAPPY:
            yield XERIAL_HEADER
            yield from (_compress_xerial(piece)[len(XERIAL_HEADER) :] for piece in pieces)
        elif codec == LZ4:
            yield from _compress_lz4_pieces(pieces, LZ4_LEVEL if level is None else level)
        else:
            stream = _compressor(codec, size, level)
            yield from map(stream.compress, pieces)
            yield stream.flush()

    def decompress_pieces(self, codec: int, data: Buffer, limit: int, topic: str = "") -> Iterator[bytes]:
        """Decompress `data` piece by piece; see `Codecs`."""
        del topic
        self.decompressed += 1
        view = memoryview(data)
        if codec == GZIP:
            yield from _gzip_pieces(view)
        elif codec == SNAPPY:
            yield from (_decompress_block(block, limit) for block in _snappy_blocks(view))
        elif codec == LZ4:
            for whole, frame in _lz4_frames(view):
                yield from _lz4_pieces(whole, frame, limit)
        elif codec == ZSTD:
            yield from _zstd_pieces(view)
        else:
            raise CorruptRecord(0, f"no codec has the number {codec}")


class SmallLz4Frames:
    """A faster way to the LZ4 frames of `Compression.compress` at the default level, for at most SMALL_LZ4_BYTES.

    Setting up a compressor costs three times as much as compressing one record, so this class keeps one open. Its
    blocks are independent, so each block can be wrapped in a frame of its own. Only one thread may use an instance.
    """

    __slots__ = ("_head", "_stream")

    def __init__(self) -> None:
        import cramjam

        self._stream = cramjam.lz4.Compressor(level=LZ4_LEVEL, block_linked=False, content_checksum=False)
        self._head = bytes(self._stream.flush())

    def compress(self, data: Buffer) -> bytes:
        """Return the frame of some data."""
        self._stream.compress(bytes(data))
        return b"".join((self._head, self._stream.flush(), LZ4_END_MARK))


@hot
class SmallZstdFrames:
    """A faster way to decompress a zstd frame of one block, which nearly every small batch is.

    Setting up a decompressor costs more than decompressing such a frame, so this class keeps one. The result equals
    that of `Compression.decompress_pieces`. Only one thread may use an instance.
    """

    __slots__ = ("_context", "_error")

    def __init__(self) -> None:
        import zstandard

        self._context = zstandard.ZstdDecompressor(max_window_size=ZSTD_KEPT_WINDOW_BYTES)
        self._error = zstandard.ZstdError

    @hot
    def decompress(self, data: Buffer) -> bytes | None:
        """Return the content of a frame; None if `data` is anything else, or is damaged."""
        if len(data) < ZSTD_HEADER_BYTES_MAX + 3:
            return None
        magic, flags = _zstd_start(data)
        if magic != _ZSTD_MAGIC_NUMBER or not data[_ZSTD_HEADER_BYTES[flags]] & 1:
            return None  # not zstd, or the first block is not the last
        frame = self._context.decompressobj()
        try:
            piece = frame.decompress(data)
        except self._error:
            return None
        return piece if frame.eof and not frame.unused_data else None


def _compressor(codec: int, size: int, level: int | None) -> _Compressor:
    import zlib

    import zstandard

    if codec == GZIP:
        return zlib.compressobj(GZIP_LEVEL if level is None else level, wbits=GZIP_WINDOW)
    assert codec == ZSTD, codec
    parameters = zstandard.ZstdCompressionParameters.from_level(
        ZSTD_LEVEL if level is None else level, source_size=min(size, ZSTD_WINDOW_BYTES)
    )
    return zstandard.ZstdCompressor(compression_params=parameters).compressobj(size)


def _compress_lz4_pieces(pieces: Iterable[Buffer], level: int) -> Iterator[bytes]:
    """Join the independent blocks of each piece into one frame."""
    empty = _compress_lz4(b"", level)
    head, end_mark = empty[:-4], empty[-4:]
    yield head
    for piece in pieces:
        frame = _compress_lz4(piece, level)
        assert frame.startswith(head), "the frame header does not depend on the data"
        yield frame[len(head) : -4]
    yield end_mark


def _compress_gzip(data: Buffer, level: int) -> bytes:
    import cramjam

    return bytes(cramjam.gzip.compress(data, level=level))


def _compress_lz4(data: Buffer, level: int) -> bytes:
    import cramjam

    stream = cramjam.lz4.Compressor(level=level, block_linked=False, content_checksum=False)
    stream.compress(bytes(data))
    return bytes(stream.finish())


def _compress_zstd(data: Buffer, level: int) -> bytes:
    import zstandard

    return bytes(zstandard.ZstdCompressor(level=level).compress(data))


def _compress_xerial(data: Buffer) -> bytes:
    import cramjam

    view = memoryview(data)
    parts = [XERIAL_HEADER]
    for start in range(0, len(view), XERIAL_BLOCK_BYTES):
        block = bytes(cramjam.snappy.compress_raw(view[start : start + XERIAL_BLOCK_BYTES]))
        parts += (_int32.pack(len(block)), block)
    return b"".join(parts)


def _decompress_stream(codec: int, data: Buffer, limit: int) -> bytes:
    """Try growing buffers up to `limit`. A new buffer is zeroed, so starting at `limit` would be slow."""
    import cramjam

    stream = _stream(codec)
    size = min(limit, max(LIKELY_RATIO * len(data), SMALLEST_BYTES))
    while True:
        try:
            return _decompress_into(stream, data, size)
        except cramjam.DecompressionError as error:
            if TOO_SMALL not in str(error):
                raise CorruptRecord(0, f"cannot decompress: {error}") from error
            if size == limit:
                raise TooLarge(0, f"cannot decompress within {limit} bytes") from error
        size = min(limit, size * LIKELY_RATIO)


def _decompress_into(stream: _Stream, data: Buffer, size: int) -> bytes:
    output = bytearray(size)
    written = stream.decompress_into(data, output)
    return bytes(memoryview(output)[:written])


def _stream(codec: int) -> _Stream:
    import cramjam

    if codec == GZIP:
        return cast("_Stream", cramjam.gzip)
    if codec == LZ4:
        return cast("_Stream", cramjam.lz4)
    if codec == ZSTD:
        return cast("_Stream", cramjam.zstd)
    raise CorruptRecord(0, f"no codec has the number {codec}")


def _gzip_pieces(view: memoryview) -> Iterator[bytes]:
    import zlib

    position = 0
    while position < len(view):
        member = zlib.decompressobj(GZIP_WINDOW)
        while not member.eof:
            source = view[position : position + GZIP_INPUT_BYTES]
            try:
                piece = member.decompress(source, PIECE_BYTES)
            except zlib.error as error:
                raise CorruptRecord(position, f"cannot decompress gzip: {error}") from error
            if not source and not piece:
                raise CorruptRecord(position, "the data ends inside a gzip member")
            position += len(source) - len(member.unused_data or member.unconsumed_tail)
            yield piece


def _zstd_pieces(view: memoryview) -> Iterator[bytes]:
    import zstandard

    context = zstandard.ZstdDecompressor()
    try:
        while view:
            skipped = 8 + int.from_bytes(view[4:8], "little")
            if int.from_bytes(view[:4], "little") >> 4 == ZSTD_SKIPPABLE and skipped <= len(view):
                view = view[skipped:]
                yield b""
                continue
            if view[:4] != ZSTD_MAGIC:
                raise CorruptRecord(0, "not a zstd frame")
            frame = context.decompressobj()
            checksum_bytes = 4 if zstandard.get_frame_parameters(view).has_checksum else 0
            end = zstandard.frame_header_size(view)
            while not frame.eof:
                # Bit 0 of a block's header marks the last block, bits 1 and 2 are its type, and the rest is its size.
                block_header = int.from_bytes(view[end : end + 3], "little")
                is_run_of_one_byte = (block_header >> 1) & 3 == ZSTD_RLE
                end += 3 + (1 if is_run_of_one_byte else block_header >> 3)
                if block_header & 1:
                    end += checksum_bytes
                if end > len(view):
                    raise CorruptRecord(0, "the data ends inside a zstd frame")
                yield frame.decompress(view[:end])
                view, end = view[end:], 0
    except zstandard.ZstdError as error:
        raise CorruptRecord(0, f"cannot decompress zstd: {error}") from error


def _lz4_frames(view: memoryview) -> Iterator[tuple[memoryview, Lz4Frame]]:
    """Split lz4 data into frames: cramjam 2.9 silently ignores every frame after the first."""
    while view:
        frame = first_frame(view)
        yield view[: frame.size_bytes], frame
        view = view[frame.size_bytes :]


def _lz4_pieces(view: memoryview, frame: Lz4Frame, limit: int) -> Iterator[bytes]:
    import cramjam

    if frame.is_linked or len(frame.blocks) <= max(1, PIECE_BYTES // frame.block_bytes_max):
        yield _decompress_stream(LZ4, view, limit)
        return
    check_frame(view, frame)
    if view[4] & BLOCK_CHECKSUMS:  # the library verifies them only in a frame, so each block gets one
        head = frame_header(bytes([view[4] & ~(CONTENT_SIZE | CONTENT_CHECKSUM | DICTIONARY), view[5]]))
        for start, end, _ in frame.blocks:
            single_block_frame = b"".join((head, view[start - 4 : end + 4], LZ4_END_MARK))
            yield _decompress_stream(LZ4, single_block_frame, frame.block_bytes_max)
        return
    output = bytearray(frame.block_bytes_max)
    for start, end, is_compressed in frame.blocks:
        block = view[start:end]
        if is_compressed:
            try:
                size = cramjam.lz4.decompress_block_into(block, output, output_len=len(output))
            except cramjam.DecompressionError as error:
                raise CorruptRecord(start, f"cannot decompress lz4: {error}") from error
            block = memoryview(output)[:size]
        yield bytes(block)


def _snappy_blocks(view: memoryview) -> Iterator[memoryview]:
    if view[:8] != XERIAL_MAGIC:
        yield view
        return
    if len(view) < len(XERIAL_HEADER):
        raise CorruptRecord(0, "snappy stream ends inside its header")
    position = len(XERIAL_HEADER)
    while position < len(view):
        if view[position : position + len(XERIAL_HEADER)] == XERIAL_HEADER:  # Java reads joined streams
            position += len(XERIAL_HEADER)
            continue
        block = _xerial_block(view, position)
        yield block
        position += 4 + len(block)


def _xerial_block(view: memoryview, position: int) -> memoryview:
    if len(view) - position < 4:
        raise CorruptRecord(position, "snappy stream ends inside a block's length")
    length: int = _int32.unpack_from(view, position)[0]
    if not 0 < length <= len(view) - position - 4:
        raise CorruptRecord(position, f"snappy block of {length} bytes")
    return view[position + 4 : position + 4 + length]


def _decompress_block(block: memoryview, limit: int) -> bytes:
    """One raw snappy block, whose stated size is checked before anything is allocated."""
    import cramjam

    try:
        stated = cramjam.snappy.decompress_raw_len(block)
        if stated > SNAPPY_RATIO_MAX * len(block):
            raise CorruptRecord(0, f"a snappy block of {len(block)} bytes cannot hold {stated} bytes")
        if stated > limit:
            raise TooLarge(0, f"snappy states {stated} bytes more, {limit} are allowed")
        return bytes(cramjam.snappy.decompress_raw(block))
    except cramjam.DecompressionError as error:
        raise CorruptRecord(0, f"cannot decompress snappy: {error}") from error
