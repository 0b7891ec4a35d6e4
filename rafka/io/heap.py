"""Moves the heap of a busy broker into huge pages, and returns the heap's free pages to Linux once a minute.

A request touches a few hundred objects all over the heap. With small pages, many of these accesses miss the processor's
cache of address translations, which is expensive in a virtual machine. An idle broker is left alone, because huge pages
take a little more memory.

By itself, glibc shrinks the heap only from its end, so one long-lived block would keep the memory of a whole burst
resident. It also gives threads heaps of their own, called arenas, whose free ends no trim returns. Threads that take
turns at the GIL gain nothing from those, so they share one arena.

Sources: malloc_trim(3), mallopt(3), and MADV_COLLAPSE in madvise(2), which needs Linux 6.1. Unlike MADV_HUGEPAGE,
it never makes the event loop wait for a free huge page.
"""

import os
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from itertools import count
from sys import platform
from typing import Final

from rafka.io.libc import libc

MADV_COLLAPSE: Final = 25
M_ARENA_MAX: Final = -8
INTERVAL_S: Final = 5
BUSY_CORES: Final = 0.1
TRIM_INTERVALS: Final = 12
"""Trims are this many intervals apart, because a busy broker faults some of the same pages in again."""
HUGE_PAGE_BYTES: Final = 2 << 20
_MODE_FILE: Final = "/sys/kernel/mm/transparent_hugepage/enabled"


@contextmanager
def managed_heap() -> Iterator[None]:
    """Look after the heap during the block, unless the broker is a guest in another program."""
    stopped = threading.Event()
    if threading.current_thread() is threading.main_thread() and platform.startswith("linux"):
        share_one_arena()
        with suppress(RuntimeError):  # no thread can be started
            threading.Thread(target=_watch, args=(stopped,), name="heap", daemon=True).start()
    try:
        yield
    finally:
        stopped.set()


def share_one_arena() -> None:
    """Let the threads that start from now on allocate from the main heap."""
    if platform.startswith("linux") and "MALLOC_ARENA_MAX" not in os.environ:
        with suppress(OSError, ImportError, AttributeError):  # only glibc has the function
            libc().mallopt(M_ARENA_MAX, 1)


def _huge_pages_need_a_request() -> bool:
    """In the mode "always" the kernel needs no request, and "never" is the administrator's decision."""
    with suppress(OSError), open(_MODE_FILE, "rb") as file:
        return b"[madvise]" in file.read()
    return False


def _watch(stopped: threading.Event) -> None:
    should_collapse = _huge_pages_need_a_request()
    cpu_s = time.process_time()
    for interval in count(1):
        if stopped.wait(INTERVAL_S):
            return
        cores = (time.process_time() - cpu_s) / INTERVAL_S
        with suppress(OSError, ImportError):
            if interval % TRIM_INTERVALS == 0:
                _trim_heap()
            elif should_collapse and cores >= BUSY_CORES:
                _collapse_heap()
        cpu_s = time.process_time()


def _trim_heap() -> None:
    import ctypes

    with suppress(AttributeError):  # only glibc has the function
        libc().malloc_trim(ctypes.c_size_t(0))


def _collapse_heap() -> None:
    import ctypes

    with open("/proc/self/maps", "rb") as maps:
        addresses = list(candidate_pages(maps))
    size = ctypes.c_size_t(HUGE_PAGE_BYTES)
    for address in map(ctypes.c_void_p, addresses):
        # One byte for each small page. Where those exceed 4 KiB, most stay zero, and nothing is collapsed.
        residence = ctypes.create_string_buffer(HUGE_PAGE_BYTES // 4096)
        libc().mincore(address, size, residence)
        if residence.raw.count(0) <= len(residence) // 4:
            libc().madvise(address, size, MADV_COLLAPSE)  # after a failure the small pages simply stay


def candidate_pages(maps: Iterable[bytes]) -> Iterator[int]:
    """Yield the address of each huge page that lies within the heap or an anonymous mapping."""
    for line in maps:
        span, permissions, _offset, _device, _inode, *name = line.split()
        if permissions == b"rw-p" and name in ([], [b"[heap]"]):
            start, end = (int(address, 16) for address in span.split(b"-"))
            yield from range(start + -start % HUGE_PAGE_BYTES, end - HUGE_PAGE_BYTES + 1, HUGE_PAGE_BYTES)
