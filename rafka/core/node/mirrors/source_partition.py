"""What a mirror knows about one partition of its source cluster."""

from rafka.core.replication.follower import NO_EPOCH
from rafka.core.replication.partition import NO_NODE
from rafka.core.shape import mutable
from rafka.core.types import Uuid


@mutable
class SourcePartition:
    """The source's side of a mirrored partition. The leader comes from Metadata, and the offsets from Fetch."""

    topic_id: Uuid
    leader_id: int = NO_NODE
    leader_epoch: int = NO_EPOCH
    start_offset: int = 0
    """The highest log start offset that the source has shown."""
    end_offset: int = -1
    """The source's high watermark in its last response. As in Kafka's protocol, -1 means that it is unknown."""
