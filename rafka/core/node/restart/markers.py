"""Two files at the top of the data directory that tell a broker whether its logs can have become shorter.

    .log-ends    a digest of the end offsets of all logs; written by a lone broker's clean shutdown,
                 removed by the next start
    .restored    empty; a backup or an operator marks a copied directory with it; see `restored_copy.py`

A torn or missing `.log-ends` matches nothing, so it needs no sync.
"""

from collections.abc import Iterable
from struct import pack
from typing import Final

from rafka.core.effects import Write
from rafka.core.log.directory import ensure
from rafka.core.record.crc64 import summed
from rafka.core.replication.partition import Partition
from rafka.core.script import Script
from rafka.core.types import File

LOG_ENDS: Final = File(".log-ends")
RESTORED: Final = File(".restored")


def digest_of(partitions: Iterable[Partition]) -> bytes:
    """Return the content of `.log-ends` for these logs, in whatever order they come."""
    ends = sorted(one.topic_id + pack(">iq", one.index, one.log.log_end_offset) for one in partitions)
    return b"%016x\n" % summed(b"".join(ends), 0)


def write_log_ends(partitions: Iterable[Partition]) -> Script[None]:
    """Record where the closed logs end. Raises StorageError."""
    ensure((yield Write(LOG_ENDS, 0, [digest_of(partitions)])))
