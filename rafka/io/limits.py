"""Process-wide settings of a driver or a worker: the descriptor limit, the garbage collector and the heap."""

import contextlib
import gc
import os
import threading
from collections.abc import Iterator

MACOS_OPEN_MAX = 10_240
"""macOS reports no hard limit, but may refuse a soft one above this."""
IMPORT_DESCRIPTORS = 3
"""These stay free: codecs and rare handlers are imported at their first use, and a failed import ends the node."""
GC_THRESHOLD = 50_000
"""Net new containers before a young collection.

The core's hot paths make no cycles, so the default of 700 only traverses live objects.
See docs/decisions/broker.md (3).
"""
WORKER_GC = 100_000, 10, 10
"""The thresholds of connectors and topologies. Records make no cycles, but libraries and users' code may."""
HEAP_BLOCK_BYTES = 4 << 20
FILES_MIN, FILES_MAX = 16, 4096
"""A quarter of all descriptors is reserved for files, within these bounds."""
DESCRIPTORS_KEPT = 16
"""Reserved for the ring, listeners, standard streams and directories being synced."""


def keep_freed_memory(block_bytes: int = HEAP_BLOCK_BYTES) -> None:
    """Let glibc reuse the buffers of large requests, instead of returning their pages and faulting them in again.

    Once it has freed a mapped block, it takes smaller ones from the heap, and trims the heap only when twice that size
    is free (mallopt(3), "dynamic mmap threshold"). This block's pages are never touched.
    """
    bytes(block_bytes)


def raise_descriptor_limit() -> int:
    """Raise the soft limit of open files to the hard limit; return the limit now in force."""
    try:
        import resource
    except ImportError:  # not a Unix
        return 512
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = 1 << 20 if hard == resource.RLIM_INFINITY else min(hard, 1 << 20)
    for limit in (wanted, min(wanted, MACOS_OPEN_MAX)):
        if soft != resource.RLIM_INFINITY and soft < limit:
            with contextlib.suppress(OSError, ValueError):
                resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
                return limit
    return wanted if soft == resource.RLIM_INFINITY else soft


def divide_descriptors(limit: int) -> tuple[int, int]:
    """Return how many files and how many connections may be open."""
    files = max(FILES_MIN, min(limit // 4, FILES_MAX))
    return files, max(1, limit - files - DESCRIPTORS_KEPT)


@contextlib.contextmanager
def tuned_gc(thresholds: tuple[int, int, int] | None = None) -> Iterator[None]:
    """Exclude start-up objects from garbage collection, and collect the rest rarely."""
    if threading.current_thread() is not threading.main_thread():  # embedded in another program
        yield
        return
    before = gc.get_threshold()
    gc.freeze()
    gc.set_threshold(*(thresholds or (GC_THRESHOLD, 20, 100)))
    try:
        yield
    finally:
        gc.set_threshold(*before)
        gc.unfreeze()


def is_kept_for_imports(fd: int) -> bool:
    """Return whether a new descriptor is one of the last IMPORT_DESCRIPTORS, and must be closed again.

    POSIX assigns the lowest free number, so a high number means that few are left.
    """
    return os.name == "posix" and 0 < os.sysconf("SC_OPEN_MAX") - fd <= IMPORT_DESCRIPTORS


def are_descriptors_scarce(fd: int) -> bool:
    """Return whether a new descriptor is in the last quarter, which files may need. POSIX assigns the lowest."""
    return 0 < os.sysconf("SC_OPEN_MAX") * 3 // 4 <= fd


def spare_descriptor() -> int | None:
    """Open a descriptor that can be released when the process runs out of them."""
    try:
        return os.open(os.devnull, os.O_RDONLY)
    except OSError:
        return None
