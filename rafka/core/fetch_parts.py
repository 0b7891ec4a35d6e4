"""The parts of Fetch messages that brokers and clients make for every partition of every request.

They skip the generated constructors, which take twice as long. A partition without tagged fields shares the three
default structs, so nobody may change those.
"""

from rafka.core.api.fetch_request import FetchPartition
from rafka.core.api.fetch_response import EpochEndOffset, LeaderIdAndEpoch, SnapshotId
from rafka.core.types import ZERO_UUID
from rafka.speedups import hot

NO_DIVERGING_EPOCH = EpochEndOffset()
NO_CURRENT_LEADER = LeaderIdAndEpoch()
NO_SNAPSHOT_ID = SnapshotId()
HIGH_WATERMARK_UNSUPPORTED = 0x7FFF_FFFF_FFFF_FFFF


@hot
def blank_fetch_partition() -> FetchPartition:
    """Return a partition of a request in which only the tagged fields are set. The caller sets the others."""
    partition = FetchPartition.__new__(FetchPartition)
    partition.replica_directory_id = ZERO_UUID
    partition.high_watermark = HIGH_WATERMARK_UNSUPPORTED
    partition.verify = False
    return partition
