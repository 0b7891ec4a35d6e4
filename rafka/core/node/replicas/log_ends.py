"""Reports where a broker's logs end, for the partitions that have no leader.

The reports go into the broker's heartbeats, and the controller compares the replicas' logs to choose a leader. They
are sent only if the cluster's elections work that way (`compares_logs`).

They also name a corrupt or shortened log that is still among the eligible leader replicas (ELR, KIP-966). Such a
log must not lead, and a corrupt one can be copied from the leader again only once it has left the ELR. A corrupt log's
report says where its batches end, if that is known, so that a replica with all of them can be elected.
"""

from rafka.core.api.broker_heartbeat_request import LogEnd
from rafka.core.metadata.capabilities import compares_logs
from rafka.core.metadata.image import NO_LEADER, Image
from rafka.core.metadata.nodes.log_reports import UNREADABLE
from rafka.core.metadata.partition_image import PartitionImage
from rafka.core.node.partitions import Partitions
from rafka.core.replication.partition import Partition
from rafka.core.shape import field, mutable
from rafka.core.types import TopicIdPartition, Uuid


@mutable(repr=False)
class ReportedLogs:
    """Tracks the local replicas whose partitions have no leader or that are in the ELR, and builds their reports."""

    image: Image
    partitions: Partitions
    _watched: dict[TopicIdPartition, None] = field(factory=dict)
    shortened: dict[TopicIdPartition, int] = field(factory=dict)
    """The logs that have lost committed records; shared with `EndRecorder`."""

    def begin(self) -> None:
        """Look at the whole image, now that all logs are open."""
        for partition in self.partitions:
            self.learned(partition.topic_id, partition.index)

    def learned(self, topic_id: Uuid, index: int) -> bool:
        """Follow a change of a partition. Return whether there is something to report."""
        if (topic_id, index) in self.shortened:
            topic = self.image.topic_by_id(topic_id)
            if topic is None or self.image.node_id in topic.partitions[index].isr:
                del self.shortened[topic_id, index]
        state = self._state_of(topic_id, index)
        if state is None:
            return False
        self._watched[topic_id, index] = None
        return state.leader == NO_LEADER and compares_logs(self.image)

    def reports(self) -> list[LogEnd]:
        """Return the ends of the logs that will not change before the next election."""
        reports = []
        for topic_id, index in list(self._watched):
            state = self._state_of(topic_id, index)
            partition = (self.partitions.by_id(topic_id) or {}).get(index)
            if state is None:
                del self._watched[topic_id, index]
            elif partition is not None:
                is_shortened = (topic_id, index) in self.shortened
                is_eligible = self.image.node_id in state.elr
                if _is_at_rest(partition, state) or (is_shortened and state.leader != NO_LEADER):
                    reports.append(_end_of(partition, is_shortened=is_shortened, is_eligible=is_eligible))
        return reports if reports and compares_logs(self.image) else []

    def _state_of(self, topic_id: Uuid, index: int) -> PartitionImage | None:
        """Return a partition's metadata if its local replica may need a report; otherwise None.

        That is so if the partition has other replicas too, and either has no leader or has this broker in its ELR.
        """
        topic = self.image.topic_by_id(topic_id)
        state = None if topic is None else topic.partitions[index]
        node_id = self.image.node_id
        if state is None or (state.leader != NO_LEADER and node_id not in state.elr):
            return None
        return state if node_id in state.replicas and len(state.replicas) > 1 else None


def _is_at_rest(partition: Partition, state: PartitionImage) -> bool:
    """Whether a log is corrupt, or follows nobody in the present epoch and is not about to be opened again."""
    log = partition.log
    if partition.following is None or partition.leader_epoch != state.leader_epoch or log.is_truncating:
        return False
    return log.is_damaged or (state.leader == NO_LEADER and not log.is_offline)


def _end_of(partition: Partition, *, is_shortened: bool, is_eligible: bool) -> LogEnd:
    log = partition.log
    start, end = log.log_start_offset, log.durable_offset
    last_epoch = log.epochs.at(end - 1) if end > start else -1
    written_end = end
    if log.is_damaged and log.is_offline:
        # Recovery has failed, but may have found the last batch in the files.
        last_epoch, written_end = log.written_end or (-1, 0)
    return LogEnd(
        topic_id=partition.topic_id,
        partition_index=partition.index,
        leader_epoch=partition.leader_epoch,
        start_offset=start,
        end_offset=UNREADABLE if log.is_damaged else end,
        written_end=written_end if log.is_damaged else 0,
        last_epoch=last_epoch,
        is_synced=log.config.flush_fsync and not is_shortened,
        # Without syncs, any crash may shorten a log. An eligible replica has not crashed.
        is_shortened=is_shortened and (log.config.flush_fsync or is_eligible),
    )
