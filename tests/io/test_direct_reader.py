"""Direct reads, which must be aligned to blocks, return the same bytes as ordinary ones."""

import errno
import os
import random
import sys

import pytest

from rafka.io.storage.direct_reader import BLOCK_BYTES, read_direct

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="direct reads need Linux")
CONTENT = random.Random(1).randbytes(5 * BLOCK_BYTES + 123)


@pytest.fixture
def path(tmp_path):
    path = tmp_path / "segment"
    path.write_bytes(CONTENT)
    try:
        os.close(os.open(path, os.O_RDONLY | os.O_DIRECT))
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        pytest.skip("the file system of the temporary directory has no direct reads")
    return str(path)


def test_any_range_can_be_read(path):
    edges = [0, 1, BLOCK_BYTES - 1, BLOCK_BYTES, 2 * BLOCK_BYTES + 7, len(CONTENT) - 1, len(CONTENT), 1 << 20]
    for position in edges:
        for length in edges:
            assert read_direct(path, position, length) == CONTENT[position : position + length]
