"""A cached read returns the whole range at once, or leaves the work to an ordinary read."""

import errno
import os

import pytest

from rafka.io.storage.positional_io import CACHED_BYTES_MAX, read_cached


@pytest.fixture
def fd(tmp_path):
    (tmp_path / "a").write_bytes(b"abcdef" + bytes(CACHED_BYTES_MAX))
    with (tmp_path / "a").open("rb") as file:
        try:
            os.preadv(file.fileno(), [bytearray(1)], 0, os.RWF_NOWAIT)
        except (AttributeError, OSError):
            pytest.skip("this build of Python or this file system has no RWF_NOWAIT")
        yield file.fileno()


def test_only_a_small_and_complete_range_is_returned(fd):
    assert read_cached(fd, 3, 2) == b"cde"
    assert read_cached(fd, 7, CACHED_BYTES_MAX) is None
    assert read_cached(fd, CACHED_BYTES_MAX + 1, 0) is None


@pytest.mark.parametrize("number", [errno.EAGAIN, errno.EOPNOTSUPP, errno.EIO])
def test_an_error_is_left_to_the_ordinary_read(fd, monkeypatch, number):
    def preadv(*_):
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, "preadv", preadv)
    assert read_cached(fd, 3, 2) is None
