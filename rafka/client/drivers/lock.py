"""The lock of a blocking client, which Ctrl-C must never leave locked.

Python 3.14 handles signals between the `__enter__` of a C type and the start of its `with` block, and then skips
`__exit__`. The client's thread would stop for good, and `close` would send no buffered record. Other versions handle no
signal there, and no version does so on the return from a Python function.
Source: https://github.com/python/cpython/issues/148874
"""

import sys
from _thread import RLock
from contextlib import suppress


class _GuardedRLock(RLock):  # type: ignore[misc]  # the stubs call the class final
    def __enter__(self) -> bool:  # type: ignore[override]
        try:
            return self.acquire()
        except BaseException:
            with suppress(RuntimeError):  # the signal came during the wait for another thread
                self.release()
            raise


def client_lock() -> RLock:
    """Return a new reentrant lock."""
    return _GuardedRLock() if sys.version_info[:2] == (3, 14) else RLock()
