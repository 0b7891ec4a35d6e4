"""Fuzzes record batches: every input is accepted, refused or reported corrupt, within bounded memory.

A case is one valid or damaged batch, often with a corrected CRC so that later checks are reached. It takes the produce
path (split, prepare under random topic settings) and the paths of a stored batch (read, compaction). Only CorruptRecord
may be raised, and a batch that passes `check_records` must pass `check`. The fast scan (`check_usual`) may accept
only a batch that `check_records` stores unchanged.
"""

from contextlib import suppress
from functools import cache
from random import Random
from struct import pack_into

from fuzz.memory import bounded
from rafka.core.config import LogConfig
from rafka.core.errors import CorruptRecord
from rafka.core.log.compaction.record_filter import OffsetMap, compact
from rafka.core.record.batch import HEADER_BYTES, check, split
from rafka.core.record.builder import Record, build_batch, records_of
from rafka.core.record.compression import CODEC_NAMES, NONE, ZSTD
from rafka.core.record.crc32c import crc32c
from rafka.core.record.stream import Bounds, finish
from rafka.core.record.validate import BatchRejection, check_header, check_records, check_usual
from rafka.core.record.varint import write_varint
from rafka.core.types import Buffer, WallMs
from rafka.net.compression import Compression
from tests.core.message.fill import damaged

NOW = WallMs(1_700_000_000_000)
CODECS = Compression()
STORED_LIMIT = 1 << 20
"""The decompression limit of stored batches, kept small so that its buffer hides no other allocation."""
FIXED_BYTES = 16 << 20
"""Codec libraries loaded at first use, and the case itself."""
AMPLIFICATION = 512
"""Bytes of memory per byte of records: a Record with its headers, relative to its smallest encoding."""
FIELDS = (
    (8, ">i"),
    (12, ">i"),
    (16, ">b"),
    (21, ">h"),
    (23, ">i"),
    (27, ">q"),
    (35, ">q"),
    (43, ">q"),
    (51, ">h"),
    (53, ">i"),
    (57, ">i"),
)
"""Position and format of the header fields after the base offset, without the CRC."""
BITS = {">b": 8, ">h": 16, ">i": 32, ">q": 64}
BOMB_BYTES = 8 << 20
MESSAGE_BYTES_MAX = 64 << 10
UNPACKED_BYTES_MAX = 32 * MESSAGE_BYTES_MAX
BOUNDS = Bounds(UNPACKED_BYTES_MAX, UNPACKED_BYTES_MAX)


class SmallCodecs(Compression):
    """The codecs that read stored batches in this fuzzer."""

    def decompress(self, codec: int, data: Buffer, limit: int, topic: str = "") -> bytes:
        return super().decompress(codec, data, min(limit, STORED_LIMIT), topic)

    def decompress_pieces(self, codec: int, data: Buffer, limit: int, topic: str = ""):
        return super().decompress_pieces(codec, data, min(limit, STORED_LIMIT), topic)


SMALL_CODECS = SmallCodecs()


def a_batch(rng: Random) -> bytearray:
    """A valid batch of random records."""
    records = [a_record(rng) for _ in range(rng.choice((1, 1, 2, 5, 40)))]
    return build_batch(
        records,
        timestamp=NOW - rng.choice((0, 1, 10**6)),
        codec=rng.randrange(ZSTD + 1),
        codecs=CODECS,
        producer_id=rng.choice((-1, 7)),
        producer_epoch=rng.choice((-1, 0, 3)),
        base_sequence=rng.choice((-1, 0, 2**31 - 1)),
        transactional=rng.random() < 0.2,
        control=rng.random() < 0.1,
    )


def a_record(rng: Random) -> Record:
    def some() -> bytes | None:
        return rng.choice((None, b"", b"k", rng.randbytes(rng.choice((1, 64, 2000)))))

    headers = tuple(("h", some()) for _ in range(rng.choice((0, 0, 1, 3))))
    return Record(some(), some(), headers, rng.choice((None, NOW, 0, -1, 2**62)))


def a_usual_batch(rng: Random) -> bytearray:
    """A batch that the fast scan accepts, or the same with damaged records behind a correct header."""
    records = [Record(b"k", rng.randbytes(rng.choice((0, 3, 200))), (("h", b"v"),) * rng.randrange(3))]
    batch = build_batch(records * rng.choice((1, 2, 5)), timestamp=NOW)
    if rng.random() < 0.3:
        return batch
    return with_body(damaged(bytes(batch[HEADER_BYTES:]), rng), NONE, check(memoryview(batch)).count)


