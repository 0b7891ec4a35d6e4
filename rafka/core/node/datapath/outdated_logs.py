"""Tells a follower to copy a compacted log again if it may have missed tombstones or transaction markers.

That happens when compaction removes them while the follower is away (`log/compaction/removals.py`). The response
has OFFSET_OUT_OF_RANGE and, unlike any other error, the leader's offsets. Apache Kafka would repeat the
fetch for ever, so such a follower gets the records, and the operator gets a warning.
"""

from rafka.core.api.fetch_request import FetchPartition
from rafka.core.api.fetch_response import PartitionData
from rafka.core.errors import ErrorCode
from rafka.core.log.compaction.removals import FollowerFetch
from rafka.core.metadata.capabilities import OWN_REQUESTS
from rafka.core.metadata.image import Image
from rafka.core.node.datapath.delayed_fetch import DelayedFetch
from rafka.core.node.datapath.fetch_results import empty_partition
from rafka.core.replication.partition import Partition
from rafka.core.shape import evolve
from rafka.core.types import Now


def outdated_refusal(
    fetch: DelayedFetch, partition: Partition, requested: FetchPartition, image: Image, now: Now
) -> PartitionData | None:
    """Return the response to a follower that is behind and cannot continue its log; None if it can."""
    log, leading, node_id = partition.log, partition.leading, fetch.replica_id
    assert leading is not None
    if not partition.policy.has_local_writers and node_id in leading.isr.maximal:
        return None  # in a mirrored partition, the gaps ahead of an in-sync follower come from the source cluster
    broker_epoch, offset = fetch.request.replica_state.replica_epoch, requested.fetch_offset
    is_empty = offset == requested.log_start_offset
    position = FollowerFetch(node_id, broker_epoch, partition.leader_epoch, offset, is_empty)
    held_until = now.mono + leading.brokers.lag_max_ns
    # If the follower can continue, this also keeps compaction from removing what it has yet to fetch.
    if log.removals.admits(position, held_until):
        return None
    broker = image.brokers.get(node_id)
    if broker is None or broker.epoch < broker_epoch:  # its registration is not known yet
        return empty_partition(partition, requested)
    if not OWN_REQUESTS.is_in(broker.features):
        log.out.note(
            "warning",
            "follower may have missed tombstones or markers",
            log=log.directory,
            follower=node_id,
            remedy="stop the follower, and delete this directory there",
        )
        # Treat the follower as one that starts from nothing, so that its next fetches pass without a warning.
        log.removals.admits(evolve(position, is_empty=True), held_until)
        return None
    data = empty_partition(partition, requested)
    data.error_code = ErrorCode.OFFSET_OUT_OF_RANGE
    return data
