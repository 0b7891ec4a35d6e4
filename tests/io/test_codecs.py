"""The codecs of a real broker give the bytes of the plain ones, which a replay and the simulator use."""

import random

from rafka.core.record.compression import LZ4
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
