"""Which pages of the heap become huge pages, and when its free pages are returned."""

import platform
import subprocess
import sys

import pytest

from rafka.io.heap import BurstDetector, candidate_pages
from tests.cli.process import ENVIRONMENT

BURST = """
from pathlib import Path
from rafka.io import heap
from tests.cli.process import until

def resident_pages():
    return int(Path("/proc/self/statm").read_text().split()[1])

heap.INTERVAL_S, heap.BUSY_CORES = 0.02, 0.01
buffers = [b"x" * 50_000 for _ in range(1000)]
peak = resident_pages()
del buffers[:-1]
assert resident_pages() > 0.9 * peak, "the last buffer keeps the heap from shrinking"
with heap.managed_heap():
    for _ in range(3_000_000):
        pass
    until(lambda: resident_pages() < 0.6 * peak, "the memory is returned")
"""


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="needs glibc")
def test_freed_memory_is_returned_after_a_burst():
    subprocess.run([sys.executable, "-c", BURST], env=ENVIRONMENT, check=True)


@pytest.mark.parametrize(
    ("loads", "ends"),
    [
        pytest.param([0.2, 1.0] + [0.2] * 20, [7], id="burst"),
        pytest.param([0.9, 0.7, 0.1] * 20, [], id="uneven load"),
        pytest.param([0.05] + [0.0] * 20, [], id="idle"),
        pytest.param([1.0] + [0.5] * 10 + [0.1] * 10, [6, 16], id="two steps down"),
    ],
)
def test_a_burst_ends_once_when_the_load_has_stayed_low(loads, ends):
    bursts = BurstDetector()
    assert [index for index, cores in enumerate(loads) if bursts.observe(cores)] == ends


def test_files_stacks_shared_memory_and_partial_pages_are_left_alone():
    maps = b"""\
00400000-00a00000 rw-p 00000000 fe:00 12 /usr/bin/a python
00a01000-01001000 rw-p 00000000 00:00 0 [heap]
02000000-02200000 rw-p 00000000 00:00 0
03000000-031ff000 rw-p 00000000 00:00 0
04000000-04400000 rw-s 00000000 00:00 0
05000000-05400000 rw-p 00000000 00:00 0 [stack]"""
    assert list(candidate_pages(maps.splitlines())) == [0xC00000, 0xE00000, 0x2000000]
