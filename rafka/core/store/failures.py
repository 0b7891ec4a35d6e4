"""Why an operation on the object store failed. `Failed` carries the kind as an error number."""

import errno
from enum import IntEnum
from typing import Final

from rafka.core.backoff import Backoff
from rafka.core.events import DiskEvent, Failed
from rafka.core.time_units import MS

READ_RETRY_NS: Final = 500_000_000
"""How long records that could not be read from the store are left alone."""


class StoreFailure(IntEnum):
    """The kinds of failure, by what the receiver should do."""

    NOT_FOUND = errno.ENOENT
    """The bucket answers, and has no such object."""
    EXISTS = errno.EEXIST
    """A put that must not overwrite met an existing object or a concurrent put. Only a get shows what is stored
    now.
    """
    THROTTLED = errno.EAGAIN
    """Try again, more slowly."""
    UNAVAILABLE = errno.ETIMEDOUT
    """The answer is missing or incomplete, or reports a server error. Try again; a put or delete may yet take
    effect.
    """
    DENIED = errno.EACCES
    """Wrong keys, rights, region or bucket. A person must act."""
    FULL = errno.ENOSPC
    """Space or a quota has run out. Gets and deletes still work."""
    SOURCE = errno.EIO
    """A put could not read a slice of a local file or of another object. Nothing was stored."""


def failure_of(answer: DiskEvent) -> StoreFailure | None:
    """Return the kind of failure in the answer to a `StoreEffect`; None if it succeeded."""
    return StoreFailure(answer.errno) if isinstance(answer, Failed) else None


def backoff_ns(failures: int) -> int:
    """Return the pause after so many failures in a row: 0, then from 100 ms, doubling up to 6.4 s."""
    return Backoff(100 * MS, 6_400 * MS).pause(failures - 1) if failures else 0
