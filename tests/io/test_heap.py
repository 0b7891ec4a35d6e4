"""Which pages of the heap become huge pages, and when its free pages are returned."""

import platform
import subprocess
import sys
from pathlib import Path

import pytest

from rafka.io.heap import candidate_pages
from tests.cli.process import ENVIRONMENT, running

PROLOGUE = """
import threading
from pathlib import Path
from rafka.io import heap
from rafka.io.limits import keep_freed_memory
from tests.cli.process import until

def resident_mib():
    return int(Path("/proc/self/status").read_text().split("RssAnon:")[1].split()[0]) >> 10

heap.INTERVAL_S, heap.BUSY_CORES = 0.01, 1000
keep_freed_memory()
"""
BURSTS = {
    "behind a long-lived block": """
buffers = [b"x" * 50_000 for _ in range(1000)]
peak = resident_mib()
del buffers[:-1]
assert resident_mib() > peak - 5, "the last buffer keeps the heap from shrinking"
with heap.managed_heap():
    until(lambda: resident_mib() < peak - 40, "the memory is returned")
""",
    "in threads": """
def use_a_buffer():
    buffer = b"x" * (3 << 20)
    all_have_buffers.wait()

all_have_buffers = threading.Barrier(8)
before = resident_mib()
with heap.managed_heap():
    threads = [threading.Thread(target=use_a_buffer) for _ in range(all_have_buffers.parties)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    until(lambda: resident_mib() < before + 6, "the memory is returned")
""",
}


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="needs glibc")
@pytest.mark.parametrize("burst", BURSTS)
def test_freed_memory_is_returned_whatever_the_cpu_load(burst):
    subprocess.run([sys.executable, "-c", PROLOGUE + BURSTS[burst]], env=ENVIRONMENT, check=True)


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="needs glibc")
def test_no_thread_of_a_broker_has_an_arena_of_its_own(tmp_path):
    with running(tmp_path / "data") as broker:
        maps = Path(f"/proc/{broker.process.pid}/maps").read_text().splitlines()
    # An arena reserves 64 MiB, and protects the part that it does not use yet.
    reserves = [line.split()[0].split("-") for line in maps if line.split()[1] == "---p"]
    assert [start for start, end in reserves if int(end, 16) - int(start, 16) > 32 << 20] == []


def test_files_stacks_shared_memory_and_partial_pages_are_left_alone():
    maps = b"""\
00400000-00a00000 rw-p 00000000 fe:00 12 /usr/bin/a python
00a01000-01001000 rw-p 00000000 00:00 0 [heap]
02000000-02200000 rw-p 00000000 00:00 0
03000000-031ff000 rw-p 00000000 00:00 0
04000000-04400000 rw-s 00000000 00:00 0
05000000-05400000 rw-p 00000000 00:00 0 [stack]"""
    assert list(candidate_pages(maps.splitlines())) == [0xC00000, 0xE00000, 0x2000000]
