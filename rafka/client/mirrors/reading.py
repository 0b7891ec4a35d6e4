"""The script with which a mirror's procedures read a partition's batches, from either cluster."""

from typing import Final

from rafka.client.batches.fetch import FetchedBatch, FetchPosition, batches_in, fetch_partition
from rafka.client.errors import ClientError, Unanswered
from rafka.client.mirrors.procedure import partitions_of
from rafka.client.network.topology import Topology
from rafka.client.offsets import TopicPartition
from rafka.client.script import Steps

FETCH_BYTES: Final = 8 << 20


def read_from(
    topology: Topology, place: TopicPartition, offset: int, isolation: int, bytes_max: int = FETCH_BYTES
) -> Steps[list[FetchedBatch]]:
    """Return some batches from an offset below the partition's end on; none if the offset is outside its log.

    If compaction has left nothing before the first open transaction, they begin with that transaction.
    """
    if topology.leader(*place) < 0:
        yield from partitions_of(topology, [place.topic])
    position = FetchPosition(place, topology.topic_id(place.topic), offset)
    try:
        data = yield from fetch_partition(topology, position, bytes_max, isolation, crosses_gap=True)
        batches = (
            []
            if data is None
            else batches_in(data.records, offset, data.aborted_transactions, data.high_watermark)
        )
        if data is not None and not batches:
            raise Unanswered(f"{place}: the leader does not show the offset {offset} yet")
    except ClientError:
        topology.topics.pop(place.topic, None)  # the next attempt looks for the leader
        raise
    return batches
