"""The codecs of a real broker give the bytes of the plain ones, which a replay and the simulator use."""

import random

import zstandard

from rafka.core.errors import CorruptRecord
from rafka.core.record.compression import LZ4, ZSTD
from rafka.io.codecs import COMPRESS, MeasuredCodecs
from rafka.net.compression import SMALL_LZ4_BYTES, Compression


def test_an_lz4_frame_does_not_depend_on_the_data_before_it():
    measured, plain, rng = MeasuredCodecs(1), Compression(), random.Random(1)
    words = [rng.randbytes(rng.randrange(1, 9)) for _ in range(40)]
    sizes = [0, 1, SMALL_LZ4_BYTES, SMALL_LZ4_BYTES + 1, *(rng.randrange(1 << n % 14) for n in range(700))]
    for size in sizes:
        data = b"".join(rng.choices(words[: rng.randrange(1, 40)], k=size))[:size]
        assert measured.compress(LZ4, data, None, "t") == plain.compress(LZ4, data)
    assert measured.compressed == plain.compressed
    assert measured.work["t", LZ4, COMPRESS].plain_bytes == sum(sizes)


def zstd_outcome(codecs, data):
    try:
        return list(codecs.decompress_pieces(ZSTD, data, 1 << 20, "t"))
    except CorruptRecord as error:
        return error.reason


def test_the_pieces_of_a_zstd_frame_do_not_depend_on_the_data_before_it():
    measured, plain, rng = MeasuredCodecs(1), Compression(), random.Random(1)
    for number in range(600):
        content = bytes(rng.choices(b"abcd", k=rng.randrange(300))) * (1000 if number % 50 == 0 else 1)
        options = {"write_checksum": rng.random() < 0.5, "write_content_size": rng.random() < 0.5}
        frame = zstandard.ZstdCompressor(**options).compress(content)
        at = rng.randrange(len(frame))
        changed = frame[:at] + rng.randbytes(1) + frame[at + 1 :]
        for data in (changed, frame[:at], frame + frame, frame + b"\0", frame):
            assert zstd_outcome(measured, data) == zstd_outcome(plain, data)
        assert b"".join(zstd_outcome(measured, frame)) == content