def a_bomb(rng: Random) -> bytearray:
    """A small batch that declares or decompresses to a large size: zeros, or repeated valid records."""
    codec = rng.randrange(1, ZSTD + 1)
    body = repeated(b"\x00" if rng.random() < 0.5 else b"\x0c\x00\x00\x00\x01\x01\x00", codec)
    return with_body(body, codec, rng.choice((1, BOMB_BYTES // 7, 2**31 - 1)))


@cache
def repeated(piece: bytes, codec: int) -> bytes:
    """BOMB_BYTES of one piece, compressed."""
    return bytes(CODECS.compress(codec, piece * (BOMB_BYTES // len(piece))))


def records_that_lie(rng: Random) -> bytearray:
    """Records with arbitrary varints, packed as a valid body."""
    body = bytearray()
    for _ in range(rng.randrange(1, 30)):
        number = rng.choice((0, 1, 2, -1, -2, 7, 100, 2**31, 2**62, -(2**63), rng.getrandbits(20)))
        write_varint(body, number)
        body += rng.choice((b"", b"", b"\x00", b"\xff" * 11, b"k"))
    codec = rng.randrange(ZSTD + 1)
    packed = CODECS.compress(codec, body) if codec else bytes(body)
    return with_body(packed, codec, rng.choice((0, 1, 2, 5, 2**31 - 1)))


def with_body(body: bytes, codec: int, count: int) -> bytearray:
    """A batch with a valid header and the given body."""
    batch = build_batch([Record(None, None)], timestamp=NOW)[:HEADER_BYTES] + body
    pack_into(">i", batch, 8, len(batch) - 12)
    pack_into(">h", batch, 21, codec)
    pack_into(">i", batch, 23, max(0, count - 1))
    pack_into(">i", batch, 57, count)
    return sealed(batch)


def sealed(batch: bytearray) -> bytearray:
    """Recompute the CRC."""
    if len(batch) >= HEADER_BYTES:
        pack_into(">I", batch, 17, crc32c(memoryview(batch)[21:]))
    return batch


def hurt(batch: bytearray, rng: Random) -> bytearray:
    """Damage a batch: one header field, or bytes anywhere; its length and CRC are often made to fit again."""
    if rng.random() < 0.5:
        place, form = rng.choice(FIELDS)
        top = 1 << BITS[form] - 1
        number = rng.choice((-top, -1, 0, 1, 5, top - 1, rng.randrange(-top, top)))
        pack_into(form, batch, place, number)
    else:
        batch = bytearray(damaged(bytes(batch), rng))
        if rng.random() < 0.7 and len(batch) >= HEADER_BYTES:
            pack_into(">i", batch, 8, len(batch) - 12)
    return sealed(batch) if rng.random() < 0.8 else batch


def a_config(rng: Random) -> LogConfig:
    """A topic's settings."""
    compression = rng.choice(
        ("producer", "producer", *(name for name in CODEC_NAMES if name != "none"), "uncompressed")
    )
    return LogConfig(
        max_message_bytes=MESSAGE_BYTES_MAX,
        compression_type=compression,
        cleanup_compact=rng.random() < 0.5,
        message_timestamp_type=rng.choice(("CreateTime", "LogAppendTime")),
    )


def produced(data: bytearray, config: LogConfig) -> None:
    """Run the produce path."""
    for view, header in split(memoryview(data)):
        rejection = check_header(header, config)
        is_usual = not rejection and check_usual((view, header), config, CODECS, NOW) > 0
        taken = rejection or finish(check_records((view, header), config, CODECS, NOW, BOUNDS))
        if isinstance(taken, BatchRejection):
            assert taken.error_code != 0
            assert not is_usual
            continue
        batch, claimed = taken
        assert batch is view or not is_usual
        found = check(batch)
        assert found.size_bytes == len(batch) <= config.max_message_bytes
        assert (claimed.count, claimed.codec) == (found.count, found.codec)


def stored(data: bytearray, rng: Random) -> None:
    """Run the paths of a stored batch, which is protected only by its CRC."""
    view = memoryview(data)
    header = check(view)
    view = view[: header.size_bytes]
    offsets = OffsetMap(1 << 20)
    finish(offsets.add(view, header, SMALL_CODECS))
    steps = compact(
        view,
        header,
        offsets,
        SMALL_CODECS,
        NOW,
        rng.choice((0, 1, 10**10)),
        is_needed=rng.random() < 0.5,
    )
    left = finish(steps)
    if left is not None:
        assert check(memoryview(left)).last_offset == header.last_offset, "compaction moves no offset"
    records_of(view, SMALL_CODECS)


def attack(seed: int) -> None:
    """One case."""
    rng = Random(seed)
    make = rng.choice(
        (a_batch, a_batch, a_batch, records_that_lie, records_that_lie, a_bomb if seed % 8 == 0 else a_batch)
    )
    data = make(rng)
    for _ in range(rng.choice((0, 1, 1, 3))):
        data = hurt(data, rng) if len(data) >= HEADER_BYTES else data
    config = a_config(rng)
    is_bomb = make is a_bomb
    unpacked = UNPACKED_BYTES_MAX if is_bomb else 0
    with bounded(
        FIXED_BYTES + 4 * unpacked + AMPLIFICATION * len(data), f"a produced batch of {len(data):,} bytes"
    ):
        quietly(lambda: produced(bytearray(data), config))
    if not is_bomb:  # a stored batch has passed the limits of `prepare`
        with bounded(FIXED_BYTES + AMPLIFICATION * len(data), f"a stored batch of {len(data):,} bytes"):
            quietly(lambda: stored(bytearray(data), rng))
    # Few of the cases above have a header and settings that lead to the fast scan.
    quietly(lambda: produced(a_usual_batch(rng), LogConfig(cleanup_compact=rng.random() < 0.5)))


def quietly(action) -> None:
    """Run an action, accepting CorruptRecord."""
    with suppress(CorruptRecord):
        action()
