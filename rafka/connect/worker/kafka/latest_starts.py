"""Where a pipeline with `start = "latest"` starts: at the end offsets from when it first saw each topic.

These starts are stored in the pipeline's positions topic. The group's offsets cannot serve: they are deleted with a
topic, and a new partition has none. Records of a recreated topic or a new partition would then be skipped.
"""

from rafka.client.errors import NotAuthorized
from rafka.client.offsets import Position, TopicPartition
from rafka.client.positions import Continuity, StoredPosition, TopicAncestry, behind_message
from rafka.connect.cluster import ConnectCluster, ensure_state_topic
from rafka.connect.connector import ConnectorContext
from rafka.connect.errors import FatalError, RetriableError
from rafka.connect.migrations import start_history
from rafka.connect.positions import RECREATED_PHRASE, position_in, split_position
from rafka.connect.records import SourcePositions
from rafka.connect.worker.kafka.input_topics import InputTopics
from rafka.connect.worker.kafka.positions_topic import POSITIONS_CONFIGS, stored_positions
from rafka.connect.worker.position_records import PositionRecords


def latest_starts(
    cluster: ConnectCluster, topics: InputTopics, context: ConnectorContext
) -> dict[TopicPartition, Position]:
    """Return the partitions' starts. One that has none is newer than the pipeline, and is read from its beginning."""
    try:
        return _load_and_update(cluster, topics, context)
    except NotAuthorized as error:
        topic = PositionRecords(context.pipeline).partition.topic
        raise FatalError(
            f'with start = "latest", the pipeline must store where it has started ({error}):'
            f" allow it to create, read and write the topic {topic}"
        ) from error


def _load_and_update(
    cluster: ConnectCluster, topics: InputTopics, context: ConnectorContext
) -> dict[TopicPartition, Position]:
    """Read the stored starts, add those of the topics that are seen for the first time, and store what has changed."""
    position_records = PositionRecords(context.pipeline)
    ensure_state_topic(topics.admin, position_records.partition.topic, POSITIONS_CONFIGS)
    stored_entries = stored_positions(cluster, topics.admin, context)
    changed_entries: dict[str, object] = {}
    starts: dict[TopicPartition, Position] = {}
    for topic, history in topics.histories.items():
        if (stored := _stored_starts(stored_entries, topic)) is None:
            positions = _end_positions(cluster, topic, history)
        else:
            positions = _checked_starts(topics, topic, stored, context)
        entries = _start_entries(topic, history, positions)
        changed_entries |= {key: entry for key, entry in entries.items() if entry != stored_entries.get(key)}
        starts |= {TopicPartition(topic, index): position for index, position in enumerate(positions)}
    if changed_entries:
        with cluster.producer() as producer:
            for record in position_records.encode(changed_entries):
                producer.send(record.topic, record.value, key=record.key, partition=0)
    return starts


def _start_entries(topic: str, history: TopicAncestry, starts: list[Position]) -> SourcePositions:
    """Return a topic's two entries: its id with the offsets, and its history id with their leader epochs."""
    start = position_in(history.topic_id.hex(), [position.offset for position in starts])
    epochs = [position.leader_epoch for position in starts]
    return {
        f"start of {topic}": start,
        f"history of {topic}": {"start": start, "history": history.history_id.hex(), "epochs": epochs},
    }


def _stored_starts(stored: SourcePositions, topic: str) -> list[StoredPosition] | None:
    """Return the start of each partition of a topic; None if the pipeline has not seen the topic before."""
    if (start := stored.get(f"start of {topic}")) is None:
        return None
    topic_id, offsets = split_position(start)
    history = start_history(start, stored.get(f"history of {topic}"))
    return [
        StoredPosition(offset, topic_id, history["history"], leader_epoch)
        for offset, leader_epoch in zip(offsets, history["epochs"], strict=True)
    ]


def _end_positions(cluster: ConnectCluster, topic: str, history: TopicAncestry) -> list[Position]:
    """Return the end of each partition, with the current leader epoch. No record before the end has a later one."""
    with cluster.consumer() as consumer:
        ends = sorted(consumer.end_offsets(consumer.partitions_for(topic)).items())
        topology = consumer.machine.cluster.topology
    if history.is_mirrored:  # its leaders' epochs run ahead of those of the source
        return [Position(offset) for _, offset in ends]
    return [Position(offset, topology.epoch(*partition)) for partition, offset in ends]


def _checked_starts(
    topics: InputTopics, topic: str, stored: list[StoredPosition], context: ConnectorContext
) -> list[Position]:
    """Return the stored start of each partition of a topic, or an empty list if the topic was recreated.

    A start is moved back if a restore or a failover has truncated the log below it.
    """
    by_partition = {TopicPartition(topic, index): start for index, start in enumerate(stored)}
    positions = []
    for partition, resumption in topics.resumptions(by_partition, bytes.hex).items():
        if resumption.continuity is Continuity.REPLACED:
            context.report_gap(f"the topic {topic} {RECREATED_PHRASE}")
            return []
        if resumption.position is None:
            raise RetriableError(behind_message(partition, by_partition[partition]))
        positions.append(resumption.position)
    return positions
