"""The layout of an LZ4 frame, read without decompressing it. All integers are little-endian.

    magic 04 22 4D 18, flags, block size, [content size uint64], [dictionary id uint32], header checksum
    blocks: length uint32 (high bit: not compressed), data, [checksum uint32]
    end mark: a length of 0, [content checksum uint32]

Sources: "LZ4 Frame Format Description"; "xxHash fast digest algorithm"; KIP-57.
"""

from rafka.core.errors import CorruptRecord
from rafka.core.shape import value
from rafka.core.types import Buffer

MAGIC = b"\x04\x22\x4d\x18"
VERSION_1, VERSION_AND_RESERVED = 0x40, 0xC2
INDEPENDENT_BLOCKS = 0x20
BLOCK_CHECKSUMS = 0x10
CONTENT_SIZE = 0x08
CONTENT_CHECKSUM = 0x04
DICTIONARY = 0x01
BLOCK_SIZES = (0x40, 0x50, 0x60, 0x70)
NOT_COMPRESSED = 1 << 31
HEADER_BYTES_MIN = 7
BLOCKS_MAX = 1 << 16
"""Enough for 4 GiB at the smallest block size."""
_PRIMES = (0x9E3779B1, 0x85EBCA77, 0xC2B2AE3D, 0x27D4EB2F, 0x165667B1)
_UINT32 = 0xFFFF_FFFF


@value
class Lz4Frame:
    """The layout of one LZ4 frame."""

    size_bytes: int
    block_bytes_max: int
    is_linked: bool
    """Whether blocks may refer to earlier blocks, so that they cannot be decompressed singly."""
    blocks: list[tuple[int, int, bool]]
    """The start and the end of each block's data, and whether it is compressed."""


def first_frame(data: memoryview) -> Lz4Frame:
    """Describe the frame at the start of `data`. Raises CorruptRecord if no whole frame is there."""
    if len(data) < HEADER_BYTES_MIN or data[:4] != MAGIC:
        raise CorruptRecord(0, "not an lz4 frame")
    flags = data[4]
    position = _header_bytes(flags)
    blocks: list[tuple[int, int, bool]] = []
    while length := int.from_bytes(data[position : position + 4], "little"):
        if len(blocks) == BLOCKS_MAX:
            raise CorruptRecord(position, f"an lz4 frame has more than {BLOCKS_MAX} blocks")
        end = position + 4 + length % NOT_COMPRESSED
        blocks.append((position + 4, end, length < NOT_COMPRESSED))
        position = end + (4 if flags & BLOCK_CHECKSUMS else 0)
    position += 8 if flags & CONTENT_CHECKSUM else 4
    if position > len(data):
        raise CorruptRecord(len(data), "the data ends inside an lz4 frame")
    block_size_code = (data[5] >> 4) & 7  # 4 stands for 64 KiB, and each step for four times as much
    return Lz4Frame(position, 256 << (2 * block_size_code), not flags & INDEPENDENT_BLOCKS, blocks)


def check_frame(data: memoryview, frame: Lz4Frame) -> None:
    """Check what a decoder of single blocks does not see: the header and the blocks' sizes. Raises CorruptRecord."""
    header = data[: _header_bytes(data[4])]
    if data[4] & VERSION_AND_RESERVED != VERSION_1 or data[5] not in BLOCK_SIZES:
        raise CorruptRecord(4, "an lz4 frame has an unknown version, flag or block size")
    if header != frame_header(header[4:-1]):
        raise CorruptRecord(4, "the checksum of an lz4 frame's header is wrong")
    for start, end, _ in frame.blocks:
        if end - start > frame.block_bytes_max:
            raise CorruptRecord(start, "an lz4 block is larger than its frame allows")


def frame_header(descriptor: Buffer) -> bytes:
    """Return a frame's header: the magic, the descriptor, and its checksum.

    The checksum is the second byte of the descriptor's xxHash32, computed here in the form for inputs under 16
    bytes.
    """
    first, second, third, fourth, fifth = _PRIMES
    digest, words_end = fifth + len(descriptor), len(descriptor) // 4 * 4
    for position in range(0, words_end, 4):
        digest = (
            _rotated(digest + int.from_bytes(descriptor[position : position + 4], "little") * third, 17)
            * fourth
        )
    for position in range(words_end, len(descriptor)):
        digest = _rotated(digest + descriptor[position] * fifth, 11) * first
    for shift, prime in ((15, second), (13, third), (16, 1)):
        digest &= _UINT32
        digest = (digest ^ digest >> shift) * prime
    return MAGIC + bytes(descriptor) + bytes([digest >> 8 & 0xFF])


def _rotated(word: int, bits: int) -> int:
    word &= _UINT32
    return (word << bits | word >> 32 - bits) & _UINT32


def _header_bytes(flags: int) -> int:
    return HEADER_BYTES_MIN + (8 if flags & CONTENT_SIZE else 0) + (4 if flags & DICTIONARY else 0)
