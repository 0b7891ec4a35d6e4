"""The file `.log-ends`, which tells a lone broker whether its logs can have become shorter.

It has a digest of the end offsets of all logs. A clean shutdown writes it, and the next start removes it.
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


def digest_of(partitions: Iterable[Partition]) -> bytes:
    """Return the content of `.log-ends` for these logs, in whatever order they come."""
    ends = sorted(
        partition.topic_id + pack(">iq", partition.index, partition.log.log_end_offset)
        for partition in partitions
    )
    return b"%016x\n" % summed(b"".join(ends), 0)


def write_log_ends(partitions: Iterable[Partition]) -> Script[None]:
    """Record where the closed logs end. Raises StorageError."""
    ensure((yield Write(LOG_ENDS, 0, [digest_of(partitions)])))
