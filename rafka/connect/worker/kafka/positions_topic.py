"""Reads a pipeline's positions topic.

A source's positions are stored as Kafka Connect does for an exactly-once source (KIP-618): as JSON in a compacted
topic of the connector's own, written by the transactional producer that writes the records.
"""

from operator import attrgetter

from rafka.client.blocking import Admin
from rafka.client.offsets import LATEST
from rafka.connect.cluster import ConnectCluster
from rafka.connect.connector import ConnectorContext
from rafka.connect.errors import RetriableError
from rafka.connect.records import RecordOrigin, SourcePositions
from rafka.connect.worker.position_records import PositionRecords

POSITIONS_CONFIGS = {"cleanup.policy": "compact", "segment.bytes": str(16 << 20)}
"""The configuration with which a positions topic is created."""


def stored_positions(cluster: ConnectCluster, admin: Admin, context: ConnectorContext) -> SourcePositions:
    """Return a pipeline's committed positions. Their topic must exist."""
    return read_positions(cluster, admin, context, PositionRecords(context.pipeline))[0]


def read_positions(
    cluster: ConnectCluster, admin: Admin, context: ConnectorContext, position_records: PositionRecords
) -> tuple[SourcePositions, int]:
    """Return a pipeline's committed positions, and the leader epoch of the last one; -1 if there is none."""
    partition = position_records.partition
    # The high watermark, which is past the last stable offset if transaction markers are late.
    end = admin.list_offsets({partition: LATEST})[partition].offset
    last_by_key: dict[bytes | None, RecordOrigin] = {}
    leader_epoch = -1
    with cluster.consumer(auto_offset_reset="earliest", fetch_max_wait_ms=50) as consumer:
        consumer.assign([partition])
        while consumer.position(partition) < end:
            if context.stopping.is_set():
                raise RetriableError("stopped while reading the positions")
            if records := consumer.poll(0.05):
                last_by_key.update((record.key, record) for record in records)
                leader_epoch = consumer.leader_epoch_before(partition, records[-1].offset + 1)
    return position_records.decode(sorted(last_by_key.values(), key=attrgetter("offset"))), leader_epoch
