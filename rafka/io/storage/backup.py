"""Recognises a data directory that was restored from a copy, so that the node skips the original's numbers.

The lock file holds the status-change time of meta.properties, which no copying tool can preserve. A change of owner
looks like a copy too, which loses nothing. A rolled-back snapshot of the file system does not: there the operator
creates the marker.
"""

import contextlib
import os

from rafka.core.node.restart.markers import RESTORED

STAMP_BYTES = 21


def mark_if_copied(path: str, meta: str, lock: int) -> None:
    """Create the marker if the directory is a copy. meta: path of meta.properties; lock: the open lock file."""
    with contextlib.suppress(OSError):  # on a full disk the old stamp stays for the next start
        stamp = b"%020d\n" % os.stat(meta).st_ctime_ns
        os.lseek(lock, 0, os.SEEK_SET)
        found = os.read(lock, STAMP_BYTES)
        if found == stamp:
            return
        if found:
            with open(f"{path}/{RESTORED}", "wb") as marker:
                os.fsync(marker.fileno())
        os.lseek(lock, 0, os.SEEK_SET)
        os.write(lock, stamp)
