"""The files of a recording: bounded, written over one another, and whole wherever the process is killed."""

import os
import tempfile
from contextlib import suppress
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rafka.core.recording.format import SUFFIX, RecordingHeader, header_bytes, read_header, stream_of
from rafka.io import recording_files
from rafka.io.recording_files import SegmentFiles
from rafka.io.recording_schedule import OVERRUN

BYTES_MAX = 1 << 20


class Killed(Exception):
    """The process is, in the midst of a write."""


class Kernel:
    """Acts as `os.pwritev` until the process dies, a given number of bytes after the start of call `at`."""

    def __init__(self, at, share):
        self.left = at
        self.share = share

    def pwritev(self, fd, parts, position):
        data = b"".join(parts)
        self.left -= 1
        if self.left == 0:
            os.pwrite(fd, data[: int(self.share * len(data))], position)
            raise Killed
        return os.pwrite(fd, data, position)


def header(life, segment):
    return RecordingHeader("", "", "", "", life, segment, 1, False, 0, {}, {})


def write(files, blocks, told):
    """Write segments of equal blocks, and record the content of each in `told`."""
    for segment, sizes in enumerate(blocks, 1):
        told[files.life, segment] = []
        files.begin(segment, header_bytes(header(files.life, segment)), OVERRUN * files.segment_bytes)
        for number, size in enumerate(sizes):
            block = (b"%d %d %d " % (files.life, segment, number) * size)[:size]
            told[files.life, segment].append(block)
            files.block(memoryview(block))


def kill(files):
    for fd in (files._fd, files._lock):
        if fd >= 0:
            os.close(fd)


def read(path):
    data = memoryview(path.read_bytes())
    head, start = read_header(data)
    stream, is_cut = stream_of(data, start)
    return (head.life, head.segment), bytes(stream), is_cut


SIZES = st.lists(st.lists(st.integers(1, 90_000), min_size=1, max_size=4), min_size=4, max_size=14)


@settings(max_examples=200, deadline=None)
@given(SIZES, SIZES, st.integers(1, 40), st.floats(0, 1))
def test_a_process_killed_in_any_write_leaves_what_it_had_written_before(first, second, at, share):
    with tempfile.TemporaryDirectory() as directory:
        told = {}
        files = SegmentFiles(directory, BYTES_MAX)
        write(files, first, told)
        kill(files)
        files = SegmentFiles(directory, BYTES_MAX)
        with pytest.MonkeyPatch.context() as patch, suppress(Killed):
            patch.setattr(recording_files.os, "pwritev", Kernel(at, share).pwritev)
            write(files, second, told)
        kill(files)
        found = {}
        for path in sorted(Path(directory).glob(f"*{SUFFIX}")):
            place, stream, is_cut = read(path)
            found[place] = stream
            whole = b"".join(told[place])
            last = max(one for one in told if one[0] == place[0])
            if place == last:
                assert stream in (whole, b"".join(told[place][:-1]))
            else:
                assert (stream, is_cut) == (whole, False)
        assert list(found) == sorted(told)[-len(found) :] or max(found) < max(told)
        assert sum(one.stat().st_size for one in Path(directory).iterdir()) <= BYTES_MAX
