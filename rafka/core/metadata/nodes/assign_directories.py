"""AssignReplicasToDirs: a broker reports the directory of each replica (KIP-858).

A replica in a directory that has failed meanwhile leaves the ISR.

A replica on a replaced disk is empty. While the partition is leaderless, its assignment is refused: in an
online directory it could be elected, as the last ISR member or uncleanly, and the other replicas would
truncate their data. ElectLeaders elects it if no other replica is available, and so does a topic that allows unclean
elections once the disks of all its replicas were replaced. Kafka elects it at once.

Source: `ReplicationControlManager.handleAssignReplicasToDirs` of Kafka 4.4.
"""

from rafka.core.api.assign_replicas_to_dirs_request import (
    AssignReplicasToDirsRequest,
    DirectoryData,
    TopicData,
)
from rafka.core.api.assign_replicas_to_dirs_response import AssignReplicasToDirsResponse
from rafka.core.api.assign_replicas_to_dirs_response import DirectoryData as DirectoryResult
from rafka.core.api.assign_replicas_to_dirs_response import PartitionData as PartitionResult
from rafka.core.api.assign_replicas_to_dirs_response import TopicData as TopicResult
from rafka.core.errors import ErrorCode
from rafka.core.metadata.decision import ControllerContext, ControllerResult
from rafka.core.metadata.draft import Draft
from rafka.core.metadata.image import NO_LEADER, BrokerImage
from rafka.core.metadata.nodes.broker_transitions import change_of
from rafka.core.metadata.nodes.directories import is_online, is_reserved
from rafka.core.metadata.partition_image import PartitionImage
from rafka.core.metadata.partitions.partition_change import ElectionType, PartitionChange
from rafka.core.types import Uuid


def assign_replicas_to_dirs(
    request: AssignReplicasToDirsRequest, context: ControllerContext
) -> ControllerResult:
    """Answer an AssignReplicasToDirs; each partition has its own outcome."""
    broker = context.image.brokers.get(request.broker_id)
    if broker is None or broker.epoch != request.broker_epoch:
        return ControllerResult(AssignReplicasToDirsResponse(error_code=ErrorCode.STALE_BROKER_EPOCH), [])
    draft = Draft(context.image)
    directories = [_directory(directory, broker, draft) for directory in request.directories]
    return ControllerResult(AssignReplicasToDirsResponse(directories=directories), draft.records)


def _directory(wanted: DirectoryData, broker: BrokerImage, draft: Draft) -> DirectoryResult:
    topics = [_topic(topic, wanted.id, broker, draft) for topic in wanted.topics]
    return DirectoryResult(id=wanted.id, topics=topics)


def _topic(wanted: TopicData, directory: Uuid, broker: BrokerImage, draft: Draft) -> TopicResult:
    results = [
        PartitionResult(
            partition_index=partition.partition_index,
            error_code=_assigned(wanted.topic_id, partition.partition_index, directory, broker, draft),
        )
        for partition in wanted.partitions
    ]
    return TopicResult(topic_id=wanted.topic_id, partitions=results)


def _assigned(topic_id: Uuid, index: int, directory: Uuid, broker: BrokerImage, draft: Draft) -> ErrorCode:
    """Add the change for one replica's directory, or return the error."""
    topic = draft.image.topic_by_id(topic_id)
    if topic is None:
        return ErrorCode.UNKNOWN_TOPIC_ID
    if not 0 <= index < len(topic.partitions):
        return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    partition = draft.partition(topic, index)
    if broker.node_id not in partition.replicas:
        return ErrorCode.NOT_LEADER_OR_FOLLOWER
    all_disks_replaced = all(draft.has_new_disk(node_id, partition) for node_id in partition.replicas)
    may_restart_empty = all_disks_replaced and draft.allows_unclean(topic)
    if _has_lost_everything(broker, partition) and not may_restart_empty:
        return ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE
    if is_online(directory, broker):
        change = PartitionChange(
            draft, topic, partition, ElectionType.UNCLEAN if may_restart_empty else ElectionType.ONLINE
        )
    else:
        change = change_of(draft, topic, partition, leaves=broker.node_id)
    change.directories = {broker.node_id: directory}
    change.decide()
    return ErrorCode.NONE


def _has_lost_everything(broker: BrokerImage, partition: PartitionImage) -> bool:
    """Whether a replica's disk was replaced while the partition is leaderless and has other replicas."""
    directory = partition.directory_of(broker.node_id)
    may_be_elsewhere = partition.leader == NO_LEADER and len(partition.replicas) > 1
    return may_be_elsewhere and not is_reserved(directory) and not is_online(directory, broker)
